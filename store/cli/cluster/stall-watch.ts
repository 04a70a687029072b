/** Explains a stalled or paused rebalance to the operator of a command that waits for it. */
import { STATUS_TIMEOUT_MS } from '../../health/cluster-report.ts'
import { type Finding, pausedRebalance, rebalanceProgress } from '../../health/findings.ts'
import { movementOf } from '../../health/movement.ts'
import { OUT_OF_REACH_ADVICE } from '../../health/reach.ts'
import type { NodeStatus } from '../../health/status.ts'
import { isOutOfReach, StoreError } from '../../base/errors.ts'
import type { ClusterView } from '../../protocol/client-messages.ts'
import { type Terminal, withAdvice } from '../base/command.ts'
import { statusesIn } from '../../health/member-states.ts'
import { type ClusterTarget, fetchStatuses, respondingStatuses } from './connection.ts'

/** The minimum interval between two queries of all members. */
const QUERY_MS = 5000
/** A command stops waiting after this many queries in a row that have missed a running member. */
const BLIND_QUERIES_MAX = 5

export class StallWatch {
  readonly #addresses: ClusterView['addresses']
  readonly #terminal: Pick<Terminal, 'error'> | undefined
  /** The reasons that have been printed. */
  readonly #printed = new Set<string>()
  #queriedAt = performance.now()
  #blindQueries = 0

  /** @param terminal undefined to print nothing */
  constructor({ addresses }: Pick<ClusterView, 'addresses'>, terminal: Pick<Terminal, 'error'> | undefined) {
    this.#addresses = addresses
    this.#terminal = terminal
  }

  /**
   * Prints each reason for a stall once.
   * @throws {StoreError} STORE_CHANGE_REFUSED if these nodes have nothing left to move but damaged partitions
   */
  check(statuses: readonly NodeStatus[]): void {
    const damaged = statuses.filter(({ transfers }) => transfers.standsStill?.state === 'damaged')
    const stall = this.#stallOf(damaged)
    if (stall !== undefined && movementOf(statuses).moving.length === 0)
      throw new StoreError('STORE_CHANGE_REFUSED', `${stall.message}; ${stall.next}`, { definite: false })
    this.#print(statuses.filter(status => !damaged.includes(status)))
  }

  /**
   * Fetches the statuses of the members that respond, for a command that needs all of them to see the end.
   * @throws {StoreError} STORE_DEADLINE_EXCEEDED if a member stays out of reach although it is running
   */
  async statusesOf(members: readonly string[], target: ClusterTarget): Promise<NodeStatus[]> {
    const results = await fetchStatuses(members, { ...target, deadlineMs: STATUS_TIMEOUT_MS })
    const error = results.flatMap(result => ('error' in result ? [result.error] : [])).find(isOutOfReach)
    this.#blindQueries = error === undefined ? 0 : this.#blindQueries + 1
    if (this.#blindQueries < BLIND_QUERIES_MAX) return statusesIn(results)
    const message = `the rebalance continues, but cannot be followed: ${error!.message}`
    throw withAdvice(new StoreError('STORE_DEADLINE_EXCEEDED', message, { definite: false }), OUT_OF_REACH_ADVICE)
  }

  /** Now and then, prints the stalls of all members. A draining node also waits for partitions that others lead. */
  async queryMembers(target: ClusterTarget): Promise<void> {
    if (this.#terminal === undefined || performance.now() - this.#queriedAt < QUERY_MS) return
    const statuses = await respondingStatuses(Object.values(this.#addresses), target)
    this.#queriedAt = performance.now()
    this.#print(statuses)
  }

  #print(statuses: readonly NodeStatus[]): void {
    const stall = this.#stallOf(statuses) ?? pausedRebalance(statuses)[0]
    if (stall === undefined || this.#printed.has(stall.next!)) return
    this.#printed.add(stall.next!)
    this.#terminal?.error(`warning: ${stall.message}`)
    this.#terminal?.error(`next: ${stall.next}`)
  }

  #stallOf(statuses: readonly NodeStatus[]): Finding | undefined {
    const reports = statuses.map(status => ({ node: status.address, status }))
    return rebalanceProgress(reports, { addresses: this.#addresses }).find(({ kind }) => kind === 'standstill')
  }
}
