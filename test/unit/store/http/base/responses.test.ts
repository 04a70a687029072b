import { expect, test } from 'vitest'
import { isTransient } from '../../../../../store/client/base/outages.ts'
import { STORE_ERROR_CODES, StoreError } from '../../../../../store/base/errors.ts'
import { errorResponse, isTransient as isTransientForHttp } from '../../../../../store/http/base/responses.ts'

test.each(['STORE_RESTORING', 'TRANSACTION_CONFLICT'] as const)('%s tells the caller to retry', code => {
  expect(errorResponse(new StoreError(code, 'not now'))).toEqual({
    status: 503,
    headers: { 'retry-after': '1' },
    json: { code, message: 'not now', definite: true }
  })
})

test('no error that the client treats as transient is an internal or a permanent error over HTTP', () => {
  const transient = STORE_ERROR_CODES.map(code => new StoreError(code, '')).filter(isTransient)
  expect(transient.length).toBeGreaterThan(0)
  expect(transient.filter(error => errorResponse(error).status === 500).map(({ code }) => code)).toEqual([])
  expect(transient.filter(error => !isTransientForHttp(error)).map(({ code }) => code)).toEqual([])
})

test.each([
  ['STORE_DISK_FULL', 507, true],
  ['STORE_DEADLINE_EXCEEDED', 504, true],
  ['STORE_CLOSED', 503, true],
  ['STORE_UPGRADE_REQUIRED', 409, false],
  ['WATCH_TOO_OLD', 410, false]
] as const)('%s has status %i, and whether a retry may succeed is %s', (code, status, mayPass) => {
  const error = new StoreError(code, '')
  expect([errorResponse(error).status, isTransientForHttp(error)]).toEqual([status, mayPass])
})
