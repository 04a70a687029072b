/**
 * The basis of a service that has a store: who owns which partition is a record there.
 *
 * It runs the core (ownership.ts) on the node's clocks, its membership and the replicated store.
 *
 * Owns: the client if the user gave none.
 */
import type { Address, Remote } from '../../membership/environment/environment.ts'
import type { StoreId } from '../../membership/model/configuration.ts'
import type { StoreError } from '../errors.ts'
import type { StoreNode } from '../node/node.ts'
import type { ServicePort } from '../node/service-door.ts'
import type { ServiceMessage } from '../protocol/service-messages.ts'
import { type Basis, type BasisHost, interruption } from './basis.ts'
import type { CoreInput, Owners } from './core.ts'
import { CoreRunner } from './core-runner.ts'
import { ServiceLedger } from './ledger.ts'
import type { Moment } from './lease.ts'
import type { AnyClient, ResolvedServiceOptions } from './options.ts'
import { Ownership, type OwnershipEffect, type OwnershipInput } from './ownership.ts'
import { sessionId } from './record.ts'
import { Roster } from './roster.ts'

export interface StoreBasisComponents {
  readonly node: Pick<StoreNode, 'storeId' | 'membership' | 'openService' | 'on' | 'off'>
  readonly client: AnyClient
  /** True if the service closes the client with itself. */
  readonly ownsClient: boolean
}

type WithoutService<Message> = Message extends unknown ? Omit<Message, 'service'> : never

export class StoreBasis implements Basis {
  readonly #components: StoreBasisComponents
  readonly #host: BasisHost
  readonly #options: ResolvedServiceOptions<unknown>
  readonly #ledger: ServiceLedger
  readonly #runner: CoreRunner<OwnershipInput, OwnershipEffect>
  readonly #roster: Roster
  /** Partitions whose records are being read since a call did not find the owner. */
  readonly #lookedFor = new Set<number>()
  /** Resolves when no session is being written. */
  #beginning: Promise<unknown> = Promise.resolve()
  /** The id of the session that was written last. */
  #session = ''
  /** Defined while the record of the last session is still to be deleted, although the service has ended. */
  #forgetting: Promise<void> | undefined
  #hasEnded = false
  /** True from a warning about a record that cannot be read until all records have been read. */
  #hasWarned = false
  readonly #onView = (): void => { this.#changeView() }
  readonly #onFailed = (): void => { this.#host.failed() }
  readonly port: ServicePort
  readonly self: StoreId
  readonly owners: Owners

  constructor (components: StoreBasisComponents, host: BasisHost, options: ResolvedServiceOptions<unknown>) {
    const { node, client } = components
    this.#components = components
    this.#host = host
    this.#options = options
    const { name, partitions, leaseMs } = options
    this.#roster = new Roster(node.membership.configuration, address => { host.left(address) })
    this.port = node.openService(name, host.receiver)
    this.self = node.storeId
    this.#ledger = new ServiceLedger(client, name, leaseMs)
    const core = new Ownership({ self: this.self, partitions, leaseMs })
    this.owners = core
    this.#runner = new CoreRunner<OwnershipInput, OwnershipEffect>(this.port.clock, core, leaseMs, {
      carryOut: effect => { this.#carryOut(effect) },
      interrupted: interrupted => { this.port.log.warn({ partitions: interrupted }, interruption(name, 'the store')) },
      changed: () => { host.changed() }
    })
  }

  get moment (): Moment { return this.#runner.moment }

  apply (input: CoreInput): void { this.#runner.apply(input) }

  /** @throws {StoreError} as `put` of a client */
  async start (): Promise<void> {
    const { node } = this.#components
    const registered = await this.#register(this.#options.deadlineMs).catch(async (error: unknown) => {
      // If the session is written all the same, others leave partitions to this process.
      if ((error as Partial<StoreError>).definite !== true && !this.#hasEnded) await this.farewell()
      throw error
    })
    // The node was closed.
    if (this.#hasEnded) return
    this.#runner.start()
    this.#runner.apply(registered)
    node.on('view-change', this.#onView)
    node.on('failed', this.#onFailed)
    this.#changeView()
    this.#tellAll()
  }

  leave (): void { this.#runner.apply({ kind: 'close' }) }

  async farewell (): Promise<void> {
    this.#runner.stop()
    await this.#beginning
    try {
      await this.#ledger.unregister(this.self)
    } catch (error) {
      this.port.log.warn({ error }, `the service '${this.#options.name}' could not tell the cluster that it ends here: others take over when the store is back, or this node leaves the cluster`)
      this.#forgetting = this.#forget()
    }
    this.#tellAll()
  }

  /** Deletes the record of the last session once the store is back: until then others leave partitions to this process. Ends with the node. */
  async #forget (): Promise<void> {
    const { node: { membership }, client } = this.#components
    const isOver = (): boolean => membership.status === 'closed' || membership.status === 'halted' || client.status === 'closed'
    let wake = (): void => {}
    const onStatus = (): void => { if (isOver()) wake() }
    membership.on('status', onStatus)
    do {
      await new Promise<void>(resolve => {
        const cancel = this.port.clock.setTimer(this.#options.leaseMs, resolve)
        wake = () => { cancel(); resolve() }
      })
    } while (!isOver() && !await this.#ledger.forget(this.self, this.#session))
    membership.off('status', onStatus)
    if (!isOver()) this.#tellAll()
  }

  async end (): Promise<void> {
    const { node, client, ownsClient } = this.#components
    this.#hasEnded = true
    this.#runner.stop()
    node.off('view-change', this.#onView)
    node.off('failed', this.#onFailed)
    this.port.close()
    if (!ownsClient) return
    if (this.#forgetting === undefined) await client.close()
    else void this.#forgetting.finally(() => client.close())
  }

  addressOf (storeId: StoreId): Address | undefined {
    return this.#roster.addressOf(storeId)
  }

  /** Begins a session of this process. */
  async #register (deadlineMs?: number): Promise<OwnershipInput> {
    const self = this.#roster.configuration.members.find(({ storeId }) => storeId === this.self)
    const session = this.#session = sessionId(self?.incarnation ?? 0, this.port.random.id())
    return { kind: 'registered', session, version: await this.#ledger.register(this.self, session, this.#options.partitions, deadlineMs) }
  }

  #carryOut (effect: OwnershipEffect): void {
    switch (effect.kind) {
      case 'read':
        void this.#read(effect.partitions === 'all' ? this.#allPartitions : effect.partitions, effect.partitions === 'all' ? effect.stores : undefined)
        return
      case 'register': this.#beginning = Promise.all([this.#beginning, this.#beginSession()]); return
      case 'list-witnesses': void this.#listWitnesses(effect); return
      case 'strike': void this.#strike(effect); return
      case 'ask-witness': {
        const { asked: { now, wall }, ...request } = effect.request
        // Rounded down, so that the lease does not end later.
        this.#send(effect.to, { ...request, kind: 'ask-lease', storeId: this.self, now: Math.floor(now), wall: Math.floor(wall) })
        return
      }
      case 'grant': {
        const { to, session, witness, asked: { now, wall } } = effect
        this.#send(to, { kind: 'lease', session, witness, now, wall })
        return
      }
      case 'claim': void this.#claim(effect); return
      case 'free': void this.#free(effect); return
      case 'tell': this.#tell(effect.to, effect.partition); return
      default: this.#host.carryOut(effect)
    }
  }

  get #allPartitions (): readonly number[] {
    return Array.from({ length: this.#options.partitions }, (_, partition) => partition)
  }

  /** @param stores whose sessions to read, too */
  async #read (partitions: readonly number[], stores?: readonly StoreId[]): Promise<void> {
    const asked = this.moment
    try {
      const { records, sessions } = await this.#ledger.read(partitions, stores ?? [])
      if (stores !== undefined) this.#hasWarned = false
      this.#runner.apply({ kind: 'read', asked, records, sessions: stores === undefined ? undefined : sessions })
    } catch (error) {
      // The core asks again in time, or stops what it may not go on with. But an invalid record stays until somebody deletes it.
      const warns = (error as Partial<StoreError>).code === 'STORE_INVALID_VALUE' && !this.#hasWarned
      this.#hasWarned ||= warns
      this.port.log[warns ? 'warn' : 'debug']({ error }, `the service '${this.#options.name}' could not read who owns its partitions`)
    }
  }

  /** Begins another session after the last one ended: others took this process for dead, or somebody deleted its record. */
  async #beginSession (): Promise<void> {
    try {
      this.#runner.apply(await this.#register())
      this.#tellAll()
    } catch (error) {
      // The core asks again.
      this.port.log.warn({ error }, `the service '${this.#options.name}' could not tell the cluster that it runs here`)
    }
  }

  async #listWitnesses ({ session, version, witnesses }: OwnershipEffect & { kind: 'list-witnesses' }): Promise<void> {
    const result = await this.#ledger.listWitnesses(this.self, { id: session, witnesses }, version)
    this.#runner.apply({ kind: 'witnesses-listed', session, result })
  }

  async #strike ({ storeId, session, witness }: OwnershipEffect & { kind: 'strike' }): Promise<void> {
    const result = await this.#ledger.strike(storeId, session, witness)
    this.#runner.apply({ kind: 'struck', storeId, session, result })
    if (result === 'unknown') return
    // The partitions of that process are free now, if this was its last witness.
    this.#runner.apply({ kind: 'changed' })
    this.#tellAll()
  }

  /** Reads a record again, once for all calls that wait for it. */
  lookAgain (partition: number): void {
    if (this.#lookedFor.has(partition)) return
    this.#lookedFor.add(partition)
    void this.#read([partition]).then(() => { this.#lookedFor.delete(partition) })
  }

  async #claim ({ partition, record, hasState }: OwnershipEffect & { kind: 'claim' }): Promise<void> {
    const asked = this.moment
    const { result, state } = await this.#ledger.claim(partition, record, hasState)
    this.#runner.apply({ kind: 'claimed', partition, asked, result, state })
  }

  async #free ({ partition, token, record, state }: OwnershipEffect & { kind: 'free' }): Promise<void> {
    this.#runner.apply({ kind: 'freed', partition, result: await this.#ledger.free(partition, token, record, state) })
  }

  // Other processes

  #changeView (): void {
    const { configuration } = this.#components.node.membership
    const { members } = configuration
    this.#roster.change(configuration)
    this.#runner.apply({ kind: 'members', members: members.map(({ storeId, incarnation, metadata: { weight } }) => ({ storeId, incarnation, weight })) })
  }

  #tellAll (): void {
    for (const { storeId } of this.#roster.configuration.members) if (storeId !== this.self) this.#tell(storeId, null)
  }

  #tell (storeId: StoreId, partition: number | null): void {
    this.#send(storeId, { kind: 'changed', partition })
  }

  #send (to: StoreId, message: WithoutService<ServiceMessage>): void {
    const address = this.addressOf(to)
    if (address !== undefined) this.port.send(address, { ...message, service: this.#options.name }, 0)
  }

  receive (message: ServiceMessage, _remote: Remote): void {
    switch (message.kind) {
      case 'changed':
        if (message.partition === null) this.#runner.apply({ kind: 'changed' })
        else if (message.partition < this.#options.partitions) this.#runner.apply({ kind: 'changed', partition: message.partition })
        return
      case 'ask-lease': {
        const { storeId, session, version, forMs, now, wall } = message
        this.#runner.apply({ kind: 'lease-asked', from: storeId, request: { session, version, forMs, asked: { now, wall } } })
        return
      }
      case 'lease': {
        const { session, witness, now, wall } = message
        this.#runner.apply({ kind: 'lease-granted', session, witness, asked: { now, wall } })
        return
      }
      // Not for services on a node.
      default:
    }
  }
}
