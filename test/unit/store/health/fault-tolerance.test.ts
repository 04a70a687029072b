/** Fault tolerance, compared with a model that tries every failure. */
import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import type { StoreId } from '../../../../membership/model/configuration.ts'
import { foldPlacement, type FoldState, type PartitionIndex, type Roster, whatIf } from '../../../../ring/index.ts'
import {
  faultTolerance,
  type Group,
  type Layout,
  layoutWarning,
  machineOf
} from '../../../../store/health/fault-tolerance.ts'
import { forecastOutage, type OutageForecast } from '../../../../store/health/outage-forecast.ts'
import { seedsToRun } from '../../../effort.ts'

interface Node {
  readonly storeId: StoreId
  readonly host: string
  readonly zone: string
  readonly weight: number
  readonly votes: boolean
}

const PARTITIONS = 16

const rosterOf = (epoch: number, nodes: readonly Node[]): Roster => ({
  epoch,
  members: nodes.map(({ storeId, zone, weight }) => ({ storeId, incarnation: 1, metadata: { zone, weight } }))
})

const layoutOf = (nodes: readonly Node[], placement: FoldState): Layout & { readonly placement: FoldState } => ({
  addresses: Object.fromEntries(nodes.map(({ storeId, host }, index) => [storeId, `${host}:${7000 + index}`])),
  agents: nodes.filter(({ votes }) => !votes).map(({ storeId }) => storeId),
  placement
})

const slotsOf = (placement: FoldState): (readonly StoreId[])[] =>
  Array.from({ length: placement.partitions }, (_, partition) => placement.seats(partition as PartitionIndex))

/** Each word is a node: its host, then optionally `/zone`, and `*` for an agent. */
function cluster(text: string, replicas = 3): ReturnType<typeof layoutOf> {
  const nodes = text.split(' ').map((word, index): Node => {
    const [host, zone = ''] = word.replace('*', '').split('/')
    return { storeId: `s${index}` as StoreId, host: host!, zone, weight: 1, votes: !word.endsWith('*') }
  })
  return layoutOf(nodes, foldPlacement.first(rosterOf(1, nodes), { partitions: PARTITIONS, replicas }))
}

/** Tries every set of nodes, every machine and every zone. */
function model(
  nodes: readonly Node[],
  groups: readonly Group[]
): { nodes: number; machine: boolean | undefined; zone: boolean | undefined } {
  const survives = (lost: readonly Node[]): boolean =>
    groups.every(
      ({ members, complete }) =>
        2 * complete.filter(store => !lost.some(({ storeId }) => storeId === store)).length > members.length
    )
  const subsets = nodes.reduce<Node[][]>((sets, node) => sets.flatMap(set => [set, [...set, node]]), [[]])
  const fewestFatal = Math.min(...subsets.filter(set => !survives(set)).map(({ length }) => length))
  const isOneMachine = nodes.every(({ host }) => host === nodes[0]!.host)
  const survivesAny = (nameOf: (node: Node) => string): boolean | undefined => {
    const names = [...new Set(nodes.map(nameOf))]
    return names.length < 2 && isOneMachine
      ? undefined
      : names.every(name => survives(nodes.filter(node => nameOf(node) === name)))
  }
  return {
    nodes: Math.max(0, fewestFatal - 1),
    machine: survivesAny(({ host }) => host),
    zone: nodes.some(({ zone }) => zone !== '') ? survivesAny(({ zone, storeId }) => zone || storeId) : undefined
  }
}

test.each(seedsToRun(3))('agrees with the model in random clusters, and warns exactly when it fails: seed %i', seed => {
  const random = new SeededRandom(seed)
  const below = (limit: number): number => Math.floor(random.next() * limit)
  const outcomes = new Set<string>()
  for (let round = 0; round < 400; round++) {
    const [hosts, zones, zoning] = [1 + below(9), 1 + below(5), random.pick(['none', 'hosts', 'random', 'some'])]
    const all = Array.from({ length: 1 + below(9) }, (_, index): Node => {
      const host = `host${below(2) === 0 ? index % hosts : below(hosts)}`
      const hasZone = zoning !== 'none' && (zoning !== 'some' || below(2) === 0)
      return {
        storeId: `s${index}` as StoreId,
        host,
        zone: hasZone ? (zoning === 'hosts' ? host : `zone${index % zones}`) : '',
        weight: index === 0 ? 1 : random.pick([0, 1, 1, 1, 1, 2]),
        votes: index === 0 || below(6) > 0
      }
    })
    // Some nodes join and some are removed, so that the old groups differ from the placement.
    const some = (): Node[] => all.filter((_, index) => index === 0 || below(12) > 0)
    const [replicas, nodes] = [random.pick([1, 2, 3, 3, 3, 4, 5, 5]), some()]
    const before = foldPlacement.first(rosterOf(1, some()), { partitions: PARTITIONS, replicas })
    const layout = layoutOf(nodes, foldPlacement.next(before, rosterOf(2, nodes)))
    const voters = nodes.filter(({ votes }) => votes).map(({ storeId }) => storeId)
    const among = (working: readonly Node[]) => (members: readonly StoreId[]) => ({
      members,
      complete: members.filter(store => working.some(({ storeId }) => storeId === store))
    })
    const needed = [voters, ...slotsOf(layout.placement)]

    const working = nodes.filter(() => below(20) > 0)
    const current = slotsOf(random.pick([before, layout.placement]))
      .map(among(working))
      .map(({ members, complete }) => ({ members, complete: complete.slice(below(100) === 0 ? 1 : 0) }))
    const { summary, ...found } = faultTolerance(layout, current, store => working.some(node => node.storeId === store))
    expect(found, `round ${round}`).toEqual(model(nodes, [...needed.map(among(working)), ...current]))
    if (found.zone === false) expect(summary, `round ${round}`).not.toContain('any one')
    outcomes.add(summary)

    const { machine, zone } = model(nodes, needed.map(among(nodes)))
    const isComplete = slotsOf(layout.placement).every(slots => among(nodes)(slots).complete.length === replicas)
    const isOneZone = nodes.every(node => node.zone === nodes[0]!.zone)
    const fatal = machine === false && (zone !== false || isOneZone) ? 'machine' : zone === false ? 'zone' : undefined
    const warning = layoutWarning(layout)
    expect(warning && /loss of one (\w+):/.exec(warning.message)![1], `round ${round}`).toBe(
      isComplete ? fatal : undefined
    )
    expect(warning?.next).not.toBe('')
  }
  expect(outcomes.size).toBeGreaterThanOrEqual(8)
})

test.each([
  ['a', 1, 'none; it is not safe to lose a node'],
  ['a b c', 2, 'none; it is not safe to lose a node'],
  ['a b* c*', 3, 'none; it is not safe to lose a node'],
  ['a a a', 3, 'any 1 node can fail; all nodes share one machine'],
  ['a b c', 3, 'any 1 node, or any one machine, can fail'],
  ['a/x a/x a/x', 3, 'any 1 node can fail; all nodes share one machine'],
  ['a/x b/x c/x', 3, 'any 1 node can fail, but not a whole zone; all nodes share one zone'],
  ['a/x b/x c/y', 3, 'any 1 node can fail, but not a whole zone'],
  ['a b c d e', 5, 'any 2 nodes, or any one machine, can fail'],
  ['a b c d* e*', 5, 'any 1 node, or any one machine, can fail'],
  ['a a b b c c', 3, 'any 1 node can fail, but not a whole machine'],
  ['a/a a/a b/b b/b c/c c/c', 3, 'any 1 node, or any one machine or zone, can fail'],
  ['a/x b/x c/y d/y', 3, 'any 1 node can fail, but not a whole zone']
])('describes the nodes %s with %i replicas', (nodes, replicas, summary) => {
  expect(faultTolerance(cluster(nodes, replicas)).summary).toBe(summary)
})

describe('the warning', () => {
  test.each([
    ['a a b b c c', 3, /machine: without \w, \d+ of 16 partitions would have/, /^start each node with --zone/],
    ['a a b', 3, /without a, 16 of 16 partitions and the voters would/, /^add nodes on a third machine, .*--zone/],
    [
      'a/x b/x c/y d/y',
      3,
      /zone: without \w, \d+ of 16 partitions and the voters/,
      /third zone with --zone, until no zone has half of the voters$/
    ],
    ['a/x b/x c/x', 3, /zone: without x, 16 of 16 partitions and the voters/, /^spread the nodes over three zones/],
    ['a/x a/x b/x b/x c/x c/x', 3, /machine: without \w, /, /^start each node with --zone/],
    ['a/x b/x c/y d/z', 3, /zone: without x, the voters would have no majority$/, /no zone has half of the voters$/],
    ['a/x b/y c/z', 1, /zone: without \w, 6 of 16 partitions/, /^run coterie replicas 3$/],
    ['a/x b/x c/x d/y e/z', 5, /zone: without x, 16 of 16 partitions/, /^add nodes in other zones with --zone/]
  ])('names the cause and the remedy for %s with %i replicas', (nodes, replicas, message, next) => {
    const warning = layoutWarning(cluster(nodes, replicas))!
    expect(warning.message).toMatch(message)
    expect(warning.next).toMatch(next)
  })

  test.each([1, 2, 3])('is absent on one laptop with %i replicas, however its nodes name it', replicas => {
    expect(layoutWarning(cluster('localhost 127.0.0.1 127.0.0.1 [::1] LOCALHOST', replicas))).toBeUndefined()
  })
})

test('a host has one spelling, and different hosts stay different', () => {
  const machines = [
    ['localhost', 'LocalHost.', '127.0.0.1', '[::1]', '[0:0:0:0:0:0:0:1]', '[::ffff:127.0.0.1]'],
    ['127.0.1.1'],
    ['127.0.1.2'],
    ['10.0.1.200', '[::FFFF:10.0.1.200]', '[::ffff:a00:1c8]'],
    ['[2001:db8::a]', '[2001:0DB8:0::A]'],
    ['[2001:db8::b]'],
    ['[fe80::1%eth0]', '[FE80::1]'],
    ['db1.example.com', 'DB1.example.com.'],
    ['not|a|url', 'NOT|a|url']
  ]
  const names = machines.map(hosts => [...new Set(hosts.map((host, index) => machineOf(`${host}:${80 + index}`)))])
  expect(names.filter(({ length }) => length > 1)).toEqual([])
  expect(new Set(names.flat()).size).toBe(machines.length)
})

describe('a prediction', () => {
  const predict = (nodes: string, joins: number, ...remove: string[]): OutageForecast => {
    const before = cluster(nodes)
    const join = Array.from({ length: joins }, (_, index) => ({
      storeId: `new-${index}` as StoreId,
      incarnation: 1,
      metadata: { weight: 1, zone: '' }
    }))
    const lost = remove as StoreId[]
    return forecastOutage([], before, lost, whatIf(before.placement, { join, remove: lost }).after)
  }

  test('gives each new node a machine, except on a laptop', () => {
    expect(predict('a', 2)).toMatchObject({ faultTolerance: { nodes: 1, machine: true }, warning: undefined })
    expect(predict('a a a', 1).warning?.message).toContain('without a,')
    const laptop = predict('127.0.0.1 127.0.0.1 127.0.0.1', 1)
    expect([laptop.faultTolerance.nodes, laptop.faultTolerance.machine, laptop.warning]).toEqual([
      1,
      undefined,
      undefined
    ])
  })

  test('counts a removed node as replaced only if its groups and the voters keep a majority', () => {
    expect(predict('a b c d', 0, 's0').faultTolerance.nodes).toBe(1)
    expect(predict('a b c', 0, 's0').faultTolerance.nodes).toBe(0)
    expect(predict('a b c d e', 2, 's0', 's1').faultTolerance.nodes).toBe(0)
    expect(predict('a b c* d*', 3, 's0').faultTolerance.nodes).toBe(0)
  })
})
