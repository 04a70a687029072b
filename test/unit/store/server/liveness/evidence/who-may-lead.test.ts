/** Who may lead a group on each occasion (rules S4 and S27). */
import { expect, test } from 'vitest'
import type { StoreId } from '../../../../../../membership/model/index.ts'
import {
  type LeaderFacts,
  type Occasion,
  whoMayLead
} from '../../../../../../store/server/liveness/evidence/who-may-lead.ts'

const ids = (names = ''): StoreId[] => names.split('') as StoreId[]
const incarnations = (names?: string): Map<StoreId, number> => new Map(ids(names).map(store => [store, 1]))

type Troubles = Partial<Record<'absent' | 'closing' | 'crashed' | 'slow' | 'probation', string>>

/** The group ABCDE, in a view of the same epoch unless another is given. */
function factsOf({ absent = '', closing, crashed, slow = '', probation = '' }: Troubles, epoch = 2): LeaderFacts {
  return {
    group: { epoch: 2, members: ids('ABCDE') },
    view: { epoch, live: new Map([...incarnations('ABCDEF')].filter(([store]) => !absent.includes(store))) },
    closing: { stores: new Set(ids(closing)) },
    crashed: new Set(ids(crashed)),
    slow: { stores: new Set(ids(slow + probation)), acute: new Set(ids(slow)) }
  }
}

const [A, B] = ids('AB') as [StoreId, StoreId]
const OCCASIONS: readonly Occasion[] = [
  { kind: 'preference' },
  { kind: 'request' },
  { kind: 'crash' },
  { kind: 'relief', of: A },
  { kind: 'damage', intact: ids('BAC') },
  { kind: 'transfer', to: B, sinceSilenceMs: Infinity }
]

test.each<[Troubles, string]>([
  // The columns are preference, request, crash, relief of A, damage of D and E, and a transfer to B.
  [{}, 'ABCDE ABCDE ABCDE BCDE BAC B'],
  [{ absent: 'B' }, 'ACDE ACDE ACDE CDE AC -'],
  [{ closing: 'B' }, 'ACDE ACDEB ACDE CDE AC -'],
  [{ crashed: 'B' }, 'ABCDE ABCDE ACDE CDE BAC B'],
  [{ slow: 'B' }, 'ACDEB ACDEB ACDEB CDE ACB B'],
  [{ probation: 'B' }, 'ACDEB ACDEB ACDEB CDE ACB B'],
  [{ slow: 'AB', probation: 'CDE' }, 'CDEAB CDEAB CDEAB CDE CBA B'],
  [{ slow: 'ABCDE' }, 'ABCDE ABCDE ABCDE - BAC B'],
  [{ closing: 'ABCDE', slow: 'A' }, '- ABCDE - - - -'],
  [{ crashed: 'B', closing: 'C' }, 'ABDE ABDEC ADE - BA B'],
  [{ absent: 'DE' }, 'ABC ABC ABC - BAC B']
])('with %j: %s', (troubles, expected) => {
  const answers = OCCASIONS.map(occasion => whoMayLead(factsOf(troubles), occasion).join('') || '-')
  expect(answers.join(' ')).toBe(expected)
})

test('members that an older view lacks count towards the majority for a relief, but do not lead', () => {
  expect(whoMayLead(factsOf({ absent: 'DE' }, 1), { kind: 'relief', of: A })).toEqual(ids('BC'))
})

test.each<[string, Troubles, string]>([
  ['DE', {}, ''],
  ['CDE', {}, 'CDE'],
  ['CDE', { slow: 'C' }, 'DEC'],
  ['DE', { absent: 'B' }, 'DE'],
  ['DE', { absent: 'BC' }, '']
])('if A cannot reach %s, with %j, it gives way to "%s"', (unreachable, troubles, expected) => {
  const heirs = whoMayLead(factsOf(troubles), { kind: 'stranded', self: A, unreachable: ids(unreachable) })
  expect(heirs).toEqual(ids(expected))
})

test('a store is handed no leadership for 8 s after a silence', () => {
  const after = (sinceSilenceMs: number) => whoMayLead(factsOf({}), { kind: 'transfer', to: B, sinceSilenceMs })
  expect([after(7999), after(8000)]).toEqual([[], [B]])
})

test('no store may lead before the group and a view are known', () => {
  for (const occasion of OCCASIONS)
    for (const unknown of [{ group: undefined }, { view: undefined }])
      expect(whoMayLead({ ...factsOf({ slow: 'A' }), ...unknown }, occasion)).toEqual([])
})
