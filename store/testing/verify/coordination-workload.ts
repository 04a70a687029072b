/**
 * A workload in which clients share a lock, an election, a counter, a periodic job and keys with a TTL while nodes
 * fail. It runs both in the simulator and on real clusters.
 *
 * It checks the following, in real time rather than by any node's clock:
 * - No client acquires the lock or wins the election while another may still believe that it holds it.
 * - Fencing tokens increase.
 * - The counter never returns a number twice, and its final value accounts for every acknowledged increment.
 * - The job runs at most once per period.
 * - A key that is touched before its TTL elapses does not expire.
 */
import { plainCount } from '../../../membership/base/index.ts'
import type { Clock, Random } from '../../../membership/environment/index.ts'
import type { Client } from '../../client/client.ts'
import type { Lock } from '../../client/base/lock-types.ts'
import { isStoreError } from './installed-release.ts'

interface CoordinationWorkloadComponents {
  readonly clock: Clock
  readonly random: Random
}

/** The name of the lock, the election and the job, and the tag of all keys. */
const NAME = 'team'
const COUNTER = `{${NAME}}counter`
const LOCK_TTL_MS = 1000
const PERIOD_MS = 700
const KEY_TTL_MS = 900
/** The slowest that the local clock may run, relative to the clock that measures TTLs. */
const CLOCK_RATE_MIN = 0.98

/** A command may time out on a busy node. Any other failure of a built-in command is a bug. */
const isExpected = (error: unknown): boolean =>
  isStoreError(error) &&
  (error.code !== 'COMMAND_FAILED' || (error.cause as Error | undefined)?.name === 'TimeoutError')

export class CoordinationWorkload {
  readonly #components: CoordinationWorkloadComponents
  readonly #abort = new AbortController()
  /** The most recent holder of the lock, and the most recent leader. */
  readonly #lastHolder = new Map<'lock' | 'elect', Lock>()
  readonly #numbers = new Set<number>()
  readonly #periods = new Set<number>()
  /** Increments with an unknown outcome. */
  #unknownIncrements = 0
  #locks = 0
  /** The errors of the calls that failed before `stop`. */
  readonly errors: string[] = []

  constructor(components: CoordinationWorkloadComponents) {
    this.#components = components
  }

  /** Lock acquisitions plus won elections. */
  get locks(): number {
    return this.#locks
  }
  /** Numbers drawn from the counter. */
  get counted(): number {
    return this.#numbers.size
  }
  /** Runs of the job. */
  get jobs(): number {
    return this.#periods.size
  }

  /** Stops every call of `run`. */
  stop(): void {
    this.#abort.abort()
  }

  /**
   * Runs the workload on one client until `stop` is called.
   * @throws {Error} if a guarantee is violated
   */
  async run(client: Client): Promise<void> {
    await Promise.all([
      this.#repeat(() => this.#hold(client, 'lock')),
      this.#repeat(() => this.#hold(client, 'elect')),
      this.#repeat(() => this.#increment(client)),
      this.#repeat(() => this.#runJob(client)),
      this.#repeat(() => this.#touchKey(client))
    ])
  }

  async #sleep(ms: number): Promise<void> {
    await new Promise<void>(resolve => {
      this.#components.clock.setTimer(ms, resolve)
    })
  }

  /** Repeats `step` until stopped. Store errors are expected while nodes fail, so they are ignored. */
  async #repeat(step: () => Promise<void>): Promise<void> {
    while (!this.#abort.signal.aborted) {
      try {
        await step()
      } catch (error) {
        if (!isExpected(error)) {
          this.stop()
          throw error
        }
        if (!this.#abort.signal.aborted) this.errors.push(String(error))
      }
      await this.#sleep(20 + 400 * this.#components.random.next())
    }
  }

  async #hold(client: Client, kind: 'lock' | 'elect'): Promise<void> {
    const lock = await client[kind](NAME, { ttlMs: LOCK_TTL_MS, signal: this.#abort.signal })
    const last = this.#lastHolder.get(kind)
    this.#lastHolder.set(kind, lock)
    this.#locks++
    // A busy process may see this response before the timer that expires the previous lock, so let timers run.
    await this.#sleep(0)
    if (last?.signal.aborted === false)
      throw new Error(
        `two clients hold the ${kind === 'lock' ? 'lock' : 'leadership'} at once, with tokens ${last.token} and ${lock.token}`
      )
    if (lock.token <= (last?.token ?? 0)) throw new Error(`token ${lock.token} was granted after token ${last!.token}`)
    // Sometimes hold the lock long enough that it must be renewed.
    await this.#sleep(LOCK_TTL_MS * this.#components.random.next() ** 2)
    await lock.release()
  }

  async #increment(client: Client): Promise<void> {
    try {
      const number = await client.increment(COUNTER)
      if (this.#numbers.has(number)) throw new Error(`the counter returned ${number} twice`)
      this.#numbers.add(number)
    } catch (error) {
      if (isStoreError(error) && !error.definite) this.#unknownIncrements++
      throw error
    }
  }

  async #runJob(client: Client): Promise<void> {
    await client.oncePer(
      NAME,
      PERIOD_MS,
      async ({ period }) => {
        if (this.#periods.has(period)) throw new Error(`the job ran twice in period ${period}`)
        this.#periods.add(period)
        await this.#sleep(100 * this.#components.random.next())
      },
      { signal: this.#abort.signal }
    )
  }

  /** Writes a key with a TTL, then extends the TTL a few times. */
  async #touchKey(client: Client): Promise<void> {
    const { clock, random } = this.#components
    const key = `{${NAME}}kept ${random.next()}`
    const livesUntil = (since: number): number => since + KEY_TTL_MS * CLOCK_RATE_MIN
    let until = livesUntil(clock.now())
    await client.put(key, 'here', { ttlMs: KEY_TTL_MS })
    for (let times = 0; times < 4; times++) {
      await this.#sleep((KEY_TTL_MS / 2) * random.next())
      const since = clock.now()
      const exists = await client.touch(key, { ttlMs: KEY_TTL_MS })
      if (!exists && clock.now() < until)
        throw new Error(`a key expired ${Math.round(until - clock.now())} ms before its TTL`)
      if (!exists) return
      until = livesUntil(since)
    }
  }

  /**
   * Checks the counter against the acknowledged increments. Call it after the workload has stopped.
   * @throws {Error} if the counter is wrong
   */
  async check(client: Client): Promise<void> {
    const count = Number((await client.get(COUNTER)) ?? 0)
    if (count >= this.#numbers.size && count <= this.#numbers.size + this.#unknownIncrements) return
    throw new Error(
      `the counter is ${count} after ${plainCount(this.#numbers.size, 'acknowledged increment')} and ` +
        `${this.#unknownIncrements} with an unknown outcome`
    )
  }
}
