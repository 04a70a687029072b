/**
 * Tells apart refusals with the same error code. A node sends its reason as text, because the wire format is frozen and
 * has no field for it. `parseRefusal` is the only code that reads this text.
 */

/** Nodes of other releases send and recognize these phrases too, so they must not change. */
export const REFUSAL_PHRASES = Object.freeze({
  otherVersion: 'on every node and client, then start the nodes on their directories',
  olderCluster: 'first install a release that supports both',
  revokedToken: 'has been revoked',
  unknownSecret: 'was signed with the secret',
  abandonedStore: 'abandoned by a forced recovery',
  copiedDirectory: 'is a copy',
  runningTwin: 'is already running at',
  rolledBack: 'lacks writes that it had already acknowledged',
  fixedSetting: 'is fixed to',
  fewerReplicas: 'coterie replicas'
})

/** For each phrase, whether a refusal contains it, and the values that come with some of them. */
interface Refusal extends Readonly<Record<keyof typeof REFUSAL_PHRASES, boolean>> {
  /** The cluster's number of partitions, if the joiner has another. */
  readonly partitions: string | undefined
  /** The number of replicas with which the cluster could shrink. */
  readonly replicas: string | undefined
  /** The address of the node that has found a rollback. */
  readonly reporter: string | undefined
}

/** @param text a node's reason, or a message that quotes one */
export function parseRefusal(text: string): Refusal {
  const { fixedSetting, fewerReplicas, rolledBack } = REFUSAL_PHRASES
  const found = Object.entries(REFUSAL_PHRASES).map(([name, phrase]) => [name, text.includes(phrase)])
  return {
    ...(Object.fromEntries(found) as Record<keyof typeof REFUSAL_PHRASES, boolean>),
    partitions: text.match(`partitions ${fixedSetting} (\\d+)`)?.[1],
    replicas: text.match(`${fewerReplicas} (\\d+)`)?.[1],
    reporter: text.match(`the node at (\\S+) reports that this data directory ${rolledBack}`)?.[1]
  }
}

export const COPY_REMEDY =
  'To add a node, use an empty directory. To rehearse a restore, use a network that cannot reach the cluster.'

/** The reason to refuse a process while another process of its store responds (rule M20). */
export const runningTwinReason = ({ storeId, address }: { storeId: string; address: string }): string =>
  `store ${storeId} ${REFUSAL_PHRASES.runningTwin} ${address}, so this data directory ${REFUSAL_PHRASES.copiedDirectory}`

/** The reason with which the process at `address` refuses a disk that was rolled back (rule M20). */
export const rolledBackReason = (address: string): string =>
  `the node at ${address} reports that this data directory ${REFUSAL_PHRASES.rolledBack}: ` +
  `it ${REFUSAL_PHRASES.copiedDirectory}, or was restored from a snapshot`

/** Turns the reason for a refused join into sentences. The joiner adds the remedy, because members do not send it. */
export function withRemedy(reason: string): string {
  const { fixedSetting, copiedDirectory, olderCluster } = parseRefusal(reason)
  if (olderCluster) return `${reason}. Or stop all nodes, install this release on each, and start them.`
  if (fixedSetting)
    return `${reason}. That setting cannot change, so start this process again with the cluster's value.`
  return copiedDirectory ? `${reason}. ${COPY_REMEDY}` : `${reason}.`
}
