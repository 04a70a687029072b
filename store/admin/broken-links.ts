/**
 * The note about members that are running, but cannot reach each other.
 *
 * A member that one observer cannot reach may simply have crashed. The link is to blame only if that member has
 * responded to the status request, or to another observer. The second sign matters on the dashboard of a node that is
 * itself on one side of the cut.
 *
 * Pure.
 */
import { list } from '../../membership/base/index.ts'
import { type Finding, newest, note } from './findings.ts'
import type { MemberStates } from './member-states.ts'

const ADVICE =
  'check the firewalls and routes between them, in both directions; do not restart them meanwhile, because they may be unable to rejoin'
/** Further sets of broken links are only counted. The finding's `nodes` has all addresses. */
const CUTS_LISTED_MAX = 4

/** For each address, the other ends of its broken links. */
type Links = ReadonlyMap<string, ReadonlySet<string>>

export function brokenLinks({ working }: Pick<MemberStates, 'working'>): Finding[] {
  // In an earlier epoch, an address may have belonged to a process that has restarted since.
  const statuses = newest([...working.values()])
  const running = new Set(statuses.flatMap(({ address, observed }) => [address, ...(observed?.reached ?? [])]))
  const links = new Map<string, Set<string>>()
  const add = (from: string, to: string): void => void links.set(from, (links.get(from) ?? new Set<string>()).add(to))
  for (const { address, observed } of statuses) {
    for (const other of observed?.unreachable.filter(other => running.has(other)) ?? []) {
      add(address, other)
      add(other, address)
    }
  }
  if (links.size === 0) return []
  const nodes = [...links.keys()].sort()
  const cuts = describeCuts(links)
  const more = cuts.length > CUTS_LISTED_MAX ? [`and ${cuts.length - CUTS_LISTED_MAX} more`] : []
  const message =
    nodes.length === 2
      ? `${list(nodes)} cannot reach each other`
      : `Some members cannot reach each other: ${[...cuts.slice(0, CUTS_LISTED_MAX), ...more].join('; ')}`
  const isSample = statuses.some(
    ({ members, membershipMetrics }) => (membershipMetrics?.gauges.edges ?? members) < members - 1
  )
  const caveat = isSample ? ' (each node checks only some of its links, so more may be broken)' : ''
  return [{ ...note('broken-link', nodes, message + caveat), next: ADVICE }]
}

/** Describes each connected set of broken links, by its two sides if it has such. */
function describeCuts(links: Links): string[] {
  const sideOf = new Map<string, boolean>()
  const cuts: string[] = []
  for (const first of [...links.keys()].sort()) {
    if (sideOf.has(first)) continue
    sideOf.set(first, true)
    const nodes = [first]
    let hasSides = true
    for (const node of nodes) {
      for (const other of links.get(node)!) {
        if (sideOf.has(other)) hasSides &&= sideOf.get(other) !== sideOf.get(node)
        else {
          sideOf.set(other, !sideOf.get(node))
          nodes.push(other)
        }
      }
    }
    const side = (which: boolean): string => list(nodes.filter(node => sideOf.get(node) === which).sort())
    if (nodes.length === 2) cuts.push(list(nodes))
    else if (hasSides) cuts.push(`${side(true)} on one side, ${side(false)} on the other`)
    else cuts.push(`some pairs among ${list(nodes.sort())}`)
  }
  return cuts
}

/** Replaces the advice to restart members that do not respond, if broken links explain their silence. */
export function withLinkAdvice(findings: readonly Finding[], links: Finding | undefined): Finding[] {
  return findings.map(finding =>
    finding.kind === 'silent' && finding.nodes.every(node => links?.nodes.includes(node))
      ? { ...finding, next: ADVICE }
      : finding
  )
}
