/**
 * Purges and removes a queue (../../protocol/queue/queue-removal.ts).
 *
 * For each shard, it first lists the IDs of the jobs, and then deletes those in batches. So it ends even if producers
 * add jobs faster than it deletes them. Every step may be repeated, and leaves a queue that works.
 */
import { StoreError } from '../../base/errors.ts'
import { prefixEnd } from '../../protocol/records/key-range.ts'
import { isSuccessor, predecessorOf } from '../../protocol/queue/queue-duplicates.ts'
import {
  type ListItem,
  nameKey,
  PATHS,
  QUEUE_COMMAND,
  shardPrefix,
  SHARDS,
  sortable
} from '../../protocol/queue/queue-records.ts'
import {
  PURGED_JOBS_MAX,
  type PurgeState,
  type RemovalInput,
  type RemovalResults,
  type RemovalStep,
  SEAL_PATH
} from '../../protocol/queue/queue-removal.ts'
import { entriesOf } from '../../protocol/scan-messages.ts'
import { RECORDS } from '../calls/call.ts'
import type { Runner } from '../calls/runner.ts'
import { runCommand } from '../requests/commands.ts'
import type { CallOptions } from '../base/options.ts'
import type { RequestWindow } from '../base/pace.ts'
import { readRecord, recordPages, windowFor, writeRecords } from '../requests/records.ts'
import { ShardReader } from './inspect.ts'
import { runScheduleStep, schedulePages } from './schedules.ts'

/** Bounds the IDs in memory, and the load on the nodes. It divides `SHARDS`. */
const CONCURRENT_SHARDS = 4
const PAGE_RECORDS = 4096

/** The result of {@link Queue.remove}. */
export interface QueueRemoval {
  /** The number of deleted jobs. */
  readonly count: number
  /** False if there was no such queue. */
  readonly found: boolean
  /** False if the queue was not found, or if it keeps its name because a client has used it meanwhile. */
  readonly removed: boolean
}

/** True if a removal is known to have sealed the shard. It only chooses a message, so a failed read counts as false. */
export const isSealed = (runner: Runner, prefix: string, options: CallOptions): Promise<boolean> =>
  readRecord(runner, Buffer.from(prefix + SEAL_PATH), options).then(
    ({ version }) => version > 0,
    () => false
  )

/** One call of `purge` or `remove`. */
export class Remover {
  readonly #runner: Runner
  readonly #queue: string
  readonly #options: CallOptions | undefined
  readonly #window: RequestWindow
  #count = 0
  /** The number of deleted schedules. */
  #schedules = 0

  constructor(runner: Runner, queue: string, options: CallOptions | undefined) {
    this.#runner = runner
    this.#queue = queue
    this.#options = options
    this.#window = windowFor(runner, options, CONCURRENT_SHARDS)
  }

  async purge(state: PurgeState): Promise<number> {
    await this.#eachShard(async prefix => {
      await this.#endExpiredLeases(prefix)
      await this.#delete(prefix, await this.#candidates(prefix, state), state)
    })
    return this.#count
  }

  async remove(): Promise<QueueRemoval> {
    const key = Buffer.from(nameKey(this.#queue))
    const { version } = await readRecord(this.#runner, key, this.#options)
    let sealed = 0
    await this.#eachShard(async prefix => {
      await this.#deleteSchedules(prefix)
      const jobs = prefix + PATHS.job('')
      const idOf = (record: Buffer): string => decodeURIComponent(record.toString().slice(jobs.length))
      await this.#delete(prefix, await this.#list(jobs, '', undefined, idOf))
      if (version > 0 && (await this.#seal(prefix))) sealed++
    })
    const removed = sealed === SHARDS && (await this.#deleteName(key, version))
    return { count: this.#count, found: version > 0 || this.#count > 0, removed }
  }

  async #deleteSchedules(prefix: string): Promise<void> {
    for await (const page of schedulePages(this.#runner, prefix, this.#options))
      for (const { id } of page)
        if (await runScheduleStep(this.#runner, prefix, { kind: 'delete', id }, this.#options)) this.#schedules++
  }

  async #seal(prefix: string): Promise<boolean> {
    for (;;) {
      const result = await this.#run(prefix, { kind: 'seal' })
      if (result !== 'again') return result === 'sealed'
    }
  }

  async #deleteName(key: Uint8Array, ifVersion: number): Promise<boolean> {
    try {
      await writeRecords(this.#runner, [{ kind: 'del', key, ifVersion }], this.#options)
      return true
    } catch (error) {
      // At version 0, another removal was faster.
      if (error instanceof StoreError && error.code === 'CONDITION_FAILED') return error.version === 0
      throw this.#failure([error])
    }
  }

  /** Ends the leases that have expired by now. The first command also checks the permission to write. */
  async #endExpiredLeases(prefix: string): Promise<void> {
    for (let until = Infinity; ;) {
      await this.#run(prefix, { kind: 'expire' })
      const { head, leaseNow } = await new ShardReader(this.#runner, prefix, this.#options, this.#window).state(0)
      until = Math.min(until, leaseNow)
      if ((head.earliest.expiry ?? Infinity) > until) return
    }
  }

  /** Reads the lists in the order in which jobs pass through them, so that it misses no job that moves meanwhile. */
  async #candidates(prefix: string, state: PurgeState): Promise<string[]> {
    const list = (name: PurgeState, from: number, to?: number): Promise<string[]> =>
      this.#list(`${prefix}${name}/`, sortable(from), to === undefined ? to : sortable(to), idOfItem)
    if (state === 'dead') return await list('dead', 0)
    const reader = new ShardReader(this.#runner, prefix, this.#options, this.#window)
    const ids = (await reader.state()).inbox.flatMap(([id]) => (isSuccessor(id) ? [id, predecessorOf(id)] : [id]))
    const { head, now } = await reader.state(0)
    if (state === 'delayed') return ids.concat(await list('delayed', now + 1))
    const earliest = head.earliest.delayed ?? Infinity
    const due = earliest <= now ? await list('delayed', earliest, now + 1) : []
    return ids.concat(due, await list('waiting', head.first))
  }

  /** Returns the IDs in the records under `prefix`. The bounds are relative to it. */
  async #list(
    prefix: string,
    from: string,
    to: string | undefined,
    idOf: (key: Buffer, value: Buffer) => string
  ): Promise<string[]> {
    const end = to === undefined ? prefixEnd(Buffer.from(prefix)) : Buffer.from(prefix + to)
    const range = { from: Buffer.from(prefix + from), to: end }
    const ids: string[] = []
    const pages = recordPages(
      this.#runner,
      range,
      { returns: 'entries', limit: PAGE_RECORDS },
      this.#options,
      this.#window
    )
    for await (const page of pages) for (const [key, value] of entriesOf(page)) ids.push(idOf(key, value))
    return ids
  }

  async #delete(prefix: string, all: readonly string[], state?: PurgeState): Promise<void> {
    for (let at = 0; at < all.length; at += PURGED_JOBS_MAX) {
      const ids = all.slice(at, at + PURGED_JOBS_MAX)
      const deleted = await this.#run(prefix, { kind: 'purge', ids, ...(state && { state }) })
      this.#count += deleted
    }
  }

  async #run<Step extends RemovalStep>(tag: string, removal: Step): Promise<RemovalResults[Step['kind']]> {
    const input: RemovalInput = { removal }
    const { value } = await runCommand(this.#runner, QUEUE_COMMAND, input, { ...this.#options, tag, ...RECORDS })
    return value as RemovalResults[Step['kind']]
  }

  /** After a failure it waits for the shards that have started, so that no step starts after the call has ended. */
  async #eachShard(task: (prefix: string) => Promise<void>): Promise<void> {
    for (let first = 0; first < SHARDS; first += CONCURRENT_SHARDS) {
      const outcomes = await Promise.allSettled(
        Array.from({ length: CONCURRENT_SHARDS }, (_, index) => task(shardPrefix(this.#queue, first + index)))
      )
      const errors = outcomes.flatMap(outcome => (outcome.status === 'rejected' ? [outcome.reason as unknown] : []))
      if (errors.length > 0) throw this.#failure(errors)
    }
  }

  /** The error of the whole call. It is definite only if nothing can have been deleted. */
  #failure(errors: readonly unknown[]): unknown {
    const cause = errors.find(error => !(error instanceof StoreError && error.definite)) ?? errors[0]
    if (!(cause instanceof StoreError) || this.#count + this.#schedules === 0) return cause
    const message = `${cause.message}; some ${this.#count > 0 ? 'jobs' : 'schedules'} have been deleted, and it is safe to try again`
    return new StoreError(cause.code, message, { cause, definite: false, waitingFor: cause.waitingFor })
  }
}

const idOfItem = (_key: Buffer, item: Buffer): string => (JSON.parse(item.toString()) as ListItem)[0]
