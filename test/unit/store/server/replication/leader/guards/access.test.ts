/** The masks of `Access` only save comparisons: conflicts are those of the keys and ranges themselves. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { TransactionStep } from '../../../../../../../store/protocol/client-messages.ts'
import { Access } from '../../../../../../../store/server/replication/leader/guards/access.ts'

/** Long keys with one ending share their bit. */
const key = fc
  .tuple(fc.nat(40), fc.constantFrom('', '/an ending that many keys have'))
  .map(([number, ending]) => Buffer.from(number + ending))
const step = fc.oneof(
  { weight: 5, arbitrary: key.map((key): TransactionStep => ({ kind: 'del', key })) },
  { weight: 5, arbitrary: key.map((key): TransactionStep => ({ kind: 'check', key, ifVersion: 1 })) },
  fc.tuple(key, fc.option(key)).map(([key, to]): TransactionStep => ({ kind: 'checkRange', key, to, since: 0 }))
)
const steps = fc.oneof(fc.array(step, { maxLength: 2 }), fc.array(step, { maxLength: 30, size: 'max' }))

function writesInto(write: TransactionStep, other: TransactionStep): boolean {
  if (write.kind !== 'del') return false
  const order = Buffer.compare(write.key, other.key)
  if (other.kind !== 'checkRange') return order === 0
  return order >= 0 && (other.to === null || Buffer.compare(write.key, other.to) < 0)
}

test('two requests conflict exactly if one writes what the other reads or writes', async () => {
  await fc.assert(
    fc.property(steps, steps, (own, others) => {
      const conflicts = own.some(a => others.some(b => writesInto(a, b) || writesInto(b, a)))
      expect(Access.of(own).conflictsWith(Access.of(others))).toBe(conflicts)
    }),
    { numRuns: 2000 }
  )
})
