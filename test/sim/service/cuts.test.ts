/**
 * Rules T10 to T12: calls, leases and handovers get around broken links, and a call still runs at most once.
 *
 * Mutations caught: see test/sim/mutants/service.ts.
 */
import { describe, expect, test } from 'vitest'
import type { TestWorld } from '../../../store/testing/test-world.ts'
import { seedsToRun } from '../../effort.ts'
import { ifExtended } from '../../extended.ts'
import { keysOf } from './hosts.ts'
import { distinct, inScene, namesOf, type Outcome, PARTITIONS, type Scene } from './scene.ts'

const NAMES = ['a', 'b', 'c']

const CUTS: [string, (world: TestWorld) => void][] = [
  ['both directions are lost', world => world.partition(['a'], ['c'])],
  ['requests are lost', world => world.disturb({ blocked: true }, 'a', 'c')],
  ['responses are lost', world => world.disturb({ blocked: true }, 'c', 'a')],
  [
    'TCP holds the messages back',
    world => {
      world.disturb({ cut: true }, 'a', 'c')
      world.disturb({ cut: true }, 'c', 'a')
    }
  ]
]

/** Starts a call from a random node to a random partition every 20 ms, for a while. */
async function traffic(scene: Scene, ms: number): Promise<Outcome[]> {
  const { world, services } = scene
  const pick = <Item>(items: readonly Item[]): Item => items[Math.floor(world.random() * items.length)]!
  const keys = keysOf([...services.values()][0]!, PARTITIONS)
  const calls: Promise<Outcome>[] = []
  for (const until = world.now + ms; world.now < until; await world.sleep(20))
    calls.push(scene.call(pick([...services.keys()]), pick(keys), { takesMs: 300 * world.random() }))
  return distinct(await Promise.all(calls))
}

const memberCount = (scene: Scene, name: string): number => scene.nodes.get(name)!.status().members

describe.each(seedsToRun(ifExtended(2, 1)))('seed %i', seed => {
  describe.each(CUTS)('while between two nodes %s', (_what, cut) => {
    test.each([
      ['all nodes', NAMES],
      ['only those two', ['a', 'c']]
    ])('a service on %s answers every call, from before the cut until after the repair', async (_where, names) => {
      await inScene(seed, NAMES, async (scene, world) => {
        await scene.serve(names)
        const outcomes = traffic(scene, 30_000)
        await world.sleep(1000 * world.random())
        cut(world)
        await world.sleep(14_000)
        world.heal()
        expect(await outcomes).toEqual(['done'])
        expect([scene.troubles, memberCount(scene, 'b')]).toEqual([[], 3])
        await traffic(scene, 10_000)
        const relayed = scene.kinds.get('relayed')
        expect(relayed).toBeGreaterThan(0)
        expect(await traffic(scene, 2000)).toEqual(['done'])
        expect(scene.kinds.get('relayed'), 'the detour has ended').toBe(relayed)
      })
    })

    test('states are handed over between them', async () => {
      await inScene(seed, NAMES, async (scene, world) => {
        await scene.serve(['a'])
        cut(world)
        await scene.open('c')
        const counts = async (): Promise<number[]> =>
          (await scene.services.get('c')!.callAll({})).map(({ count }) => count)
        expect(await counts()).toEqual(new Array(PARTITIONS).fill(2))
        await scene.services.get('a')!.close()
        expect(await counts()).toEqual(new Array(PARTITIONS).fill(3))
        expect(scene.troubles.filter(line => line.includes('lost'))).toEqual([])
      })
    })
  })

  test('a rare call crosses an old cut without waiting for a timeout', async () => {
    await inScene(seed, NAMES, async (scene, world) => {
      await scene.serve()
      world.partition(['a'], ['c'])
      for (let round = 0; round < 3; round++) {
        await world.sleep(20_000)
        expect(await scene.call('a', scene.keyOn('c'), { deadlineMs: 100 })).toBe('done')
      }
    })
  })

  test('a call finds the only node that reaches both sides, and another when that one fails', async () => {
    const names = namesOf(7)
    await inScene(seed, names, async (scene, world) => {
      await scene.serve(['n0', 'n1'])
      const key = scene.keyOn('n1')
      world.partition(['n0'], ['n1'])
      world.partition(['n1'], ['n2', 'n3'])
      world.partition(['n0'], ['n4', 'n5'])
      expect(await scene.call('n0', key)).toBe('done')
      const slow = scene.call('n0', key, { takesMs: 1000 })
      await world.sleep(100)
      world.disturb({}, 'n0', 'n5')
      world.disturb({}, 'n5', 'n0')
      scene.crash('n6', seed % 2 === 0)
      expect([await slow, scene.troubles]).toEqual(['done', []])
    })
  })

  test('a granter that reaches no majority of the voters keeps granting', async () => {
    const names = namesOf(5)
    await inScene(seed, names, async (scene, world) => {
      await scene.serve(['n0', 'n1'])
      const outcomes = traffic(scene, 3500)
      world.partition(['n0'], ['n1', 'n2', 'n3'])
      await world.sleep(3500)
      expect([scene.troubles, memberCount(scene, 'n4')]).toEqual([[], 5])
      expect(scene.kinds.get('confirmResponse')).toBeGreaterThan(0)
      await outcomes
    })
  })

  test('a minority gets no lease through its members', async () => {
    await inScene(seed, namesOf(5), async (scene, world) => {
      await scene.serve(['n0', 'n1'])
      world.partition(['n0', 'n1'], ['n2', 'n3', 'n4'])
      await world.sleep(2000)
      expect([...scene.services.values()].map(({ owned }) => owned.size)).toEqual([0, 0])
      expect(scene.kinds.get('confirmRequest')).toBeGreaterThan(0)
    })
  })

  test('a repeat does not run on the next instance of its owner', async () => {
    await inScene(seed, [...NAMES, 'd'], async (scene, world) => {
      // The owner then has nothing to hand over across the cut, and so closes before the repeat.
      await scene.nodes.get('a')!.update({ weight: 0 })
      await scene.serve()
      world.disturb({ blocked: true }, 'c', 'a')
      const call = scene.call('a', scene.keyOn('c'))
      await world.sleep(10)
      await scene.services.get('c')!.close()
      await scene.open('c')
      expect(await call).toBe('SERVICE_CALL_FAILED unknown')
    })
  })

  test('calls to an owner that has exited are not relayed, which would leave their outcome unknown', async () => {
    await inScene(seed, namesOf(4), async (scene, world) => {
      await scene.serve()
      const key = scene.keyOn('n3')
      const db = await scene.nodes.get('n0')!.connect()
      // Two-phase calls that get no response start a detour.
      const batches = namesOf(60).map(name =>
        db.batch([1, 2, 3, 4].map(n => ({ type: 'put', key: `${name} ${n}`, value: '' })))
      )
      scene.crash('n3')
      await world.sleep(10)
      const calls: Promise<Outcome>[] = []
      for (let index = 0; index < 20; index++, await world.sleep(50)) calls.push(scene.call('n0', key))
      // A call that is dialling at the moment of the removal may still end as unknown.
      expect(await Promise.all(calls)).toContain('done')
      expect([scene.kinds.has('relay ping'), scene.kinds.has('relay repeatableCall')]).toEqual([true, false])
      await Promise.all(batches)
    })
  })
})

test.each(seedsToRun(ifExtended(8, 1)))(
  'random cuts never give two owners, or run a call twice: seed %i',
  async seed => {
    const names = namesOf(4 + (seed % 3))
    await inScene(seed, names, async (scene, world) => {
      const pick = (): string => names[Math.floor(world.random() * names.length)]!
      await scene.serve(names.slice(0, 2 + (seed % 4)))
      const outcomes = traffic(scene, 30_000)
      for (const until = world.now + 30_000; world.now < until; await world.sleep(1500 * world.random())) {
        const [one, other, choice] = [pick(), pick(), world.random()]
        const fault = world.random() < 0.5 ? { cut: true } : { blocked: true }
        if (choice < 0.1) world.heal()
        else if (choice < 0.2) await scene.pause(one, 3000 * world.random())
        else if (choice < 0.25) world.disturb({ resetProbability: 0.02, lossProbability: 0.05 }, one)
        else if (one !== other) {
          world.disturb(fault, one, other)
          if (choice < 0.7) world.disturb(fault, other, one)
        }
      }
      world.heal()
      expect(await outcomes).toContain('done')
      await world.sleep(40_000)
      expect(await traffic(scene, 2000)).toEqual(['done'])
    })
  }
)
