/** Compares `SequenceTable` with a Map. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { SequenceTable } from '../../../store/base/sequence-table.ts'

test('finds items by number, even while an old item occupies a slot', async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.record({ answered: fc.boolean(), skip: fc.nat({ max: 5000 }) }), { maxLength: 100 }),
      given => {
        const [table, model] = [new SequenceTable<object>(), new Map<number, object>()]
        let request = 0
        for (const { answered, skip } of given) {
          request += skip + 1
          const item = { request }
          table.add(request, item)
          model.set(request, item)
          const oldest = model.keys().next().value!
          if (answered) {
            table.delete(oldest)
            model.delete(oldest)
          }
          for (const number of [oldest, request, request + 4096, -1]) expect(table.get(number)).toBe(model.get(number))
        }
        expect(table.all()).toEqual([...model.values()])
      }
    )
  )
})
