/**
 * The phrases that tell apart refusals with the same error code. A node sends its reason as text, and the CLI chooses
 * its advice by these parts of it. Nodes of earlier releases send them too, so they must not change.
 */
export const REFUSAL_PHRASES = Object.freeze({
  revokedToken: 'has been revoked',
  unknownSecret: 'was signed with the secret',
  abandonedStore: 'abandoned by a forced recovery',
  copiedDirectory: 'is a copy',
  runningTwin: 'is already running at',
  rolledBack: 'lacks writes that it had already acknowledged',
  fixedSetting: 'is fixed to'
})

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
  if (reason.includes(REFUSAL_PHRASES.fixedSetting))
    return `${reason}. That setting cannot change, so start this process again with the cluster's value.`
  return reason.includes(REFUSAL_PHRASES.copiedDirectory) ? `${reason}. ${COPY_REMEDY}` : `${reason}.`
}
