import { serialize } from 'node:v8'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { MembershipError, TransportError } from '../../../../membership/base/index.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import { pack, unpack } from '../../../../store/thread/packing.ts'

const posted = (value: unknown) => unpack(structuredClone(pack(value)))

test('plain data arrives unchanged', async () => {
  const isKept = (value: unknown) => JSON.stringify(posted(value)) === JSON.stringify(value)
  await fc.assert(fc.property(fc.jsonValue({ maxDepth: 4 }), isKept), { seed: 1 })
  expect(posted({ key: Buffer.from('key'), count: 1n })).toStrictEqual({ key: Buffer.from('key'), count: 1n })
})

test.each([
  new StoreError('CONDITION_FAILED', 'no', { definite: false, failed: { operation: 1, version: 7 } }),
  new MembershipError('MEMBERSHIP_LEAVE_TIMEOUT', 'late', { definite: false }),
  new TransportError('TRANSPORT_ADDRESS_IN_USE', 'taken'),
  Object.assign(new TypeError('wrong'), { code: 'ERR_OWN' })
])('$name keeps its class, fields and stack, also as a cause', cause => {
  const { error } = posted({ error: new Error('outer', { cause }) }) as { error: Error }
  expect(error.cause).toBeInstanceOf(cause.constructor)
  expect(error.cause).toMatchObject({ ...cause, message: cause.message, stack: cause.stack })
})

test('whatever a command throws can be posted, and is small', () => {
  const cyclic = new Error('cyclic')
  cyclic.cause = cyclic
  const { proxy, revoke } = Proxy.revocable({}, {})
  revoke()
  let wide: unknown = 'leaf'
  for (let depth = 0; depth < 100; depth++) wide = Array(50).fill(wide)
  const large = ['x'.repeat(1e7), Buffer.alloc(1e7), new Array(2 ** 32 - 1), wide]
  for (const cause of [cyclic, proxy, () => {}, Symbol('s'), new Map([[1, () => {}]]), Promise.resolve(), ...large]) {
    const fields = { error: new StoreError('COMMAND_FAILED', 'failed', { cause }), command: 'name' }
    expect(serialize(pack(fields)).length).toBeLessThan(200_000)
    expect(posted(fields)).toMatchObject({ error: { code: 'COMMAND_FAILED', definite: true }, command: 'name' })
  }
})
