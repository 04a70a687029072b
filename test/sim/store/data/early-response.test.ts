/** A transaction that was acknowledged early is in the past for every observer, and survives any crash (X17, X19). */
import { describe, expect, test, vi } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client, CommandStore } from '../../../../store/index.ts'
import { PartitionCalls } from '../../../../store/server/node/calls/partition-calls.ts'
import { createTestWorld, type TestWorld } from '../../../../store/testing/index.ts'
import { seedsToRun } from '../../../effort.ts'

const PARTITIONS = 4
const HOP_MS = 5
/** Each observer starts while the finishes are held back for this long. */
const HELD_MS = 200
/** One key in each partition. None has a tag, which would rule out an early response. */
const keysOf = (round: number): string[] =>
  Array.from({ length: PARTITIONS }, (_, partition) => {
    let number = 0
    while (partitionOf(`k/${number}/${round}`, PARTITIONS) !== partition) number++
    return `k/${number}/${round}`
  })

const commands = {
  read: async (store: CommandStore, key: string) => (await store.get(key)) ?? 'missing'
}

interface Scene {
  readonly world: TestWorld
  readonly db: Client
  readonly names: readonly string[]
}

function inCluster(nodes: number, seed: number, work: (scene: Scene) => Promise<void>): Promise<void> {
  const world = createTestWorld(seed, { network: { latencyMs: HOP_MS, jitterMs: 1 } })
  const names = Array.from({ length: nodes }, (_, index) => `n${index}`)
  return world.run(async () => {
    await world.startCluster(names, { partitions: PARTITIONS }, { commands })
    const db = await world.connect({ deadlineMs: 60_000 })
    await db.waitFor('balanced')
    await db.batchEntries(keysOf(0).map(key => ({ type: 'put', key, value: '{}' })))
    await work({ world, db, names })
  })
}

/** Delays every finish. Returns the number of those that are being held back. */
function holdFinishes(world: TestWorld): () => number {
  let held = 0
  const { call } = PartitionCalls.prototype
  vi.spyOn(PartitionCalls.prototype, 'call').mockImplementation(function (this: PartitionCalls, ...args) {
    if (args[1].kind !== 'finish') return call.apply(this, args)
    held++
    void world.sleep(HELD_MS).then(() => {
      held--
      call.apply(this, args)
    })
  })
  return () => held
}

describe.each([1, 3])('with the finishes held back on %i nodes', nodes => {
  test('every observer sees the acknowledged transaction', () =>
    inCluster(nodes, 1, async ({ world, db }) => {
      const other = await world.connect()
      const index = await db.createIndex<{ round: number }>('rounds', { prefix: 'k/', fields: { round: 'number' } })
      const jobs = db.queue<number>('jobs')
      const lock = await db.lock('lock', { ttlMs: 600_000 })
      await jobs.counts()
      const held = holdFinishes(world)

      let round = 0
      const value = (): string => JSON.stringify({ round })
      const all = (): string[] => keysOf(round).map(value)
      const range = () => ({ gte: 'k/', lt: 'k0' })
      const ofRound = (keys: string[]): string[] => keys.filter(key => key.endsWith(`/${round}`))
      const gets = (client: Client, options = {}) => Promise.all(keysOf(round).map(key => client.get(key, options)))
      const observers: Record<string, (keys: string[]) => Promise<unknown>> = {
        get: async () => expect(await gets(other)).toEqual(all()),
        getMany: async keys => expect(await other.getMany(keys)).toEqual(all()),
        session: async () => expect(await gets(db, { consistency: 'session' })).toEqual(all()),
        ...(nodes === 1 && { stale: async () => expect(await gets(other, { consistency: 'stale' })).toEqual(all()) }),
        scan: async keys => expect(ofRound(await other.keys(range()).all())).toEqual(keys.toSorted()),
        count: async () => expect(await other.count(range())).toBe(PARTITIONS * (round + 1)),
        command: async keys =>
          expect(await Promise.all(keys.map(key => other.run('read', key, { tag: key })))).toEqual(all()),
        transaction: async keys => expect(await other.transaction(tx => tx.getMany(keys))).toEqual(all()),
        index: async () => expect(await index.count({ where: { round } })).toBe(PARTITIONS),
        queue: async () => expect(await jobs.get(`job ${round}`)).toMatchObject({ value: round }),
        'queue counts': async () => expect(await jobs.counts()).toMatchObject({ waiting: round }),
        async snapshot(keys) {
          await using snapshot = other.snapshot()
          const entries = await other.getEntries(keys, { snapshot })
          expect(entries.map(entry => entry?.value)).toEqual(all())
          expect(entries, 'with its final versions').toEqual(await other.getEntries(keys))
        },
        async watch(keys) {
          const watch = await other.watch('k/').ready()
          await Promise.all(keys.map(key => other.put(key, '{}')))
          for (const _ of keys) expect((await watch.next()).value).toMatchObject({ value: '{}' })
          await watch.return()
        },
        async 'fenced write'(keys) {
          const writes = keys.map(key => db.put(key, '{}', { lock, ifAbsent: true }))
          for (const write of await Promise.allSettled(writes))
            expect(write).toMatchObject({ reason: { code: 'CONDITION_FAILED' } })
        },
        async clear(keys) {
          await other.clear(range())
          await world.sleep(2 * HELD_MS)
          expect(await other.hasMany(keys)).not.toContain(true)
        }
      }

      for (const [name, observe] of Object.entries(observers)) {
        const keys = keysOf(++round)
        const start = world.now
        await db.transaction(async tx => {
          for (const key of keys) await tx.put(key, value())
          await tx.enqueue(jobs, round, { id: `job ${round}` })
        })
        expect(world.now - start, `the response before the ${name} is early`).toBeLessThan(HELD_MS)
        await observe(keys)
        do await world.sleep(HELD_MS)
        while (held() > 0)
      }
    }))

  test.each([
    ['that share a tag', (tag: string) => `{${tag}}/data`],
    ['whose tag is the earlier key', (tag: string) => tag]
  ])('a watch gets awaited writes in order, for keys %s', (_, keyWith) =>
    inCluster(nodes, 1, async ({ world, db }) => {
      const other = await world.connect()
      const watch = await other.watch('').ready()
      holdFinishes(world)
      const tags = keysOf(1)
      await db.batch(tags.map(tag => ({ type: 'put', key: keyWith(tag), value: 'data' })))
      await Promise.all(tags.map(tag => other.put(`{${tag}}/ready`, 'ready')))
      const keys: string[] = []
      while (keys.length < 2 * tags.length) keys.push((await watch.next()).value!.key)
      for (const tag of tags) expect(keys.indexOf(keyWith(tag))).toBeLessThan(keys.indexOf(`{${tag}}/ready`))
    })
  )
})

describe.each([1, 3])('a crash at every step, on %i nodes', nodes => {
  test.each(seedsToRun(1))('applies each transaction once, and loses none that was acknowledged: seed %i', seed =>
    inCluster(nodes, seed, async ({ world, db, names }) => {
      const STEPS = 48
      for (const [round, name] of [...names, ...names].entries()) {
        // Each transaction starts a little later, so the crash meets one at each step, or just after its response.
        const keysAt = (step: number): string[] => keysOf(1 + round * STEPS + step).slice(step % 3)
        const commits = Array.from({ length: STEPS }, async (_, step) => {
          await world.sleep((step * HOP_MS) / 3)
          await db.transaction(async tx => {
            const values = await tx.getMany(keysAt(step))
            for (const [at, key] of keysAt(step).entries()) await tx.put(key, String(Number(values[at] ?? 0) + 1))
          })
          expect(await db.getMany(keysAt(step), { consistency: 'session' })).toEqual(keysAt(step).map(() => '1'))
        })
        await world.sleep((STEPS * HOP_MS) / 3)
        world.crash(name, { power: round >= names.length })
        await world.startNode(name)
        await Promise.all(commits)
        await db.waitFor('balanced')
        const keys = Array.from({ length: STEPS }, (_, step) => keysAt(step)).flat()
        expect(await db.getMany(keys)).toEqual(keys.map(() => '1'))
      }
    })
  )
})
