/**
 * Acquires a lock or the leadership of an election. It sends `take` until that succeeds, and sleeps in the client's
 * waiter group in between. ../../server/commands/built-in/lock.ts describes the protocol.
 *
 * Each call owns a timer for `waitMs`, listeners on its signals, and its place in the queue.
 */
import { delay } from '../../../membership/environment/index.ts'
import { whenAborted } from '../../../membership/base/index.ts'
import { callSignal, optionChecks } from '../../base/validation.ts'
import { StoreError } from '../../base/errors.ts'
import { BUILT_IN } from '../../protocol/records/built-in-inputs.ts'
import {
  decodeLock,
  isHeld,
  LOCK_TTL_MS_MAX,
  type LockRefusal,
  type TakeInput
} from '../../protocol/records/lock-records.ts'
import { isTransient, RETRY_MS, startLease } from '../base/outages.ts'
import { PURPOSE } from '../calls/call.ts'
import { keepAlive } from '../base/detachable-clock.ts'
import { type CoordinationComponents, coordinationKey, type LockOptions } from './coordination.ts'
import { abandon, type Grant, HeldLock } from './held-lock.ts'
import type { Lock } from '../base/lock-types.ts'
import type { CallOptions } from '../base/options.ts'
import { WaiterGroup } from './waiter-group.ts'
import { OPTIONS } from '../requests/method-options.ts'

const TTL_MS = 10_000
const QUEUE_FULL_RETRY_MS = 1000

/** The locks of one client, by their keys. */
export interface ClientLocks {
  /** A group is in the map while it has waiters. */
  readonly groups: Map<string, WaiterGroup>
  readonly held: Map<string, Lock>
}

interface LockRequest {
  readonly name: string
  readonly key: string
  /** Describes the lock in error messages. */
  readonly description: string
  readonly ttlMs: number
  readonly waitMs: number
  readonly value: string
  readonly signal: AbortSignal | undefined
  /** True if an earlier call of the same client holds the lock. */
  readonly isHeldHere: () => boolean
}

/** @throws {StoreError} as `Client.lock` */
export async function takeLock(
  components: CoordinationComponents,
  { groups, held }: ClientLocks,
  kind: 'lock' | 'elect',
  name: string,
  options?: LockOptions
): Promise<Lock> {
  OPTIONS.lock.check(options)
  options ??= {}
  const key = coordinationKey(kind, name)
  const { value = '', waitMs = Infinity } = options
  const ttlMs = optionChecks.integer(options.ttlMs ?? TTL_MS, 'ttlMs', 100, LOCK_TTL_MS_MAX)
  if (waitMs !== Infinity) optionChecks.integer(waitMs, 'waitMs', 0, Number.MAX_SAFE_INTEGER)
  optionChecks.text(value, 'value', 1000)
  const request = {
    name,
    key,
    description: `${kind === 'lock' ? 'lock' : 'leadership of'} '${name}'`,
    ttlMs,
    waitMs,
    value,
    signal: callSignal(options),
    isHeldHere: () => held.get(key)?.signal.aborted === false
  }

  const group = groups.getOrInsertComputed(key, () => new WaiterGroup(components, key))
  const holder = group.enter()
  try {
    const lock = await new LockCall(components, request, group, holder).run()
    if (!lock.signal.aborted) held.set(key, lock)
    whenAborted(lock.signal, () => {
      if (held.get(key) === lock) held.delete(key)
    })
    return lock
  } finally {
    if (group.leave(holder)) groups.delete(key)
  }
}

/** Returns the `value` of the current leader, or undefined if there is no leader. */
export async function readLeader(
  { read }: CoordinationComponents,
  name: string,
  options: CallOptions | undefined
): Promise<string | undefined> {
  const record = decodeLock((await read([coordinationKey('elect', name)], options))[0])
  return isHeld(record) ? record.value : undefined
}

/** One call of `lock` or `elect`. */
class LockCall {
  readonly #components: CoordinationComponents
  readonly #request: LockRequest
  readonly #group: WaiterGroup
  readonly #holder: string
  readonly #until: number
  /** Aborted when the call has failed or is cancelled. */
  readonly #calling = new AbortController()
  /** Aborted together with `#calling`, and also when `waitMs` has passed. */
  readonly #waiting = new AbortController()
  #refusal: LockRefusal = { ticket: null, value: '' }
  /** True if the cluster may have recorded this call as the holder or as a waiter. */
  #mustRelease = false
  #lockout: StoreError | undefined

  constructor(components: CoordinationComponents, request: LockRequest, group: WaiterGroup, holder: string) {
    this.#components = components
    this.#request = request
    this.#group = group
    this.#holder = holder
    this.#until = components.clock.now() + request.waitMs
  }

  async run(): Promise<Lock> {
    const { clock, closing } = this.#components
    const { waitMs, signal } = this.#request
    const signals = signal === undefined ? [closing] : [closing, signal]
    // Release synchronously, because a closing client waits only for the requests that have already started.
    const cleanups = signals.map(source =>
      whenAborted(source, () => {
        this.#giveUp()
      })
    )
    cleanups.push(
      this.#components.onLockout(error => {
        this.#lockout = error
        this.#giveUp()
      })
    )
    if (waitMs > 0 && waitMs < Infinity)
      cleanups.push(
        clock.setTimer(waitMs, () => this.#waiting.abort()),
        keepAlive(clock)
      )
    try {
      this.#checkCancelled()
      const grant = await this.#acquire()
      this.#checkCancelled()
      return new HeldLock(this.#components, grant, this.#request.name)
    } catch (error) {
      this.#giveUp()
      throw error
    } finally {
      for (const cleanup of cleanups) cleanup()
    }
  }

  async #acquire(): Promise<Grant> {
    const { clock } = this.#components
    const { key, ttlMs, waitMs, description } = this.#request
    const [holder, waiting] = [this.#holder, this.#waiting.signal]
    if (waitMs > 0 && !this.#group.isAdmitted(holder)) {
      await this.#group.admission(holder, waiting)
      this.#checkWaiting()
    }
    for (;;) {
      const leftMs = startLease(clock, ttlMs)
      const result = await this.#take()
      if (result instanceof StoreError) {
        if (!this.#isOver) await delay(clock, RETRY_MS, waiting)
        this.#checkWaiting(result)
      } else if (result.value !== true) {
        this.#refusal = result.value
        if (waitMs === 0) this.#mustRelease = false
        this.#checkWaiting()
        await (result.value.ticket === null
          ? delay(clock, QUEUE_FULL_RETRY_MS, waiting)
          : this.#group.sleep(holder, result.version, waiting))
        this.#checkWaiting()
      } else if (leftMs() > 0) {
        return { key, holder, ttlMs, token: result.version, leftMs }
      } else {
        const message = `the cluster took so long to respond that the ${description} may already have expired: set ttlMs higher than ${ttlMs}`
        this.#checkWaiting(new StoreError('STORE_DEADLINE_EXCEEDED', message, { definite: false }))
      }
    }
  }

  /** Returns the result, or a transient error. */
  async #take(): Promise<{ readonly value: true | LockRefusal; readonly version: number } | StoreError> {
    const { clock, run, attemptTimeoutMs } = this.#components
    const { key, ttlMs, value, waitMs } = this.#request
    const input: TakeInput = {
      key,
      holder: this.#holder,
      act: 'take',
      ttlMs,
      value,
      wait: waitMs > 0,
      ticket: this.#refusal.ticket
    }
    const deadlineMs = Math.min(
      this.#components.deadlineMs,
      Math.max(attemptTimeoutMs, Math.ceil(this.#until - clock.now()))
    )
    const hadToRelease = this.#mustRelease
    this.#mustRelease = true
    try {
      return await run<true | LockRefusal>(`${BUILT_IN}lock`, input, {
        tag: key,
        signal: this.#calling.signal,
        deadlineMs,
        [PURPOSE]: waitMs === Infinity ? 'background' : 'records'
      })
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      if (error.definite) this.#mustRelease &&= hadToRelease
      this.#checkCancelled(error.definite)
      if (isTransient(error)) return error
      throw error
    }
  }

  get #isOver(): boolean {
    return this.#waiting.signal.aborted || this.#components.clock.now() >= this.#until
  }

  /** @throws {StoreError} STORE_CLOSED; STORE_ABORTED; the error of a lockout */
  #checkCancelled(definite = true): void {
    const { signal, description } = this.#request
    if (signal?.aborted === true)
      throw new StoreError('STORE_ABORTED', `waiting for the ${description} was aborted by its signal`, {
        definite,
        cause: signal.reason
      })
    if (this.#components.closing.aborted) throw new StoreError('STORE_CLOSED', 'the client was closed', { definite })
    if (this.#lockout !== undefined) throw new StoreError(this.#lockout.code, this.#lockout.message, { definite })
  }

  /**
   * @param failure the error to throw if `waitMs` has passed
   * @throws {StoreError} as `#checkCancelled`; STORE_DEADLINE_EXCEEDED
   */
  #checkWaiting(failure?: StoreError): void {
    this.#checkCancelled()
    if (!this.#isOver) return
    if (failure !== undefined) throw failure
    const { description, waitMs, isHeldHere } = this.#request
    const fact = `holds the ${description}${waitMs === 0 ? '' : `, and did not release it within ${waitMs} ms`}`
    const message = isHeldHere()
      ? `this client already ${fact}. Locks are not reentrant: pass the lock on instead of acquiring it again`
      : `${this.#refusal.value === '' ? 'another client' : this.#refusal.value} ${fact}`
    throw new StoreError('STORE_DEADLINE_EXCEEDED', message)
  }

  #giveUp(): void {
    this.#calling.abort()
    this.#waiting.abort()
    if (this.#mustRelease) abandon(this.#components, { key: this.#request.key, holder: this.#holder })
    this.#mustRelease = false
  }
}
