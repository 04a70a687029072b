/** A client whose base is older than the log keeps its retries, and pays no round trip for them (rule S9). */
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import { Call } from '../../../../store/client/calls/call.ts'
import type { Client, CommandStore } from '../../../../store/index.ts'
import { createTestWorld, type TestWorld } from '../../../../store/testing/index.ts'
import { seedsToRun } from '../../../effort.ts'

const LOG_LENGTH = 32
const PATIENT = { deadlineMs: 120_000 }
const KEY = '{tag}key'

const commands = {
  async append(store: CommandStore) {
    store.put(KEY, `${(await store.get(KEY)) ?? ''}x`)
  }
}

async function sceneOf(world: TestWorld, names: string[], partitions: number) {
  const start = (name: string, options = {}) =>
    world.startNode(name, { replication: { logEntriesMax: LOG_LENGTH }, ...options }, { commands })
  const founder = { expect: names.length, replicas: names.length, partitions }
  const nodes = await Promise.all(names.map((name, at) => start(name, at === 0 ? founder : {})))
  const [quiet, busy] = [await world.connect(PATIENT), await world.connect(PATIENT)]
  await busy.waitFor('balanced')
  const keys = new Map(Array.from({ length: 200 }, (_, at) => [partitionOf(`${at}`, partitions), `${at}`]))

  /** Replaces all entries of every log. */
  async function flood() {
    for (let round = 0; round < 3; round++) {
      await Promise.all([...keys.values()].flatMap(key => Array.from({ length: LOG_LENGTH }, () => busy.put(key, ''))))
      await world.sleep(1500)
    }
  }

  return { nodes, quiet, busy, start, flood }
}

type Scene = Awaited<ReturnType<typeof sceneOf>>

describe.each<[string, (world: TestWorld, scene: Scene) => Promise<unknown>]>([
  ['nothing else', async () => {}],
  [
    'a power loss',
    async (world, { start }) => {
      world.crash('a', { power: true })
      await start('a')
    }
  ],
  [
    'a move',
    async (_, { start, nodes }) => {
      await start('b')
      await nodes[0]!.drain()
    }
  ]
])('after compaction and %s', (_, change) => {
  test.each(seedsToRun(4))(
    'seed %i: a lost request is applied, and one whose response was lost is not repeated',
    async seed => {
      const world = createTestWorld(seed)
      await world.run(async () => {
        const scene = await sceneOf(world, ['a'], 1)
        const { quiet, busy, flood } = scene
        const late = await world.connect(PATIENT)
        for (const client of [quiet, late]) await client.put(KEY, 'before')
        await flood()
        world.disturb({ lossProbability: 1 }, 'client-1')
        world.disturb({ lossProbability: 1 }, undefined, 'client-3')
        const outcomes = Promise.allSettled([quiet.put('lost', 'once'), late.put(KEY, 'once')])
        while ((await busy.get(KEY)) !== 'once') await world.sleep(1)
        world.disturb({ lossProbability: 1 }, 'client-3')
        await busy.put(KEY, 'later')
        // The change finds the applied put either compacted or still in the log.
        await (seed % 2 === 0 ? flood() : world.sleep(4000))
        await change(world, scene)
        await flood()
        world.heal()
        expect(await outcomes).toMatchObject([
          { status: 'fulfilled' },
          { reason: { code: 'OPERATION_EXPIRED', definite: false } }
        ])
        expect(await busy.getMany(['lost', KEY])).toEqual(['once', 'later'])
      })
    }
  )
})

const puts = (prefix: string) => [...'abcdef'].map(key => ({ type: 'put' as const, key: prefix + key, value: '' }))

/** Writes in every way at once. */
const writeAll = (db: Client) =>
  Promise.all([
    ...puts('put').map(({ key }) => db.put(key, '')),
    db.batch(puts('batch')),
    db.batch(puts('load'), { atomic: false }),
    db.run('append', null, { tag: 'tag' }),
    db.transaction(async tx => {
      await tx.put('count', `${(await tx.get('count')) ?? ''}x`)
      await tx.put('blind', '')
    }),
    db.lock('lock').then(lock => lock.release()),
    db.queue('queue').add(1)
  ])

describe.each(['direct', 'embedded', 'relayed'])('a quiet %s client', route => {
  describe.each(['kill', 'power loss', 'split'])('at a %s', fault => {
    test.each(seedsToRun(2))('seed %i: writes exactly once', async seed => {
      const world = createTestWorld(seed)
      await world.run(async () => {
        const names = ['a', 'b', 'c']
        const { nodes, quiet, busy, flood } = await sceneOf(world, names, seed % 2 === 0 ? 1 : 4)
        const at = nodes.findIndex(node => node.status().drain!.leading > 0)
        const leader = names[at]!
        const db = route === 'embedded' ? await nodes[(at + 1) % 3]!.connect(PATIENT) : quiet
        if (route === 'relayed') world.disturb({ lossProbability: 1 }, 'client-1', leader)
        await writeAll(db)
        await flood()
        await world.sleep(60_000 * world.random())
        const written = writeAll(db)
        await world.sleep(world.random())
        if (fault === 'split') world.partition([leader], [...names.filter(name => name !== leader), 'client-1'])
        else world.crash(leader, { power: fault === 'power loss' })
        await Promise.all([written, world.sleep(500).then(() => world.heal())])
        expect(await busy.getMany([KEY, 'count'])).toEqual(['xx', 'xx'])
      })
    })
  })
})

test.each<[string, (db: Client, deadlineMs: number) => Promise<unknown>]>([
  ['put', (db, deadlineMs) => db.put('puta', '', { deadlineMs })],
  ['batch', (db, deadlineMs) => db.batch(puts('put'), { deadlineMs })]
])('a %s with an unknown outcome does not cost later writes their retries', async (_, write) => {
  const world = createTestWorld(1)
  await world.run(async () => {
    const { quiet, busy, flood } = await sceneOf(world, ['a'], 4)
    await writeAll(quiet)
    await busy.del('puta')
    world.disturb({ lossProbability: 1 }, undefined, 'client-1')
    await expect(write(quiet, 300)).rejects.toMatchObject({ definite: false })
    expect(await busy.has('puta')).toBe(true)
    await flood()
    world.heal()
    world.disturb({ lossProbability: 1 }, 'client-1')
    await Promise.all([writeAll(quiet), world.sleep(500).then(() => world.heal())])
    expect(await busy.getMany([KEY, 'count'])).toEqual(['xx', 'xx'])
  })
})

test.each([false, true])('a put is one request, and the first to a partition two (busy: %s)', async isBusy => {
  const world = createTestWorld(1)
  await world.run(async () => {
    const { quiet, flood } = await sceneOf(world, ['a'], 4)
    const request = vi.spyOn(Call.prototype, 'request')
    onTestFinished(() => request.mockRestore())
    const known = new Set<number>()
    for (let round = 0; round < 12; round++) {
      if (isBusy) await flood()
      request.mockClear()
      const key = `${world.random()}`
      await quiet.put(key, '')
      await world.sleep(1000)
      expect(request).toHaveBeenCalledTimes(known.has(partitionOf(key, 4)) ? 1 : 2)
      known.add(partitionOf(key, 4))
    }
  })
})
