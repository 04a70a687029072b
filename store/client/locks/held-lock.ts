/**
 * A lock that has been granted. It renews itself, and aborts its signal before another client can acquire it.
 *
 * The lock's record has a TTL, and is renewed after each third of it. The leader counts the TTL from the arrival of a
 * request. The holder counts only nine tenths of it, starting before it sends the request. So the holder's lease
 * expires first, provided that the two clocks run at about the same rate.
 *
 * Fenced writes do not rely on that. They check the record itself (lock-fence.ts).
 *
 * Owns two timers, and the listeners that release the lock when the client closes or is locked out.
 */
import { BoundAbortController, delay } from '../../../membership/environment/index.ts'
import { whenAborted } from '../../../membership/base/index.ts'
import { StoreError } from '../../base/errors.ts'
import { BUILT_IN } from '../../protocol/records/built-in-inputs.ts'
import type { LockInput } from '../../protocol/records/lock-records.ts'
import { wasAborted, watchfulSignal } from '../../base/watchful-signal.ts'
import { deliberate } from '../calls/blame.ts'
import { BACKGROUND, PURPOSE } from '../calls/call.ts'
import { isTransient, LEASE_FRACTION, RETRY_MS, startLease } from '../base/outages.ts'
import { OPERATIONS, traced } from '../base/tracing.ts'
import type { CoordinationComponents } from './coordination.ts'
import { createLockFence, FENCE, type LockFence } from '../requests/lock-fence.ts'
import type { Lock } from '../base/lock-types.ts'

const NOT_RENEWED = 'the lock was not renewed in time'

const aborted = (reason: string, cause?: unknown): StoreError => new StoreError('STORE_ABORTED', reason, { cause })

interface LockHolder {
  readonly key: string
  readonly holder: string
}

/** Releases a lock, or leaves its queue. */
async function release({ run }: CoordinationComponents, { key, holder }: LockHolder): Promise<void> {
  await run(`${BUILT_IN}lock`, { key, holder, act: 'release' } satisfies LockInput, { tag: key, ...BACKGROUND })
}

/** Like `release`, but in the background. */
export function abandon(components: CoordinationComponents, holder: LockHolder): void {
  release(components, holder).catch(() => {
    // The lock expires by itself, and a waiter is dropped from the queue when its turn comes.
  })
}

export interface Grant extends LockHolder {
  readonly ttlMs: number
  readonly token: number
  /** The result of `startLease`. */
  readonly leftMs: () => number
}

export class HeldLock implements Lock {
  readonly token: number
  readonly signal: AbortSignal
  /** The id of the fence, for copies that keep only data. */
  readonly fence: string
  readonly [FENCE]: LockFence
  readonly #components: CoordinationComponents
  readonly #grant: Grant
  readonly #name: string
  readonly #ending = new BoundAbortController()
  readonly #unlisten: readonly (() => void)[]
  #leftMs: () => number
  #timers: readonly (() => void)[] = []
  /** True if the lease has run out for no known reason. */
  #awaitsCause = false

  /** The client must not be closing yet. */
  constructor(components: CoordinationComponents, grant: Grant, name: string) {
    this.#name = name
    this.#components = components
    this.#grant = grant
    this.#leftMs = grant.leftMs
    this.token = grant.token
    this.signal = watchfulSignal(this.#ending.signal, () => {
      if (this.#leftMs() <= 0) this.#lapse()
    })
    this[FENCE] = createLockFence({ ...grant, clusterId: components.clusterId }, this.signal, () =>
      this.#end(aborted('the lock has expired'))
    )
    this.fence = this[FENCE].id
    Object.defineProperty(this.signal, FENCE, { value: this[FENCE] })
    // Bound for proxies and derived objects. If it were enumerable, `structuredClone` would refuse the lock.
    Object.defineProperty(this, 'release', { value: this.release.bind(this), writable: true, configurable: true })
    this.#unlisten = [
      whenAborted(components.closing, () => this.#abandon('the lock was released', components.closing.reason)),
      components.onLockout(error => this.#fail(error))
    ]
    this.#hold(grant.leftMs)
  }

  #hold(leftMs: () => number): void {
    const { clock } = this.#components
    this.#leftMs = leftMs
    for (const cancel of this.#timers) cancel()
    this.#timers = [
      clock.setTimer(leftMs(), () => this.#lapse()),
      clock.setTimer(Math.max(0, leftMs() - this.#grant.ttlMs * (LEASE_FRACTION - 1 / 3)), () => {
        void this.#renew()
      })
    ]
  }

  async #renew(): Promise<void> {
    if (this.signal.aborted) return
    const { clock, run } = this.#components
    const { key, holder, ttlMs } = this.#grant
    const leftMs = startLease(clock, ttlMs)
    try {
      const deadlineMs = Math.max(1, Math.floor(this.#leftMs()))
      const { value, version } = await run<boolean>(
        `${BUILT_IN}lock`,
        { key, holder, act: 'renew' } satisfies LockInput,
        { tag: key, deadlineMs, [PURPOSE]: 'renewal' }
      )
      if (wasAborted(this.signal)) return
      if (!value) return this.#end(aborted('the lock has expired'))
      this[FENCE].renewed(version)
      this.#hold(leftMs)
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      // A renewal's deadline is the end of the lease, so its error can come just after the signal was aborted.
      if (this.#awaitsCause)
        Object.defineProperty(this.signal.reason, 'cause', { value: error, writable: true, configurable: true })
      if (!isTransient(error) || this.#leftMs() <= RETRY_MS) return this.#fail(error)
      await delay(clock, RETRY_MS, this.signal)
      await this.#renew()
    }
  }

  #lapse(): void {
    if (wasAborted(this.signal)) return
    const rejection = this.#components.rejection()
    this.#awaitsCause = rejection === undefined
    this.#abandon(NOT_RENEWED, rejection)
  }

  #fail(error: StoreError): void {
    this.#abandon(`the lock could not be renewed: ${error.message}`, error)
  }

  /**
   * Releases even a lock that seems lost. A renewal may have arrived, and waiters would otherwise have to wait for the
   * TTL.
   */
  #abandon(reason: string, cause?: unknown): void {
    if (wasAborted(this.signal)) return
    this.#end(aborted(reason, cause))
    abandon(this.#components, this.#grant)
  }

  #end(reason: StoreError): void {
    for (const cancel of [...this.#timers, ...this.#unlisten]) cancel()
    this.#ending.abort(reason)
  }

  async release(): Promise<void> {
    if (this.signal.aborted) return
    this.#end(deliberate(aborted('the lock was released')))
    await traced(OPERATIONS, { operation: 'lock.release', name: this.#name }, () =>
      release(this.#components, this.#grant)
    )
  }

  readonly [Symbol.asyncDispose] = (): Promise<void> => this.release()
}
