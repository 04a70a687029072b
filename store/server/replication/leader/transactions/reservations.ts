/**
 * The reservations that keep a transaction from losing every race for a contended key (rule X10).
 *
 * After a conflict, a client reserves the keys and ranges of the failed run before it runs the function again. A
 * reservation is granted once no older reservation conflicts with it, and the gate fails the commit of a younger
 * function that conflicts with it. So contending functions take turns, oldest first, however slow they are. Waits lead
 * only from younger to older transactions, so there is no deadlock.
 *
 * Reservations are advisory, and safety never depends on them. They are not logged, and end when their transaction
 * commits, when the client releases them, with the term, or after a timeout. Plain writes, commands and batches ignore
 * them.
 *
 * Pure.
 */
import { RESERVE_WAIT_MS_MAX } from '../../../../protocol/transaction-parts.ts'
import type { EffectQueue, ReplicaResponse } from '../../protocol/effects.ts'
import type { ReserveRequest } from '../../state/inputs.ts'
import { definiteError } from '../../state/rejections.ts'
import type { ReplicaState } from '../../state/replica-state.ts'
import type { LeaderModule, ReportWait, Term } from '../../state/term.ts'
import { ShortMap } from '../../../../base/short-map.ts'
import { Access } from '../guards/access.ts'

interface KeyReservation {
  readonly age: number
  readonly access: Access
  /** The request that waits for the grant, if any. */
  request: ReserveRequest | undefined
  /** When the request times out, or else when the reservation expires. */
  dueAt: number
}

export class Reservations implements LeaderModule {
  readonly #state: ReplicaState
  readonly #term: Term
  readonly #out: EffectQueue
  /** By the age of the transaction. */
  readonly #reservations = new ShortMap<number, KeyReservation>()

  constructor(state: ReplicaState, term: Term, out: EffectQueue) {
    this.#state = state
    this.#term = term
    this.#out = out
  }

  /** Replaces the reservation of a transaction. A request without steps releases it. */
  request(request: ReserveRequest): void {
    const { age, steps, ticket } = request
    const replaced = this.#reservations.get(age)
    if (replaced !== undefined) this.#respond(replaced, this.#notReady('the reservation was replaced'))
    // Reservations outlive their requests, so they need their own limit. Beyond it, a rerun takes its chances.
    const isFull = replaced === undefined && this.#reservations.size >= this.#state.options.waitingMax
    if (steps.length === 0 || isFull) {
      this.#reservations.delete(age)
      this.#out.respond(ticket, this.#done())
    } else {
      this.#reservations.set(age, {
        age,
        access: Access.of(steps),
        request,
        dueAt: this.#state.now + RESERVE_WAIT_MS_MAX
      })
    }
    this.#grant()
  }

  /**
   * Ends the reservation of a transaction that has committed, so that the next one need not wait for its client. Call
   * it only once reads here see the transaction's writes or wait for them, or the next run would be in vain.
   */
  end(age: number): void {
    const reservation = this.#reservations.get(age)
    // Ages are not unique, and a request that still waits belongs to another transaction.
    if (reservation === undefined || reservation.request !== undefined) return
    this.#reservations.delete(age)
    this.#grant()
  }

  /** True if an older transaction has a conflicting reservation, or waits for one. */
  blocks(access: Access, age: number): boolean {
    return this.#reservations.some(other => other.age < age && other.access.conflictsWith(access))
  }

  #grant(): void {
    for (const [age, reservation] of this.#reservations)
      if (reservation.request !== undefined && !this.blocks(reservation.access, age))
        this.#respond(reservation, this.#done())
  }

  /** The reservation stays after a timeout too, which keeps the transaction's place until its client has retried. */
  #respond(reservation: KeyReservation, response: ReplicaResponse): void {
    const { request } = reservation
    if (request === undefined) return
    reservation.request = undefined
    reservation.dueAt = this.#state.now + request.holdMs
    this.#out.respond(request.ticket, response)
  }

  #done(): ReplicaResponse {
    return { kind: 'done', seq: this.#term.data.commit }
  }

  #notReady(message: string): ReplicaResponse {
    return definiteError(this.#term, 'NOT_READY', message)
  }

  get quiescent(): boolean {
    return this.#reservations.size === 0
  }

  get canDeferTick(): boolean {
    return this.quiescent
  }

  tick(now: number): void {
    for (const [age, reservation] of this.#reservations) {
      if (now < reservation.dueAt) continue
      if (reservation.request === undefined) this.#reservations.delete(age)
      else this.#respond(reservation, this.#notReady('older transactions have reserved the same keys'))
    }
    this.#grant()
  }

  reportWaits(report: ReportWait): void {
    for (const { request } of this.#reservations.values()) if (request !== undefined) report(request, { cause: 'lock' })
  }

  takeRetryable(): ReserveRequest[] {
    const requests = [...this.#reservations.values()].flatMap(({ request }) => request ?? [])
    this.#reservations.clear()
    return requests
  }
}
