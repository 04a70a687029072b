/** What a service and its callers learn about partitions that are not served. */
import { expect, test } from 'vitest'
import type { StoreError } from '../../../store/base/errors.ts'
import { addressOf } from '../membership/harness.ts'
import { addToAll, counting, keysOf, ServiceHosts } from './hosts.ts'

const NONE = { name: 'counts', partitions: 2, owned: 0, loading: 0, failing: 0, releasing: 0 }

test.each([300, 10_000])('a call with a deadline of %i ms gets the error of acquire, until it succeeds', async ms => {
  const hosts = await ServiceHosts.form(1, 2)
  const { simulation } = hosts
  let isBroken = true
  const services = await hosts.openAll(2, {
    ...counting(2),
    acquire: () => {
      if (isBroken) throw Object.assign(new Error('cannot open the file'), { code: 'EACCES' })
      return { count: 0 }
    }
  })
  const service = services[0]!
  await simulation.runFor(5000)
  expect(service.status()).toEqual({ ...NONE, failing: 1, error: 'cannot open the file' })
  // One owner is local, and the other remote.
  for (const [partition, key] of keysOf(service, 2).entries()) {
    const startedMs = simulation.nowMs
    await expect(simulation.settle(service.call(key, 1, { deadlineMs: ms }))).rejects.toMatchObject({
      code: 'STORE_DEADLINE_EXCEEDED',
      definite: true,
      message: `partition ${partition} of the service 'counts' was not ready in time: acquire failed: cannot open the file`,
      cause: { code: 'EACCES', message: 'cannot open the file' }
    })
    expect(simulation.nowMs - startedMs).toBeGreaterThan(ms * 0.98)
  }
  const waiting = Promise.all(keysOf(service, 2).map(key => service.call(key, 1)))
  await simulation.runFor(1000)
  isBroken = false
  expect(await simulation.settle(waiting)).toEqual([1, 1])
  expect(service.status()).toEqual({ ...NONE, owned: 1 })
})

test('a call that expires while its partition loads says what it waited for, and never runs', async () => {
  const hosts = await ServiceHosts.form(1, 2)
  const { simulation } = hosts
  const options = counting(2)
  const [first] = await hosts.openAll(1, {
    ...options,
    release: (_partition, { held }) => hosts.sleep(6000).then(() => held)
  })
  await addToAll(simulation, first!, 2, 1)
  const second = await simulation.settle(
    hosts.open(1, { ...options, acquire: (...given) => hosts.sleep(6000).then(() => options.acquire(...given)) })
  )
  await simulation.runFor(500)
  const moving = keysOf(second, 2).find(key => second.ownerOf(key)!.address === addressOf(1))!
  const outcome = (): Promise<unknown> =>
    simulation.settle(first!.call(moving, 100, { deadlineMs: 1000 }).catch((error: unknown) => error as StoreError))
  const waitedFor = (what: string): object => ({
    code: 'STORE_DEADLINE_EXCEEDED',
    definite: true,
    message: expect.stringContaining(`it is still loading, and waits for ${what}`) as unknown
  })
  expect(await outcome()).toMatchObject(waitedFor('a handover or a lease'))
  expect([first!.status(), second.status()]).toEqual([
    { ...NONE, owned: 1, releasing: 1 },
    { ...NONE, loading: 1 }
  ])
  await simulation.runFor(6000)
  expect(await outcome()).toMatchObject(waitedFor('acquire to return'))
  expect(await addToAll(simulation, first!, 2, 0)).toEqual([1])
})

test('an acquire that has timed out counts as failing', async () => {
  const hosts = await ServiceHosts.form(1, 1)
  const [service] = await hosts.openAll(1, { ...counting(2), acquire: () => new Promise<never>(() => {}) })
  await hosts.simulation.runFor(30_000)
  expect(service!.status()).toEqual({ ...NONE, loading: 2 })
  await hosts.simulation.runFor(40_000)
  expect(service!.status()).toEqual({ ...NONE, failing: 2, error: 'acquire did not return within 60000 ms' })
})

test('a call runs if its partition becomes ready shortly before the deadline', async () => {
  const hosts = await ServiceHosts.form(1, 2)
  const { simulation } = hosts
  let load = (): void => {}
  const loaded = new Promise<void>(resolve => (load = resolve))
  const [service] = await hosts.openAll(2, { ...counting(2), acquire: () => loaded.then(() => ({ count: 0 })) })
  const calls = Promise.all(keysOf(service!, 2).map(key => service!.call(key, 1, { deadlineMs: 5000 })))
  await simulation.runFor(4900)
  load()
  expect(await simulation.settle(calls)).toEqual([1, 1])
})
