/** An idle service sends few messages, and still survives what three granters are there for. */
import { expect, test } from 'vitest'
import { seedsToRun } from '../../effort.ts'
import { ifExtended } from '../../extended.ts'
import { inScene, namesOf } from './scene.ts'

test('an idle service at most doubles the messages of 16 nodes', async () => {
  await inScene(1, namesOf(16), async (scene, world) => {
    const count = async (): Promise<number> => {
      await world.sleep(12_000)
      const before = scene.received
      await world.sleep(10_000)
      return scene.received - before
    }
    const without = await count()
    await scene.serve()
    expect(await count()).toBeLessThanOrEqual(2 * without)
  })
})

test.each(seedsToRun(ifExtended(2, 1)))(
  'no owner is interrupted by a pause of just under half a second: seed %i',
  async seed => {
    await inScene(seed, namesOf(5), async (scene, world) => {
      await scene.serve()
      for (const name of [...scene.services.keys(), ...scene.services.keys()]) {
        await scene.pause(name, 480)
        await world.sleep(2000 + 500 * world.random())
      }
      expect(scene.troubles).toEqual([])
    })
  }
)

test.each(seedsToRun(ifExtended(2, 1)))(
  'the others keep their partitions while any two of five hang: seed %i',
  async seed => {
    const names = namesOf(5)
    await inScene(seed, names, async (scene, world) => {
      await scene.serve()
      for (const pair of names.flatMap((one, index) => names.slice(index + 1).map(other => [one, other]))) {
        await world.sleep(4000 + 500 * world.random())
        const paused = Promise.all(pair.map(name => scene.pause(name, 1500)))
        await world.sleep(1400)
        const stopped = names.filter(name => !pair.includes(name) && scene.services.get(name)!.owned.size === 0)
        // If both are granters, the third granter cannot renew its own leases.
        expect(stopped.length, pair.join()).toBeLessThanOrEqual(1)
        expect(scene.troubles).toHaveLength(stopped.length)
        await paused
        await world.sleep(500)
        scene.warnings.length = 0
      }
    })
  }
)
