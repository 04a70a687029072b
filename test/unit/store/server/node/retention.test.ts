/** What a long-running process must not keep in memory. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test, vi } from 'vitest'
import { silentLog } from '../../../../../membership/environment/system.ts'
import { type CoterieNode, startNode } from '../../../../../store/index.ts'
import { ResponseBudget } from '../../../../../store/server/node/calls/response-budget.ts'
import { createTestWorld } from '../../../../../store/testing/index.ts'
import { WAIT_TIMEOUT_MS } from '../../../../../store/testing/verify/eventually.ts'
import { countSurvivors } from '../../../../garbage.ts'

const directory = mkdtempSync(join(tmpdir(), 'coterie-retention-'))
let node: CoterieNode

beforeAll(async () => {
  node = await startNode({ directory, dev: true }, { log: silentLog })
})

afterAll(async () => {
  await node.close()
  rmSync(directory, { recursive: true })
})

const times = <T>(length: number, make: () => Promise<T>): Promise<T[]> => Promise.all(Array.from({ length }, make))
/** A cache, such as that of the latest call, may keep a few. */
const expectCollected = (references: WeakRef<object>[]): Promise<void> =>
  vi.waitFor(async () => expect(await countSurvivors(references)).toBeLessThan(references.length / 4), WAIT_TIMEOUT_MS)

test('dropped sublevels and iterators are collected', async () => {
  const db = await node.connect()
  const dropped = await times(20, async () => {
    const outer = db.sublevel('outer')
    const inner = outer.sublevel('inner')
    await inner.open()
    await inner.batch().put('a', '1').put('b', '2').write()
    await inner.watch('').return?.()
    const iterators = [db.iterator(), db.keys(), inner.values()]
    for (const iterator of iterators) await iterator.next()
    return [outer, inner, ...iterators].map(object => new WeakRef(object))
  })
  for (const kind of dropped[0]!.keys()) await expectCollected(dropped.map(all => all[kind]!))
  await db.close()
})

test('whatever can notice it is still closed with its parent', async () => {
  const db = await node.connect()
  const parent = db.sublevel('parent')
  const [kept, iterator] = [parent.sublevel('kept'), db.iterator()]
  const [onClosed, close] = [vi.fn(), vi.fn(async () => {})]
  const opened = async () => {
    const sublevel = parent.sublevel('dropped').sublevel('too')
    await sublevel.open()
    return sublevel
  }
  await opened().then(sublevel => void sublevel.on('closed', onClosed))
  await opened().then(sublevel => sublevel.attachResource({ close, [Symbol.asyncDispose]: close }))
  const watcher = await opened().then(sublevel => sublevel.watch(''))
  await countSurvivors([])
  await parent.close()
  expect([kept.status, onClosed.mock.calls.length, close.mock.calls.length]).toEqual(['closed', 1, 1])
  await expect(watcher.next()).rejects.toMatchObject({ code: 'STORE_CLOSED' })
  await db.close()
  await expect(iterator.next()).rejects.toMatchObject({ code: 'LEVEL_ITERATOR_NOT_OPEN' })
})

test('a node keeps no connection that has closed', async () => {
  const recipients: WeakRef<object>[] = []
  // A spy would keep its arguments.
  const add = Reflect.get(ResponseBudget.prototype, 'add')
  ResponseBudget.prototype.add = function (recipient, bytes) {
    recipients.push(new WeakRef(recipient))
    add.call(this, recipient, bytes)
  }
  await times(20, async () => {
    const db = await node.connect()
    await db.get('key')
    await db.close()
  }).finally(() => (ResponseBudget.prototype.add = add))
  expect(recipients.length).toBeGreaterThanOrEqual(20)
  await expectCollected(recipients)
})

test.for(['kill', 'close'] as const)('a test world keeps no node that was replaced after %s', async stop => {
  const world = createTestWorld(1)
  const stopped: WeakRef<object>[] = []
  await world.run(async () => {
    let last = (await world.startCluster(['a', 'b', 'c']))[2]!
    for (let round = 0; round < 8; round++) {
      stopped.push(new WeakRef(last))
      await last[stop]()
      last = await world.startNode('c')
    }
  })
  expect(await countSurvivors(stopped)).toBeLessThan(2)
  expect(world.now).toBeGreaterThan(0)
})
