/** Explains a stalled or paused rebalance to the operator of a command that waits for it. */
import { type Finding, pausedRebalance, rebalanceProgress } from '../admin/findings.ts'
import { movementOf } from '../admin/movement.ts'
import type { NodeStatus } from '../admin/status.ts'
import { StoreError } from '../errors.ts'
import type { ClusterView } from '../protocol/client-messages.ts'
import type { Terminal } from './command.ts'
import { type ClusterTarget, respondingStatuses } from './connection.ts'

/** The minimum interval between two queries of all members. */
const QUERY_MS = 5000

export class StallWatch {
  readonly #addresses: ClusterView['addresses']
  readonly #terminal: Pick<Terminal, 'error'> | undefined
  /** The reasons that have been printed. */
  readonly #printed = new Set<string>()
  #queriedAt = performance.now()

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
