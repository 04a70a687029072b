/**
 * A forced recovery beside a voter that is only cut off would split the cluster, and is refused. If 0.7.0 has made one,
 * the sides merge cleanly when they meet.
 */
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { planForce, type StoreNode } from '../../../../store/index.ts'
import { createTestWorld } from '../../../../store/testing/index.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { planWithoutAbsentVoters } from '../scenarios/old-recovery.ts'

const KEYS = Array.from({ length: 24 }, (_, index) => `key ${index}`)
const WAIT = Object.freeze({ deadlineMs: 300_000 })

test.each(seedsToRun(ifExtended(4, 1)))(
  'the merge keeps all writes, counts no duplicate and logs no error, seed %i',
  async seed => {
    const [world, random] = [createTestWorld(seed), new SeededRandom(seed)]
    const errors: string[] = []
    const ignore = (): void => {}
    const log = {
      debug: ignore,
      info: ignore,
      warn: ignore,
      error: (_: unknown, text: string) => void errors.push(text)
    }
    const founders = ['returning', 'forced', 'lost']
    // With several new nodes, the other side also takes slots away from the voter that has continued it.
    const added = ['d', 'e', 'f', 'g'].slice(0, 1 + (seed % 4))
    const start = (name: string, seeds = founders) =>
      world.startNode(name, { found: false, expect: 3, partitions: 8, seeds: seeds.map(one => `${one}:7000`) }, { log })

    async function untilMembers(nodes: readonly StoreNode[], count: number): Promise<void> {
      const counts = (): Set<number> => new Set(nodes.map(node => node.status().members))
      const until = world.now + 120_000
      while (world.now < until && (counts().size > 1 || !counts().has(count))) await world.sleep(500)
      expect(counts()).toEqual(new Set([count]))
    }

    await world.run(async () => {
      const first = await Promise.all(founders.map(name => start(name)))
      const lost = first[2]!.storeId
      let forced = first[1]!
      const db = await world.connect({ deadlineMs: 30_000 })
      const writeAll = (value: string) => Promise.all(KEYS.map(key => db.put(key, value)))
      await db.waitFor('balanced', WAIT)
      await writeAll('before the split')

      world.crash('returning')
      await untilMembers([forced], 2)
      world.partition(['forced'], ['returning', 'lost', ...added, 'client-1'])
      const others = [await start('returning', ['lost'])]
      await world.sleep(15_000)
      others.push(...(await Promise.all(added.map(name => start(name, ['returning', 'lost'])))))
      await db.waitFor('balanced', WAIT)
      await writeAll('during the split')

      world.crash('lost', { power: true })
      await world.sleep(random.between(10_000, 20_000))
      expect(() => planForce([forced.survey()], [lost])).toThrow('at returning:7000 still has a vote')
      await forced.force(planWithoutAbsentVoters(forced, lost).order)
      await world.sleep(random.between(0, 10_000))
      if (seed % 2 === 0) {
        world.crash('forced')
        forced = await start('forced')
      }

      world.heal()
      const nodes = [forced, ...others]
      await untilMembers(nodes, nodes.length)
      await db.waitFor('healthy', WAIT)
      await db.waitFor('balanced', WAIT)
      expect(new Set(await db.getMany(KEYS))).toEqual(new Set(['during the split']))
      await writeAll('after the merge')
      expect(await db.check()).toMatchObject({ ok: true })
      expect(errors).toEqual([])
      expect(nodes.map(node => node.status().rebalanceTotals.duplicates)).toEqual(nodes.map(() => 0))
    })
  }
)
