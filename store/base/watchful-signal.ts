/**
 * Abort signals for leases. After a process was paused, user code can run before any timer fires, so a timer cannot
 * abort the signal in time. These signals therefore check their lease whenever their state is read.
 */

const nativeAborted = Object.getOwnPropertyDescriptor(AbortSignal.prototype, 'aborted')!.get!

/** True if the signal has been aborted. Does not check the lease. */
export const wasAborted = (signal: AbortSignal): boolean => nativeAborted.call(signal) as boolean

/**
 * Makes a signal's `aborted`, `reason` and `throwIfAborted` check a lease first.
 * @param check aborts the signal if the lease has expired
 */
export function watchfulSignal(signal: AbortSignal, check: () => void): AbortSignal {
  const aborted = (): boolean => {
    if (!wasAborted(signal)) check()
    return wasAborted(signal)
  }
  return Object.defineProperties(signal, {
    aborted: { get: aborted, configurable: true },
    reason: {
      get: (): unknown => (aborted() ? Reflect.get(AbortSignal.prototype, 'reason', signal) : undefined),
      configurable: true
    },
    throwIfAborted: {
      value: () => {
        if (aborted()) throw signal.reason as Error
      },
      configurable: true
    }
  })
}

type Listener = Parameters<AbortSignal['addEventListener']>[1]

/**
 * Like `watchfulSignal`, but errors from listeners go to `failed` instead of ending the process. It is for the signals
 * of jobs and services, whose process runs others too.
 */
export function guardedSignal(signal: AbortSignal, check: () => void, failed: (error: unknown) => void): AbortSignal {
  const guards = new WeakMap<Listener, Listener>()
  const guarded = (listener: Listener): Listener => {
    if (Object(listener) !== listener) return listener
    const guard =
      guards.get(listener) ??
      ((event: Event): void => {
        const run = async (): Promise<unknown> =>
          await (typeof listener === 'function'
            ? listener.call(signal, event)
            : (listener.handleEvent(event) as unknown))
        run().catch(failed)
      })
    guards.set(listener, guard)
    return guard
  }
  const forward =
    (method: 'addEventListener' | 'removeEventListener') =>
    (type: string, listener: Listener, options?: never): void => {
      EventTarget.prototype[method].call(signal, type, guarded(listener), options)
    }
  return Object.defineProperties(watchfulSignal(signal, check), {
    addEventListener: { value: forward('addEventListener'), configurable: true, writable: true },
    removeEventListener: { value: forward('removeEventListener'), configurable: true, writable: true }
  })
}
