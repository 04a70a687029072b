/**
 * The timers of Node.js, unaffected by the fake timers of test runners (Jest, Vitest, Sinon, `node:test`).
 *
 * Fake timers replace the global functions and the exports of `node:timers`, so this module captures the originals when
 * it loads. If fakes are already installed by then, it uses the `scheduler` of `node:timers/promises`, which is slower
 * but whose methods are on a prototype that no test runner replaces.
 */
import { performance as realPerformance } from 'node:perf_hooks'
import { scheduler } from 'node:timers/promises'

/** The platform functions that a clock needs. */
export interface Timers {
  /** Monotonic time in milliseconds. */
  now(): number
  /** @param unref true if the timer must not keep the process alive @returns a function that cancels the timer */
  after(delayMs: number, callback: () => void, unref: boolean): () => void
}

export interface RealTimers extends Timers {
  immediate(callback: () => void): void
  /** Runs the callback after all promise callbacks that are ready now. */
  tick(callback: () => void): void
  microtask(callback: () => void): void
}

const original = { setTimeout, clearTimeout, setImmediate, clearImmediate, queueMicrotask, nextTick: process.nextTick }

/** Bun's timer functions are native. So are the fakes of its test runner, but they have a `clock`, like Jest's. */
const isBunTimer = (set: object): boolean =>
  !('clock' in set) && /^function set\w+\(\) \{\s*\[native code]/.test(Function.prototype.toString.call(set))

/** A real timer is an event loop resource, even when a tracing library wraps it. A fake timer is not. */
function originalsAreReal(): boolean {
  // Bun reports no resources at all.
  if (process.versions.bun !== undefined) return [original.setTimeout, original.setImmediate].every(isBunTimer)
  const before = process.getActiveResourcesInfo().length
  const timeout = original.setTimeout(() => {}, 1)
  const immediate = original.setImmediate(() => {})
  const added = process.getActiveResourcesInfo().length - before
  original.clearTimeout(timeout)
  original.clearImmediate(immediate)
  return added === 2
}

const captured: RealTimers = {
  now: realPerformance.now.bind(realPerformance),
  after(delayMs, callback, unref) {
    const timer = original.setTimeout(callback, delayMs)
    if (unref) timer.unref()
    return () => {
      original.clearTimeout(timer)
    }
  },
  immediate: original.setImmediate,
  tick: original.nextTick,
  microtask: original.queueMicrotask
}

const prototype = Object.getPrototypeOf(scheduler) as object
/** In Bun, the scheduler is a plain object. */
const methods = ('wait' in prototype ? prototype : Object.assign({}, scheduler)) as typeof scheduler

const scheduled: RealTimers = {
  now: () => process.uptime() * 1000,
  after(delayMs, callback, unref) {
    const controller = new AbortController()
    const { signal } = controller
    const options = { signal, ref: !unref }
    // The promise rejects only when the timer is cancelled.
    methods.wait.call(scheduler, delayMs, options).then(
      () => {
        if (!signal.aborted) callback()
      },
      () => {}
    )
    return () => {
      controller.abort()
    }
  },
  immediate: callback => {
    void methods.yield.call(scheduler).then(callback)
  },
  tick: callback => {
    scheduled.immediate(callback)
  },
  microtask: callback => {
    void Promise.resolve().then(callback)
  }
}

export const realTimers: RealTimers = originalsAreReal() ? captured : scheduled
