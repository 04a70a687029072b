/** Compares `CallSet` with a Set. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { Call } from '../../../../../store/client/calls/call.ts'
import { CallSet } from '../../../../../store/client/calls/call-set.ts'

const steps = fc.array(fc.record({ add: fc.boolean(), pick: fc.nat({ max: 30 }) }), { maxLength: 200 })

test('a CallSet has the same members as a Set', async () => {
  await fc.assert(
    fc.property(steps, given => {
      const calls = Array.from(
        { length: 31 },
        () =>
          new Call(
            { kind: 'read', keys: [], consistency: 'linearizable' } as never,
            0,
            0,
            0,
            () => {},
            () => {}
          )
      )
      const [set, model] = [new CallSet(), new Set<Call>()]
      for (const { add, pick } of given) {
        if (add) {
          set.add(calls[pick]!)
          model.add(calls[pick]!)
        } else expect(set.delete(calls[pick]!)).toBe(model.delete(calls[pick]!))
        expect(set.size).toBe(model.size)
        for (const call of calls) expect(set.has(call)).toBe(model.has(call))
      }
      expect(new Set(set)).toEqual(model)
    })
  )
})
