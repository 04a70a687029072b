/**
 * Caps the total memory held by one kind of HTTP body stream, regardless of the number of connections.
 *
 * A body stream reserves bytes before it buffers them. Large reservations queue in FIFO order and may use 7/8 of the
 * budget, which leaves room for small ones. Stalled clients are disconnected only when a reservation does not fit;
 * otherwise a client may be arbitrarily slow.
 *
 * Owns: the queue of reservations, and a timer while it is not empty.
 */
import { type Clock, IoTimer } from '../../../membership/environment/index.ts'
import { whenAborted } from '../../../membership/base/index.ts'
import { StoreError } from '../../base/errors.ts'
import { LoadGate } from './load-gate.ts'

/** Reservations up to this size count as small. */
export const SMALL_BYTES = 64 * 1024
const LARGE_SHARE = 7 / 8
/** A body stream has stalled when it has been blocked on its client for this long. */
export const STALLED_MS = 5000
/** Maximum time that a reservation waits. */
export const WAIT_MS_MAX = 10_000
/** Maximum queue length. Node.js buffers about 64 KiB of each queued request. */
export const WAITING_MAX = 256
const CHECK_MS = 250
/** Maximum number of attempts in `withLoaded`, for a value that keeps growing while its body stream waits. */
const LOADS_MAX = 4

export interface Holder {
  /** When the body stream became blocked on its client, or Infinity if it is not blocked. */
  readonly blockedSinceMs: number
  /** Aborted when the connection has closed. */
  readonly signal: AbortSignal
  /** Closes the connection. The holder then releases its reservations. */
  disconnect(): void
}

export interface Reservation {
  readonly bytes: number
  /** Idempotent. */
  release(): void
}

interface QueuedReservation {
  readonly bytes: number
  readonly holder: Holder
  readonly sinceMs: number
  readonly settle: (outcome: Reservation | StoreError) => void
}

export const overloaded = (): StoreError =>
  new StoreError(
    'STORE_OVERLOADED',
    'this node has reached its memory limit for HTTP transfers of this size: try again'
  )

export class ByteBudget {
  readonly #clock: Clock
  readonly #bytesMax: number
  readonly #gate: LoadGate
  readonly #holders = new Map<Reservation, Holder>()
  readonly #waiters = new Set<QueuedReservation>()
  /** Invariant: the sum of all reservations, which exceeds the limit by at most one large and one small reservation. */
  readonly #used = { small: 0, large: 0 }
  readonly #timer: IoTimer

  constructor(clock: Clock, bytesMax: number) {
    this.#clock = clock
    this.#timer = new IoTimer(clock, () => this.#check())
    this.#bytesMax = bytesMax
    this.#gate = new LoadGate(clock)
  }

  /** Reserves bytes if that is possible without waiting. */
  tryReserve(bytes: number, holder: Holder): Reservation | undefined {
    const isOvertaking = bytes > SMALL_BYTES && this.#waiters.size > 0
    if (!isOvertaking && this.#fits(bytes)) return this.#grant(bytes, holder)
    this.#disconnectStalled()
    return undefined
  }

  /**
   * Reserves bytes, waiting for room if necessary.
   * @throws {StoreError} STORE_OVERLOADED; STORE_ABORTED if the connection closes
   */
  async reserve(bytes: number, holder: Holder): Promise<Reservation> {
    const aborted = (): StoreError => new StoreError('STORE_ABORTED', 'the connection was closed')
    const reservation = this.tryReserve(bytes, holder)
    if (reservation !== undefined) return reservation
    if (holder.signal.aborted) throw aborted()
    if (this.#waiters.size >= WAITING_MAX) throw overloaded()
    return await new Promise((resolve, reject) => {
      const settle = (outcome: Reservation | StoreError): void => {
        unlisten()
        this.#waiters.delete(waiter)
        if (outcome instanceof StoreError) reject(outcome)
        else resolve(outcome)
      }
      const waiter = { bytes, holder, sinceMs: this.#clock.now(), settle }
      const unlisten = whenAborted(holder.signal, () => {
        settle(aborted())
        this.#admit()
      })
      this.#waiters.add(waiter)
      this.#admit()
    })
  }

  /**
   * Loads a value of unknown size and calls `use` while holding a reservation for it. If the value does not fit, it is
   * dropped and reloaded once there is room, so a waiting body stream holds no memory.
   * @param loadSmall loads the value only if it is small, and otherwise returns undefined. It is tried first and
   * bypasses the `LoadGate`, so that reads of an unavailable partition delay no other reads.
   * @throws the errors of `reserve`, `load` and `use`
   */
  async withLoaded<T, Result>(
    holder: Holder,
    load: () => Promise<T>,
    bytesOf: (loaded: T) => number,
    use: (loaded: T) => Promise<Result>,
    loadSmall?: () => Promise<T | undefined>
  ): Promise<Result> {
    let reservation: Reservation | undefined
    const gated = async (): Promise<T> => {
      if (!(await this.#gate.enter())) throw overloaded()
      let bytes = 0
      try {
        const loaded = await load()
        bytes = bytesOf(loaded)
        return loaded
      } finally {
        this.#gate.leave(bytes)
      }
    }
    // A separate function, so that no variable keeps the loaded value alive during the wait.
    const attempt = async (): Promise<{ readonly result: Result } | number> => {
      const loaded = reservation === undefined ? ((await loadSmall?.()) ?? (await gated())) : await load()
      const bytes = bytesOf(loaded)
      if (bytes > (reservation?.bytes ?? 0)) {
        reservation?.release()
        reservation = this.tryReserve(bytes, holder)
        if (reservation === undefined) return bytes
      }
      return { result: await use(loaded) }
    }
    try {
      for (let attempts = 1; ; attempts++) {
        const outcome = await attempt()
        if (typeof outcome !== 'number') return outcome.result
        if (attempts === LOADS_MAX) throw overloaded()
        reservation = await this.reserve(outcome, holder)
      }
    } finally {
      reservation?.release()
    }
  }

  #fits(bytes: number): boolean {
    const { small, large } = this.#used
    if (bytes <= SMALL_BYTES) return small === 0 || small + large + bytes <= this.#bytesMax
    return large === 0 || small + large + bytes <= this.#bytesMax * LARGE_SHARE
  }

  #grant(bytes: number, holder: Holder): Reservation {
    const kind = bytes <= SMALL_BYTES ? 'small' : 'large'
    const reservation = {
      bytes,
      release: () => {
        if (!this.#holders.delete(reservation)) return
        this.#used[kind] -= bytes
        this.#admit()
      }
    }
    this.#used[kind] += bytes
    this.#holders.set(reservation, holder)
    return reservation
  }

  /** Grants the waiting reservations that fit, and keeps the timer running while others remain. */
  #admit(): void {
    let isLargeBlocked = false
    for (const { bytes, holder, settle } of this.#waiters) {
      const isLarge = bytes > SMALL_BYTES
      if (!(isLarge && isLargeBlocked) && this.#fits(bytes)) settle(this.#grant(bytes, holder))
      else if (isLarge) isLargeBlocked = true
    }
    if (this.#waiters.size > 0) this.#timer.fireBy(this.#clock.now() + CHECK_MS)
    else this.#timer.cancel()
  }

  #check(): void {
    this.#disconnectStalled()
    for (const { sinceMs, settle } of this.#waiters)
      if (this.#timer.elapsedMs(sinceMs) >= WAIT_MS_MAX) settle(overloaded())
    this.#admit()
  }

  #disconnectStalled(): void {
    for (const holder of this.#holders.values())
      if (this.#timer.elapsedMs(holder.blockedSinceMs) >= STALLED_MS) holder.disconnect()
  }
}
