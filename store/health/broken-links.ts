/**
 * The note about members that are running, but cannot reach each other.
 *
 * A member that one observer cannot reach may simply have crashed. The link is to blame only if that member has
 * responded to the status request, or to another observer. The second sign matters on the dashboard of a node that is
 * itself on one side of the cut.
 *
 * Pure.
 */
import { describeBrokenLinks, list } from '../../membership/base/index.ts'
import { type Finding, newest, note } from './findings.ts'
import type { MemberStates } from './member-states.ts'

const ADVICE =
  'check the firewalls and routes between them, in both directions; do not stop a node meanwhile: keys may depend on it, and it may be unable to rejoin'

export function brokenLinks({ working }: Pick<MemberStates, 'working'>): Finding[] {
  // In an earlier epoch, an address may have belonged to a process that has restarted since.
  const statuses = newest([...working.values()])
  const running = new Set(statuses.flatMap(({ address, observed }) => [address, ...(observed?.reached ?? [])]))
  const links = statuses.flatMap(({ address, observed }) =>
    (observed?.unreachable ?? []).filter(other => running.has(other)).map(other => [address, other] as const)
  )
  if (links.length === 0) return []
  const nodes = [...new Set(links.flat())].sort()
  const message =
    nodes.length === 2
      ? `${list(nodes)} cannot reach each other`
      : `Some members cannot reach each other: ${describeBrokenLinks(links)}`
  const isSample = statuses.some(
    ({ members, membershipMetrics }) => (membershipMetrics?.gauges.edges ?? members) < members - 1
  )
  const caveat = isSample ? ' (each node checks only some of its links, so more may be broken)' : ''
  return [{ ...note('broken-link', nodes, message + caveat), next: ADVICE }]
}

/** Replaces the advice to restart nodes, if broken links explain why all of those do not respond. */
export function withLinkAdvice(findings: readonly Finding[]): readonly Finding[] {
  const nodesOf = (...kinds: Finding['kind'][]): string[] =>
    findings.flatMap(({ kind, nodes }) => (kinds.includes(kind) ? nodes : []))
  const [down, ends] = [nodesOf('silent', 'failed', 'missing'), nodesOf('broken-link')]
  if (down.length === 0 || !down.every(node => ends.includes(node))) return findings
  return findings.map(finding =>
    finding.kind === 'silent' || finding.kind === 'unavailable' ? { ...finding, next: ADVICE } : finding
  )
}
