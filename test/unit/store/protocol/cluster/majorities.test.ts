/**
 * Rule M21 with the store's fold, against a model: random clusters are cut between two groups, and their cut detector
 * runs from one configuration to the next. No data moves, so each partition needs a majority of its first stores.
 */
import { describe, expect, test } from 'vitest'
import { CutDetector } from '../../../../../membership/cut-detection/cut-detector.ts'
import { compareMembers, type Member, nextConfiguration } from '../../../../../membership/model/configuration.ts'
import { Overlay } from '../../../../../membership/model/overlay.ts'
import type { PartitionIndex } from '../../../../../ring/index.ts'
import { createAgreedStateFold } from '../../../../../store/protocol/agreed-state.ts'
import { levelTags } from '../../../../../store/protocol/cluster/levels.ts'
import { makeConfiguration, makeMember } from '../../../../../store/testing/plugins/members.ts'
import { seedsToRun } from '../../../../effort.ts'
import { makeRandom } from '../../../membership/random.ts'

const PARTITIONS = 64
const SETTLED_MS = 12_000

interface Layout {
  /** The sizes of the groups a, b and c. */
  readonly sizes: readonly number[]
  /** How many members of a and of c are cut apart. */
  readonly cut: readonly [number, number]
  readonly zoneOf?: (group: string, index: number) => string
  readonly replicas?: number
  readonly level?: number
  /** Fails before the cut. */
  readonly absent?: string
}

const nameOf = ({ address }: Member): string => address.split('-')[0]!

/** Returns the names of the removed members, and the number of partitions that this cost their connected majority. */
function run(seed: number, { sizes, cut, zoneOf = group => group, replicas = 3, level = 5, absent }: Layout) {
  const tags = levelTags({ min: 1, max: level }, level)
  const groups = sizes.map((size, at) =>
    Array.from({ length: size }, (_, index) =>
      makeMember(`${'abc'[at]}${index}-${seed}`, { metadata: { zone: zoneOf('abc'[at]!, index), weight: 1, tags } })
    )
  )
  const members = groups.flat().sort(compareMembers)
  const [a, c] = [groups[0]!.slice(0, cut[0]), groups[2]!.slice(0, cut[1])].map(side => side.map(({ id }) => id))
  const settings = { partitions: PARTITIONS, replicas, expect: members.length }
  let configuration = { ...makeConfiguration(1, `cut-${seed}`), members, settings }
  const fold = createAgreedStateFold()
  let state = fold.initial(configuration)
  const first = state.placement!
  const remove = (removals: readonly Member['id'][]): void => {
    configuration = nextConfiguration(configuration, { joins: [], removals, updates: [] }) as typeof configuration
    state = fold.next(state, configuration)
  }
  const isCut = (one: Member, other: Member): boolean => a!.includes(one.id) && c!.includes(other.id)
  const down = (): number =>
    Array.from({ length: PARTITIONS }, (_, index) => first.seats(index as PartitionIndex)).filter(stores => {
      const live = configuration.members.filter(({ storeId }) => stores.includes(storeId))
      return live.every(
        one => 2 * live.filter(other => !isCut(one, other) && !isCut(other, one)).length <= stores.length
      )
    }).length
  if (absent !== undefined) remove([members.find(member => nameOf(member) === absent)!.id])
  const [before, downBefore] = [configuration.members, down()]
  for (;;) {
    const overlay = new Overlay(configuration)
    const canRemove = (ids: ReadonlySet<string>): boolean =>
      fold.canRemove!(
        state,
        members.filter(({ id }) => ids.has(id))
      )
    const detector = new CutDetector(configuration, overlay, { canRemove })
    for (const [one, other] of [
      [a!, c!],
      [c!, a!]
    ])
      for (const subject of one!) for (const observer of other!) detector.reportRemoval(observer, subject)
    let proposal = detector.proposal(0)
    for (let now = 0; proposal === undefined && now <= SETTLED_MS; now += 2000) {
      detector.expire(now)
      detector.invariants()
      proposal = detector.proposal(now)
    }
    if (proposal === undefined) break
    remove(proposal.removals)
  }
  const removed = before.filter(({ id }) => !configuration.members.some(member => member.id === id))
  return { removed: removed.map(nameOf).sort(), lost: down() - downBefore }
}

describe('M21: a partial partition', () => {
  test('costs at most one side and no key, in any layout in which every member observes all others', () => {
    for (const seed of seedsToRun(200)) {
      const random = makeRandom(seed)
      const pick = <T>(...items: T[]): T => items[Math.floor(random() * items.length)]!
      const sizes = [pick(2, 3, 4), pick(2, 3), pick(2, 3, 4)]
      const layout: Layout = {
        sizes,
        cut: [pick(1, 2, sizes[0]!), pick(2, sizes[2]!)],
        zoneOf: pick<Layout['zoneOf'] & {}>(
          group => group,
          () => '',
          () => 'one',
          group => (group === 'a' ? 'a' : 'rest')
        ),
        replicas: pick(1, 2, 3, 3, 5),
        level: pick(4, 5),
        ...(sizes[1] === 3 && random() < 0.5 && { absent: pick('a0', 'b0', 'c1') })
      }
      const { removed, lost } = run(seed, layout)
      expect(lost, `seed ${seed}`).toBe(0)
      expect(new Set(removed.map(name => name[0])).size, `seed ${seed}: ${removed.join()}`).toBeLessThan(2)
    }
  })

  test.for([
    [5, 5, 5],
    [10, 10, 10],
    [33, 33, 33]
  ])('of zones of %i, %i and %i members costs at most one side and no key', sizes => {
    for (const seed of seedsToRun(5)) {
      for (const zoneOf of [(group: string) => group, () => '']) {
        const { removed, lost } = run(seed, { sizes, cut: [sizes[0]!, sizes[2]!], zoneOf })
        expect(lost, `seed ${seed}`).toBe(0)
        expect(new Set(removed.map(name => name[0])).size, `seed ${seed}: ${removed.join()}`).toBeLessThan(2)
      }
    }
  })

  test('costs at most one side and no key if the sides do not match the zones', () => {
    for (const seed of seedsToRun(200)) {
      const random = makeRandom(seed)
      const upTo = (count: number): number => 1 + Math.floor(random() * count)
      const sizes = [1 + upTo(3), 2 + upTo(4), 1 + upTo(3)]
      const zoneOf = (group: string): string => (random() < 0.6 ? group : 'abcd'[upTo(4) - 1]!)
      const { removed, lost } = run(seed, { sizes, cut: [sizes[0]!, sizes[2]!], zoneOf })
      expect(lost, `seed ${seed}`).toBe(0)
      expect(new Set(removed.map(name => name[0])).size, `seed ${seed}: ${removed.join()}`).toBeLessThan(2)
    }
  })

  test.for<[string, Layout, string]>([
    ['the smaller zone', { sizes: [3, 3, 4], cut: [3, 4] }, 'a0 a1 a2'],
    ['the last of equal zones', { sizes: [3, 3, 3], cut: [3, 3] }, 'c0 c1 c2'],
    ['one member that a group cannot reach', { sizes: [3, 3, 3], cut: [1, 3], zoneOf: () => '' }, 'a0'],
    ['the larger zone, if it already lacks a node', { sizes: [5, 3, 3], cut: [5, 3], absent: 'a0' }, 'a1 a2 a3 a4'],
    ['the same at level 4', { sizes: [5, 3, 3], cut: [5, 3], absent: 'a0', level: 4 }, 'a1 a2 a3 a4'],
    ['neither side if the third zone lacks a node', { sizes: [3, 4, 3], cut: [3, 3], absent: 'b0' }, ''],
    [
      'neither side if each zone holds only part of a side',
      { sizes: [4, 3, 4], cut: [4, 4], zoneOf: (group, index) => (index === 0 ? 'shared' : group) },
      ''
    ],
    ['neither side with two replicas', { sizes: [3, 3, 3], cut: [3, 3], replicas: 2 }, ''],
    ['neither side without zones', { sizes: [3, 3, 3], cut: [3, 3], zoneOf: () => '' }, '']
  ])('removes %s', ([, layout, expected]) => {
    for (const seed of seedsToRun(3))
      expect(run(seed, layout)).toEqual({ removed: expected.match(/\S+/g) ?? [], lost: 0 })
  })
})
