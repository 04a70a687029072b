/**
 * Decides when a client is locked out of its cluster for good, so that operations without a deadline can end.
 *
 * An outage never counts, because the nodes may come back. A lockout needs evidence that they will not: every member has
 * failed, and a member or a seed has rejected the client (node-health.ts). A rejection can pass too, as when a token
 * function fails once or an address changes hands during a restart. So the evidence must last for the client's
 * `deadlineMs`, while the client keeps asking for a view.
 *
 * That the program has closed the client's own node is an outage too, because the program may start it again. If that
 * lasts as long, the owner is told (../calls/orphan.ts).
 *
 * Pure: time is an argument.
 */
import type { StoreError } from '../../base/errors.ts'
import type { NodeHealth, Rejection } from './node-health.ts'
import type { Router } from './router.ts'

/** How often the nodes are asked for a view before the evidence counts. */
const CHECKS = 10

interface LockoutCallbacks {
  /** Asks the known nodes for a view. */
  readonly refresh: (now: number) => void
  readonly lockedOut: (rejection: Rejection) => void
  readonly orphaned: (rejection: Rejection) => void
}

/** Receives the error of a lockout. */
export type LockoutListener = (error: StoreError) => void

/** Returns the reason why the client cannot use any node now, if one is known. */
export function findRejection({ members, seeds, view }: Router, health: NodeHealth): Rejection | undefined {
  if (view === undefined || members.some(address => health.lastFailure(address) === undefined)) return undefined
  const ofMembers = members.map(address => health.rejection(address))
  const all = [...ofMembers, ...seeds.map(address => health.rejection(address))]
  // That a seed was closed says nothing about the members.
  return all.find(found => found && found.code !== 'STORE_CLOSED') ?? ofMembers.find(found => found)
}

export class Lockout {
  /** When `review` must be called, at the latest. */
  wakeAt = Infinity
  readonly #router: Router
  readonly #health: NodeHealth
  readonly #patienceMs: number
  readonly #callbacks: LockoutCallbacks
  /** When the evidence was first seen. */
  #since: number | undefined

  constructor(router: Router, health: NodeHealth, patienceMs: number, callbacks: LockoutCallbacks) {
    this.#router = router
    this.#health = health
    this.#patienceMs = patienceMs
    this.#callbacks = callbacks
  }

  /** Called at `wakeAt`, and whenever a node may have failed. */
  review(now: number): void {
    const rejection = findRejection(this.#router, this.#health)
    if (rejection === undefined) return this.reset()
    if (this.#since === undefined || this.#health.respondedAt > this.#since) this.#since = now
    const endsAt = this.#since + this.#patienceMs
    if (now >= endsAt) {
      this.reset()
      return rejection.code === 'STORE_CLOSED'
        ? this.#callbacks.orphaned(rejection)
        : this.#callbacks.lockedOut(rejection)
    }
    if (now >= this.wakeAt) this.#callbacks.refresh(now)
    else if (this.wakeAt < Infinity) return
    this.wakeAt = Math.min(endsAt, now + this.#patienceMs / CHECKS)
  }

  reset(): void {
    this.#since = undefined
    this.wakeAt = Infinity
  }
}
