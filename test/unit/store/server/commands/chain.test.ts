/** The commands of a tag follow one that adds jobs, also when its shards fail or other tags contend (rule Q22). */
import { expect, test } from 'vitest'
import { shardOfJob, shardPrefix } from '../../../../../store/protocol/queue/queue-records.ts'
import type { CommandStore } from '../../../../../store/index.ts'
import { never, range } from '../../client/queue/world.ts'
import { causeOf, withCommands } from './command-world.ts'

const NAMES = range(99).map(String)
const shardOf = (id: string): string => shardPrefix('jobs', shardOfJob(id))

/** A kept TTL needs a read from disk, which delays the command's prepares. */
const slowPut = (store: CommandStore, key: string): void => store.put(key, 1, { keepTtl: true, ttlMs: 60_000 })

test.each(['generated', 'given'])('a silent shard does not stop a tag whose jobs have %s IDs', kind =>
  withCommands(
    async ({ world, connect, holderOf }, run) => {
      const other = await connect()
      const victim = ['a', 'b', 'c'].find(name => name !== holderOf('t'))!
      const id = kind === 'given' ? NAMES.find(id => holderOf(shardOf(id)) === victim) : undefined
      await run(store => store.enqueue('jobs', 0))
      world.pause(victim)
      const [adding, plain]: [Promise<unknown>[], Promise<unknown>[]] = [[], []]
      for (const index of range(10)) {
        const add = (store: CommandStore): unknown[] => range(8).map(() => void store.enqueue('jobs', 1, { id }))
        adding.push(causeOf(run(store => void add(store))))
        await world.sleep(100)
        plain.push(causeOf(run(store => store.put(`{t}${index}`, 1), 't', other)))
        await world.sleep(900)
      }
      expect(await Promise.all(plain)).toEqual(range(10).map(() => null))
      expect(new Set(await Promise.all(adding))).toEqual(new Set([id ? 'STORE_DEADLINE_EXCEEDED undefined' : null]))
    },
    { replicas: 1 }
  )
)

test("S19: one client's commands keep their order while a shard has no quorum", () =>
  withCommands(
    async ({ world, db }, run) => {
      await run(store => store.enqueue('jobs', 0))
      world.crash('c')
      await world.sleep(3000)
      const isUp = await Promise.all(NAMES.map(tag => causeOf(db.put(tag, '', { deadlineMs: 100 }))))
      const tag = NAMES[isUp.indexOf(undefined)]!
      const first = run(store => {
        store.put(`{${tag}}state`, 'first')
        for (const _ of range(20)) void store.enqueue('jobs', 1)
      }, tag)
      const second = run(store => store.put(`{${tag}}state`, 'second'), tag)
      await world.sleep(3000)
      await world.startNode('c')
      await Promise.all([first, second])
      expect(await db.get(`{${tag}}state`)).toBe('second')
    },
    { replicas: 2 }
  ))

test("a command's error does not rest on the absence of a job that its predecessor adds", () =>
  withCommands(
    async ({ world }, run) => {
      for (const id of NAMES.slice(0, 6)) {
        const first = run(store => Promise.all([slowPut(store, `{t}${id}`), store.enqueue('jobs', 1, { id })]))
        const second = run(async store => {
          const seen: unknown[] = []
          await store.enqueue('jobs', 1, { id, onDuplicate: job => seen.push(job.id) })
          if (seen.length === 0) throw new Error('the first command has not added its job')
          return seen
        })
        expect((await Promise.all([first, causeOf(second)]))[1]).toEqual([id])
        await world.sleep(1500)
      }
    },
    { disk: { readMs: 5 } }
  ))

test('two tags that use two new queues in opposite order do not wait for a timeout', () =>
  withCommands(async ({ world }, run) => {
    const startedAt = world.now
    for (const round of range(8)) {
      const add = (tag: number, index: number): Promise<unknown> =>
        run(store => {
          slowPut(store, `{tag ${tag}}${round} ${index}`)
          return store.enqueue(`queue ${round} ${(index + tag) % 2}`, 1)
        }, `tag ${tag}`)
      await Promise.all([add(0, 0), add(0, 1), add(1, 0), add(1, 1)])
    }
    expect(world.now - startedAt).toBeLessThan(1000)
  }))

test('200 commands that repeat a running job succeed on slow disks', () =>
  withCommands(
    async ({ world, db, work }, run) => {
      await db.queue('jobs').add('same', { id: 'refresh' })
      work(never)
      await world.sleep(2000)
      const ids = await Promise.all(
        range(200).map(() => run(store => store.enqueue('jobs', 'same', { id: 'refresh' })))
      )
      expect([new Set(ids), await db.queue('jobs').counts()]).toMatchObject([
        new Set(['refresh']),
        { running: 1, waiting: 0 }
      ])
    },
    { disk: { syncMs: 50 } }
  ))
