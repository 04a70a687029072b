/** The chosen store of a forced recovery serves no read until its disk has the changes of its old log. */
import { expect, test } from 'vitest'
import { planForce, StoreError } from '../../../../store/index.ts'
import { createTestWorld } from '../../../../store/testing/index.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'

const KEYS = Array.from({ length: 64 }, (_, index) => `key ${index}`)

test.each(seedsToRun(ifExtended(2, 1)))(
  "session reads see the client's writes throughout a recovery, seed %i",
  async seed => {
    const world = createTestWorld(seed)
    await world.run(async () => {
      const nodes = await world.startCluster(['a', 'b', 'c', 'd', 'e'], { partitions: 32 })
      const db = await world.connect()
      await Promise.all(KEYS.map(key => db.put(key, 'applied')))
      await world.sleep(5000)
      await Promise.all(KEYS.map(key => db.put(key, 'only in the log')))
      await world.sleep(20)
      for (const name of ['d', 'e']) world.crash(name)
      await world.sleep(10_000)
      for (const name of ['a', 'b', 'c']) world.disk(name).slowness = 100

      const seen = new Set<string | undefined>()
      const until = world.now + 2500
      const readers = KEYS.map(async key => {
        while (world.now < until) {
          try {
            seen.add(await db.get(key, { consistency: 'session', deadlineMs: 20 }))
          } catch (error) {
            // A partition is unavailable until it has been forced.
            if (!(error instanceof StoreError)) throw error
          }
          await world.sleep(30)
        }
      })
      const surveys = nodes.slice(0, 3).map(node => node.survey())
      await nodes[0]!.force(planForce(surveys, [nodes[3]!.storeId, nodes[4]!.storeId]).order)
      await Promise.all(readers)
      expect(seen).toEqual(new Set(['only in the log']))
      expect(new Set(await db.getMany(KEYS))).toEqual(seen)
    })
  }
)
