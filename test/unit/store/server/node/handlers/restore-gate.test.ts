/** Which requests a node serves during a restore (rule B7), if it is behind the other nodes. */
import { expect, test } from 'vitest'
import type { DataRequest } from '../../../../../../store/server/node/calls/client-relay.ts'
import { restoreRejection } from '../../../../../../store/server/node/handlers/restore-gate.ts'
import type { AgreedView } from '../../../../../../store/server/node/calls/view-handler.ts'

const checking = { configuration: { epoch: 5 }, state: { controls: { restore: { phase: 'checking', epoch: 5 } } } }
const codeOf = (request: object, historyEpoch = 0): string | undefined =>
  restoreRejection(request as DataRequest, checking as AgreedView, historyEpoch)?.[0]

test('serves only counts and the ends of prepared transactions while the restore checks for keys', () => {
  expect(codeOf({ kind: 'scan', scan: { returns: 'count' } })).toBeUndefined()
  expect(codeOf({ kind: 'scan', scan: { returns: 'keys' } })).toBe('STORE_RESTORING')
  for (const kind of ['finish', 'abort', 'resolve'])
    expect(codeOf({ kind: 'twoPhase', message: { kind } })).toBeUndefined()
  expect(codeOf({ kind: 'twoPhase', message: { kind: 'prepare' } })).toBe('STORE_RESTORING')
  for (const kind of ['read', 'write', 'run', 'transaction']) expect(codeOf({ kind })).toBe('STORE_RESTORING')
})

test('serves nothing from a replica whose history started after the configuration of its node', () => {
  expect(codeOf({ kind: 'read' }, 6)).toBe('NOT_READY')
})

test('delays the write of a later phase of the restore, and refuses that of an earlier restore', () => {
  expect([4, 5, 6].map(restore => codeOf({ kind: 'write', id: {}, restore }))).toEqual([
    'STORE_CHANGE_REFUSED',
    undefined,
    'NOT_READY'
  ])
})
