/**
 * The phrases that tell apart refusals with the same error code. A node sends its reason as text, and the CLI chooses
 * its advice by these parts of it. Nodes of earlier releases send them too, so they must not change.
 */
export const REFUSAL_PHRASES = Object.freeze({
  revokedToken: 'has been revoked',
  unknownSecret: 'was signed with the secret',
  abandonedStore: 'abandoned by a forced recovery',
  copiedDirectory: 'is a copy'
})
