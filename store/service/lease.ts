/**
 * Lease arithmetic: how long a process may act as an owner according to its own clocks, and how long other processes
 * have to wait for it.
 *
 * The owner counts from when it *requested* the lease, and subtracts the bound on clock drift. Every other process
 * counts from when it granted the lease or learned of the next configuration, and adds the bound (rule T7).
 *
 * Pure.
 */
import type { Lease, Moment } from '../../membership/base/index.ts'

/** The safety margin for clock drift, which both the holder of a lease and the processes that wait for it apply. */
const DRIFT_PERCENT = 5

/**
 * The longest single grant to another process: a third of `leaseMs`. By default that is about the time to remove a
 * crashed member.
 */
export const grantMsMax = (leaseMs: number): number => Math.floor(leaseMs / 3)

/** @param requested when the owner sent the request that was granted, or any earlier moment */
export const leaseFrom = (requested: Moment, leaseMs: number): Lease => ({
  until: requested.now + leaseMs * (1 - DRIFT_PERCENT / 100),
  offset: requested.wall - requested.now
})

/** The time by which any lease of `leaseMs` that started before `now` has expired, whichever process holds it. */
export const expiredBy = (now: number, leaseMs: number): number => now + leaseMs * (1 + DRIFT_PERCENT / 100)
