/**
 * Reports the duration of an HTTP request that has a token. The leader knows what a slow request waited for, but not
 * who sent it, because it comes from this node's own client.
 */
import type { Clock } from '../../../membership/environment/index.ts'
import { WIRE_LIMITS } from '../../protocol/records/wire-limits.ts'
import type { SlowRequest } from '../../protocol/slow-requests.ts'
import type { HttpAccess, HttpRoute } from '../../server/access/authorize.ts'
import type { Admission, RequireAccess } from './access.ts'

export interface MeterComponents {
  readonly node: { recordIfSlow(request: SlowRequest): void }
  readonly clock: Pick<Clock, 'now'>
}

/** These take long by design, or get their tokens to the leader. */
const UNMETERED: ReadonlySet<HttpRoute | undefined> = new Set(['/changes', '/hot-keys', '/index/'] as const)

export async function serveMetered(
  { node, clock }: MeterComponents,
  route: HttpRoute | undefined,
  admission: Admission,
  serve: (admission: Admission) => void | Promise<void>
): Promise<void> {
  const token = admission.tokenName
  if (token === undefined || UNMETERED.has(route)) return await serve(admission)
  const startedAt = clock.now()
  let subject: Subject | undefined
  const requireAccess: RequireAccess = access => {
    admission.requireAccess(access)
    subject ??= subjectOf(access)
  }
  try {
    await serve({ ...admission, requireAccess })
  } finally {
    if (subject !== undefined)
      node.recordIfSlow({ agoMs: 0, ms: Math.round(clock.now() - startedAt), token, waitedFor: 'http', ...subject })
  }
}

type Subject = Pick<SlowRequest, 'kind' | 'key' | 'command' | 'index'>

/** The names are cut, because nothing has checked their lengths yet. */
function subjectOf(access: HttpAccess): Subject | undefined {
  const { keyBytesMax, textMax } = WIRE_LIMITS
  switch (access.kind) {
    case 'httpRead':
      return { kind: 'read', key: access.key.subarray(0, keyBytesMax) }
    case 'httpWrite':
      return { kind: 'write', key: access.key.subarray(0, keyBytesMax) }
    case 'httpPrefix':
      return { kind: 'scan', key: access.prefix.subarray(0, keyBytesMax) }
    case 'httpRun':
      return { kind: 'command', command: access.command.slice(0, textMax) }
    case 'httpQuery':
      return { kind: 'query', index: access.index.slice(0, textMax) }
    default:
      return undefined
  }
}
