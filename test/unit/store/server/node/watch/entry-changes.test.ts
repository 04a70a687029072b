import { expect, onTestFinished, test, vi } from 'vitest'
import { NO_BALLOT } from '../../../../../../store/server/log/entries.ts'
import { EntryChanges, KeyFilter } from '../../../../../../store/server/node/watch/entry-changes.ts'
import { packEntry } from '../../../../../../store/protocol/packed-changes.ts'

test('a batch is filtered and packed once per prefix, however many streams have that prefix', () => {
  const value = Buffer.from('value')
  const puts = ['a/1', 'a/2', 'b/1'].map(key => ({ kind: 'put', key: Buffer.from(key), value }) as const)
  const id = { client: 'client', number: 1, base: 0 }
  const entry = new EntryChanges({ seq: 7, ballot: NO_BALLOT, body: { kind: 'write', id, operations: puts } })
  const comparisons = vi.spyOn(KeyFilter.prototype, 'matches')
  onTestFinished(() => comparisons.mockRestore())
  const select = () => ['a/', 'b/', 'c/', ''].map(prefix => entry.select(new KeyFilter(Buffer.from(prefix))))
  const [first, second] = [select(), select()]
  const expected = [puts.slice(0, 2), puts.slice(2), undefined, puts]
  expect(first).toEqual(expected.map(changes => changes && packEntry(7, false, changes)))
  for (const [index, packed] of second.entries()) expect(packed).toBe(first[index])
  expect(comparisons).toHaveBeenCalledTimes(first.length * puts.length)
})
