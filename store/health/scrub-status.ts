/**
 * What a node reports about scrubbing, and the health findings that follow from it.
 *
 * Pure. The status is plain data, and its field names are public.
 */
import { count, duration, number } from '../../membership/base/index.ts'
import type { Damage } from '../protocol/scrub-messages.ts'

/** The progress and the results of scrubbing on one node. The counters start at 0 when the node starts. */
export interface ScrubStatus {
  /** The comparisons of a partition's replicas that this node has completed as the leader. */
  readonly partitionsChecked: number
  /** The bytes that this node has read for scrubbing. */
  readonly bytesRead: number
  /** The pieces of damage that this node has found, in its own files or in the partitions that it leads. */
  readonly damageFound: number
  /** The repairs of this node's own replicas and files. */
  readonly repairs: number
  /** The pieces of damage that are known to this node and not repaired yet. */
  readonly unrepaired: number
  /** The first 16 of them. */
  readonly damage: readonly Damage[]
  /** The latest repair on this node, if any. */
  readonly lastRepair?: { readonly agoMs: number; readonly message: string }
}

export const NO_SCRUBBING: ScrubStatus = Object.freeze({
  partitionsChecked: 0,
  bytesRead: 0,
  damageFound: 0,
  repairs: 0,
  unrepaired: 0,
  damage: Object.freeze([])
})

const CHECK_HARDWARE = 'check the disk and the memory of the damaged node'

export const DAMAGE_ADVICE: Readonly<Record<Damage['state'], string>> = Object.freeze({
  repaired: CHECK_HARDWARE,
  repairing: `the repair is automatic; ${CHECK_HARDWARE}`,
  unrepairable:
    'a safe repair needs more intact replicas: start all missing nodes and run coterie check; if the damage remains, restore from a backup'
})

/** A repair is mentioned in the cluster's health for this long. */
const REPAIR_SHOWN_MS = 24 * 60 * 60 * 1000

/** Has the shape of a `Finding`. */
interface ScrubFinding {
  readonly kind: 'damaged' | 'repaired'
  readonly severity: 'problem' | 'note'
  readonly message: string
  readonly next: string
  readonly nodes: readonly string[]
}

/** One problem for each node that knows of damage, and one note for each node that was repaired recently. */
export function scrubFindings(
  statuses: readonly { readonly node: string; readonly status: { readonly scrub: ScrubStatus } }[]
): ScrubFinding[] {
  return statuses.flatMap(({ node, status: { scrub } }): ScrubFinding[] => {
    const { damage, unrepaired, lastRepair, repairs } = scrub
    const worst = damage.find(({ state }) => state === 'unrepairable') ?? damage[0]
    if (worst !== undefined) {
      const message = `Scrubbing found that ${worst.message}${unrepaired > 1 ? ` (and ${number(unrepaired - 1)} more)` : ''}`
      const nodes = [...new Set(damage.flatMap(found => found.node ?? []))]
      return [{ kind: 'damaged', severity: 'problem', nodes, message, next: DAMAGE_ADVICE[worst.state] }]
    }
    if (lastRepair === undefined || lastRepair.agoMs > REPAIR_SHOWN_MS) return []
    const message = `${node} needed ${count(repairs, 'repair')}, the last ${duration(lastRepair.agoMs)} ago: ${lastRepair.message}`
    return [{ kind: 'repaired', severity: 'note', nodes: [node], message, next: DAMAGE_ADVICE.repaired }]
  })
}
