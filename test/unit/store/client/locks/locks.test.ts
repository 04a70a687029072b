/**
 * Counters, TTLs, locks, elections and jobs, with several clients of a real node.
 *
 * Mutations caught: two clients hold a lock at once; a released or orphaned lock stays taken; a held lock is not
 * renewed; a late renewal reacquires it; waiters are served out of order; a job runs twice in a period.
 */
import { MemoryLevel } from 'memory-level'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { silentLog } from '../../../../../membership/environment/system.ts'
import type { Database } from '../../../../../membership/index.ts'
import { type Client, connect, type CoterieNode, startNode } from '../../../../../store/index.ts'

let node: CoterieNode
let [ada, ben]: Client[] = []

beforeAll(async () => {
  const storage = (): Database =>
    new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as unknown as Database
  node = await startNode({ directory: 'memory', found: true, partitions: 8, replicas: 1 }, { storage, log: silentLog })
  ;[ada, ben] = await Promise.all([connect([node.address]), connect([node.address])])
})

afterAll(async () => {
  await Promise.all([ada!.close(), ben!.close()])
  await node.close()
})

describe('increment and touch', () => {
  test('count each call once, starting from 0', async () => {
    const sums = await Promise.all(Array.from({ length: 40 }, (_, index) => [ada!, ben!][index % 2]!.increment('n', 2)))
    expect(sums.sort((a, b) => a - b)).toEqual(Array.from({ length: 40 }, (_, index) => 2 * index + 2))
    expect([await ada!.increment('n', -80), await ben!.get('n')]).toEqual([0, '0'])
  })

  test('reject a value that is not a number', async () => {
    await ada!.put('text', 'a lot')
    await expect(ada!.increment('text')).rejects.toMatchObject({
      code: 'COMMAND_FAILED',
      cause: { code: 'STORE_INVALID_VALUE' }
    })
    await expect(ada!.increment('n', 0.5)).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
  })

  test('touch extends a TTL, or removes it', async () => {
    expect(await ada!.touch('nothing', { ttlMs: 1000 })).toBe(false)
    await ada!.batch([
      { type: 'put', key: 'short', value: 's', ttlMs: 300 },
      { type: 'put', key: 'long', value: 'l', ttlMs: 300 }
    ])
    expect([await ada!.touch('short', { ttlMs: 400 }), await ada!.touch('long', { ttlMs: Infinity })]).toEqual([
      true,
      true
    ])
    await expect.poll(() => ada!.get('short'), { timeout: 10_000 }).toBeUndefined()
    expect(await ada!.get('long')).toBe('l')
  })
})

describe('a lock', () => {
  test('has one holder at a time, with the highest token', async () => {
    let [holders, last] = [0, 0]
    await Promise.all(
      [ada!, ben!, ada!, ben!, ada!].map(async db => {
        const lock = await db.lock('busy')
        expect(++holders).toBe(1)
        expect(lock.token).toBeGreaterThan(last)
        last = lock.token
        await new Promise(resolve => {
          setTimeout(resolve, 5)
        })
        expect(lock.signal.aborted).toBe(false)
        holders--
        await lock.release()
        expect(lock.signal.aborted).toBe(true)
      })
    )
  })

  test('is renewed while it is held, and expires when its holder is gone', async () => {
    const gone = await connect([node.address])
    const lock = await gone.lock('short', { ttlMs: 400, value: 'gone' })
    await new Promise(resolve => {
      setTimeout(resolve, 1000)
    })
    expect(lock.signal.aborted).toBe(false)
    const failure = ada!.lock('short', { waitMs: 0 })
    await expect(failure).rejects.toMatchObject({
      code: 'STORE_DEADLINE_EXCEEDED',
      definite: true,
      message: expect.stringMatching(/^gone holds the lock 'short'$/) as string
    })
    await gone.close()
    expect(lock.signal.aborted).toBe(true)
    const next = await ada!.lock('short')
    expect(next.token).toBeGreaterThan(lock.token)
    await next.release()
  })

  test('is not reentrant, and a call that waits for its own client says so', async () => {
    const own = await ada!.lock('own', { value: 'ada' })
    await expect(ada!.lock('own', { waitMs: 0 })).rejects.toThrow(/^this client already holds the lock 'own'\. /)
    await expect(ada!.lock('own', { waitMs: 50 })).rejects.toThrow(/^this client already .* within 50 ms/)
    await own.release()
    const other = await ben!.lock('own')
    await expect(ada!.lock('own', { waitMs: 0 })).rejects.toThrow(/^another client holds the lock 'own'$/)
    await other.release()
  })

  test('is released when its client closes, whatever its TTL', async () => {
    const closed = await connect([node.address])
    const lock = await closed.lock('closed', { ttlMs: 3_600_000 })
    const next = ada!.lock('closed', { waitMs: 10_000 })
    await closed.close()
    expect(lock.signal.aborted).toBe(true)
    await (await next).release()
  })

  test.each(['lock', 'elect'] as const)('the signal of %s ends the wait, but not what is held', async kind => {
    const [held, waiting] = [new AbortController(), new AbortController()]
    const lock = await ada![kind]('signals', { signal: held.signal })
    const other = ben![kind]('signals', { signal: waiting.signal })
    const third = ben![kind]('signals')
    waiting.abort()
    await expect(other).rejects.toMatchObject({ code: 'STORE_ABORTED' })
    held.abort()
    expect(lock.signal.aborted).toBe(false)
    await ada!.put('fenced by signals', 'still held', { lock })
    await lock.release()
    await (await third).release()
  })

  test('is granted to 100 waiters in order, at three log entries each', async () => {
    const held = await ben!.lock('turns')
    const from = await ada!.putEntry('{turns}probe', '')
    const order: number[] = []
    const turns = Array.from({ length: 100 }, async (_, index) => {
      const lock = await ada!.lock('turns')
      order.push(index)
      await lock.release()
    })
    await held.release()
    await Promise.all(turns)
    expect(order).toEqual(turns.map((_, index) => index))
    // The rest allows for renewals, and for offers that expire on a busy machine.
    expect((await ada!.putEntry('{turns}probe', '')) - from).toBeLessThan(4 * turns.length)
  })

  test.each([
    ['no name', ''],
    ['braces', '{a}'],
    ['a number', 1]
  ])('refuses %s', async (_, name) => {
    await expect(ada!.lock(name as string)).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
  })
})

test('an election has one leader, which every client can look up', async () => {
  expect(await ada!.elected('boss')).toBeUndefined()
  const leader = await ada!.elect('boss', { value: 'ada' })
  const next = ben!.elect('boss', { value: 'ben' })
  expect(await ben!.elected('boss')).toBe('ada')
  await leader.release()
  await next
  expect(await ada!.elected('boss')).toBe('ben')
  await (await next).release()
})

test('a job runs once per period across all clients', async () => {
  const ending = new AbortController()
  const periods: number[] = []
  const job = ({ period }: { readonly period: number }): void => {
    periods.push(period)
    if (periods.length === 4) ending.abort()
  }
  await Promise.all([ada!, ben!, ada!].map(db => db.oncePer('report', 100, job, { signal: ending.signal })))
  expect(periods).toHaveLength(4)
  expect(new Set(periods).size).toBe(4)
  await expect(
    ada!.oncePer('failing', 100, () => {
      throw new Error('no paper')
    })
  ).rejects.toThrow('no paper')
})
