/**
 * One invocation of a command's function. Whatever the function does with its `store`, the outcome is either a result
 * or an error. An execution has three phases:
 *
 * - Running: the function has not returned. The store works until the time limit.
 * - Draining: the function has returned while reads were pending. The reads complete, and a write after them reveals a
 *   missing `await` and fails the command.
 * - Ended: the outcome is decided. If the function is still running, the store throws to unwind it. If it has returned,
 *   the caller must be an unawaited task, so writes are ignored and reads never resolve.
 *
 * Owns the timers of the invocation.
 */
import type { CancelTimer, Clock, InContext } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'
import { encodeFailure, encodeResult } from '../../protocol/command-outcome.ts'
import type { JobOptions } from '../../protocol/queue/job-options.ts'
import { decodeBuiltInInput, decodeUserValue } from '../../protocol/records/user-values.ts'
import type { BuiltInStore, Command, CommandStore } from './command.ts'
import { attribute, contained, uncontained, withWatchdog } from './containment.ts'
import type { CommandRun } from './run.ts'
import type { AddedJob, RunJobs } from './run-jobs.ts'
import { type CpuMeter, TimeLimit } from './time-limit.ts'

/** A user's command has the async context in which its node was created. */
export type RegisteredCommand = Command & { readonly inContext?: InContext }

interface ExecutionComponents {
  readonly run: CommandRun
  /** Returns the jobs of the run. Few runs have any. */
  readonly jobs: () => RunJobs
  readonly clock: Clock
  readonly cpu: CpuMeter
  readonly level: number
  readonly restore: BuiltInStore['restore']
  readonly nodeClocks: BuiltInStore['nodeClocks']
  readonly commitNow: BuiltInStore['commitNow']
  readonly workers: BuiltInStore['workers']
  readonly longRuns: BuiltInStore['longRuns']
  /** Reports an error that occurred too late to fail the command. */
  readonly report: (error: unknown) => void
}

interface ExecutionOptions {
  readonly timeoutMs: number
  /**
   * False for built-in commands. They run without an async context, because tracking contexts slows down every promise
   * in the process.
   */
  readonly isUserCode: boolean
  /** True to interrupt the function if it blocks before its first `await`. */
  readonly hasWatchdog: boolean
}

export interface Outcome {
  readonly outcome: Uint8Array
  readonly failed: boolean
  /** True if the run has timed out, and a pause of the node may be the reason. */
  readonly isInDoubt?: boolean
}

/**
 * After this many rejected reads, further reads never resolve. Otherwise a loop that catches the error and reads again
 * would block the event loop.
 */
const REJECTED_READS_MAX = 100

const runIsOver = (): StoreError => new StoreError('STORE_ABORTED', 'this run of the command is over')
const BUILT_IN_IS_OVER = runIsOver()

const never = (): Promise<never> => new Promise(() => {})

export class Execution {
  /** Rejects if `interrupt` is called. */
  readonly outcome: Promise<Outcome>
  readonly #components: ExecutionComponents
  readonly #options: ExecutionOptions
  readonly #ending = new AbortController()
  readonly #limit: TimeLimit
  #cancelDrain: CancelTimer | undefined
  readonly #outcome = Promise.withResolvers<Outcome>()
  /** The encoded result, once the function has returned. */
  #result: Uint8Array | undefined
  /** True once the function has returned or thrown. */
  #isSettled = false
  #isEnded = false
  #pendingReads = 0
  #rejectedReads = 0
  /** Unset under the watchdog, which would corrupt Node.js's stack of contexts if it interrupted a nested one. */
  #inContext: InContext | undefined

  constructor(components: ExecutionComponents, options: ExecutionOptions) {
    this.#components = components
    this.#options = options
    this.outcome = this.#outcome.promise
    this.#limit = new TimeLimit(components.clock, components.cpu, options.timeoutMs, () => {
      this.#timeOut()
    })
  }

  start(command: RegisteredCommand, input: Uint8Array, tag: Uint8Array): void {
    const { run, clock, level, restore, nodeClocks, commitNow, workers, longRuns } = this.#components
    const { timeoutMs, isUserCode, hasWatchdog } = this.#options
    const store: CommandStore = {
      get: ((key, options) => this.#read(() => run.get(key, options))) as CommandRun['get'],
      getMany: ((keys, options) => this.#read(() => run.getMany(keys, options))) as CommandRun['getMany'],
      getRange: (options => this.#read(() => run.getRange(options))) as CommandRun['getRange'],
      put: (key, value, options) => {
        this.#write('put', () => {
          run.put(key, value, options)
        })
      },
      del: (key: string | Uint8Array, options?: unknown) => {
        this.#write('del', () => {
          run.del(key, options)
        })
      },
      enqueue: (queue, value, options) => this.#enqueue(queue, value, options),
      signal: this.#ending.signal
    }
    if (!isUserCode) {
      const more: Omit<BuiltInStore, keyof CommandStore> = {
        tag,
        level,
        restore,
        wallNow: () => clock.wallNow(),
        nodeClocks,
        ttlOf: key => run.ttlOf(key),
        commitNow,
        workers,
        longRuns
      }
      Object.assign(store, more)
    }
    const decode = isUserCode ? decodeUserValue : decodeBuiltInInput
    const call = async (): Promise<Uint8Array> => encodeResult(await command(store, decode(input) as never), level)
    const called = this.#asUser(
      () => (hasWatchdog ? withWatchdog(timeoutMs, call) : { result: call() }),
      command.inContext
    )
    this.#inContext = command.inContext
    if (isUserCode) this.#limit.observe('command')
    if (called === undefined) {
      this.#timeOut()
      return
    }
    called.result.then(
      result => {
        this.#isSettled = true
        this.#result = result
        if (this.#pendingReads === 0) this.#succeed()
      },
      (error: unknown) => {
        this.#isSettled = true
        this.#fail(error)
      }
    )
  }

  /** Ends the execution and rejects `outcome`. */
  interrupt(reason: Error): void {
    if (this.#end(reason)) this.#outcome.reject(reason)
  }

  /** Ends the execution and leaves `outcome` pending. */
  abandon(reason: Error): void {
    this.#end(reason)
  }

  /** See `TimeLimit.excluding`. */
  untimed<Result>(request: () => Promise<Result>): Promise<Result> {
    return this.#limit.excluding(request)
  }

  /** Like a write, it encodes its value at once. A job with an ID then needs reads. */
  #enqueue(queue: unknown, value: unknown, options: JobOptions | undefined): Promise<string> {
    let job: AddedJob | undefined
    const add = async (): Promise<string> => {
      try {
        this.#write('enqueue', () => (job = this.#components.jobs().add(queue, value, options)))
        if (job?.place !== undefined) await this.#read(job.place)
        return job?.id ?? (await never())
      } catch (error) {
        // The command must not commit without its job.
        this.#fail(error)
        throw error
      }
    }
    const added = add()
    // The failure has been reported, also if the command does not await the call.
    added.catch(() => {})
    return added
  }

  async #read<Value>(read: () => Promise<Value>): Promise<Value> {
    this.#checkTime()
    if (this.#isEnded) {
      if (this.#isSettled) this.#components.report(lateCall('get'))
      if (this.#isSettled || ++this.#rejectedReads > REJECTED_READS_MAX) return await never()
      throw this.#ending.signal.reason
    }
    this.#pendingReads++
    try {
      // Yield first, so that the watchdog can never interrupt the node's own code.
      if (this.#options.hasWatchdog) await undefined
      return await read()
    } catch (error) {
      if (this.#isEnded && this.#isSettled) return await never()
      attribute(error, this.#onStrayError)
      throw error
    } finally {
      this.#limit.observe('node')
      // The read counts as pending until the code that awaits it resumes.
      void Promise.resolve().then(() => {
        if (--this.#pendingReads === 0 && this.#isSettled) this.#drain()
      })
    }
  }

  #write(method: string, write: () => void): void {
    if (this.#isSettled) {
      this.#onStrayError(lateCall(method))
      return
    }
    try {
      this.#checkTime()
      this.#ending.signal.throwIfAborted()
      write()
    } catch (error) {
      attribute(error, this.#onStrayError)
      throw error
    }
  }

  /** Checks the limit directly, because a loop of writes or of cached reads never lets the timer fire. */
  #checkTime(): void {
    if (!this.#isEnded && this.#limit.observe('command')) this.#timeOut()
  }

  /**
   * Gives the code that awaits the last read one turn of the event loop, in which a late write can still fail the
   * command.
   */
  #drain(): void {
    this.#cancelDrain?.()
    if (this.#isEnded) return
    this.#cancelDrain = uncontained(() =>
      this.#components.clock.setTimer(0, () => {
        if (this.#pendingReads === 0) this.#succeed()
      })
    )
  }

  readonly #onStrayError = (error: unknown): void => {
    if (!this.#isEnded) this.#fail(error)
    else if (error !== this.#ending.signal.reason) this.#components.report(error)
  }

  #succeed(): void {
    if (this.#end()) this.#outcome.resolve({ outcome: this.#result!, failed: false })
  }

  #fail(error: unknown, isInDoubt = false): void {
    if (this.#isEnded) return
    // Resolve first, so that there is an outcome even if the watchdog interrupts this method.
    this.#outcome.resolve({ outcome: encodeFailure(error), failed: true, isInDoubt })
    this.#end()
  }

  #timeOut(): void {
    this.#components.run.forget()
    this.#fail(
      Object.assign(new Error(`the command took longer than ${this.#options.timeoutMs} ms`), { name: 'TimeoutError' }),
      this.#limit.hasStalled
    )
  }

  /** Returns false if the execution had already ended. */
  #end(given?: Error): boolean {
    if (this.#isEnded) return false
    // Capturing a stack would be a large part of a built-in command's cost.
    const reason = given ?? (this.#options.isUserCode ? runIsOver() : BUILT_IN_IS_OVER)
    this.#isEnded = true
    this.#limit.cancel()
    this.#cancelDrain?.()
    if (this.#options.isUserCode) attribute(reason, this.#onStrayError)
    // The signal's listeners are user code.
    this.#asUser(() => {
      this.#ending.abort(reason)
    })
    return true
  }

  #asUser<Result>(call: () => Result, inContext = this.#inContext): Result {
    if (!this.#options.isUserCode) return call()
    const run = (): Result => contained(this.#onStrayError, call)
    return inContext === undefined ? run() : inContext(run)
  }
}

const lateCall = (method: string): StoreError =>
  new StoreError(
    'STORE_ABORTED',
    `store.${method} was called after the command had returned: await everything that uses the store (forEach does not await its callback)`
  )
