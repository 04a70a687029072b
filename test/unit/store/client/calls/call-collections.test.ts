/** Compares `CallSet` with a Set, and `AttemptTable` with a Map. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { type Attempt, Call } from '../../../../../store/client/calls/call.ts'
import { AttemptTable, CallSet } from '../../../../../store/client/calls/call-collections.ts'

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

test('finds attempts by number, even while an old attempt occupies a slot', async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.record({ answered: fc.boolean(), skip: fc.nat({ max: 5000 }) }), { maxLength: 100 }),
      given => {
        const [table, model] = [new AttemptTable(), new Map<number, Attempt>()]
        let request = 0
        for (const { answered, skip } of given) {
          request += skip + 1
          const attempt = { request } as Attempt
          table.add(attempt)
          model.set(request, attempt)
          const oldest = model.keys().next().value!
          if (answered) {
            table.delete(oldest)
            model.delete(oldest)
          }
          for (const number of [oldest, request, request + 4096]) expect(table.get(number)).toBe(model.get(number))
        }
        expect(table.all()).toEqual([...model.values()])
      }
    )
  )
})
