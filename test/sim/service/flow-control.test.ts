/**
 * Rule T13: calls and answers wait for room on their path, instead of overflowing the transport's queue.
 *
 * Mutations caught: see test/sim/mutants/service.ts.
 */
import { describe, expect, test } from 'vitest'
import { seedsToRun } from '../../effort.ts'
import { extendedCases } from '../../extended.ts'
import { distinct, inScene, type Outcome } from './scene.ts'

const MB = 1_000_000
const NAMES = ['a', 'b', 'c']
const FAST = { bandwidthBytesPerMs: 100_000 }

describe.each(seedsToRun(1))('seed %i', seed => {
  describe.each([
    { path: 'directly', isCut: false },
    { path: 'through a relay whose second link is slower', isCut: true }
  ])('$path', ({ isCut }) => {
    test.each<readonly [string, number, object]>([
      ['150 calls of 1 MB', 150, { padding: new Uint8Array(MB) }],
      ['2,000 calls of 50 kB', 2000, { padding: new Uint8Array(50_000) }],
      ...extendedCases(
        ['150 answers of 1 MB', 150, { answerBytes: MB }],
        ['4 calls and answers of 30 MB', 4, { padding: new Uint8Array(30 * MB), answerBytes: 30 * MB }]
      )
    ])('a burst of %s succeeds', async (_what, count, shape) => {
      await inScene(seed, NAMES, async (scene, world) => {
        await scene.serve()
        if (isCut) {
          world.partition(['a'], ['c'])
          await world.sleep(10_000)
          world.link(['answerBytes' in shape ? 'c' : 'a'], ['b'], {
            bandwidthBytesPerMs: 10 * FAST.bandwidthBytesPerMs
          })
        }
        world.disturb(FAST)
        expect(await scene.burst(count, 'a', scene.keyOn('c'), shape)).toEqual(['done'])
        expect(scene.troubles).toEqual([])
        expect(scene.kinds.has('relayed')).toBe(isCut)
      })
    })
  })

  test('callAll carries a large message to every partition, and a large answer back', async () => {
    await inScene(seed, NAMES, async (scene, world) => {
      await scene.serve(['a', 'b'], 32)
      world.disturb(FAST)
      const answers = await scene.services.get('a')!.callAll({ padding: new Uint8Array(6 * MB), answerBytes: 6 * MB })
      expect(answers.map(({ padding }) => padding.length)).toEqual(new Array(32).fill(6 * MB))
    })
  })

  test('small calls and the store do not wait behind large calls, and those that were never sent are definite', async () => {
    await inScene(seed, NAMES, async (scene, world) => {
      await scene.serve()
      const [key, db] = [scene.keyOn('c'), await scene.nodes.get('a')!.connect()]
      world.disturb({ bandwidthBytesPerMs: 2000 })
      const padding = new Uint8Array(MB)
      const large = Promise.all(Array.from({ length: 100 }, () => scene.call('a', key, { padding })))
      const aborting = new AbortController()
      const aborted = scene.call('a', key, { padding, signal: aborting.signal })
      await world.sleep(1000)
      aborting.abort()
      expect(await aborted).toBe('STORE_ABORTED definite')
      expect(await scene.burst(20, 'a', key, { deadlineMs: 1000 })).toEqual(['done'])
      await db.put('key', 'value', { deadlineMs: 1000 })
      const outcomes = await large
      const count = (outcome: Outcome): number => outcomes.filter(other => other === outcome).length
      expect(count('done')).toBeGreaterThan(12)
      expect(count('STORE_DEADLINE_EXCEEDED unknown'), 'at most the window').toBeLessThanOrEqual(5)
      expect(count('STORE_DEADLINE_EXCEEDED definite')).toBeGreaterThan(70)
      await world.sleep(10_000)
    })
  })

  test('an owner starts no calls of a caller whose answers pile up', async () => {
    await inScene(seed, NAMES, async (scene, world) => {
      await scene.serve()
      const key = scene.keyOn('c')
      world.disturb({ bandwidthBytesPerMs: 10_000 }, 'c', 'a')
      const first = scene.burst(70, 'a', key, { takesMs: 100, answerBytes: MB })
      await world.sleep(200)
      const [hasty, patient, other] = await Promise.all([
        scene.call('a', key, { deadlineMs: 1000 }),
        scene.call('a', key),
        scene.call('b', key, { deadlineMs: 1000 })
      ])
      expect([hasty, patient, other]).toEqual(['STORE_DEADLINE_EXCEEDED definite', 'done', 'done'])
      expect(distinct(await first)).toEqual(['done'])
    })
  })
})
