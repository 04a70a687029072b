/**
 * One shard of a queue during one run of its command: the records and the lists.
 *
 * Pure, given the command's store.
 */
import {
  type Due,
  type DueRecord,
  dueOf,
  dueTime,
  emptyHead,
  type Head,
  type InboxItem,
  type JobRecord,
  type ListItem,
  type ListName,
  numberIn,
  PATHS,
  sortable
} from '../../../protocol/queue/queue-records.ts'
import { isDue, type ReportedState, reportedState } from '../../../protocol/queue/queue-duplicates.ts'
import { SEAL_PATH, unsealWrites } from '../../../protocol/queue/queue-removal.ts'
import type { BuiltInStore, ShardWorkers } from '../command.ts'
import { ShardClocks } from './clocks.ts'
import { readInbox } from './inbox.ts'

const JSON_VALUE = Object.freeze({ valueEncoding: 'json' } as const)

const waitingPath = (position: number): string => `waiting/${sortable(position)}`

type TimerList = keyof Head['earliest']

/** A shard never has both a head and a seal. */
type Found = 'head' | 'seal' | 'nothing'

export class Shard {
  readonly head: Head
  readonly clocks: ShardClocks
  readonly wallNow: number
  readonly workers: ShardWorkers | undefined
  readonly #store: BuiltInStore
  readonly #prefix: string
  readonly #found: Found
  readonly #headBefore: string
  readonly #dueBefore: number | null

  static async open(store: BuiltInStore): Promise<Shard> {
    const prefix = Buffer.from(store.tag).toString()
    const stored = await store.get<Head>(prefix + PATHS.head, JSON_VALUE)
    const found =
      stored !== undefined ? 'head' : (await store.get(prefix + SEAL_PATH)) !== undefined ? 'seal' : 'nothing'
    const head = stored ?? emptyHead()
    return new Shard(store, prefix, head, await ShardClocks.read(store, prefix, head), found)
  }

  private constructor(store: BuiltInStore, prefix: string, head: Head, clocks: ShardClocks, found: Found) {
    this.#found = found
    this.#store = store
    this.#prefix = prefix
    this.#headBefore = JSON.stringify(head)
    this.#dueBefore = dueTime(head, clocks)
    this.head = head
    this.clocks = clocks
    this.wallNow = Math.floor(store.wallNow())
    this.workers = store.workers
  }

  read<Value>(paths: readonly string[]): Promise<(Value | undefined)[]> {
    return this.#store.getMany<Value>(
      paths.map(path => this.#prefix + path),
      JSON_VALUE
    )
  }

  jobs(ids: readonly string[]): Promise<(JobRecord | undefined)[]> {
    return this.read<JobRecord>(ids.map(PATHS.job))
  }

  /** Reads a list from a lower bound, because the storage engine would step over the deleted items before it. */
  #range<Value>(list: string, from: number, limit: number): Promise<[string, Value][]> {
    return this.first(`${list}/`, limit, sortable(from))
  }

  /** Returns the first records under a path, with their paths. */
  async first<Value>(under: string, limit: number, from = ''): Promise<[string, Value][]> {
    const prefix = this.#prefix + under
    const items = await this.#store.getRange<Value>({ prefix, gte: prefix + from, limit, ...JSON_VALUE })
    return items.map(([key, value]) => [key.slice(this.#prefix.length), value])
  }

  /** The state in which `Queue.counts` counts a job. */
  async stateOf(id: string, job: JobRecord): Promise<ReportedState> {
    if (job.state === 'new' && job.delayMs > 0 && (await readInbox(this.#store, [id]))[0]?.leftMs === 0)
      return 'waiting'
    return isDue(job, this.clocks.now) ? 'waiting' : reportedState(job)
  }

  put(path: string, value: unknown, ttlMs?: number): void {
    this.#store.put(this.#prefix + path, value, ttlMs === undefined ? JSON_VALUE : { ...JSON_VALUE, ttlMs })
  }

  del(path: string): void {
    this.#store.del(this.#prefix + path)
  }

  values(ids: readonly string[]): Promise<(Uint8Array | undefined)[]> {
    return this.#store.getMany(
      ids.map(id => this.#prefix + PATHS.value(id)),
      { valueEncoding: 'view' }
    )
  }

  putValue(id: string, value: Uint8Array): void {
    this.#store.put(this.#prefix + PATHS.value(id), value)
  }

  deleteValue(id: string): void {
    this.del(PATHS.value(id))
  }

  /** The job must not be in a list. */
  deleteJob(id: string): void {
    this.del(PATHS.job(id))
    this.deleteValue(id)
  }

  /** Deletes a job in any state. The delivery of a running job is dropped later, as after `job.transaction`. */
  discard(id: string, job: JobRecord): void {
    if (job.state === 'new' && job.delayMs > 0) this.del(PATHS.timer(id))
    if (job.state === 'new') this.del(PATHS.inbox(id))
    else if (job.state !== 'running') this.unlist(job)
    this.deleteJob(id)
  }

  /** Each such write makes the leader send a command that takes the job from the inbox (rule Q6). */
  putInInbox(id: string, item: InboxItem): void {
    this.put(PATHS.inbox(id), item)
  }

  // Lists

  /** Lists a job that is due after a delay. Even without a delay, it stays behind due jobs that await promotion. */
  schedule(id: string, job: JobRecord, delayMs: number): void {
    const { clocks } = this
    if (delayMs > 0) this.#enter(id, job, 'delayed', this.timer('delayed', clocks.after(delayMs)), this.wallNow)
    else if ((this.head.earliest.delayed ?? Infinity) > clocks.now) this.append(id, job, this.wallNow)
    else this.#enter(id, job, 'delayed', this.timer('delayed', clocks.now), this.wallNow)
  }

  /** Puts a job at the end of the waiting list. */
  append(id: string, job: JobRecord, since: number): void {
    this.#enter(id, job, 'waiting', waitingPath(this.head.next++), since)
  }

  /** Returns a running job to its former place in the waiting list. */
  handBack(id: string, job: JobRecord, since: number): void {
    this.head.first = Math.min(this.head.first, numberIn(job.item!))
    this.#enter(id, job, 'waiting', job.item!, since)
  }

  bury(id: string, job: JobRecord): void {
    this.#enter(id, job, 'dead', `dead/${sortable(this.head.serial++)}`, this.wallNow)
  }

  #enter(id: string, { delivery: _, ...job }: JobRecord, state: ListName, item: string, since: number): void {
    this.head[state]++
    this.put(item, [id, since] satisfies ListItem)
    this.put(PATHS.job(id), { ...job, state, item } satisfies JobRecord)
  }

  /** Takes a job out of its list. */
  unlist({ state, item }: JobRecord): void {
    this.head[state as ListName]--
    this.del(item!)
  }

  async waitingAt(position: number): Promise<ListItem | undefined> {
    return (await this.read<ListItem>([waitingPath(position)]))[0]
  }

  /** The first waiting jobs. Positions are consecutive unless jobs were cancelled, so most claims need no range. */
  async firstWaiting(limit: number): Promise<ListItem[]> {
    const { first, waiting } = this.head
    const paths = Array.from({ length: Math.min(limit, waiting) }, (_, index) => waitingPath(first + index))
    const items = await this.read<ListItem>(paths)
    if (!items.includes(undefined)) return items as ListItem[]
    return (await this.#range<ListItem>('waiting', first, paths.length)).map(([, item]) => item)
  }

  /** Takes the first waiting job out of the list. */
  shift(job: JobRecord): void {
    this.unlist(job)
    this.head.first = numberIn(job.item!) + 1
  }

  /** Refuses a worker the first waiting job for this long. @returns how the shard appears to that worker */
  withhold(ms: number): Due {
    this.workers!.withheld(this.head.first)
    return { inMs: this.clocks.after(ms) - this.clocks.now, waiting: 0 }
  }

  // Time

  /** Returns the path for a new item of a list that is ordered by time. */
  timer(list: TimerList, due: number): string {
    this.head.earliest[list] = Math.min(this.head.earliest[list] ?? Infinity, due)
    return `${list}/${sortable(due)}/${sortable(this.head.serial++)}`
  }

  /** Returns up to `limit` items that are due, with their times. The caller must remove them from the list. */
  async takeDue<Value>(list: TimerList, limit: number): Promise<[time: number, value: Value][]> {
    const from = this.head.earliest[list]
    const now = list === 'expiry' ? this.clocks.leaseNow : this.clocks.now
    if (from === null || from > now) return []
    const items = (await this.#range<Value>(list, from, limit + 1)).map(([path, value]): [number, Value] => [
      numberIn(path),
      value
    ])
    const due = items.filter(([time]) => time <= now).slice(0, limit)
    this.head.earliest[list] = items[due.length]?.[0] ?? null
    return due
  }

  /** Writes the head and the clocks, and tells the workers if they should claim at another time than before. */
  async save(): Promise<Due> {
    const { head, clocks } = this
    if (head.waiting === 0) head.first = head.next
    if (head.delayed === 0) head.earliest.delayed = null
    if (head.running === 0) head.earliest.expiry = null
    if (head.running === 0 && head.hasSuccessors === true) delete head.hasSuccessors
    clocks.save()
    const due = dueOf(head, clocks)
    if (dueTime(head, clocks) !== this.#dueBefore)
      this.put(PATHS.due, { ...due, writtenAt: this.wallNow } satisfies DueRecord)
    if (JSON.stringify(head) === this.#headBefore) return due
    // This deletes the seal that the command has read, so the command runs again.
    if (this.#found === 'seal') await this.#store.commitNow(unsealWrites(this.#prefix))
    if (this.#found !== 'head') this.#store.put(this.#prefix + PATHS.stateEnd, '')
    this.put(PATHS.head, head)
    return due
  }

  /** Replaces the records of a shard without jobs and workers by the seal. Call it instead of `save`. */
  seal(): void {
    for (const path of [PATHS.head, PATHS.due, PATHS.stateEnd]) this.del(path)
    this.clocks.remove()
    this.put(SEAL_PATH, true)
  }
}
