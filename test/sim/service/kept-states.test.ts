/** A state that stays in its process is neither lost in silence, nor brought back once it is stale (rules T9 and T14). */
import { describe, expect, type MockInstance, test, vi } from 'vitest'
import { StoreError } from '../../../store/base/errors.ts'
import { lossesIn } from './hosts.ts'
import { bytesOf, MIB, onMemberships, onNodes, type Site } from './states.ts'

const UNSENDABLE = (): void => {}
const TIMED_OUT = { code: 'STORE_DEADLINE_EXCEEDED' }

describe.each([
  ['on nodes', onNodes],
  ['without a store', onMemberships]
])('%s', (_where, inSite) => {
  test.each([
    [0, 1, 'pinned'],
    [1, 0, 'pinned'],
    [0, 1, 'not pinned'],
    [1, 0, 'not pinned'],
    [0, 1, 'released after the rejoin'],
    [1, 0, 'released after the rejoin']
  ])('T14: process %i is removed, and its state does not replace that of process %i: %s', (first, second, how) =>
    inSite(1, async site => {
      const { pause, sleep, log } = site.ground
      await site.open(first)
      await site.check()
      if (how === 'pinned') site.setLoads(() => UNSENDABLE)
      const successor = await site.open(second)
      while (how !== 'pinned' && site.owned(second)[0] === 0) await sleep(10)
      await site.check()
      site.setLoads(() => UNSENDABLE)
      if (how === 'released after the rejoin') site.releaseMs.set(first, 15_000)
      pause(first, true)
      await sleep(15_000)
      for (let calls = 0; calls < 5; calls++) await successor.callAll(null)
      const counts = await successor.callAll(null)
      log.length = 0
      pause(first, false)
      await sleep(30_000)
      expect(await successor.callAll(null)).toEqual(counts.map(count => count + 1))
      expect(lossesIn(log)).toHaveLength(how === 'pinned' ? 2 : 1)
    })
  )

  test('T14: the only process of a service keeps its state through its removal, and through a later join', () =>
    inSite(2, async site => {
      const { pause, sleep } = site.ground
      await site.open(0)
      await site.check()
      site.setLoads(() => UNSENDABLE)
      pause(0, true)
      await sleep(15_000)
      pause(0, false)
      await sleep(30_000)
      await site.check()
      await site.open(1)
      await site.check(1)
    }))
})

test.each([
  [0, 1],
  [1, 0]
])('T14: process %i is set aside, and its state does not replace that of process %i', (first, second) =>
  onNodes(6, async site => {
    const { sleep, log } = site.ground
    const store = site.node(first).storeId
    await site.open(first)
    await site.check()
    site.setLoads(() => UNSENDABLE)
    const successor = await site.open(second)
    await site.check()
    await site.node(second).configure({ kind: 'setAside', store })
    await sleep(5000)
    for (let calls = 0; calls < 5; calls++) await successor.callAll(null)
    expect(log.join()).toContain('another may have taken the partition over')
    await site.node(second).configure({ kind: 'takeBack', store })
    await sleep(10_000)
    expect(await successor.callAll(null)).toEqual([6, 6])
  })
)

/** Opens the service, and returns a spy on its writes to the store. */
async function openWatched(site: Site, index: number): Promise<MockInstance> {
  const db = await site.node(index).connect()
  await site.open(index, db)
  return vi.spyOn(db, 'batchEntries')
}

const refuse = (writes: MockInstance): unknown => writes.mockRejectedValue(new StoreError('STORE_DISK_FULL', 'full'))

describe('if the store is unavailable', () => {
  test.each([[[0]], [[0, 1, 2]]])('T14: the last processes %j fail to close, and keep their small states', indexes =>
    onNodes(3, async site => {
      const spies = await Promise.all(indexes.map(index => openWatched(site, index)))
      await site.check()
      const owners = indexes.filter(index => site.owned(index)[0]! > 0)
      for (const writes of spies) refuse(writes)
      await Promise.allSettled(indexes.map(index => site.close(index)))
      expect([...site.services.keys()]).toEqual(expect.arrayContaining(owners))
      await site.check()
      for (const writes of spies) writes.mockRestore()
      await Promise.all([...site.services.keys()].map(index => site.close(index)))
      await site.open(3)
      await site.check()
    })
  )

  test.each([true, false])('a node still closes, and logs the loss. After a refused close: %s', wasRefused =>
    onNodes(4, async site => {
      const writes = await openWatched(site, 0)
      await site.check()
      refuse(writes)
      if (wasRefused) await expect(site.close(0)).rejects.toMatchObject(TIMED_OUT)
      await site.node(0).close()
      expect(lossesIn(site.ground.log)).not.toEqual([])
    })
  )

  test.each([
    [100, 'before'],
    [100, 'after'],
    [5 * MIB, 'before']
  ])('T9: a save of %i bytes that takes effect %s its timeout is withdrawn', (bytes, when) =>
    onNodes(5, async site => {
      const db = await site.node(0).connect()
      await site.open(0, db)
      await site.check()
      site.setLoads(() => bytesOf(bytes, 0))
      const write = db.batchEntries.bind(db)
      const late: (() => Promise<unknown>)[] = []
      vi.spyOn(db, 'batchEntries').mockImplementation(async (operations, options) => {
        const { value } = operations[0] as { readonly value: string }
        if (!value.includes('free')) return await write(operations, options)
        if (when === 'before') await write(operations, options)
        else late.push(() => write(operations, options))
        return await new Promise(() => {})
      })
      await expect(site.close(0)).rejects.toMatchObject(TIMED_OUT)
      await site.check()
      await site.ground.sleep(1000)
      await Promise.allSettled(late.map(apply => apply()))
      site.crash(0)
      await site.ground.sleep(30_000)
      expect(await (await site.open(1)).callAll(null)).toEqual([1, 1])
    })
  )
})
