/**
 * Tells members that the caller cannot reach from members that the cluster cannot reach. The two differ behind a
 * tunnel, a firewall or a container network.
 *
 * The CLI and the client's `waitFor` provide the connections.
 */
import { count, list, number } from '../../membership/base/index.ts'
import type { ClusterView } from '../protocol/client-messages.ts'
import type { Health } from './cluster-health.ts'
import type { Finding } from './findings.ts'
import type { NodeReport, StatusReport } from './member-states.ts'
import type { NodeStatus } from './status.ts'
import type { Inspection } from './wait.ts'

export const OUT_OF_REACH_ADVICE = 'run the command on a machine that reaches every node at its advertised address'

/** A node's own report of its cluster. */
export interface ReportOfNode {
  readonly health: Health
  /** The members that have responded to the node. */
  readonly statuses: readonly StatusReport[]
}

/** A node that reaches members which the caller does not reach. */
export interface Witness {
  readonly node: string
  /** Those members. Without a `report`, some of them may really be down. */
  readonly outOfReach: readonly string[]
  /** Undefined if the node does not serve its report to the caller. */
  readonly report: ReportOfNode | undefined
}

export interface Testimony {
  /** The statuses that the nodes have provided, by advertised address. */
  readonly statuses: readonly StatusReport[]
  /** Present if there is a sign that other members are running. */
  readonly witness?: Witness
}

interface Queries {
  readonly statuses: (nodes: readonly string[]) => Promise<readonly NodeReport[]>
  readonly report: (node: string) => Promise<ReportOfNode | undefined>
  /** Resolves with undefined if the node has exited. */
  readonly view: (node: string) => Promise<ClusterView | undefined>
}

/** The addresses at which nothing has responded, not even with a refusal. */
export const silentIn = (
  reports: readonly { readonly node: string; readonly error?: { readonly code: string } }[]
): string[] => reports.flatMap(({ node, error }) => (error?.code === 'STORE_DEADLINE_EXCEEDED' ? [node] : []))

/** Asks `nodes` about the members that have not responded to the caller. */
export async function askAbout(
  silent: readonly string[],
  nodes: readonly string[],
  fetch: Queries
): Promise<Testimony> {
  const asked = nodes.filter(node => !silent.includes(node))
  if (silent.length === 0 || asked.length === 0) return { statuses: [] }
  // Earlier statuses do not show the failures that were detected while the caller waited for the silent members.
  const responses = (await fetch.statuses(asked)).filter(response => 'status' in response)
  const statuses = responses.map(({ status }) => ({ node: status.address, status }))
  const others = silent.filter(member => statuses.every(({ node }) => node !== member))
  const candidate = responses.find(({ status }) => reachesMore(status, status.members - others.length) !== false)
  if (others.length === 0 || candidate === undefined) return { statuses }
  const { node, status } = candidate
  const report = await fetch.report(node)
  if (report === undefined) {
    // A node that has just been removed is silent too, and must not count against the members that were reached.
    const view = await fetch.view(node)
    const members = others.filter(other => Object.values(view?.addresses ?? {}).includes(other))
    const isProven = view?.epoch === status.epoch && reachesMore(status, status.members - members.length) === true
    return isProven ? { statuses, witness: { node, outOfReach: members, report } } : { statuses }
  }
  const outOfReach = others.filter(member => report.statuses.some(({ node }) => node === member))
  if (outOfReach.length === 0) return { statuses }
  return { statuses: [...statuses, ...report.statuses], witness: { node, outOfReach, report } }
}

/** Lets the assessment of a witness count instead of the caller's own. */
export function withWitness(found: Inspection, witness: Witness | undefined): Inspection {
  if (witness === undefined) return found
  const { node, outOfReach, report } = witness
  if (report === undefined) return { ...found, health: unknownHealth(node, found.health, outOfReach) }
  const reported = new Map(report.statuses.map(answer => [answer.node, answer]))
  const all = found.all.map(answer => ('error' in answer ? (reported.get(answer.node) ?? answer) : answer))
  return { ...found, all, health: reportedBy(node, report.health, outOfReach) }
}

/**
 * Whether a member reaches more members than the caller does, according to its failure detectors. In a large cluster it
 * monitors only a few, so the result may be undefined.
 * @param reached the number of members that have responded to the caller, including this member
 */
function reachesMore({ members, membershipMetrics }: NodeStatus, reached: number): boolean | undefined {
  const { isMember = 0, edges = 0, edgesFailing = 0 } = membershipMetrics?.gauges ?? {}
  if (isMember === 0) return false
  if (1 + edges - edgesFailing > reached) return true
  return 1 + edges < members ? undefined : false
}

export const describeOutOfReach = (nodes: readonly string[], witness: string): string =>
  `this machine cannot reach ${list(nodes)}, although ${witness} can`

/** Adds a note to the health that `witness` has assessed in the caller's place. */
function reportedBy(witness: string, health: Health, outOfReach: readonly string[]): Health {
  const message = `This machine cannot reach ${list(outOfReach)}, so this is the report of ${witness}`
  const note: Finding = { kind: 'out-of-reach', severity: 'note', nodes: outOfReach, message }
  return { ...health, findings: [...health.findings, note] }
}

/** Replaces a health that counts members as down although `witness` reaches some of them. */
function unknownHealth(witness: string, { nodes, partitions }: Health, silent: readonly string[]): Health {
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
