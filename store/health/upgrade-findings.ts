/**
 * The health check that reports an unfinished upgrade, so that its last step is not forgotten (rule U4).
 *
 * Pure.
 */
import { list } from '../../membership/base/index.ts'
import type { Finding } from './findings.ts'
import type { StatusReport } from './member-states.ts'
import { planUpgrade } from './upgrade.ts'

/**
 * @param members the reports of the working members
 * @param isComplete true if every member has reported and no node is missing
 */
export function unfinishedUpgrade(members: readonly StatusReport[], isComplete: boolean): Finding[] {
  if (members.length === 0) return []
  const statuses = members.map(({ status }) => status)
  const { level, nextLevel } = statuses.reduce((latest, status) => (status.epoch > latest.epoch ? status : latest))
  const finding = (nodes: readonly string[], message: string, next: string): Finding[] => [
    { kind: 'upgrade', severity: 'note', nodes, message: `An upgrade is unfinished: ${message}`, next }
  ]
  if (nextLevel !== undefined) {
    return finding(
      [],
      `the level rises from ${level} to ${nextLevel} as soon as every node has recorded that`,
      'check again in a few seconds; nodes can no longer be rolled back'
    )
  }
  const { to, olderNodes } = planUpgrade(level, statuses)
  const versions = [...new Set(statuses.map(({ version }) => version))].sort((a, b) =>
    a.localeCompare(b, 'en', { numeric: true })
  )
  if (versions.length > 1 || olderNodes.length > 0) {
    const running = (version: string): string[] =>
      members.filter(({ status }) => status.version === version).map(({ node }) => node)
    const older = olderNodes.length > 0 ? olderNodes : versions.slice(0, -1).flatMap(running)
    return finding(
      older,
      `${list(older)} ${older.length === 1 ? 'runs' : 'run'} an older release than ${versions.at(-1)!}`,
      `restart one node at a time with the new release${olderNodes.length > 0 || to > level ? ', then run coterie upgrade' : ''}`
    )
  }
  if (to === level || !isComplete) return []
  return finding(
    [],
    `every node supports level ${to}, but the cluster is at level ${level}`,
    `run coterie upgrade --node ${members[0]!.node}; after that, nodes can no longer be rolled back`
  )
}
