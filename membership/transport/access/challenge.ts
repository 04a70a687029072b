/**
 * The `WWW-Authenticate` header of a refused HTTP request (RFC 6750, §3).
 *
 * Pure.
 */

/** The error codes of §3.1. A request without a token gets none. */
export type BearerError = 'invalid_request' | 'invalid_token' | 'insufficient_scope'

/** The description may have only printable ASCII characters, and no quote or backslash, not even escaped. */
const printable = (text: string): string => text.replaceAll('"', "'").replace(/[^ -~]|\\/g, '?')

export function bearerChallenge(problem?: {
  readonly error: BearerError
  readonly description: string
}): Readonly<Record<string, string>> {
  const details = problem && `, error="${problem.error}", error_description="${printable(problem.description)}"`
  return { 'www-authenticate': `Bearer realm="coterie"${details ?? ''}` }
}
