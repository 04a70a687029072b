import { expect, test } from 'vitest'
import { isTransient } from '../../../../store/client/outages.ts'
import { STORE_ERROR_CODES, StoreError } from '../../../../store/base/errors.ts'
import { errorResponse } from '../../../../store/http/responses.ts'

test.each(['STORE_RESTORING', 'TRANSACTION_CONFLICT'] as const)('%s tells the caller to retry', code => {
  expect(errorResponse(new StoreError(code, 'not now'))).toEqual({
    status: 503,
    headers: { 'retry-after': '1' },
    json: { code, message: 'not now', definite: true }
  })
})

test('no error that the client treats as transient is an internal error', () => {
  const transient = STORE_ERROR_CODES.map(code => new StoreError(code, '')).filter(isTransient)
  expect(transient.length).toBeGreaterThan(0)
  expect(transient.filter(error => errorResponse(error).status === 500).map(({ code }) => code)).toEqual([])
})
