/** Rule R4: absent stores keep their slots, and substitutes fill in for them. */
import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../membership/environment/seeded-random.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import { decodeTable, encodeTable, foldPlacement, PlacementTable, plan } from '../../../ring/index.ts'
import {
  absentOwners,
  decodeOwnership,
  encodeOwnership,
  initialOwnership,
  nextOwnership,
  type Ownership
} from '../../../ring/internal.ts'
import { partitionIndexes } from '../../../store/testing/plugins/rosters.ts'
import { seedsToRun } from '../../effort.ts'

const memberOf = (name: string, zone: string, weight = 1, address = `${name}:1`) => ({
  storeId: name as StoreId,
  address,
  incarnation: 1,
  metadata: { zone, weight }
})
type Member = ReturnType<typeof memberOf>

const throughBytes = (ownership: Ownership): Ownership =>
  decodeOwnership(new PlacementTable(decodeTable(encodeTable(ownership.placement.data))), encodeOwnership(ownership))

/** Steps through configurations. Every step is also computed from the encoded state, as by a node that has restarted. */
class Cluster {
  readonly members = new Map<string, Member>()
  readonly away = new Map<string, Member>()
  replicas: number
  aside: StoreId[] = []
  ownership: Ownership

  /** @param layout the stores per zone, or a single number for stores without a zone */
  constructor(layout: readonly number[], partitions = 64, replicas = 3) {
    for (const [index, size] of layout.entries()) {
      const zone = 'abcdef'[index]!
      for (let n = 0; n < size; n++) this.members.set(zone + n, memberOf(zone + n, layout.length > 1 ? zone : ''))
    }
    const members = [...this.members.values()]
    this.replicas = replicas
    this.ownership = initialOwnership(foldPlacement.first({ epoch: 1, members }, { partitions, replicas }), members)
  }

  get placement(): PlacementTable {
    return this.ownership.placement
  }

  get rows(): string[] {
    return partitionIndexes(this.placement).map(partition => this.placement.seats(partition).toSorted().join())
  }

  slotsOf(name: string): number {
    return this.placement.partitionsOf(name as StoreId).length
  }

  step(released: readonly string[] = []) {
    const [before, { replicas, aside }] = [this.ownership, this]
    const [epoch, members] = [before.placement.epoch + 1, [...this.members.values()]]
    const options = { replicas, aside, released: released as StoreId[] }
    this.ownership = nextOwnership(before, { epoch, members }, options)
    const twin = nextOwnership(throughBytes(before), { epoch, members: members.toReversed() }, options)
    const bytesOf = (one: Ownership) =>
      Buffer.concat([encodeTable(one.placement.data), ...encodeOwnership(one)] as Uint8Array[])
    expect(bytesOf(twin).equals(bytesOf(this.ownership))).toBe(true)
    this.#check(before.placement)
    return plan(before.placement, this.placement).moves
  }

  remove(...names: string[]) {
    for (const name of names) this.away.set(name, this.members.get(name)!)
    for (const name of names) this.members.delete(name)
    return this.step()
  }

  giveBack(...names: string[]) {
    for (const name of names) this.members.set(name, this.away.get(name)!)
    for (const name of names) this.away.delete(name)
    return this.step()
  }

  join(...members: Member[]) {
    for (const member of members) this.members.set(member.storeId, member)
    return this.step()
  }

  /** Active owners have their slots, all slots are filled, and no group shrinks (rule R2). */
  #check(before: PlacementTable): void {
    const { placement, ownerPlacement } = this.ownership
    const active = placement.stores.filter(store => placement.weightOf(store) > 0)
    const wrong = partitionIndexes(placement).filter(partition => {
      const seats = placement.seats(partition)
      return (
        new Set(seats).size < seats.length ||
        seats.length < Math.min(before.seats(partition).length, this.replicas) ||
        seats.filter(store => active.includes(store)).length !== Math.min(active.length, this.replicas) ||
        ownerPlacement.seats(partition).some(owner => active.includes(owner) && !seats.includes(owner))
      )
    })
    expect(wrong).toEqual([])
  }

  /** A store may exceed three times its own slots only for partitions that no store with room could take. */
  expectBoundedGrowth(): void {
    const { placement, ownerPlacement, loans } = this.ownership
    const excess = (store: StoreId) => this.slotsOf(store) - 3 * Math.max(1, ownerPlacement.partitionsOf(store).length)
    const withRoom = placement.stores.filter(store => placement.weightOf(store) > 0 && excess(store) < 0)
    for (const store of placement.stores.filter(one => excess(one) > 0)) {
      const stuck = loans.filter(
        ({ partition, chain }) =>
          chain.at(-1) === store && withRoom.every(other => placement.partitionsOf(other).includes(partition as never))
      )
      expect(stuck.length, `${store} has ${excess(store)} slots too many`).toBeGreaterThanOrEqual(excess(store))
    }
  }
}

const LAYOUTS = [[4], [9], [20], [2, 2, 1], [2, 2, 2], [4, 4, 4], [3, 3, 3, 1], [1, 1, 12], [5, 5], [8, 8, 8]]
const shuffled = <Item>(random: SeededRandom, items: Iterable<Item>): Item[] =>
  [...items]
    .map(item => [random.next(), item] as const)
    .sort(([a], [b]) => a - b)
    .map(([, item]) => item)
const zoneOf = (cluster: Cluster, zone: string): string[] =>
  [...cluster.members.keys()].filter(name => name[0] === zone)

/** Stores leave and return in any order and in any number, until all of them are back. */
function restartSome(cluster: Cluster, random: SeededRandom, afterStep: () => void = () => {}): void {
  const restarting = new Set<string>()
  for (let step = 0; step < 6 || restarting.size > 0; step++) {
    const leaves = step < 6 && (restarting.size === 0 || random.chance(0.5))
    const from = leaves ? shuffled(random, cluster.members.keys()).slice(1) : shuffled(random, restarting)
    const names = from.slice(0, 1 + random.below(Math.ceil(from.length * random.pick([0.2, 1])) || 1))
    for (const name of names) void (leaves ? restarting.add(name) : restarting.delete(name))
    if (leaves) cluster.remove(...names)
    else cluster.giveBack(...names)
    afterStep()
  }
}

describe.each(seedsToRun(40))('seed %i', seed => {
  const layout = LAYOUTS[seed % LAYOUTS.length]!

  test('restarts in any order end in the same placement, and overload no store meanwhile', () => {
    const random = new SeededRandom(seed)
    const cluster = new Cluster(layout, 64, random.pick([3, 3, 2, 5]))
    const { seats } = cluster.placement.data
    restartSome(cluster, random, () => cluster.expectBoundedGrowth())
    expect(cluster.placement.data.seats).toEqual(seats)
    expect(cluster.ownership.ownerPlacement).toBe(cluster.placement)
  })

  test('substitutes of dead stores also get their slots back', () => {
    const random = new SeededRandom(seed)
    const cluster = new Cluster(layout)
    for (const name of shuffled(random, cluster.members.keys()).slice(0, 1 + random.below(cluster.members.size >> 2)))
      cluster.remove(name)
    const { rows } = cluster
    restartSome(cluster, random)
    expect(cluster.rows).toEqual(rows)
  })

  test('a crash moves the slots of that store and no others', () => {
    const cluster = new Cluster(layout)
    const name = new SeededRandom(seed).pick([...cluster.members.keys()])
    const [before, slots] = [cluster.placement, cluster.slotsOf(name)]
    const moves = cluster.remove(name)
    expect(moves.map(({ from }) => from)).toEqual(Array(slots).fill(name))
    const usual = foldPlacement.next(before, { epoch: 2, members: [...cluster.members.values()] })
    if (plan(before, usual).moves.length === slots) expect(cluster.placement.digest).toBe(usual.digest)
  })

  test('any history keeps the rules, and a configuration that changes nothing moves nothing', () => {
    const random = new SeededRandom(seed)
    const cluster = new Cluster(layout, 32)
    const zones = [...new Set([...cluster.members.values()].map(({ metadata }) => metadata.zone))]
    for (let step = 0; step < 25; step++) {
      const [member, absent] = [random.pick([...cluster.members.keys()]), shuffled(random, cluster.away.keys())[0]]
      random.pick([
        () => cluster.members.size > 1 && cluster.remove(member),
        () => cluster.members.size > 1 && cluster.remove(member),
        () => absent && cluster.giveBack(absent),
        () => absent && cluster.step([absent]),
        () => cluster.join(memberOf(`new${step}`, random.pick(zones), random.pick([1, 1, 3]))),
        () => cluster.join(memberOf(member, random.pick(zones), random.pick([0, 1, 2]))),
        () => ((cluster.replicas = random.pick([1, 2, 3, 5])), cluster.step()),
        () => ((cluster.aside = random.pick([[], [member as StoreId]])), cluster.step())
      ])()
      expect(cluster.step()).toEqual([])
    }
  })
})

describe('a new store', () => {
  const absentAfter = (layout: number[], removed: string[], ...joiners: Member[]): string[] => {
    const cluster = new Cluster(layout)
    for (const name of removed) cluster.remove(name)
    cluster.join(...joiners)
    return absentOwners(cluster.ownership)
  }

  test.each([
    ['the longest absent', [9], ['a3', 'a1'], [memberOf('n', '')], ['a1']],
    ['the store with its address', [9], ['a3', 'a1'], [memberOf('n', '', 1, 'a1:1')], ['a3']],
    ['it even in another zone', [2, 2, 2], ['a0', 'b0'], [memberOf('n', 'a', 1, 'b0:1')], ['a0']],
    [
      'it before others match by zone',
      [9],
      ['a3', 'a1', 'a2'],
      [memberOf('m', ''), memberOf('n', '', 1, 'a3:1')],
      ['a2']
    ],
    ['a store of its zone', [2, 2, 2], ['a0', 'b0'], [memberOf('n', 'b')], ['a0']],
    ['no store of another zone that is needed', [2, 2, 2], ['a0'], [memberOf('n', 'b')], ['a0']],
    ['any store if there are enough zones', [1, 1, 1], ['a0'], [memberOf('n', 'd')], []],
    ['nothing while it has no weight', [9], ['a0'], [memberOf('n', '', 0, 'a0:1')], ['a0']]
  ])('replaces %s', (_name, layout, removed, joiners, remaining) => {
    expect(absentAfter(layout, removed, ...joiners)).toEqual(remaining)
  })

  test.each([[[9]], [[3, 3, 3]]])('takes the lent slots, and nothing else moves: %j', layout => {
    const cluster = new Cluster(layout)
    const slots = cluster.placement.partitionsOf('a0' as StoreId)
    const { zone } = cluster.members.get('a0')!.metadata
    cluster.remove('a0')
    const moves = cluster.join(memberOf('n', zone))
    expect(moves.map(({ partition, to }) => [partition, to])).toEqual(slots.map(partition => [partition, 'n']))
  })
})

test('the first store of a lost zone gets only its own slots back, and half of the zone restores it', () => {
  const cluster = new Cluster([10, 10, 10], 256)
  const [zone, own] = [zoneOf(cluster, 'a'), cluster.slotsOf('a0')]
  cluster.remove(...zone)
  expect(cluster.giveBack('a0')).toHaveLength(own)
  cluster.giveBack(...zone.slice(1, 6))
  expect(cluster.placement.violations).toEqual([])
})

test('the last store of a zone gets about twice its slots', () => {
  const cluster = new Cluster([10, 10, 10], 256)
  const own = cluster.slotsOf('a0')
  cluster.remove(...zoneOf(cluster, 'a').slice(1))
  expect(cluster.slotsOf('a0') / own).toBeLessThan(2.3)
})

test.each([[[9]], [[3, 3, 3]], [[2, 2, 1]]])('forgetting a store whose slots are rebuilt moves nothing: %j', layout => {
  const cluster = new Cluster(layout)
  cluster.remove('a0')
  expect(cluster.step(['a0'])).toEqual([])
  expect(cluster.ownership.loans).toEqual([])
})

test('the substitutes of a forgotten store keep its slots while another store is absent', () => {
  const cluster = new Cluster([12])
  cluster.remove('a0')
  const { loans } = cluster.ownership
  cluster.remove('a3')
  cluster.step(['a0'])
  cluster.giveBack('a3')
  const lost = loans.filter(({ partition, chain }) => !cluster.rows[partition]!.split(',').includes(chain[1]!))
  expect(lost).toEqual([])
})

test('a store that is set aside lends its slots, and gets exactly them back', () => {
  const cluster = new Cluster([3, 3, 3])
  const { rows } = cluster
  cluster.aside = ['b1' as StoreId]
  cluster.step()
  expect(cluster.slotsOf('b1')).toBe(0)
  cluster.aside = []
  cluster.step()
  expect(cluster.rows).toEqual(rows)
})

test('damaged bytes are refused', () => {
  const cluster = new Cluster([2, 2, 2], 8)
  cluster.remove('a0', 'b1')
  const [rest, ownerPlacement] = encodeOwnership(cluster.ownership)
  const refusal = expect.objectContaining({ code: 'RING_INVALID_STATE' }) as Error
  for (let at = 0; at < rest.length; at++) {
    expect(() => decodeOwnership(cluster.placement, [rest.subarray(0, at), ownerPlacement!])).toThrow(refusal)
    expect(() => decodeOwnership(cluster.placement, [rest.with(at, 0xff), ownerPlacement!])).toThrow(refusal)
  }
  expect(() => decodeOwnership(cluster.placement, [rest])).toThrow(refusal)
})
