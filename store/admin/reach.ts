/**
 * Tells members that the caller cannot reach from members that the cluster cannot reach. The two differ behind a
 * tunnel, a firewall or a container network.
 *
 * Pure.
 */
import { count, list, number } from '../../membership/base/index.ts'
import type { Health } from './cluster-health.ts'
import type { Finding } from './findings.ts'
import type { NodeStatus } from './status.ts'

export const OUT_OF_REACH_ADVICE = 'run the command on a machine that reaches every node at its advertised address'

/**
 * Whether a member reaches more members than the caller does, according to its failure detectors. In a large cluster it
 * monitors only a few, so the result may be undefined.
 * @param reached the number of members that have responded to the caller, including this member
 */
export function reachesMore({ members, membershipMetrics }: NodeStatus, reached: number): boolean | undefined {
  const { isMember = 0, edges = 0, edgesFailing = 0 } = membershipMetrics?.gauges ?? {}
  if (isMember === 0) return false
  if (1 + edges - edgesFailing > reached) return true
  return 1 + edges < members ? undefined : false
}

export const describeOutOfReach = (nodes: readonly string[], witness: string): string =>
  `this machine cannot reach ${list(nodes)}, although ${witness} can`

/** Adds a note to the health that `witness` has assessed in the caller's place. */
export function reportedBy(witness: string, health: Health, outOfReach: readonly string[]): Health {
  const message = `This machine cannot reach ${list(outOfReach)}, so this is the report of ${witness}`
  const note: Finding = { kind: 'out-of-reach', severity: 'note', nodes: outOfReach, message }
  return { ...health, findings: [...health.findings, note] }
}

/** Replaces a health that counts members as down although `witness` reaches some of them. */
export function unknownHealth(witness: string, { nodes, partitions }: Health, silent: readonly string[]): Health {
  const message =
    `This machine cannot reach ${number(silent.length)} of ${count(nodes.total, 'node')}: ${list(silent)}. ` +
    `${witness} reaches more of them, so the health of the cluster cannot be assessed from here`
  const next = `${OUT_OF_REACH_ADVICE}, or request /status from the HTTP address of a node`
  return {
    state: 'unknown',
    summary: `${message}.`,
    findings: [{ kind: 'out-of-reach', severity: 'problem', nodes: silent, message, next }],
    nodes,
    partitions: { ...partitions, unavailable: 0, underReplicated: 0 }
  }
}
