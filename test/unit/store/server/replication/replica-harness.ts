/**
 * Drives replicas by hand. The test delivers, delays, duplicates or drops each message, and decides when each disk
 * write completes. A crash loses whatever is not durable.
 *
 * Owns the replicas, their disks and the messages in flight.
 */
import type { StoreId } from '../../../../../membership/model/configuration.ts'
import type { Operation, OperationId } from '../../../../../store/protocol/client-messages.ts'
import { keyText } from '../../../../../store/protocol/records/key-range.ts'
import type {
  CommandReadResult,
  Durability,
  Effect,
  ExpiryRecord,
  ReplicaResponse
} from '../../../../../store/server/replication/protocol/effects.ts'
import type { DurableState, StoreWrite } from '../../../../../store/server/log/store-writes.ts'
import type { Ballot } from '../../../../../store/protocol/records/log-position.ts'
import {
  compacted,
  type Entry,
  type EntryBody,
  entryBytes,
  type Group,
  isKeysOnly,
  NO_BALLOT,
  plainEntry,
  withoutValues
} from '../../../../../store/server/log/entries.ts'
import { packItems, unpackItems } from '../../../../../store/server/log/item-block.ts'
import {
  type DedupRecords,
  entryOf,
  NO_DEDUP_RECORDS,
  packDedupRecords,
  readSummaries,
  summaryOf
} from '../../../../../store/server/log/entry-summary.ts'
import { LogMemory } from '../../../../../store/server/log/log-memory.ts'
import { BodyBytes } from '../../../../../store/server/log/body-bytes.ts'
import { PacketBuilder, unpack } from '../../../../../store/server/peers/packets.ts'
import type { GroupMessage } from '../../../../../store/server/replication/protocol/messages.ts'
import { type LeaseOptions, Leases } from '../../../../../store/server/replication/state/leases.ts'
import type { ReplicaInput } from '../../../../../store/server/replication/state/inputs.ts'
import {
  type Absence,
  type PartitionView,
  type ReplicaOptions,
  UNSHARED
} from '../../../../../store/server/replication/state/replica-state.ts'
import { Replica } from '../../../../../store/server/replication/replica.ts'
import { itemsOf } from '../../../../../store/server/storage/wal/applied-items.ts'

export const id = (name: string): StoreId => name as StoreId
export const bytes = (text: string): Uint8Array => Uint8Array.from(Buffer.from(text))
export const ballot = (epoch: number, attempt: number, store: string): Ballot => ({ epoch, attempt, store: id(store) })
export const put = (key: string, value: string): Operation => ({ kind: 'put', key: bytes(key), value: bytes(value) })

export const OPTIONS: ReplicaOptions = Object.freeze({
  retryMs: 100,
  takeoverMs: 1000,
  pauseMsMax: 200,
  patienceMs: 2000,
  rereplicateAfterMs: 0,
  applyDelayMs: 50,
  batchEntriesMax: 4,
  batchBytesMax: 4096,
  chunkBytes: 64,
  logEntriesMax: 16,
  logBytesMax: 100_000,
  expiryBatchMax: 3,
  expiryStampMs: 1000,
  waitingMax: 100
})

interface Disk {
  state: DurableState | undefined
  readonly logs: Map<number, Map<number, Entry>>
  readonly data: Map<number, Map<string, { value: Uint8Array; seq: number; expires?: number }>>
  /** The expiry index, by data ID. */
  readonly expiries: Map<number, ExpiryRecord[]>
}

interface Persist {
  readonly token: number
  readonly writes: readonly StoreWrite[]
  readonly synced: boolean
}

interface Store {
  readonly name: string
  disk: Disk
  /** With durability `'os'`: what the disk had when it last synced. */
  synced: Disk | undefined
  replica: Replica
  /** Writes that are not durable yet, oldest first. */
  persists: Persist[]
  reads: (Effect & { kind: 'readKeys' | 'readChunk' | 'readRange' | 'readLog' | 'readExpiryIndex' })[]
  /** The ballot and the stores of a requested comparison. It finds all replicas intact. */
  verification?: (Effect & { kind: 'verifyReplicas' }) | undefined
  up: boolean
  /** While set, no write becomes durable. */
  slow: boolean
  /** While set, syncs hang, along with all writes after them. */
  syncless: boolean
  logMemory: LogMemory
}

export interface Envelope {
  readonly from: string
  readonly to: string
  readonly message: GroupMessage
}
export type Matching = (envelope: Envelope) => boolean

/** Messages of these kinds, from and to these stores; a missing criterion matches everything. */
export function of(kinds: string, from?: string, to?: string): Matching {
  const names = kinds.split(' ')
  return ({ from: sender, to: receiver, message }) =>
    (kinds === '*' || names.includes(message.kind)) &&
    (from === undefined || sender === from) &&
    (to === undefined || receiver === to)
}

const ROUNDS_MAX = 2000

export class ReplicaNet {
  readonly stores = new Map<string, Store>()
  /** Sent and not delivered, oldest first. */
  wire: Envelope[] = []
  /** Everything ever sent. */
  readonly sent: Envelope[] = []
  readonly answers = new Map<number, ReplicaResponse>()
  /** What commands have read, by ticket. */
  readonly commandReadResult = new Map<number, CommandReadResult>()
  readonly faults: string[] = []
  /** The epochs in which a leader has asked for a view change. */
  readonly exhaustedEpochs: number[] = []
  /** The stores whose disks are nearly full. */
  readonly full = new Set<string>()
  /** Whether replicas count as small enough to be pushed. */
  pushes = false
  /** If false, full transfers wait for their turn. */
  hasPermits = true
  /** Applies to later views. */
  splitEpoch: number | undefined
  /** Applies to later views. */
  forced: PartitionView['forced']
  /** The stores that want other replicas first. */
  readonly deferring = new Set<string>()
  /** How long each store wants its senders to wait before a chunk. */
  readonly waitsMs = new Map<string, number>()
  readonly stats: string[] = []
  /** The rebalance counters that replicas have reported. */
  readonly counted: number[] = []
  /** Messages that are lost from now on. */
  lost: Matching = () => false
  /** Pairs such as `AB`: A has found that B does not respond to it. */
  unreachable = new Set<string>()
  now = 0
  partition = 0
  /** The messages to other partitions that no test has taken yet. */
  readonly calls: { readonly call: Effect & { readonly kind: 'call' }; readonly from: string }[] = []
  readonly warnings: (Effect & { readonly kind: 'warn' })[] = []
  readonly #options: ReplicaOptions
  readonly #genesis: readonly string[]
  readonly #leaseOptions: LeaseOptions | undefined
  readonly #durability: Durability
  /** The leases of each store's process, where the test has any. */
  readonly leases = new Map<string, Leases>()
  /** The stores that are about to close, shared by all replicas. */
  readonly closing = { stores: new Set<StoreId>() }
  /** The stores that each store's process has found crashed. */
  readonly foundCrashed = new Map<string, Set<StoreId>>()
  /** The stores that should not lead, shared by all replicas. */
  readonly unfit = { stores: new Set<StoreId>() }
  /** Called after each input, before its effects are performed. */
  onStep: ((name: string, effects: readonly Effect[]) => void) | undefined
  readonly #slotEpochs = new Map<string, number>()
  /** The incarnation of each store's process. */
  readonly #runs = new Map<string, number>()
  /** Every store that has been in a configuration, and since when it has been absent. */
  readonly #absent = new Map<StoreId, Absence | undefined>()
  #tickets = 0
  #clientNumbers = 0
  #views = new Map<string, PartitionView>()

  /**
   * The memory budget of each store's log.
   * @default unlimited
   */
  logMemoryBytesMax = Infinity

  /** The slowdown of every store's process. */
  readonly slowdown = { factor: 1 }

  /** Number of items that one `readChunk` effect returns. */
  scanItems = 2

  /** @param leases without them, every read is confirmed */
  constructor(
    genesis: string,
    options: Partial<ReplicaOptions> = {},
    leases?: LeaseOptions,
    durability: Durability = 'sync'
  ) {
    this.#durability = durability
    this.#leaseOptions = leases
    this.#options = { ...OPTIONS, ...options }
    this.#genesis = genesis.split('')
    for (const store of genesis) this.#slotEpochs.set(store, 1)
  }

  /** A store in `names` per letter. Each exists from its first view on. */
  view(epoch: number, live: string, slots: string, at = live): void {
    const genesis: Group = {
      generation: 0,
      members: this.#genesis.map(id),
      base: 0,
      previous: { ballot: NO_BALLOT, seq: 0 },
      epoch: 1
    }
    // A slot keeps the epoch that assigned it until a placement takes it away.
    for (const store of this.#slotEpochs.keys()) if (!slots.includes(store)) this.#slotEpochs.delete(store)
    for (const store of slots) if (!this.#slotEpochs.has(store)) this.#slotEpochs.set(store, epoch)
    const view: PartitionView = {
      partition: this.partition,
      epoch,
      live: new Map(live.split('').map(store => [id(store), this.#run(store)])),
      slots: slots.split('').map(id),
      slotEpochs: slots.split('').map(store => this.#slotEpochs.get(store)!),
      digest: `placement ${slots}`,
      departed: this.#departed(epoch, live),
      genesis,
      forced: this.forced,
      splitEpoch: this.splitEpoch
    }
    for (const name of at) {
      if (!this.stores.has(name)) this.#create(name)
      this.#views.set(name, view)
      this.input(name, { kind: 'view', view })
    }
  }

  /** The stores that have left the configuration. */
  #departed(epoch: number, live: string): ReadonlyMap<StoreId, Absence> {
    for (const store of live) this.#absent.set(id(store), undefined)
    for (const [store, absence] of this.#absent)
      if (!live.includes(store)) this.#absent.set(store, absence ?? { epoch, since: this.now })
    return new Map([...this.#absent].filter((entry): entry is [StoreId, Absence] => entry[1] !== undefined))
  }

  #run(name: string): number {
    return this.#runs.get(name) ?? 1
  }

  #create(name: string): void {
    const disk: Disk = { state: undefined, logs: new Map(), data: new Map(), expiries: new Map() }
    const logMemory = new LogMemory(this.logMemoryBytesMax)
    const replica = this.#replica(name, disk, logMemory)
    this.stores.set(name, {
      name,
      disk,
      synced: undefined,
      replica,
      persists: [],
      reads: [],
      up: true,
      slow: false,
      syncless: false,
      logMemory
    })
  }

  #replica(name: string, { state, logs }: Disk, logMemory: LogMemory): Replica {
    const transfers = {
      isPaused: () => false,
      replicasBeforeRaise: () => Infinity,
      mayPush: () => this.pushes,
      acquire: () => this.hasPermits,
      release: () => {},
      ready: () => true,
      admit: () => true,
      spend: () => {},
      advanced: () => {},
      worked: () => {}
    }
    const nonce = 1000 * (this.now + 1)
    const entries =
      state?.dataId === undefined ? [] : [...(logs.get(state.dataId)?.values() ?? [])].sort((a, b) => a.seq - b.seq)
    const leases = this.#leaseOptions === undefined ? undefined : new Leases(this.now, nonce, this.#leaseOptions)
    if (leases !== undefined) this.leases.set(name, leases)
    const crashed = new Set<StoreId>()
    this.foundCrashed.set(name, crashed)
    const { closing, slowdown } = this
    const components = {
      self: id(name),
      transfers,
      peers: { ...UNSHARED, isUnreachable: (store: StoreId) => this.unreachable.has(name + store) },
      intake: {
        isWarming: () => false,
        defers: () => this.deferring.has(name),
        waitMs: () => this.waitsMs.get(name) ?? 0,
        received: () => {}
      },
      nonce,
      durability: this.#durability,
      crashed,
      closing,
      slow: this.unfit,
      slowdown,
      quotas: { isFull: (store: StoreId) => this.full.has(store), refuses: () => false, admit: () => undefined },
      ...(leases === undefined ? {} : { leases })
    }
    return new Replica(state === undefined ? components : { ...components, durable: { state, entries } }, {
      ...this.#options,
      logMemory
    })
  }

  /** Makes a store request the leases that its reads need. Reachable stores grant them immediately. */
  renewLeases(holder: string, granters: string): void {
    const leases = this.leases.get(holder)!
    for (const { to, message } of leases.due(this.now)) {
      if (!granters.includes(to) || !this.store(to).up) continue
      const answer = this.leases.get(to)!.receive(this.now, id(holder), message)
      if (answer !== undefined) leases.receive(this.now, to, answer)
    }
  }

  store(name: string): Store {
    return this.stores.get(name)!
  }
  replica(name: string): Replica {
    return this.store(name).replica
  }

  /** The name of the store that serves, if exactly one does. */
  get leader(): string | undefined {
    const serving = [...this.stores.values()].filter(({ up, replica }) => up && replica.leader?.serving === true)
    return serving.length === 1 ? serving[0]!.name : undefined
  }

  input(name: string, input: ReplicaInput): void {
    const store = this.store(name)
    if (!store.up) return
    const effects = store.replica.apply(this.now, input)
    store.replica.invariants()
    this.onStep?.(name, effects)
    store.logMemory.evict(true)
    for (const effect of effects) this.#perform(store, effect)
  }

  #perform(store: Store, effect: Effect): void {
    switch (effect.kind) {
      case 'persist':
        store.persists.push(effect)
        return
      case 'send': {
        const envelope = { from: store.name, to: effect.to as string, message: carried(effect.message) }
        this.sent.push(envelope)
        if (!this.lost(envelope)) this.wire.push(envelope)
        return
      }
      case 'respond':
        this.answers.set(effect.ticket, effect.response)
        return
      case 'commandReadResult':
        this.commandReadResult.set(effect.ticket, effect.commandReadResult)
        return
      case 'readKeys':
      case 'readChunk':
      case 'readLog':
      case 'readExpiryIndex':
        store.reads.push(effect)
        return
      case 'readPage':
        throw new Error('this harness has no ranges: test them in a simulated cluster')
      case 'verifyReplicas':
        store.verification = effect
        return
      case 'trimExpiryIndex': {
        const { expiries } = store.disk
        expiries.set(
          effect.dataId,
          (expiries.get(effect.dataId) ?? []).filter(({ expires }) => expires > effect.time)
        )
        return
      }
      case 'deleteData':
        for (const kind of ['logs', 'data', 'expiries'] as const) store.disk[kind].delete(effect.dataId)
        return
      case 'fault':
        this.faults.push(`${store.name}: ${effect.message}`)
        return
      case 'call':
        this.calls.push({ call: effect, from: store.name })
        return
      case 'warn':
        this.warnings.push(effect)
        return
      case 'compareReplicas':
        return // Any member may report damage. Here the comparison never ends.
      case 'rebuilt':
        throw new Error(`the harness has no scrubber, and cannot perform '${effect.kind}'`)
      case 'needsEpoch':
        this.exhaustedEpochs.push(effect.after)
        return
      case 'logged':
        return // Only a node's order of requests needs it.
      case 'wake':
        return // Ticks come every 50 ms here.
      case 'count':
        this.stats.push(`${store.name} ${effect.field} ${effect.amount}`)
        this.counted.push(effect.epoch)
    }
  }

  /** Delivers a message directly. */
  receive(from: string, to: string, message: GroupMessage): void {
    this.input(to, { kind: 'message', from: id(from), message })
  }

  /** Takes messages off the wire without delivering them. */
  take(matching: Matching): Envelope[] {
    const taken = this.wire.filter(matching)
    this.wire = this.wire.filter(envelope => !matching(envelope))
    return taken
  }

  deliver(envelopes: readonly Envelope[]): void {
    for (const { from, to, message } of envelopes) if (this.stores.get(to)?.up === true) this.receive(from, to, message)
  }

  /** Everything that a store wrote so far becomes durable. */
  sync(name: string): void {
    const store = this.store(name)
    const blocked = store.syncless ? store.persists.findIndex(({ synced }) => synced) : -1
    for (const persist of store.persists.splice(0, blocked < 0 ? Infinity : blocked)) {
      for (const write of persist.writes) this.#write(store.disk, write)
      if (persist.synced && this.#durability === 'os') store.synced = structuredClone(store.disk)
      this.input(name, { kind: 'persisted', token: persist.token })
      this.#discardValues(store)
    }
  }

  /** Tells a replica that the disk has discarded the values of its applied entries up to `seq`. */
  dropValues(name: string, seq = Infinity): void {
    const store = this.store(name)
    const { id: number, applied } = store.replica.data!
    store.replica.dropValues(number, Math.min(seq, applied))
    store.replica.invariants()
    this.#discardValues(store)
  }

  /** Evicts every entry that a store has on disk. */
  evict(name: string): void {
    const data = this.replica(name).data!
    data.evict(data.log.last)
  }

  /** Removes the values that a replica no longer relies on. A real disk does that later, one segment at a time. */
  #discardValues({ replica, disk }: Store): void {
    for (const data of [replica.data, replica.receiver.data]) {
      const log = data === undefined ? undefined : disk.logs.get(data.id)
      // A forced recovery starts a new log while the batch that applies the old one is still in flight.
      const applied = disk.state?.dataId === data?.id ? (disk.state?.applied ?? 0) : Infinity
      for (const [seq, entry] of log ?? [])
        if (
          seq <= Math.min(applied, data!.log.valuesCompactedIndex) &&
          entry.body.kind === 'write' &&
          !isKeysOnly(entry)
        )
          log!.set(seq, compacted(entry))
    }
  }

  #write(disk: Disk, write: StoreWrite): void {
    switch (write.kind) {
      case 'state':
        disk.state = write.state
        return
      case 'entry':
        append(filed(disk.logs, write.dataId), plainEntry(write.entry))
        return
      case 'dropEntries':
      case 'truncate': {
        const log = disk.logs.get(write.dataId)
        for (const seq of log?.keys() ?? [])
          if (write.kind === 'truncate' ? seq >= write.from : seq <= write.to) log!.delete(seq)
        return
      }
      case 'summaries':
        for (const summary of readSummaries(write.block, write.first))
          append(filed(disk.logs, write.dataId), entryOf(summary))
        return
      case 'apply': {
        // Recovery takes the entries from the log, so they must be there.
        const bodies = write.bodies.map((_, offset) => disk.logs.get(write.dataId)!.get(write.first + offset)!.body)
        for (const item of itemsOf({ ...write, bodies })) this.#write(disk, item)
        return
      }
      case 'items':
        for (const item of unpackItems(write.block)) this.#write(disk, { kind: 'item', dataId: write.dataId, ...item })
        return
      case 'item':
        if (write.value === null) disk.data.get(write.dataId)?.delete(keyText(write.key))
        else {
          const { key, value, seq, expires } = write
          filed(disk.data, write.dataId).set(keyText(key), {
            value,
            seq,
            ...(expires === undefined ? {} : { expires })
          })
          if (expires === undefined) return
          const others = (disk.expiries.get(write.dataId) ?? []).filter(
            record => placeOf(record) !== placeOf({ expires, key, seq })
          )
          disk.expiries.set(
            write.dataId,
            [...others, { expires, key, seq }].sort((a, b) => (placeOf(a) < placeOf(b) ? -1 : 1))
          )
        }
    }
  }

  #verify(store: Store): void {
    if (store.verification === undefined) return
    const { ballot, stores } = store.verification
    store.verification = undefined
    const findings = {
      compared: [id(store.name), ...stores],
      damaged: [],
      unreadable: [],
      isDisputed: false,
      isRepairing: false
    }
    this.input(store.name, { kind: 'verified', ballot, findings })
  }

  #read(store: Store): void {
    for (const effect of store.reads.splice(0)) {
      if (effect.kind === 'readExpiryIndex') {
        const { after, upTo, limit } = effect
        const records = (store.disk.expiries.get(effect.dataId) ?? []).filter(
          record => after === null || placeOf(record) > placeOf(after)
        )
        const count = Math.min(limit, records.filter(({ expires }) => expires <= upTo).length + 1)
        this.input(store.name, { kind: 'expiryIndexRead', token: effect.token, records: records.slice(0, count) })
        continue
      }
      if (effect.kind === 'readLog') {
        let bytes = 0
        const found = entriesOn(store.disk, effect.dataId, effect).filter(entry => {
          const taken = bytes < effect.bytesMax
          bytes += entryBytes(entry)
          return taken
        })
        this.input(store.name, {
          kind: 'logRead',
          token: effect.token,
          entries: effect.keysOnly ? found.map(withoutValues) : found
        })
        continue
      }
      const data =
        store.disk.data.get(effect.dataId) ?? new Map<string, { value: Uint8Array; seq: number; expires?: number }>()
      if (effect.kind === 'readKeys') {
        this.input(store.name, {
          kind: 'keysRead',
          token: effect.token,
          values: effect.keys.map(key => data.get(keyText(key)) ?? null)
        })
        continue
      }
      const after = effect.after === null ? '' : keyText(effect.after)
      const keys = [...data.keys()]
        .filter(key => key > after && data.get(key)!.seq <= (effect.seqMax ?? Infinity))
        .sort()
      const items = keys
        .slice(0, this.scanItems)
        .map(key => ({ key: Uint8Array.from(Buffer.from(key, 'latin1')), ...data.get(key)! }))
      const retries =
        effect.retries === undefined
          ? NO_DEDUP_RECORDS
          : retryRecordsOf(entriesOn(store.disk, effect.dataId, effect.retries))
      this.input(store.name, {
        kind: 'chunkRead',
        token: effect.token,
        chunk: { items: packItems(items), done: keys.length <= this.scanItems, retries }
      })
    }
  }

  /** Ends the turn at every store, and completes all disk writes except at slow stores. */
  turn(): void {
    for (const store of this.stores.values()) {
      if (!store.up) continue
      this.#verify(store)
      this.input(store.name, { kind: 'flush' })
      if (!store.slow) this.sync(store.name)
      if (store.reads.length === 0) continue
      this.#read(store)
      this.input(store.name, { kind: 'flush' })
    }
  }

  /** Delivers messages in order until none is in flight, except those that match `hold`. */
  settle(pin: Matching = () => false): void {
    for (let round = 0; round < ROUNDS_MAX; round++) {
      this.turn()
      const next = this.wire.findIndex(envelope => !pin(envelope))
      const idle = [...this.stores.values()].every(
        ({ persists, reads, verification, slow, syncless, up }) =>
          !up || slow || syncless || (persists.length === 0 && reads.length === 0 && verification === undefined)
      )
      if (next < 0 && idle) return
      if (next >= 0) this.deliver(this.wire.splice(next, 1))
    }
    throw new Error(
      `a storm: nothing is at rest after ${ROUNDS_MAX} messages; the last are ${JSON.stringify(this.sent.slice(-6).map(brief))}`
    )
  }

  /** Advances time and ticks every replica, without delivering messages. */
  tick(ms: number): void {
    this.now += ms
    for (const name of this.stores.keys()) this.input(name, { kind: 'tick' })
  }

  /** Advances time in steps of 50 ms, and settles after each step. */
  pass(ms: number, pin?: Matching): void {
    for (const end = this.now + ms; this.now < end;) {
      this.now += 50
      for (const name of this.stores.keys()) this.input(name, { kind: 'tick' })
      this.settle(pin)
    }
  }

  /** What the disk of a store holds now, for `rollBack`. */
  copyDisk(name: string): Disk {
    return structuredClone(this.store(name).disk)
  }

  /** Restores an earlier state of a stopped store's disk, which loses even synced writes. */
  rollBack(name: string, disk: Disk): void {
    this.store(name).disk = disk
  }

  /** A power loss with durability `'os'`: unsynced writes are lost too, and the store knows that when it restarts. */
  losePower(name: string): void {
    this.crash(name)
    const store = this.store(name)
    store.syncless = false
    const { state, ...rest } = structuredClone(store.synced!)
    store.disk = { ...rest, state: { ...state!, mayLackEntries: true } }
  }

  /** Crashes a store. Writes that are not durable and messages to it are lost. */
  crash(name: string): void {
    const store = this.store(name)
    store.up = false
    store.persists = []
    store.reads = []
    this.take(of('*', undefined, name))
  }

  /** Starts a new process on a store's disk. Its peers learn of it with the next view. */
  restart(name: string): void {
    const store = this.store(name)
    const view = this.#views.get(name)!
    this.#runs.set(name, this.#run(name) + 1)
    this.#views.set(name, { ...view, live: new Map([...view.live, [id(name), this.#run(name)]]) })
    store.logMemory = new LogMemory(this.logMemoryBytesMax)
    store.replica = this.#replica(name, store.disk, store.logMemory)
    store.up = true
    this.input(name, { kind: 'view', view: this.#views.get(name)! })
  }

  /** A client writes at a store. Returns the ticket. */
  write(
    name: string,
    key: string,
    value: string,
    operation: OperationId = this.operation(this.replica(name).data?.commit)
  ): number {
    const ticket = ++this.#tickets
    this.input(name, { kind: 'write', ticket, id: operation, operations: [put(key, value)] })
    return ticket
  }

  /** A client writes a value that expires. */
  writeFor(name: string, key: string, value: string, ttlMs: number): number {
    const ticket = ++this.#tickets
    const operation = { kind: 'put' as const, key: bytes(key), value: bytes(value), ttlMs }
    this.input(name, {
      kind: 'write',
      ticket,
      id: this.operation(this.replica(name).data?.commit),
      operations: [operation]
    })
    return ticket
  }

  /** A client writes several keys at once; null removes one. */
  batch(name: string, values: Record<string, string | null>): number {
    const ticket = ++this.#tickets
    const operations = Object.entries(values).map(
      ([key, value]): Operation => (value === null ? { kind: 'del', key: bytes(key) } : put(key, value))
    )
    this.input(name, { kind: 'write', ticket, id: this.operation(this.replica(name).data?.commit), operations })
    return ticket
  }

  operation(base = 0): OperationId {
    return { client: 'client', number: ++this.#clientNumbers, base }
  }

  /** @param after any replica that has committed this index may serve the read */
  read(name: string, key: string, after?: number): number {
    const ticket = ++this.#tickets
    this.input(name, { kind: 'read', ticket, keys: [bytes(key)], ...(after === undefined ? {} : { after }) })
    return ticket
  }

  /** Summarizes the response to a ticket: `written 3`, `value x`, `none`, an error code, or `waits`. */
  answer(ticket: number): string {
    const answer = this.answers.get(ticket)
    switch (answer?.kind) {
      case undefined:
        return 'waits'
      case 'written':
        return `written ${answer.seq}`
      case 'values':
        return answer.values[0] == null ? 'none' : `value ${Buffer.from(answer.values[0]).toString()}`
      case 'error':
        return answer.code
      default:
        return answer!.kind
    }
  }

  /** A store's live log: `1 noop`, `2 x=1`, ... */
  log(name: string): string[] {
    const { data } = this.replica(name)
    const stored = this.store(name).disk.logs.get(data?.id ?? -1)
    const lines: string[] = []
    for (let seq = (data?.log.compactedIndex ?? 0) + 1; seq <= (data?.log.last ?? 0); seq++)
      lines.push(`${seq} ${bodyText((data!.log.entry(seq) ?? stored!.get(seq)!).body)}`)
    return lines
  }

  /** A store's durable live log. */
  storedLog(name: string): Entry[] {
    const { disk } = this.store(name)
    return entriesOn(disk, disk.state?.dataId ?? -1, { from: 0, to: Infinity })
  }

  /** A store's durably applied items. */
  data(name: string): Record<string, string> {
    const { disk } = this.store(name)
    const found = disk.data.get(disk.state?.dataId ?? -1) ?? new Map<string, { value: Uint8Array }>()
    return Object.fromEntries([...found].sort().map(([key, { value }]) => [key, Buffer.from(value).toString()]))
  }
}

/** Like the real log index, replaces the entries from that index on, and rejects gaps. */
function append(log: Map<number, Entry>, entry: Entry): void {
  for (let seq = entry.seq; log.has(seq); seq++) log.delete(seq)
  if (log.size > 0 && !log.has(entry.seq - 1))
    throw new Error(`entry ${entry.seq} is written after entry ${[...log.keys()].at(-1)}`)
  log.set(entry.seq, entry)
}

const entriesOn = (
  { logs }: Disk,
  dataId: number,
  { from, to }: { readonly from: number; readonly to: number }
): Entry[] =>
  [...(logs.get(dataId)?.values() ?? [])].filter(({ seq }) => seq >= from && seq <= to).sort((a, b) => a.seq - b.seq)

/** The dedup records that a full transfer carries for these entries. */
export const retryRecordsOf = (entries: readonly Entry[]): DedupRecords =>
  packDedupRecords(entries.map(entry => summaryOf(withoutValues(entry))))

/** The order of the expiry index. */
const placeOf = ({ expires, key }: ExpiryRecord): string => `${String(expires).padStart(15, '0')} ${keyText(key)}`

/** Returns the map for a data ID, and creates it if needed. */
function filed<Key, Value>(maps: Map<number, Map<Key, Value>>, dataId: number): Map<Key, Value> {
  let map = maps.get(dataId)
  if (map === undefined) maps.set(dataId, (map = new Map()))
  return map
}

export function bodyText(body: EntryBody): string {
  if (body.kind === 'noop') return 'noop'
  if (body.kind === 'stop') return `stop ${body.next.generation} ${body.next.members.join('')}`
  if (body.operations === null) return 'forgotten'
  const text = body.operations
    .map(operation => `${keyText(operation.key)}=${operation.kind === 'put' ? keyText(operation.value) : ''}`)
    .join(' ')
  return body.swept === undefined ? text : `expired ${text}`
}

export const brief = ({ from, to, message }: Envelope): string => `${from}>${to} ${message.kind}`

const bodies = new BodyBytes()

/** Returns a message as its receiver would decode it. */
function carried(message: GroupMessage): GroupMessage {
  const builder = new PacketBuilder(bodies)
  builder.add(0, message)
  const [received] = unpack(structuredClone(builder.build()), bodies)
  bodies.clear()
  return received!.message
}
