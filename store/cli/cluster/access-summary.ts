/**
 * Sums up the access control of a cluster for `coterie status`.
 *
 * Pure.
 */
import { count, list } from '../../../membership/base/index.ts'
import type { AccessStatus } from '../../protocol/cluster/status-parts.ts'

/** Describes one node's protection, such that nodes with the same settings get the same text. */
function describe({ secretIds, rotating, nodeCertificates, anonymous, exposed }: AccessStatus): string {
  const proofs = [
    ...(secretIds.length === 0 ? [] : [`secret ${secretIds.join(' and ')}${rotating ? ' (rotating)' : ''}`]),
    ...(nodeCertificates ? ['node certificates'] : [])
  ]
  if (proofs.length > 0) return `${proofs.join(', ')}, anonymous ${anonymous}`
  return exposed ? 'unprotected and reachable from other machines' : 'no secret'
}

/** Returns no lines if no node has access control and none needs it. */
export function accessLines(nodes: readonly AccessStatus[]): string[] {
  const isEnabled = ({ secretIds, nodeCertificates }: AccessStatus): boolean => secretIds.length > 0 || nodeCertificates
  if (!nodes.some(node => node.exposed || isEnabled(node))) return []
  const texts = nodes.map(describe)
  const lines = [...new Set(texts)].map(
    text => `access: ${text} on ${count(texts.filter(other => other === text).length, 'node')}`
  )
  if (!nodes.some(isEnabled))
    return [...lines, '  next: run coterie secret --out secret, and start every node with --secret-file secret']
  const anonymous = nodes.filter(isEnabled).reduce((sum, node) => sum + node.anonymousConnections, 0)
  const revoked = [...new Set(nodes.flatMap(node => node.revoked))]
  if (nodes.some(node => node.anonymous !== 'none')) lines.push(`access: ${count(anonymous, 'anonymous connection')}`)
  if (revoked.length > 0) lines.push(`access: revoked ${list(revoked)}`)
  return lines
}
