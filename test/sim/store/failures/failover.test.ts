/** When a silent leader is replaced before the view change (rule S28), and when it is not. All times are virtual. */
import { describe, expect, test } from 'vitest'
import { seedsToRun } from '../../../effort.ts'
import { extendedCases, ifExtended } from '../../../extended.ts'
import { ObservedCluster } from '../harness/observed-cluster.ts'
import { type Past, PAST_EVENTS } from '../oracles/past.ts'

const put = (run: ObservedCluster): Promise<number> => run.slowestMs(key => run.client.put(key, 'v'))

const transact = (run: ObservedCluster): Promise<number> =>
  run.slowestMs(key => run.client.batch([key, `other ${key}`].map(one => ({ type: 'put', key: one, value: 'v' }))))

describe.each(seedsToRun(2))('seed %i', seed => {
  test.each([
    ['puts', 2000, put],
    ['transactions', 3000, transact]
  ])('when a machine vanishes, %s wait less than %i ms', async (_name, limitMs, operation) => {
    const run = await ObservedCluster.start({ seed, size: seed % 2 === 0 ? 5 : 3 }, 0)
    run.cluster.crash(0, true)
    expect(await operation(run)).toBeLessThan(limitMs)
  })

  test('two leaders that cannot reach each other wait only once, and stay in office', async () => {
    const run = await ObservedCluster.start({ seed }, 0)
    run.cluster.simulation.network.faults.partition([run.node(0).address], [run.node(1).address])
    await transact(run)
    expect(run.elections.size).toBe(0)
    for (let round = 0; round < 4; round++) {
      await run.runFor(7000)
      expect(await transact(run)).toBeLessThan(1000)
    }
  })
})

const PASTS: readonly Past[] = ifExtended([[], ...PAST_EVENTS.map(event => [event]), PAST_EVENTS], [PAST_EVENTS])

describe.each(PASTS.map(past => [past.join(', ') || 'none', past] as const))('with the past: %s', (_name, past) => {
  test.each([
    ['one of 5 machines', 5, 5],
    ...extendedCases(['one of 3 machines', 3, 3], ['one of 3 zones', 9, 3])
  ] as const)(
    'when %s vanishes, puts wait less than 2 s, and transactions less than 3.5 s',
    async (_what, size, zones) => {
      for (const seed of seedsToRun(3)) {
        const run = await ObservedCluster.start({ seed, size, zones, past, partitions: 16 }, 0)
        for (let index = seed % zones; index < size; index += zones) run.cluster.crash(index, true)
        // A run has one kind of operation, because each would help the other to find the silent nodes.
        if (seed % 3 === 0) expect(await transact(run), `seed ${seed}`).toBeLessThan(3500)
        else expect(await put(run), `seed ${seed}`).toBeLessThan(2000)
      }
    }
  )
})

test('one report of a silent leader reaches all of its successors', async () => {
  const run = await ObservedCluster.start({ past: ['rolling restart'], partitions: 32 }, 0)
  const [key] = [...Array(100).keys()].map(String).filter(one => run.leaderOf(one) === 0)
  run.cluster.crash(0, true)
  await run.cluster.simulation.settle(run.client.put(key!, 'v'))
  await run.runFor(500)
  expect([run.node(1).status().members, run.leading(1) + run.leading(2)]).toEqual([3, 32])
})

test('a successor that cannot reach its leader does not become its own second witness', async () => {
  const run = await ObservedCluster.start({}, 0)
  const { simulation } = run.cluster
  const { faults } = simulation.network
  const [leader, follower, successor] = [0, 1, 2].map(index => run.node(index).address) as [string, string, string]
  const [key, home] = [0, 2].map(index => [...Array(100).keys()].map(String).find(one => run.leaderOf(one) === index)!)
  const write = (): Promise<unknown> =>
    simulation.settle(
      run.client.batch([
        { type: 'put', key: home!, value: 'the larger part' },
        { type: 'put', key: key!, value: 'v' }
      ])
    )
  faults.partition([leader], [successor])
  await write()
  // The follower that relays the successor's calls misses one probe of the leader, but not three.
  faults.setLink(leader, follower, { blocked: true })
  simulation.clock.setTimer(1200, () => faults.setLink(leader, follower, {}))
  await run.runFor(950)
  await write()
  await run.runFor(2000)
  expect(run.elections.size).toBe(0)
})

test('a leader that was replaced during a pause gets its partitions back, but not at once', async () => {
  const run = await ObservedCluster.start({}, 0)
  const usual = run.leading(0)
  run.pause(0, 2500)
  await put(run)
  await run.runFor(5000)
  expect(run.leading(0)).toBe(0)
  await run.until(() => run.leading(0) === usual, 5000)
})

test('every replica sees a crashed store, also a leader that has served throughout, until the store is back', async () => {
  const run = await ObservedCluster.start({}, 0)
  const crashedSets = (): string[] => {
    const replicas = [1, 2].flatMap(index => [...run.node(index).replicas.values()])
    return [...new Set(replicas.map(({ state }) => [...state.crashed].join()))]
  }
  const usual = run.leading(1) + run.leading(2)
  run.host(0).pause()
  await put(run)
  expect([usual > 0, run.node(1).status().members, crashedSets()]).toEqual([true, 3, [run.node(0).storeId]])
  run.host(0).resume()
  await run.runFor(500)
  expect(crashedSets()).toEqual([''])
})

test('a leader that only a client cannot reach stays in office', async () => {
  const run = await ObservedCluster.start()
  run.cluster.simulation.network.faults.partition([run.node(0).address], run.cluster.clientHosts)
  await run.runFor(15_000)
  expect([run.elections.size, run.errors]).toEqual([0, []])
})

test('nodes that have just been saturated depose no leader', async () => {
  const run = await ObservedCluster.start({}, 0)
  for (let round = 0; round < 3; round++) {
    for (const index of [0, 1, 2]) run.pause(index, 1200)
    await run.runFor(1210)
  }
  await run.runFor(4000)
  run.pause(0, 2500)
  await put(run)
  expect(run.elections.size).toBe(0)
})

test('no leader is deposed if no node can reach another', async () => {
  const run = await ObservedCluster.start({}, 0)
  const { network, clock } = run.cluster.simulation
  network.faults.partition(...[0, 1, 2].map(index => [run.node(index).address]))
  clock.setTimer(3000, () => network.faults.heal())
  await put(run)
  expect(run.elections.size).toBe(0)
})

test.each([
  ['it is short', 1200, {}],
  ['takeoverMs allows it', 2500, { replication: { takeoverMs: 10_000 } }],
  ['no majority is left without the node', 2500, { replicas: 2 }]
])('a pause causes no election if %s', async (_name, ms, options) => {
  const run = await ObservedCluster.start(options, 0)
  run.pause(0, ms)
  await put(run)
  expect(run.elections.size).toBe(0)
})
