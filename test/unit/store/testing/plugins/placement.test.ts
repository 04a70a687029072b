/**
 * Tests that the placement suite rejects deliberately broken strategies. `test/unit/ring/` runs the suite on the
 * built-in strategies.
 */
import { describe, expect, test } from 'vitest'
import {
  foldPlacement,
  type FoldState,
  type PlacementStrategy,
  PlacementTable,
  type Roster
} from '../../../../../ring/index.ts'
import { problemsOf } from '../../../../../store/testing/plugins/check.ts'
import { checkPlacement, PLACEMENT_CHECKS } from '../../../../../store/testing/plugins/placement.ts'

type Strategy = PlacementStrategy<FoldState>
const flawed = (flaw: Partial<Strategy>): Strategy => ({ ...foldPlacement, ...flaw })
let turn = 0

const FLAWS: readonly (readonly [what: string, rejectedBy: RegExp, strategy: Strategy])[] = [
  [
    'forgets the newest stores',
    /all methods/,
    flawed({
      next: (state, { epoch, members }) => foldPlacement.next(state, { epoch, members: members.slice(0, -1) })
    })
  ],
  [
    'starts from scratch with each configuration',
    /keeps its epoch/,
    flawed({
      next: (state, configuration) =>
        foldPlacement.first(configuration, { partitions: state.partitions, replicas: state.replicas })
    })
  ],
  [
    'works only with three replicas',
    /rise and fall/,
    flawed({
      next: (state, configuration) =>
        state.replicas === 3
          ? foldPlacement.next(state, configuration)
          : foldPlacement.first(configuration, { partitions: state.partitions, replicas: 3 })
    })
  ],
  [
    'depends on the order of the members',
    /order of members/,
    flawed({
      next: (state, { epoch, members }: Roster) =>
        foldPlacement.next(state, {
          epoch,
          members: members.map((member, index) => ({ ...member, incarnation: member.incarnation + index }))
        })
    })
  ],
  [
    'is not deterministic',
    /order of members/,
    flawed({
      next: (state, { epoch, members }) =>
        foldPlacement.next(state, { epoch, members: members.map(member => ({ ...member, incarnation: ++turn })) })
    })
  ],
  [
    'leaves the epochs out of its encoding',
    /the whole state/,
    flawed({
      encode: state =>
        foldPlacement.encode(new PlacementTable({ ...state.data, seatEpochs: state.data.seatEpochs.map(() => 1) }))
    })
  ],
  [
    'accepts any bytes',
    /invalid bytes/,
    flawed({
      decode: bytes => {
        try {
          return foldPlacement.decode(bytes)
        } catch {
          return foldPlacement.first({ epoch: 1, members: [] })
        }
      }
    })
  ],
  [
    'mutates its input',
    /does not mutate/,
    flawed({
      next: (state, configuration) => {
        const after = foldPlacement.next(state, configuration)
        state.data.seatEpochs.fill(1)
        return after
      }
    })
  ],
  [
    'accepts any epoch',
    /non-consecutive/,
    flawed({
      next: (state, { members }) => foldPlacement.next(state, { epoch: state.epoch + 1, members })
    })
  ]
]

describe('the suite rejects', () => {
  test.each(FLAWS)('a placement that %s', async (_what, rejectedBy, strategy) => {
    const checks = PLACEMENT_CHECKS.filter(({ name }) => rejectedBy.test(name))
    expect(checks).toHaveLength(1)
    expect(await problemsOf(checks, strategy as never)).toHaveLength(1)
  })

  test('at least one broken strategy with each rule', () => {
    expect(PLACEMENT_CHECKS.filter(({ name }) => !FLAWS.some(([, rejectedBy]) => rejectedBy.test(name)))).toEqual([])
  })

  test('nothing in the unmodified strategy', async () => {
    await checkPlacement(flawed({}))
  })
})
