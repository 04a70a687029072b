/**
 * The phrases that tell apart refusals with the same error code. A node sends its reason as text, and the CLI chooses
 * its advice by these parts of it. Nodes of earlier releases send them too, so they must not change.
 */
export const REFUSAL_PHRASES = Object.freeze({
  revokedToken: 'has been revoked',
  unknownSecret: 'was signed with the secret',
  abandonedStore: 'abandoned by a forced recovery',
  copiedDirectory: 'is a copy',
  fixedSetting: 'is fixed to'
})

/** Turns the reason for a refused join into sentences. The joiner adds the remedy, because members do not send it. */
export function withRemedy(reason: string): string {
  return reason.includes(REFUSAL_PHRASES.fixedSetting)
    ? `${reason}. That setting cannot change, so start this process again with the cluster's value.`
    : `${reason}.`
}
