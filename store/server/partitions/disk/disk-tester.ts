/**
 * Tests a disk that has no work of its own: for the node's fitness (../../liveness/fitness/), and for those who ask for
 * the node's status. A test bypasses the log and leaves no record, so its failure does not stop the node (rule S30).
 *
 * A *check* is the test for an observer. It writes and reads, and repeats a step that fails. Its result goes only into
 * the status. If it counted against the node's fitness, the node would transfer its leaderships, and so write its log.
 *
 * Owns the tests in flight, and the timers of the check.
 */
import { type Clock, delay, type Log, setIoTimeout } from '../../../../membership/environment/index.ts'
import { HUNG_MS, type HungDisk } from '../../../protocol/cluster/slow-status.ts'
import type { DiskTests } from '../../storage/directory/disk-tests.ts'

/** The resolution of a check's duration, and the pause before a failed step is repeated. */
const STEP_MS = 1000
/** The pause between two checks that write to a storage plugin doubles up to this, because it may be a paid server. */
const ENGINE_PAUSE_MS_MAX = 300_000

export interface DiskTesterComponents {
  readonly clock: Clock
  readonly log: Log
  readonly tests: DiskTests
  /** True while the disk is nearly full, and no test may write. */
  readonly isFull: () => boolean
  /** True while a write to the log is in flight. */
  readonly isWriting: () => boolean
  /** True while large writes explain a wait. */
  readonly isProgressing: () => boolean
}

interface Check {
  readonly startedAt: number
  operation: HungDisk['operation']
  waitedMs: number
  isFailing: boolean
}

export class DiskTester {
  readonly #components: DiskTesterComponents
  readonly #stopping = new AbortController()
  readonly #inFlight = new Set<Promise<boolean>>()
  #check: Check | undefined
  #checkedAt = -Infinity
  /** When the latest write to the log ended. */
  #writtenAt = -Infinity
  /** When a check last wrote to the storage engine, and the pause before the next may. */
  #engineWrittenAt = -Infinity
  #enginePauseMs = HUNG_MS
  /** The tests whose latest run has failed, so that each failure is logged only once. */
  readonly #failing = new Set<keyof DiskTests>()

  constructor(components: DiskTesterComponents) {
    this.#components = components
  }

  /** Set if a check has not succeeded in time. */
  get hungDisk(): HungDisk | undefined {
    const check = this.#check
    if (check === undefined || check.waitedMs < HUNG_MS || !this.#isWanted(check)) return undefined
    return { operation: check.operation, forMs: check.waitedMs, ...(check.isFailing && { isFailing: true }) }
  }

  /** Called when a write to the log has finished. */
  written(now: number): void {
    this.#writtenAt = now
    this.#enginePauseMs = HUNG_MS
  }

  /** @returns false if the read has failed */
  read(): Promise<boolean> {
    return this.#run('read', this.#components.tests.read)
  }

  /**
   * A failed write can corrupt the log of an engine, so the engine gets none unless its disk has just taken one.
   * @returns false if a write has failed
   */
  async write(sync: boolean, includesEngine = true): Promise<boolean> {
    const { tests, isFull } = this.#components
    for (const name of includesEngine ? (['writeFile', 'writeEngine'] as const) : (['writeFile'] as const)) {
      const test = tests[name]
      if (test !== undefined && !isFull() && !(await this.#run(name, () => test(sync)))) return false
    }
    return true
  }

  /** Starts a check if the disk has been idle for a while, so that a later status shows if it hangs. */
  check(): void {
    const { clock, isWriting } = this.#components
    const now = clock.now()
    const isChecking = this.#check !== undefined && this.#isWanted(this.#check)
    if (isChecking || isWriting() || now - Math.max(this.#writtenAt, this.#checkedAt) < HUNG_MS) return
    this.#checkedAt = now
    void this.#runCheck((this.#check = { startedAt: now, operation: 'write', waitedMs: 0, isFailing: false }))
  }

  async #runCheck(check: Check): Promise<void> {
    const { clock, isProgressing } = this.#components
    const { signal } = this.#stopping
    const count = (): void => {
      check.waitedMs = isProgressing() ? 0 : check.waitedMs + STEP_MS
      if (this.#isWanted(check)) cancel = setIoTimeout(clock, STEP_MS, count)
    }
    let cancel = setIoTimeout(clock, STEP_MS, count)
    const includesEngine = check.startedAt - this.#engineWrittenAt >= this.#enginePauseMs
    if (includesEngine) {
      this.#engineWrittenAt = check.startedAt
      this.#enginePauseMs = Math.min(2 * this.#enginePauseMs, ENGINE_PAUSE_MS_MAX)
    }
    for (const operation of ['write', 'read'] as const) {
      Object.assign(check, { operation, isFailing: false })
      while (
        this.#isWanted(check) &&
        !(await (operation === 'read' ? this.read() : this.write(true, includesEngine)))
      ) {
        check.isFailing = true
        await delay(clock, STEP_MS, signal)
      }
    }
    cancel()
    if (this.#check === check) this.#check = undefined
  }

  /** Once the log is written again, the node's own work shows whether the disk hangs. */
  #isWanted({ startedAt }: Check): boolean {
    return this.#writtenAt < startedAt && !this.#stopping.signal.aborted
  }

  async #run(name: keyof DiskTests, test: () => Promise<void>): Promise<boolean> {
    if (this.#stopping.signal.aborted) return false
    const outcome = test().then(
      () => {
        this.#failing.delete(name)
        return true
      },
      (error: unknown) => {
        if (!this.#failing.has(name))
          this.#components.log.warn(
            { error, next: 'check the disk and the storage engine: the node stops if its own reads or writes fail' },
            `a test ${name === 'read' ? 'read from' : 'write to'} the disk failed`
          )
        this.#failing.add(name)
        return false
      }
    )
    this.#inFlight.add(outcome)
    return await outcome.finally(() => this.#inFlight.delete(outcome))
  }

  /** Resolves when the tests in flight have ended. */
  async stop(): Promise<void> {
    this.#stopping.abort()
    await Promise.all(this.#inFlight)
  }
}
