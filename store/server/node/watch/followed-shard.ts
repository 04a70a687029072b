/**
 * A shard that this node leads, and that has workers. It keeps the shard's wakes (shard-wakes.ts) up to date: it reads
 * the state once, and then follows the log. It also lists the jobs that a client has left in the inbox (rule Q6),
 * and advances the schedules (rule Q17).
 *
 * Owns one timer, a read of the state, a pass over the inbox, and a command for the schedules.
 */
import { isDeepStrictEqual } from 'node:util'
import { backoff, type Semaphore, TIMER_MS_MAX } from '../../../../membership/base/index.ts'
import type { CancelTimer, Environment, LogThrottle } from '../../../../membership/environment/index.ts'
import { StoreError } from '../../../base/errors.ts'
import type { CommandScope } from '../../commands/run.ts'
import { prefixEnd } from '../../../protocol/records/key-range.ts'
import {
  type Due,
  dueOf,
  type Head,
  inboxId,
  PATHS,
  QUEUE_COMMAND,
  QUEUE_LIMITS,
  type QueueInput,
  type Timetable
} from '../../../protocol/queue/queue-records.ts'
import type { ScheduleInput } from '../../../protocol/queue/queue-schedules.ts'
import { shardState } from '../../../protocol/queue/queue-state.ts'
import { entriesOf } from '../../../protocol/scan-messages.ts'
import type { OwnRequests } from '../calls/own-requests.ts'
import { checkedTimetable, PATIENCE_MS, RECHECK_MS, ScheduleAlarm } from './schedule-alarm.ts'
import { ShardWakes, STEP_MS } from './shard-wakes.ts'

export interface FollowedShardComponents {
  readonly environment: Pick<Environment, 'clock' | 'random' | 'log'>
  readonly own: Pick<OwnRequests, 'pages' | 'run'>
  readonly commitOf: (partition: number) => number
  /** Returns an object that is the same throughout a term, unless the partition time skips. */
  readonly termOf: (partition: number) => unknown
  /** The wall clocks of the partition's witnesses. Those that are not known yet are undefined, and are asked for. */
  readonly clocksOf: (partition: number) => readonly (number | undefined)[]
  /** Limits the requests of all shards together. */
  readonly turns: Semaphore
  readonly lines: LogThrottle
}

/** A request that this node makes for the shard. */
interface Chore {
  readonly run: () => Promise<void>
  /** Infinity if it is not needed. */
  at: number
  isRunning: boolean
  failures: number
}

/** The client that has committed a job has this long to name it in a command. */
const INBOX_WAIT_MS = STEP_MS
const RETRY_MS = Object.freeze({ first: 50, max: 2000 })

export class FollowedShard {
  readonly number: number
  readonly prefix: string
  readonly scope: CommandScope
  readonly wakes: ShardWakes
  /** The term in which the state was read. */
  term: unknown
  readonly #components: FollowedShardComponents
  readonly #read: Chore = { run: () => this.#readState(), at: 0, isRunning: false, failures: 0 }
  readonly #list: Chore = { run: () => this.#listInbox(), at: 0, isRunning: false, failures: 0 }
  readonly #schedules: Chore = { run: () => this.#advanceSchedules(), at: Infinity, isRunning: false, failures: 0 }
  readonly #alarm = new ScheduleAlarm()
  /** The wakes wait until then for the schedules to catch up, or a worker could claim a job that is to be replaced. */
  #catchUpUntil = 0
  /** The jobs in the inbox, which have all entered it since the last pass. Undefined if there may be others. */
  #inbox: Set<string> | undefined
  /** The log indexes of the latest head and of the latest record `due`, which an older read must not replace. */
  readonly #versions = { head: -1, due: -1 }
  #timer: { readonly at: number; readonly cancel: CancelTimer } | undefined
  #isStopped = false

  constructor(components: FollowedShardComponents, number: number, prefix: string, scope: CommandScope) {
    this.#components = components
    this.number = number
    this.prefix = prefix
    this.scope = scope
    this.term = components.termOf(scope.partition)
    this.wakes = new ShardWakes(number, components.environment.random)
  }

  /** Records a committed change of a record under `h/`. Call `advance` after the last one. */
  changed(path: string, value: Uint8Array | null, version: number): void {
    const now = this.#components.environment.clock.now()
    const id = inboxId(path)
    if (path === PATHS.head) {
      this.#versions.head = version
      const { waiting, first, timetable } = parseDue(value)
      this.#setTimetable(timetable)
      this.wakes.waiting = waiting
      this.wakes.movedTo(first)
    } else if (path === PATHS.due) {
      this.#versions.due = version
      this.wakes.setDue(now, parseDue(value).inMs, version)
    } else if (id !== undefined && value === null) this.#inbox?.delete(id)
    else if (id !== undefined) {
      this.#inbox?.add(id)
      this.#list.at = Math.min(this.#list.at, now + INBOX_WAIT_MS)
    }
  }

  /** Forgets what is known up to this log index, and reads the state again. */
  startOver(version: number): void {
    this.term = this.#components.termOf(this.scope.partition)
    this.wakes.setDue(this.#components.environment.clock.now(), null, version)
    this.#versions.head = this.#versions.due = version
    this.#read.at = this.#list.at = 0
    this.#inbox = undefined
    this.advance()
  }

  /** Does all that is due, and sets the timer for the rest. */
  advance(): void {
    if (this.#isStopped) return
    const { environment, commitOf } = this.#components
    const now = environment.clock.now()
    if (now >= this.#catchUpUntil) this.wakes.advance(now, commitOf(this.scope.partition))
    let at = Math.max(this.wakes.advanceAt, this.#catchUpUntil)
    for (const chore of [this.#read, this.#list, this.#schedules]) {
      if (!chore.isRunning && now >= chore.at) void this.#start(chore)
      if (!chore.isRunning) at = Math.min(at, chore.at)
    }
    if (at >= (this.#timer?.at ?? Infinity)) return
    this.#timer?.cancel()
    const cancel = environment.clock.setTimer(Math.min(TIMER_MS_MAX, Math.max(1, Math.ceil(at - now))), () => {
      this.#timer = undefined
      this.advance()
    })
    this.#timer = { at, cancel }
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
  }

  async #start(chore: Chore): Promise<void> {
    const { environment, turns, lines } = this.#components
    chore.isRunning = true
    chore.at = Infinity
    try {
      // The caller may be handling an input of the replica, which takes one at a time.
      await Promise.resolve()
      await turns.use(async () => (this.#isStopped ? undefined : await chore.run()))
      chore.failures = 0
    } catch (error) {
      const now = environment.clock.now()
      chore.at = now + backoff(chore.failures++, RETRY_MS.first, RETRY_MS.max)
      const isInvalid = !(error instanceof StoreError) || error.code === 'COMMAND_FAILED'
      const fields = { error, partition: this.scope.partition }
      if (isInvalid) lines.write('warn', fields, 'the records of a queue are invalid')
      else environment.log.debug(fields, 'the records of a queue could not be read yet')
      if (chore === this.#schedules) this.#catchUpUntil = 0
      if (isInvalid && chore === this.#read) this.wakes.setDue(now, 0, 0)
    }
    chore.isRunning = false
    this.advance()
  }

  /** Leaves out the inbox, where a transaction in doubt can hold locks. */
  async #readState(): Promise<void> {
    const { environment, own } = this.#components
    const range = { from: Buffer.from(this.prefix + PATHS.state), to: Buffer.from(this.prefix + PATHS.due) }
    const { head, version, ...time } = await shardState(
      this.prefix,
      own.pages(this.scope.partition, range, { ttls: true }),
      1
    )
    const { inMs, waiting } = checkedDue(dueOf(head, time))
    if (this.#isStopped) return
    if (version >= this.#versions.head) {
      this.wakes.waiting = waiting
      this.#setTimetable(checkedTimetable(head.timetable))
    }
    if (this.#alarm.timetable !== undefined) {
      this.#catchUpUntil = environment.clock.now() + PATIENCE_MS
      this.#schedules.at = 0
    }
    if (version >= this.#versions.due) this.wakes.setDue(environment.clock.now(), inMs, version)
  }

  /** Most changes of the head leave the timetable as it is. */
  #setTimetable(timetable: Timetable | undefined): void {
    if (isDeepStrictEqual(timetable, this.#alarm.timetable)) return
    this.#alarm.timetable = timetable
    this.#schedules.at = 0
  }

  async #advanceSchedules(): Promise<void> {
    const { environment, own, clocksOf } = this.#components
    const waitMs = this.#alarm.look(environment.clock.now(), () => clocksOf(this.scope.partition))
    if (waitMs === 0) {
      const input: ScheduleInput = { schedule: { kind: 'advance' } }
      await own.run(this.scope, QUEUE_COMMAND, Buffer.from(this.prefix), input)
    } else if (waitMs !== 'unknown') this.#catchUpUntil = 0
    const pauseMs = waitMs === 0 || waitMs === 'unknown' ? RECHECK_MS : waitMs
    this.#schedules.at = Math.min(this.#schedules.at, environment.clock.now() + pauseMs)
  }

  async #listInbox(): Promise<void> {
    const { own } = this.#components
    const known = this.#inbox
    this.#inbox = new Set()
    try {
      for await (const inbox of known === undefined ? this.#readInbox() : inBatches([...known])) {
        if (this.#isStopped) return
        if (inbox.length > 0)
          await own.run(this.scope, QUEUE_COMMAND, Buffer.from(this.prefix), { inbox } satisfies QueueInput)
      }
    } catch (error) {
      this.#inbox = undefined
      throw error
    }
  }

  async *#readInbox(): AsyncGenerator<string[]> {
    const from = Buffer.from(this.prefix + PATHS.inbox(''))
    const [range, limit] = [{ from, to: prefixEnd(from) }, QUEUE_LIMITS.batchMax]
    for await (const page of this.#components.own.pages(this.scope.partition, range, { limit }))
      yield entriesOf(page).map(([key]) => inboxId(key.toString().slice(this.prefix.length))!)
  }
}

function* inBatches(ids: string[]): Generator<string[]> {
  while (ids.length > 0) yield ids.splice(0, QUEUE_LIMITS.batchMax)
}

/** The fields of a head and of a record `due`. The numbers that a record lacks are 0. */
type ShardState = Due & Pick<Head, 'first'> & { readonly timetable: Timetable | undefined }

function parseDue(value: Uint8Array | null): ShardState {
  if (value === null) return checkedDue({ inMs: null })
  try {
    return checkedDue(JSON.parse(Buffer.from(value).toString()) as ShardState)
  } catch {
    return checkedDue({})
  }
}

/** Clients can write any records. An invalid one makes the shard due, so that a worker claims and gets the error. */
const checkedDue = ({ inMs, waiting, first, timetable }: Partial<ShardState>): ShardState => ({
  inMs: inMs === null ? null : naturalOrZero(inMs),
  waiting: naturalOrZero(waiting),
  first: naturalOrZero(first),
  timetable: checkedTimetable(timetable)
})

const naturalOrZero = (value: number | undefined): number => (Number.isSafeInteger(value) ? Math.max(0, value!) : 0)
