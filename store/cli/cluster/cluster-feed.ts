/**
 * Turns successive inspections of a cluster into the events of `coterie status --watch`.
 *
 * Several view changes can happen between two inspections, and can cancel each other out. So the feed does not compare
 * views: it asks the members about each epoch, and reports an epoch even if none of them remembers it.
 */
import { count } from '../../../membership/base/index.ts'
import type { ChangeSummary } from '../../health/change-summary.ts'
import { describeChange } from '../../health/change-words.ts'
import type { Health } from '../../health/cluster-health.ts'
import { statusesIn } from '../../health/member-states.ts'
import type { NodeStatus } from '../../health/status.ts'
import { describeMoves, type Inspection, obstacleTo } from '../../health/wait.ts'
import { progressOf, type WaitProgress } from '../../client/wait.ts'

/** The most members that are asked about one epoch. */
const ASKED_MAX = 3

export interface ViewChangeEvent extends Partial<ChangeSummary> {
  readonly event: 'view-change'
  readonly epoch: number
  readonly summary: string
}

export interface ProgressEvent extends Omit<WaitProgress, 'health' | 'nodes'> {
  readonly event: 'progress'
  readonly epoch: number
  readonly state: Health['state']
  readonly balanced: boolean
}

/** Resolves with undefined if the node does not respond, or has no record of the epoch. */
export type FetchChange = (node: string, epoch: number) => Promise<ChangeSummary | undefined>

/** The reason for a wait, after the moves that it does not mention. They come first, because a line may be cut off. */
export function progressText(summary: string, health: Health): string {
  const moves = describeMoves(health)
  return moves === undefined || summary.includes(moves) ? summary : `${moves}. ${summary}`
}

export class ClusterFeed {
  readonly #named: readonly string[]
  readonly #fetchChange: FetchChange
  /** The latest epoch that has been reported, or in which the feed began. */
  #epoch: number

  /** @param named the addresses that the user gave. Through a tunnel, no others are reachable. */
  constructor(epoch: number, named: readonly string[], fetchChange: FetchChange) {
    this.#named = named
    this.#epoch = epoch
    this.#fetchChange = fetchChange
  }

  /** Yields one event for each epoch that is new in this inspection, in order. */
  async *viewChanges({ all }: Inspection): AsyncGenerator<ViewChangeEvent> {
    // The oldest members remember the most.
    const members = statusesIn(all).sort((a, b) => b.uptimeMs - a.uptimeMs)
    const latest = Math.max(...members.map(({ epoch }) => epoch))
    while (this.#epoch < latest) {
      const epoch = this.#epoch + 1
      const change = await this.#changeIn(epoch, members)
      this.#epoch = epoch
      const summary =
        change === undefined
          ? 'the view changed, but no member can tell how'
          : `${describeChange(change) || 'no member changed'}; ${count(change.members, 'member')}`
      yield { event: 'view-change', epoch, summary, ...change }
    }
  }

  progress(found: Inspection): ProgressEvent {
    const obstacle = obstacleTo('balanced', found)
    const { health, nodes: _, summary, ...figures } = progressOf(found, obstacle ?? found.health.summary)
    return {
      event: 'progress',
      epoch: this.#epoch,
      state: health.state,
      balanced: obstacle === undefined,
      summary: progressText(summary, health),
      ...figures
    }
  }

  /** Resolves with the first record that arrives, so that a node that has just stopped delays nothing. */
  #changeIn(epoch: number, members: readonly NodeStatus[]): Promise<ChangeSummary | undefined> {
    const asked = members.filter(status => status.epoch >= epoch).slice(0, ASKED_MAX)
    const nodes = new Set([...asked.map(({ address }) => address), ...this.#named.slice(0, ASKED_MAX)])
    return new Promise((resolve, reject) => {
      const ask = async (node: string): Promise<void> => {
        const change = await this.#fetchChange(node, epoch)
        if (change !== undefined) resolve(change)
      }
      Promise.all([...nodes].map(ask)).then(() => resolve(undefined), reject)
    })
  }
}
