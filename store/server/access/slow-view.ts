/**
 * Hides the keys and tags of slow requests from a caller who may not read them.
 *
 * Pure.
 */
import type { SlowRequest } from '../../protocol/slow-requests.ts'
import { isSessionKey } from '../../protocol/records/ephemeral-records.ts'
import type { Grants } from './grants.ts'

const [OPEN_BRACE, CLOSE_BRACE] = [Buffer.from('{'), Buffer.from('}')]

export function visibleSlowRequest<Request extends SlowRequest>(grants: Grants, request: Request): Request {
  const { key, tag } = request
  // The number in the key of a session is its secret.
  const seesKey = key !== undefined && !isSessionKey(key) && grants.key('read', key) === undefined
  const seesTag = tag !== undefined && grants.prefix(Buffer.concat([OPEN_BRACE, tag, CLOSE_BRACE])) === undefined
  return { ...request, key: seesKey ? key : undefined, tag: seesTag ? tag : undefined }
}
