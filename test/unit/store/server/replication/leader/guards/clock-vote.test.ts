/** Rule S40: what the wall clocks say about the partition time, and what a skip does to leases. */
import { expect, test } from 'vitest'
import type { StoreId } from '../../../../../../../membership/model/index.ts'
import { deadlineOf, type Skip, withSkip } from '../../../../../../../store/protocol/records/clock-record.ts'
import { countVotes } from '../../../../../../../store/server/replication/leader/guards/clock-vote.ts'

const [HOUR, YEAR] = [3_600_000, 365 * 86_400_000]
const byStore = (values: Record<string, number>) => Object.entries(values) as [StoreId, number][]

test.each<[string, Record<string, number>, Record<string, number>, number, boolean]>([
  ['two clocks agree', { a: 0, b: 0, c: 0 }, { a: HOUR, b: HOUR + 5 }, HOUR, true],
  ['a constant error cancels out', { a: YEAR, b: -YEAR }, { a: YEAR + HOUR, b: HOUR - YEAR }, HOUR, true],
  ['one of two has jumped ahead', { a: 0, b: 0 }, { a: YEAR, b: HOUR }, HOUR, false],
  ['one of two has run backwards', { a: 0, b: 0 }, { a: -YEAR, b: HOUR }, HOUR, false],
  ['one of two has stood still', { a: 0, b: 0 }, { a: 0, b: HOUR }, 0, false],
  ['one of three has stood still', { a: 0, b: 0, c: 0 }, { a: 0, b: HOUR, c: HOUR }, HOUR, true],
  ['both have run backwards', { a: 0, b: 0 }, { a: -YEAR, b: -HOUR }, 0, false],
  ['a new clock holds back one that has jumped', { a: 0, b: 0 }, { a: YEAR, c: HOUR }, HOUR, false],
  ['new clocks ignore an offset that was behind', { a: -YEAR, b: 0 }, { c: HOUR, d: HOUR }, HOUR, true],
  ['new clocks ignore an offset that was ahead', { a: YEAR, b: 0 }, { c: HOUR, d: HOUR }, HOUR, true],
  ['new clocks do not rely on a single offset', { a: -YEAR }, { c: HOUR, d: HOUR }, 0, false]
])('%s', (_, recorded, walls, time, isFinal) => {
  const offsets = byStore(recorded).map(([store, offset]) => ({ store, offset }))
  expect(countVotes(offsets, 0, new Map(byStore(walls)))).toEqual({ time, isFinal })
})

test("skips extend the leases before them, never by too little, and no user's key", () => {
  const [lease, user] = [Buffer.from('coterie.lock/{a}'), Buffer.from('a')]
  const all = Array.from({ length: 200 }, (_, index) => ({ seq: 2 * index + 2, ms: 1 + ((index * 37) % 101) }))
  const skips = all.reduce<readonly Skip[]>(withSkip, [])
  expect(skips).toHaveLength(64)
  for (let seq = 1; seq <= 401; seq += 2) {
    const exact = all.reduce((sum, skip) => (skip.seq > seq ? sum + skip.ms : sum), 7)
    if (seq === 1 || seq > 400 - 2 * 32) expect(deadlineOf(skips, lease, seq, 7)).toBe(exact)
    else expect(deadlineOf(skips, lease, seq, 7)).toBeGreaterThanOrEqual(exact)
    expect(deadlineOf(skips, user, seq, 7)).toBe(7)
  }
})
