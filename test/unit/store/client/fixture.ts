/** A client whose environment the test controls: a manual clock, and a transport that only records messages. */
import { asBuffer } from '../../../../membership/base/index.ts'
import {
  nextConfiguration,
  normalizeCut,
  foundingConfiguration,
  type ClusterId,
  type Configuration,
  type Member,
  type MemberId,
  type StoreId
} from '../../../../membership/model/configuration.ts'
import type { Address, Clock, LinkEvent, Transport } from '../../../../membership/environment/environment.ts'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { nextTurn, silentLog } from '../../../../membership/environment/system.ts'
import { partitionOf, type PartitionIndex } from '../../../../ring/index.ts'
import { createAgreedStateFold, type AgreedState } from '../../../../store/protocol/agreed-state.ts'
import type { ClientRequest, ClusterView } from '../../../../store/protocol/client-messages.ts'
import { clusterNumber } from '../../../../store/protocol/cluster/cluster-number.ts'
import { LEVELS, levelTags } from '../../../../store/protocol/cluster/levels.ts'
import { isWatchRequest, type WatchRequest, watchRequests } from '../../../../store/protocol/watch-messages.ts'
import { Client, type ClientOptions } from '../../../../store/client/client.ts'
import type { Bundle } from '../../../../store/protocol/bundles.ts'
import { decodeRequest } from '../../../../store/protocol/client-codec.ts'
import {
  decodeLevel6Transaction,
  isLevel6Bundle,
  isLevel6Transaction,
  unpackLevel6Bundle
} from '../../../../store/protocol/level-6-requests.ts'
import { isBundle, unpackBundle } from '../../../../store/protocol/packed-requests.ts'

export const PARTITIONS = 8

/** A clock that advances only when the test says so. */
export class ManualClock implements Clock {
  #now = 1000
  readonly #timers = new Set<{ at: number; callback: () => void }>()

  now(): number {
    return this.#now
  }
  wallNow(): number {
    return this.#now
  }

  setTimer(delayMs: number, callback: () => void): () => void {
    const timer = { at: this.#now + delayMs, callback }
    this.#timers.add(timer)
    return () => {
      this.#timers.delete(timer)
    }
  }

  get timers(): number {
    return this.#timers.size
  }

  /** Lets time pass without firing a timer, as in a paused process. */
  pause(milliseconds: number): void {
    this.#now += milliseconds
  }

  /** Fires the due timers in order, and settles promises in between. */
  async advance(milliseconds: number): Promise<void> {
    const end = this.#now + milliseconds
    for (;;) {
      const due = [...this.#timers].filter(timer => timer.at <= end).sort((a, b) => a.at - b.at)[0]
      if (due === undefined) break
      this.#timers.delete(due)
      this.#now = Math.max(this.#now, due.at)
      due.callback()
      await nextTurn()
    }
    this.#now = end
    await nextTurn()
  }
}

export interface SentWatch {
  readonly to: Address
  readonly message: WatchRequest
}

export interface Sent {
  readonly to: Address
  readonly message: ClientRequest
}

/** Decodes any message with requests. */
export function bundleOf(message: unknown): Bundle {
  if (isBundle(message)) return unpackBundle(message)
  if (isLevel6Bundle(message)) return unpackLevel6Bundle(message)
  const request = isLevel6Transaction(message) ? decodeLevel6Transaction(message) : decodeRequest(message)
  return { requests: [request], isLoad: false }
}

/** The requests in a message of a client. @throws {StoreError} if one is invalid */
export const requestsIn = (message: unknown): ClientRequest[] =>
  bundleOf(message).requests.map(request => {
    if (request.kind === 'invalid') throw request.error
    return request
  })

/** A bundle yields plain views, which tests could not compare with Buffers. */
function withBuffers<Value>(value: Value): Value {
  if (value instanceof Uint8Array) return asBuffer(value) as Value
  if (Array.isArray(value)) return value.map(withBuffers) as Value
  if (typeof value !== 'object' || value === null) return value
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, withBuffers(item)])) as Value
}

/** Records the client's messages. The test supplies the responses. */
export class NotingTransport implements Transport {
  readonly address = undefined
  /** The requests that the test has not taken yet. */
  sent: Sent[] = []
  /** Long polls for the next view. */
  held: Sent[] = []
  /** The `check` and `cancel` messages. */
  control: Sent[] = []
  /** The messages of watch streams. */
  watchMessages: SentWatch[] = []
  /** The addresses of explicit `connect` calls. */
  dialled: Address[] = []
  /** Number of messages sent. A bundle counts once. */
  messages = 0
  started = 0
  closed = 0
  onSend: ((sent: Sent) => void) | undefined
  #receiver: ((message: unknown, from: object) => void) | undefined
  readonly #listeners = new Set<(event: LinkEvent) => void>()

  async start(): Promise<void> {
    this.started++
  }
  send(to: Address, _channel: number, message: unknown): void {
    this.messages++
    if (isWatchRequest(message)) this.watchMessages.push({ to, message: watchRequests.decode(message) })
    else for (const request of requestsIn(message)) this.#note({ to, message: withBuffers(request) })
  }

  #note(sent: Sent): void {
    if (sent.message.kind === 'view' && sent.message.after !== undefined) this.held.push(sent)
    else if (sent.message.kind === 'check' || sent.message.kind === 'cancel') this.control.push(sent)
    else if (this.onSend === undefined) this.sent.push(sent)
    else this.onSend(sent)
  }

  sendToAll(to: readonly Address[], channel: number, message: unknown): void {
    for (const address of to) this.send(address, channel, message)
  }

  receive(_channel: number, receiver: (message: unknown, from: never) => void): void {
    this.#receiver = receiver as (message: unknown) => void
  }
  onLink(listener: (event: LinkEvent) => void): () => void {
    this.#listeners.add(listener)
    return () => {
      this.#listeners.delete(listener)
    }
  }

  isBusy(): boolean {
    return false
  }
  queuedBytes(): number {
    return 0
  }
  connect(to: Address): void {
    this.dialled.push(to)
  }
  async close(): Promise<void> {
    this.closed++
  }

  deliver(message: unknown): void {
    this.#receiver?.(message, { address: undefined })
  }
  link(kind: LinkEvent['kind'], address: Address, more: Partial<LinkEvent> = {}): void {
    for (const listener of [...this.#listeners]) listener({ kind, address, ...more })
  }
}

export const member = (name: string): Member => ({
  id: name as MemberId,
  address: `${name}:1`,
  storeId: `store-${name}` as StoreId,
  incarnation: 1,
  metadata: { zone: '', weight: 1, tags: levelTags(LEVELS, LEVELS.max) },
  metadataVersion: 0
})

/** A cluster as far as a client sees it: epochs, members, placement. */
export class FakeCluster {
  readonly #fold = createAgreedStateFold()
  configuration: Configuration
  state: AgreedState

  constructor(
    names: readonly string[],
    options: { expect?: number; replicas?: number; partitions?: number; id?: string; name?: string } = {}
  ) {
    const [first, ...others] = names.map(member)
    const settings = {
      partitions: options.partitions ?? PARTITIONS,
      replicas: options.replicas ?? 3,
      expect: options.expect ?? names.length
    }
    this.configuration = foundingConfiguration(
      (options.id ?? 'c1') as ClusterId,
      options.name ?? 'test',
      settings,
      first!
    )
    this.state = this.#fold.initial(this.configuration)
    if (others.length > 0)
      this.change(
        others.map(other => other.address.split(':')[0]!),
        []
      )
  }

  change(joins: readonly string[], removals: readonly string[]): void {
    this.configuration = nextConfiguration(this.configuration, normalizeCut(joins.map(member), removals as MemberId[]))
    this.state = this.#fold.next(this.state, this.configuration)
  }

  get epoch(): number {
    return this.configuration.epoch
  }

  /** The cluster number in its nodes' responses. */
  get number(): number {
    return clusterNumber(this.configuration.clusterId)
  }

  view(changes: Partial<ClusterView> = {}): ClusterView {
    return {
      clusterId: this.configuration.clusterId,
      clusterName: this.configuration.clusterName,
      epoch: this.epoch,
      configurationId: this.configuration.id,
      addresses: Object.fromEntries(this.configuration.members.map(({ storeId, address }) => [storeId, address])),
      state: this.#fold.encode(this.state),
      ...changes
    }
  }

  partitionOf(key: string): PartitionIndex {
    return partitionOf(key, PARTITIONS)
  }

  /** The addresses that a client should try for a key, in order. */
  seats(key: string): Address[] {
    return this.state.placement!.seats(this.partitionOf(key)).map(storeId => `${storeId.slice('store-'.length)}:1`)
  }
}

export class Fixture {
  readonly clock = new ManualClock()
  readonly transport = new NotingTransport()
  readonly warnings: string[] = []
  readonly client: Client
  readonly cluster: FakeCluster

  constructor(cluster: FakeCluster, options: ClientOptions & { seeds?: readonly Address[] } = {}) {
    this.cluster = cluster
    const log = {
      ...silentLog,
      warn: (_fields: unknown, message: string) => {
        this.warnings.push(message)
      }
    }
    this.client = new Client(
      { transport: this.transport, clock: this.clock, random: new SeededRandom(7), log },
      { seeds: ['a:1'], ...options }
    )
  }

  /** A client that has its first view. */
  static async open(
    cluster = new FakeCluster(['a', 'b', 'c']),
    options: ClientOptions & { seeds?: readonly Address[] } = {}
  ): Promise<Fixture> {
    const fixture = new Fixture(cluster, options)
    const opened = fixture.client.open()
    await fixture.turn()
    fixture.answer(fixture.takeOne('view'), { kind: 'view', view: cluster.view() })
    // Seeds that are not members get a view request too, but no node runs there.
    for (const { to } of await fixture.take()) fixture.transport.link('refused', to)
    await opened
    return fixture
  }

  turn(): Promise<void> {
    return nextTurn()
  }

  /** Returns the requests sent since the last call. */
  async take(): Promise<Sent[]> {
    await this.turn()
    const { sent } = this.transport
    this.transport.sent = []
    return sent
  }

  takeOne(kind: ClientRequest['kind']): Sent {
    const { sent } = this.transport
    this.transport.sent = []
    if (sent.length !== 1 || sent[0]!.message.kind !== kind)
      throw new Error(`expected one ${kind}, sent were ${JSON.stringify(sent)}`)
    return sent[0]!
  }

  /** The one request sent since the last take. */
  async one(kind: 'read' | 'write' | 'view' | 'status'): Promise<Sent> {
    await this.turn()
    return this.takeOne(kind)
  }

  answer(sent: Sent, response: Record<string, unknown>): void {
    this.transport.deliver({ request: sent.message.request, cluster: this.cluster.number, ...response })
  }

  refuse(sent: Sent, code: string, more: Record<string, unknown> = {}): void {
    this.answer(sent, {
      kind: 'error',
      code,
      message: `because ${code}`,
      definite: code !== 'OPERATION_EXPIRED',
      epoch: this.cluster.epoch,
      ...more
    })
  }
}

/** The state of a promise, which a test can inspect without awaiting it. */
export function watch<T>(promise: Promise<T>): { state: 'pending' | 'done' | 'failed'; value?: T; error?: unknown } {
  const watched: { state: 'pending' | 'done' | 'failed'; value?: T; error?: unknown } = { state: 'pending' }
  promise.then(
    value => {
      Object.assign(watched, { state: 'done', value })
    },
    (error: unknown) => {
      Object.assign(watched, { state: 'failed', error })
    }
  )
  return watched
}

export const bytes = (text: string): Uint8Array => Buffer.from(text)
export const written = (seq: number): Record<string, unknown> => ({ kind: 'written', seq })
export const values = (seq: number, ...texts: (string | null)[]): Record<string, unknown> => ({
  kind: 'values',
  seq,
  values: texts.map(text => (text === null ? null : bytes(text))),
  versions: texts.map(() => seq)
})
export const write = (sent: Sent): Extract<ClientRequest, { kind: 'write' }> =>
  sent.message as Extract<ClientRequest, { kind: 'write' }>
export const hint = (name: string): Record<string, unknown> => ({
  storeId: member(name).storeId,
  address: member(name).address
})

export const read = (sent: Sent): Extract<ClientRequest, { kind: 'read' }> =>
  sent.message as Extract<ClientRequest, { kind: 'read' }>

/** A fixture that knows the position of the key's partition, so that writes are sent with a base at once. */
export async function withBase(key = 'k', options: ConstructorParameters<typeof Fixture>[1] = {}): Promise<Fixture> {
  const fixture = await Fixture.open(undefined, options)
  const got = fixture.client.get(key)
  fixture.answer(await fixture.one('read'), values(10, null))
  await got
  return fixture
}
