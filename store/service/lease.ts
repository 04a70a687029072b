/**
 * Lease arithmetic: how long a process may act as an owner according to its own clocks, and how long other processes
 * have to wait for it.
 *
 * The owner counts from when it *requested* the lease, and subtracts the bound on clock drift. Every other process
 * counts from when it granted the lease or learned of the next configuration, and adds the bound (rule T7).
 *
 * The monotonic clock may stop while a machine is suspended, so a lease also expires when the wall clock has passed its
 * end. A forward jump of the wall clock ends a lease early.
 *
 * Pure.
 */

/** A reading of both clocks, in milliseconds. */
export interface Moment {
  /** The monotonic clock. */
  readonly now: number
  /** The wall clock without its backward jumps (`ForwardClock`). */
  readonly wall: number
}

/** The safety margin for clock drift, which both the holder of a lease and the processes that wait for it apply. */
const DRIFT_PERCENT = 5

/**
 * The longest single grant to another process: a third of `leaseMs`. By default that is about the time to remove a
 * crashed member.
 */
export const grantMsMax = (leaseMs: number): number => Math.floor(leaseMs / 3)

export interface Lease {
  /** The expiry time on the monotonic clock. */
  readonly until: number
  /** The wall clock minus the monotonic clock at the time of the request. */
  readonly offset: number
}

/** @param requested when the owner sent the request that was granted, or any earlier moment */
export const leaseFrom = (requested: Moment, leaseMs: number): Lease => ({
  until: requested.now + leaseMs * (1 - DRIFT_PERCENT / 100),
  offset: requested.wall - requested.now
})

/** The milliseconds until a lease expires; 0 if it has expired. */
export const timeLeft = (lease: Lease, { now, wall }: Moment): number =>
  Math.max(0, lease.until - now - Math.max(0, wall - now - lease.offset))

export const isValid = (lease: Lease, at: Moment): boolean => timeLeft(lease, at) > 0

/** The time by which any lease of `leaseMs` that started before `now` has expired, whichever process holds it. */
export const expiredBy = (now: number, leaseMs: number): number => now + leaseMs * (1 + DRIFT_PERCENT / 100)
