/**
 * A model of what a replica stores, and random steps that change it. Each step returns the writes that a replica would
 * persist for it.
 *
 * Pure: models are immutable, so a test can keep one for each commit.
 */
import type { StoreId } from '../../../../../membership/model/configuration.ts'
import type { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { BytePool } from '../../../../../store/server/log/byte-pool.ts'
import type { DurableState, StoreWrite } from '../../../../../store/server/log/store-writes.ts'
import {
  type EntryChange,
  type Entry,
  type EntryBody,
  ERA_NUMBERS,
  eraOf,
  NO_BALLOT,
  withoutValues
} from '../../../../../store/server/log/entries.ts'
import { type BlockWriter, NOT_LOGGED } from '../../../../../store/server/log/entry-block.ts'
import { retainedBody } from '../../../../../store/server/log/entry-codec.ts'
import { type Item, packItems } from '../../../../../store/server/log/item-block.ts'
import { packDedupRecords, summaryOf } from '../../../../../store/server/log/entry-summary.ts'
import { HASHED_BYTES_MIN } from '../../../../../store/server/storage/wal/logged-entries.ts'

export interface ReplicaModel {
  readonly number: number
  readonly compactedIndex: number
  readonly applied: number
  /** The entries after `compactedIndex`. */
  readonly log: readonly Entry[]
  readonly data: ReadonlyMap<string, Item>
}

export interface PartitionModel {
  readonly live: ReplicaModel | undefined
  /** An incoming full transfer. It does not survive a restart. */
  readonly partial: ReplicaModel | undefined
  readonly nextDataId: number
}

export const NO_COPIES: PartitionModel = Object.freeze({ live: undefined, partial: undefined, nextDataId: 1 })

/** As in a cluster, partitions share no keys. Partition 0 has the empty key. */
export const keysOf = (partition: number): Buffer[] =>
  ['', 'a', 'b', 'c', 'd', 'e', 'f', 'g'.repeat(300)].map(key => Buffer.from(key + '+'.repeat(partition)))

/** Sizes around the threshold at which a value stays in its segment. */
const VALUE_BYTES = [0, 20, 255, 256, 257, 700, 1500]

export const LEADER = 'a' as StoreId

export const lastOf = ({ compactedIndex, log }: ReplicaModel): number => compactedIndex + log.length

export const stateOf = ({ live, nextDataId }: PartitionModel): DurableState => ({
  group: undefined,
  promised: NO_BALLOT,
  dataId: live?.number,
  nextDataId,
  compactedIndex: live?.compactedIndex ?? 0,
  time: 0,
  applied: live?.applied ?? 0,
  slot: undefined
})

/** The changes of one commit to one partition. */
export class Step {
  readonly #random: SeededRandom
  readonly #keys: readonly Buffer[]
  readonly #pool = new BytePool()
  readonly #writes: StoreWrite[] = []
  #model: PartitionModel

  constructor(random: SeededRandom, model: PartitionModel, partition: number) {
    this.#keys = keysOf(partition)
    this.#random = random
    this.#model = model
  }

  get model(): PartitionModel {
    return this.#model
  }
  get writes(): StoreWrite[] {
    return [{ kind: 'state', state: stateOf(this.#model) }, ...this.#writes]
  }

  /** Makes one random change. */
  any(): this {
    const random = this.#random
    const { live, partial, nextDataId } = this.#model
    const change = (changed: Partial<PartitionModel>): this => {
      this.#model = { ...this.#model, ...changed }
      return this
    }
    if (partial !== undefined && random.chance(0.6)) {
      if (random.chance(0.3))
        return change(random.chance(0.8) ? { live: partial, partial: undefined } : { partial: undefined })
      return change({
        partial: random.chance(0.5) ? this.#chunk(partial) : this.#apply(this.#append(partial), Infinity, true)
      })
    }
    if (partial === undefined && random.chance(0.04))
      return change({ partial: this.#snapshot(nextDataId), nextDataId: nextDataId + 1 })
    if (live === undefined) {
      return change({
        live: this.#append({ number: nextDataId, compactedIndex: 0, applied: 0, log: [], data: new Map() }),
        nextDataId: nextDataId + 1
      })
    }
    const last = lastOf(live)
    const choice = random.below(100)
    if (choice < 32) return change({ live: this.#append(live) })
    if (choice < 40) return change({ live: this.#apply(this.#append(live), Infinity) })
    if (choice < 45)
      return change({ live: this.#append(live, this.#entry(live.applied + 1 + random.below(last - live.applied + 1))) })
    if (choice < 70) return change({ live: this.#apply(live, live.applied + random.below(last - live.applied + 1)) })
    if (choice < 82)
      return change({
        live: last > live.applied ? this.#truncate(live, live.applied + 1 + random.below(last - live.applied)) : live
      })
    if (choice < 89)
      return change({
        live: this.#drop(live, live.compactedIndex + random.below(Math.max(1, live.applied - live.compactedIndex)))
      })
    if (choice < 93) return change({ live: this.#delta(live) })
    return change({ live: choice < 97 ? this.#force(live) : undefined })
  }

  /** Adds a run of writes to a block. Some runs are marked as not logged, and change nothing. */
  run(block: BlockWriter, partition: number): this {
    const random = this.#random
    const { live } = this.#model
    const isLogged = live !== undefined && random.chance(0.8)
    const first = isLogged ? lastOf(live) + 1 : 1 + random.below(50)
    const ballot = { epoch: 1, attempt: random.below(2), store: LEADER }
    const entries = Array.from({ length: 1 + random.below(2) }, (_, index) => ({
      ...this.#entry(first + index, 1 + random.below(5)),
      ballot
    }))
    const header = { generation: 0, ballot, settled: 0, commit: 0, first, last: entries.at(-1)!.seq }
    block.addRun(partition, isLogged ? live.number : NOT_LOGGED, header, { body: seq => entries[seq - first]!.body })
    if (isLogged) this.#model = { ...this.#model, live: { ...live, log: [...live.log, ...entries] } }
    return this
  }

  /**
   * Applies every entry and abandons the full transfer, as an idle partition eventually does. With `clear`, also
   * deletes every key.
   */
  finish(clear: boolean): this {
    let { live } = this.#model
    if (live !== undefined) {
      live = this.#apply(live, Infinity)
      if (clear)
        live = this.#change(
          live,
          this.#keys.map(key => ({ kind: 'del', key })),
          live.applied
        )
    }
    this.#model = { ...this.#model, live, partial: undefined }
    return this
  }

  #value(): Buffer {
    const random = this.#random
    return Buffer.alloc(random.chance(0.005) ? HASHED_BYTES_MIN : random.pick(VALUE_BYTES), random.id())
  }

  #changes(canExpire: boolean): EntryChange[] {
    const random = this.#random
    return Array.from({ length: 1 + random.below(3) }, (): EntryChange => {
      const key = random.pick(this.#keys)
      if (random.chance(0.2)) return { kind: 'del', key }
      return {
        kind: 'put',
        key,
        value: this.#value(),
        ...(canExpire && random.chance(0.5) ? { expires: random.below(4) } : {})
      }
    })
  }

  /** @param kind 0 for a no-op, 1 for a write with TTLs, 2 for a command, and more for an ordinary write */
  #entry(seq: number, kind = this.#random.below(10)): Entry {
    const random = this.#random
    const id = { client: random.id(), number: seq, base: 0 }
    const body: EntryBody =
      kind === 0
        ? { kind: 'noop' }
        : {
            kind: 'write',
            id,
            operations: this.#changes(kind === 1),
            ...(kind === 2 ? { outcome: Buffer.alloc(random.pick([10, 600]), random.id()) } : {})
          }
    return {
      seq,
      ballot: { epoch: 1, attempt: random.below(2), store: LEADER },
      body: seq % 2 === 0 ? body : retainedBody(body, this.#pool)
    }
  }

  /** Appends `entry`, replacing any entries from its index on. */
  #append(replica: ReplicaModel, entry = this.#entry(lastOf(replica) + 1)): ReplicaModel {
    this.#writes.push({ kind: 'entry', dataId: replica.number, entry })
    return { ...replica, log: [...replica.log.filter(({ seq }) => seq < entry.seq), entry] }
  }

  /** @param writes where the items go */
  #change(replica: ReplicaModel, changes: readonly EntryChange[], seq: number, writes = this.#writes): ReplicaModel {
    const data = new Map(replica.data)
    for (const change of changes) {
      const { key } = change
      const item =
        change.kind === 'del'
          ? undefined
          : { key, value: change.value, seq, ...(change.expires === undefined ? {} : { expires: change.expires }) }
      writes.push({ kind: 'item', dataId: replica.number, ...(item ?? { key, value: null, seq }) })
      if (item === undefined) data.delete(Buffer.from(key).toString())
      else data.set(Buffer.from(key).toString(), item)
    }
    return { ...replica, data }
  }

  /** @param asItems as the receiver of a transfer does */
  #apply(before: ReplicaModel, to: number, asItems = false): ReplicaModel {
    const entries = before.log.filter(({ seq }) => seq > before.applied && seq <= to)
    const bodies = entries.map(({ body }) => body)
    if (!asItems && bodies.length > 0)
      this.#writes.push({
        kind: 'apply',
        dataId: before.number,
        first: before.applied + 1,
        bodies,
        changes: bodies.length
      })
    return entries.reduce(
      (replica, { seq, body }) => ({
        ...this.#change(replica, body.kind === 'write' ? body.operations! : [], seq, asItems ? this.#writes : []),
        applied: seq
      }),
      before
    )
  }

  #truncate(replica: ReplicaModel, from: number): ReplicaModel {
    this.#writes.push({ kind: 'truncate', dataId: replica.number, from })
    return { ...replica, log: replica.log.filter(({ seq }) => seq < from) }
  }

  #drop(replica: ReplicaModel, to: number): ReplicaModel {
    if (to > replica.compactedIndex) this.#writes.push({ kind: 'dropEntries', dataId: replica.number, to })
    return { ...replica, compactedIndex: to, log: replica.log.filter(({ seq }) => seq > to) }
  }

  /** An entry without values, and its changes as items. */
  #delta(before: ReplicaModel): ReplicaModel {
    const seq = before.applied + 1
    const replica = lastOf(before) >= seq ? this.#truncate(before, seq) : before
    return {
      ...this.#change(this.#append(replica, withoutValues(this.#entry(seq))), this.#changes(true), seq),
      applied: seq
    }
  }

  /** A forced partition keeps its data, and starts its log again in the next era. */
  #force(before: ReplicaModel): ReplicaModel {
    const replica = this.#drop(this.#apply(before, Infinity), lastOf(before))
    const compactedIndex = (eraOf(lastOf(before) + 1) + 1) * ERA_NUMBERS - 1
    return this.#append({ ...replica, compactedIndex, applied: compactedIndex })
  }

  #snapshot(number: number): ReplicaModel {
    const compactedIndex = this.#random.below(50)
    const log = Array.from({ length: this.#random.below(4) }, (_, index) =>
      withoutValues(this.#entry(compactedIndex + 1 + index))
    )
    if (log.length > 0)
      this.#writes.push({
        kind: 'summaries',
        dataId: number,
        first: compactedIndex + 1,
        block: packDedupRecords(log.map(summaryOf)).block
      })
    return this.#chunk({ number, compactedIndex, applied: compactedIndex + log.length, log, data: new Map() })
  }

  #chunk(replica: ReplicaModel): ReplicaModel {
    const items = this.#changes(true).flatMap(change =>
      change.kind === 'del'
        ? []
        : [
            {
              key: change.key,
              value: change.value,
              seq: replica.applied,
              ...(change.expires === undefined ? {} : { expires: change.expires })
            }
          ]
    )
    this.#writes.push({ kind: 'items', dataId: replica.number, block: packItems(items) })
    return {
      ...replica,
      data: new Map([...replica.data, ...items.map(item => [Buffer.from(item.key).toString(), item] as const)])
    }
  }
}
