import { expect, test } from 'vitest'
import { serveMetered } from '../../../../../store/http/base/metered-request.ts'
import {
  decodeSlowRequests,
  encodeSlowRequests,
  type SlowRequest
} from '../../../../../store/protocol/slow-requests.ts'
import type { HttpAccess, HttpRoute } from '../../../../../store/server/access/authorize.ts'
import { grantsOf } from '../../../../../store/server/access/grants.ts'

/** Serves a request that fails after 250 ms. */
async function recorded(route: HttpRoute, tokenName: string | undefined, access: HttpAccess): Promise<SlowRequest[]> {
  const requests: SlowRequest[] = []
  let now = 1000
  const components = {
    node: { recordIfSlow: (slow: SlowRequest) => void requests.push(slow) },
    clock: { now: () => now }
  }
  const admission = { requireAccess: () => {}, grants: grantsOf(undefined), tokenName }
  const served = serveMetered(components, route, admission, ({ requireAccess }) => {
    requireAccess({ kind: 'httpAnyKey' })
    requireAccess(access)
    now += 250
    throw new Error('failed')
  })
  await expect(served).rejects.toThrow('failed')
  return requests
}

const LONG = 'x'.repeat(100_000)

test.each<[HttpRoute, HttpAccess, string]>([
  ['/kv/', { kind: 'httpRead', key: Buffer.from(LONG) }, 'read'],
  ['/batch', { kind: 'httpWrite', key: Buffer.from(LONG) }, 'write'],
  ['/scan', { kind: 'httpPrefix', prefix: Buffer.from(LONG) }, 'scan'],
  ['/run/', { kind: 'httpRun', command: LONG }, 'command'],
  ['/query/', { kind: 'httpQuery', index: LONG }, 'query']
])('%s is recorded with its token, and a long name does not spoil the report', async (route, access, kind) => {
  const report = encodeSlowRequests(await recorded(route, 'web', access))
  expect(decodeSlowRequests(report)).toMatchObject([{ kind, token: 'web', ms: 250, waitedFor: 'http' }])
})

test('a change stream and a request without a token are not recorded', async () => {
  const access = { kind: 'httpPrefix', prefix: Buffer.from('a') } as const
  expect([await recorded('/changes', 'web', access), await recorded('/scan', undefined, access)]).toEqual([[], []])
})
