/**
 * Reads queues without changing them: their names, the state of a shard, counts and jobs. Nothing here is logged, and
 * the permission to read is enough.
 */
import { lost, withHistory } from '../../protocol/queue/job-attempts.ts'
import { type KeyRange, prefixEnd } from '../../protocol/records/key-range.ts'
import { isDue, isSuccessor, predecessorOf, reportedState, successorOf } from '../../protocol/queue/queue-duplicates.ts'
import {
  type InboxItem,
  type JobRecord,
  type ListItem,
  type ListName,
  NAMES_PREFIX,
  PATHS,
  queueOfKey,
  sortable,
  type WorkerRecord
} from '../../protocol/queue/queue-records.ts'
import { type ShardState, shardState } from '../../protocol/queue/queue-state.ts'
import { entriesOf } from '../../protocol/scan-messages.ts'
import { decodeUserValue } from '../../protocol/records/user-values.ts'
import type { CallOptions } from '../base/options.ts'
import type { RequestWindow } from '../base/pace.ts'
import { recordPages, windowFor } from '../requests/records.ts'
import { BYTES_MAX, readMany } from '../requests/requests.ts'
import { type PerformOptions, RECORDS } from '../calls/call.ts'
import type { Runner } from '../calls/runner.ts'
import type { JobInfo, JobState, QueueCounts } from './job-info.ts'
import { type Found, LISTED_JOBS_MAX, type ListingSteps } from './listing-steps.ts'

const PAGE_RECORDS = 1024
/** The record of a worker may list `batchMax` IDs. */
const PAGE_WORKERS = 32

const parse = <Value>(bytes: Buffer): Value => JSON.parse(bytes.toString()) as Value

const rangeOf = (prefix: string, from = ''): KeyRange => ({
  from: Buffer.from(prefix + from),
  to: prefixEnd(Buffer.from(prefix))
})

export async function queueNames(runner: Runner, options: CallOptions | undefined): Promise<string[]> {
  const names: string[] = []
  for await (const page of recordPages(
    runner,
    rangeOf(NAMES_PREFIX),
    { returns: 'entries', limit: PAGE_RECORDS },
    options
  ))
    for (const [key] of entriesOf(page)) names.push(queueOfKey(key)?.toString() ?? '')
  return names.filter(name => name !== '')
}

/** By ID, the jobs whose leases have expired, as the next claim will leave them. */
type Expired = ReadonlyMap<string, { readonly job: JobRecord; readonly since: number }>

/** What the next claim will change about jobs. */
interface Outlook {
  readonly expired: Expired
  /** The shard time. */
  readonly now: number
  /** The jobs in the inbox whose delays have ended. */
  readonly timedOut: ReadonlySet<string>
}

const NO_CHANGES: Outlook = Object.freeze({ expired: new Map(), now: -1, timedOut: new Set<string>() })

/** Reads the records of one shard. */
export class ShardReader {
  readonly #runner: Runner
  readonly #prefix: string
  readonly #options: PerformOptions | undefined
  readonly #window: RequestWindow

  /** @param window sizes the pages. The readers of one operation share it. */
  constructor(runner: Runner, prefix: string, options?: PerformOptions, window = windowFor(runner, options)) {
    this.#window = window
    this.#runner = runner
    this.#prefix = prefix
    this.#options = options
  }

  /** @param inboxMax stops reading the inbox once it has this many jobs */
  state(inboxMax = Infinity): Promise<ShardState> {
    const range = { from: Buffer.from(this.#prefix + PATHS.state), to: Buffer.from(this.#prefix + PATHS.stateEnd) }
    return shardState(this.#prefix, this.#pages(range, 'entries', PAGE_RECORDS), inboxMax)
  }

  /**
   * Jobs that are due, in the inbox or held by a dead worker count as what the next claim will make them.
   * @param mayRepeat counts again if a successor has left the inbox meanwhile, which hides what it has replaced
   */
  async counts(mayRepeat = true): Promise<QueueCounts> {
    const state = await this.state()
    const { head, now, inbox } = state
    const wallNow = this.#runner.clock.wallNow()
    const timedOut = await this.#timedOut(withTimers(inbox))
    const ready = inbox.filter(([id, [delayMs]]) => delayMs === 0 || timedOut.has(id))
    let since = ready.reduce((min, [, [delayMs, time]]) => Math.min(min, time + delayMs), wallNow)
    if (head.waiting > 0) since = Math.min(since, (await this.#first('waiting', head.first))?.item[1] ?? since)
    let due = 0
    const from = head.earliest.delayed
    if (from !== null && from <= now) {
      const range = this.#delayed(from, now)
      for await (const { count } of this.#pages(range, 'count', 10_000)) due = Math.min(head.delayed, due + count)
      if (due > 0) since = Math.min(since, wallNow - now + ((await this.#first('delayed', from))?.number ?? now))
    }
    // Without a worker, an occurrence adds no job, so only this age can raise an alert.
    if (head.timetable !== undefined && head.timetable.dueAt < since)
      since = Math.min(since, (await this.#first('timetable', head.timetable.dueAt))?.number ?? since)
    const { expired, deliveries } = await this.#expired(state)
    const counts = {
      waiting: head.waiting + due + ready.length,
      delayed: head.delayed - due + inbox.length - ready.length,
      running: head.running - deliveries,
      dead: head.dead
    }
    for (const item of expired.values()) {
      counts[item.job.state as ListName]++
      if (item.job.state === 'waiting') since = Math.min(since, item.since)
    }
    const replaced = replacedIn(inbox)
    const records = replaced.length > 0 ? await this.#read(replaced.flatMap(bothIds).map(PATHS.job)) : []
    for (const [index, id] of replaced.entries()) {
      const [record, successor] = [records[2 * index], records[2 * index + 1]]
      if (successor === undefined && mayRepeat) return await this.counts(false)
      const old = record && successor && predict(id, parse(record), { expired, now, timedOut }).state
      if (old !== undefined && old !== 'running') counts[old] = Math.max(0, counts[old] - 1)
    }
    return { ...counts, oldestAgeMs: Math.floor(wallNow - since) }
  }

  /** The items of the delayed list that are due in a span of time, inclusive. */
  #delayed(from: number, to: number): KeyRange {
    const list = `${this.#prefix}delayed/`
    return { from: Buffer.from(list + sortable(from)), to: Buffer.from(list + sortable(to + 1)) }
  }

  /** Of jobs that were in the inbox, returns those that are still there although their timers have expired. */
  async #timedOut(ids: readonly string[]): Promise<Set<string>> {
    if (ids.length === 0) return new Set()
    const timers = await this.#read(ids.map(PATHS.timer))
    const ended = ids.filter((_, index) => timers[index] === undefined)
    // Listing a job deletes its timer too.
    const items = await this.#read(ended.map(PATHS.inbox))
    return new Set(ended.filter((_, index) => items[index] !== undefined && parse<InboxItem>(items[index])[2] === true))
  }

  /** `deliveries` also counts those that `job.transaction` has completed. */
  async #expired({ head, leaseNow }: ShardState): Promise<{ expired: Expired; deliveries: number }> {
    const found = { expired: new Map<string, { job: JobRecord; since: number }>(), deliveries: 0 }
    if ((head.earliest.expiry ?? Infinity) > leaseNow) return found
    for await (const [worker, { until, jobs }] of this.#workers()) {
      if (until > leaseNow) continue
      const deliveries = Object.entries(jobs)
      const records = await this.#read(deliveries.map(([, [id]]) => PATHS.job(id)))
      // A claim may have taken the jobs back since the head was read. They then stay counted as running.
      const [again] = await this.#read([PATHS.worker(worker)])
      if (again === undefined || parse<WorkerRecord>(again).until !== until) continue
      found.deliveries += deliveries.length
      for (const [index, [token, held]] of deliveries.entries()) {
        const running = records[index] && parse<JobRecord>(records[index])
        if (running?.delivery !== `${worker}/${token}`) continue
        const { job, next } = lost(withHistory(running, held), held)
        const state = next === 'dead' ? 'dead' : next === 'place' ? 'waiting' : 'delayed'
        found.expired.set(held[0], { job: { ...job, state }, since: held[1] })
      }
    }
    return found
  }

  async *#workers(): AsyncGenerator<[worker: string, record: WorkerRecord], void> {
    const prefix = this.#prefix + PATHS.worker('')
    for await (const page of this.#pages(rangeOf(prefix), 'entries', PAGE_WORKERS))
      for (const [key, record] of entriesOf(page)) yield [key.toString().slice(prefix.length), parse(record)]
  }

  /** Returns the first item of a list from a position or time on, with the number in its key. */
  async #first(list: ListName | 'timetable', from: number): Promise<{ number: number; item: ListItem } | undefined> {
    const prefix = `${this.#prefix}${list}/`
    for await (const page of this.#pages(rangeOf(prefix, sortable(from)), 'entries', 1))
      for (const [key, value] of entriesOf(page))
        return { number: Number.parseInt(key.toString().slice(prefix.length), 16), item: parse(value) }
    return undefined
  }

  /**
   * Returns the jobs in the order of their list. Those in the inbox come last. The inbox is read before the list, so that
   * a job that moves from one to the other is not missed.
   */
  async *list(list: JobState, steps: ListingSteps): AsyncGenerator<Iterable<JobInfo>, void> {
    const hasInbox = list === 'waiting' || list === 'delayed'
    const state = await this.state(hasInbox ? Infinity : 0)
    const inbox = hasInbox ? state.inbox : []
    const { expired } = await this.#expired(state)
    const outlook = { expired, now: state.now, timedOut: await this.#timedOut(withTimers(inbox)) }
    const replaced = new Set(list === 'running' ? [] : replacedIn(state.inbox))
    for await (const listed of this.#listedIds(list, { ...state, inbox }, expired)) {
      const ids = listed.filter(id => !isSuccessor(id) && !replaced.has(id))
      for await (const [step, found] of steps.read(ids, this.#window, (...args) => this.#readJobs(...args)))
        yield decodeJobs(step, found, outlook, list)
    }
    for (const id of replaced) yield (await this.#jobsWithId(id)).filter(job => job.state === list)
  }

  async *#listedIds(
    list: JobState,
    { head, now, inbox }: ShardState,
    expired: Expired
  ): AsyncGenerator<string[], void> {
    if (list === 'running') {
      for await (const [, { jobs }] of this.#workers()) yield Object.values(jobs).map(([id]) => id)
      return
    }
    const moved = new Set([...expired].filter(([, { job }]) => job.state === list).map(([id]) => id))
    yield [...moved]
    const unlisted = new Set(inbox.map(([id]) => id))
    const whole = rangeOf(`${this.#prefix}${list}/`, list === 'delayed' ? sortable(now + 1) : '')
    const earliest = head.earliest.delayed ?? Infinity
    // Due jobs come first, because any command may move them to the waiting list.
    for (const range of list === 'waiting' && earliest <= now ? [this.#delayed(earliest, now), whole] : [whole]) {
      for await (const page of this.#pages(range, 'entries', LISTED_JOBS_MAX)) {
        const ids = entriesOf(page).map(([, item]) => parse<ListItem>(item)[0])
        for (const id of ids) unlisted.delete(id)
        yield ids.filter(id => !moved.has(id))
        if (range !== whole) for (const id of ids) moved.add(id)
      }
    }
    yield [...unlisted]
  }

  async job(id: string): Promise<JobInfo | undefined> {
    return (await this.#jobsWithId(id))[0]
  }

  /** Returns the latest value of an ID, after the one that is running if they differ. */
  async #jobsWithId(id: string): Promise<JobInfo[]> {
    const ids = bothIds(id)
    const found = await this.#readJobs(ids)
    const jobs: JobInfo[] = []
    for (const [index, stored] of ids.entries()) {
      const [record, value] = [found[2 * index], found[2 * index + 1]]
      if (record === undefined) continue
      const outlook = await this.#outlookOf(stored, record)
      if (outlook === undefined) return await this.#jobsWithId(id)
      for (const job of decodeJobs([stored], [record, value], outlook)) jobs.push({ ...job, id })
    }
    return jobs.filter(job => job.state === 'running' || job === jobs.at(-1))
  }

  /** Unlike `job`, it does not read the value. */
  async stateOf(id: string): Promise<JobState | undefined> {
    const [record] = await this.#read([PATHS.job(id)])
    if (record === undefined) return undefined
    const outlook = await this.#outlookOf(id, record)
    return outlook === undefined ? await this.stateOf(id) : predict(id, parse(record), outlook).state
  }

  /**
   * Returns `undefined` if the job's record has changed meanwhile. The claim that changes it also deletes the expired
   * lease or timer, so the old record alone would show a state that the job had already left.
   */
  async #outlookOf(id: string, record: Buffer): Promise<Outlook | undefined> {
    const outlook = await this.#readOutlook(id, parse(record))
    if (outlook === NO_CHANGES) return outlook
    const [again] = await this.#read([PATHS.job(id)])
    return again?.equals(record) === true ? outlook : undefined
  }

  /** Reads only what can affect this job. */
  async #readOutlook(id: string, { state, delayMs }: JobRecord): Promise<Outlook> {
    if (state === 'running') return { ...NO_CHANGES, expired: (await this.#expired(await this.state(0))).expired }
    if (state === 'delayed') return { ...NO_CHANGES, now: (await this.state(0)).now }
    return state === 'new' && delayMs > 0 ? { ...NO_CHANGES, timedOut: await this.#timedOut([id]) } : NO_CHANGES
  }

  #readJobs(ids: readonly string[], bytesMax?: number): Promise<Found> {
    return this.#read(
      ids.flatMap(id => [PATHS.job(id), PATHS.value(id)]),
      bytesMax
    )
  }

  values(ids: readonly string[]): Promise<Found> {
    return this.#read(ids.map(PATHS.value))
  }

  async #read(paths: readonly string[], bytesMax?: number): Promise<Found> {
    const keys = paths.map(path => Buffer.from(this.#prefix + path))
    const { values } = await readMany(this.#runner, keys, {
      ...RECORDS,
      ...this.#options,
      ...(bytesMax !== undefined && { [BYTES_MAX]: bytesMax })
    })
    return values
  }

  #pages(range: KeyRange, returns: 'entries' | 'count', limit: number): ReturnType<typeof recordPages> {
    return recordPages(this.#runner, range, { returns, limit }, this.#options, this.#window)
  }
}

const bothIds = (id: string): string[] => [id, successorOf(id)]

/** The IDs that have a successor. */
const replacedIn = (inbox: ShardState['inbox']): string[] =>
  inbox.filter(([id]) => isSuccessor(id)).map(([id]) => predecessorOf(id))

const withTimers = (inbox: ShardState['inbox']): string[] =>
  inbox.filter(([, [, , hasTimer]]) => hasTimer === true).map(([id]) => id)

/** Returns a job as the next claim will find it. */
function predict(id: string, job: JobRecord, { expired, now, timedOut }: Outlook): JobRecord & { state: JobState } {
  const taken = expired.get(id)?.job
  if (taken !== undefined && taken.delivery === job.delivery) return { ...taken, state: reportedState(taken) }
  const hasEnded = isDue(job, now) || (job.state === 'new' && timedOut.has(id))
  return { ...job, state: hasEnded ? 'waiting' : reportedState(job) }
}

/** Decodes one job at a time, because a value can take 100 times its size. @param found each record and its value */
function* decodeJobs(ids: readonly string[], found: Found, outlook: Outlook, only?: JobState): Generator<JobInfo> {
  for (const [index, id] of ids.entries()) {
    const [record, value] = [found[2 * index], found[2 * index + 1]]
    if (record === undefined || value === undefined) continue
    const { state, attempt, attempts, error, scheduledAt } = predict(id, parse<JobRecord>(record), outlook)
    const optional = { ...(scheduledAt !== undefined && { scheduledAt }), ...(error && { error }) }
    if (state === (only ?? state)) yield { id, value: decodeUserValue(value), state, attempt, attempts, ...optional }
  }
}
