/**
 * Locks and jobs against scripted nodes, with late responses and signals that are aborted at awkward moments.
 *
 * Mutations caught: late responses are retried forever; silent nodes are awaited far beyond `waitMs`; a lock stays held
 * after its signal was aborted; an orphaned lock blocks waiters; a claim keeps a job from stopping; stopping a job
 * makes it fail.
 */
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { nextTurn } from '../../../../../membership/environment/system.ts'
import type { CoordinationComponents } from '../../../../../store/client/locks/coordination.ts'
import { startLease } from '../../../../../store/client/base/outages.ts'
import { takeLock } from '../../../../../store/client/locks/lock.ts'
import { runOnce } from '../../../../../store/client/locks/once-per.ts'
import type { CallOptions } from '../../../../../store/client/base/options.ts'
import { StoreError } from '../../../../../store/base/errors.ts'
import type { LockInput } from '../../../../../store/protocol/records/lock-records.ts'
import { ManualClock, watch } from '../fixture.ts'

interface Asked {
  readonly act: LockInput['act'] | undefined
  readonly deadlineMs: number | undefined
  readonly answer: (value: unknown) => void
}

interface Nodes {
  readonly clock: ManualClock
  readonly components: CoordinationComponents
  /** The commands that have no response yet. */
  readonly asked: Asked[]
}

function nodes(): Nodes {
  const clock = new ManualClock()
  const asked: Asked[] = []
  const run = (_name: string, input: unknown, { signal, deadlineMs }: CallOptions): Promise<never> =>
    new Promise((resolve, reject) => {
      const abort = (): void => {
        reject(new StoreError('STORE_ABORTED', 'aborted', { definite: false }))
      }
      signal?.addEventListener('abort', abort)
      const answer = (value: unknown): void => {
        signal?.removeEventListener('abort', abort)
        resolve({ value, version: 1 } as never)
      }
      asked.push({ act: (input as Partial<LockInput>).act, deadlineMs, answer })
    })
  const never = (): never => {
    throw new Error('the lock has no other holder')
  }
  const limits = { deadlineMs: 10_000, attemptTimeoutMs: 1000 }
  const lockouts = { onLockout: () => () => {}, rejection: () => undefined }
  const unused = { read: never, watch: never, warn: never }
  return {
    clock,
    asked,
    components: {
      clusterId: 'cluster',
      clock,
      random: new SeededRandom(1),
      run,
      closing: new AbortController().signal,
      ...unused,
      ...limits,
      ...lockouts
    }
  }
}

test('gives up after waitMs if every grant arrives too late', async () => {
  const { clock, components, asked } = nodes()
  const taken = watch(
    takeLock(components, { groups: new Map(), held: new Map() }, 'lock', 'slow', { ttlMs: 100, waitMs: 250 })
  )
  const acts: unknown[] = []
  for (let round = 0; round < 10 && taken.state === 'pending'; round++) {
    await clock.advance(95)
    for (const { act, answer } of asked.splice(0)) {
      acts.push(act)
      answer(true)
    }
    await nextTurn()
  }
  expect(taken).toMatchObject({ state: 'failed', error: { code: 'STORE_DEADLINE_EXCEEDED', definite: false } })
  expect(acts).toEqual(['take', 'take', 'take'])
  expect(asked.map(({ act }) => act)).toEqual(['release'])
})

const WAITS = [
  [0, 1000],
  [3000, 3000],
  [60_000, 10_000],
  [undefined, 10_000]
] as const

test.each(WAITS)('with a waitMs of %s, nodes have %i ms to respond', async (waitMs, deadlineMs) => {
  const { components, asked } = nodes()
  const taking = takeLock(components, { groups: new Map(), held: new Map() }, 'lock', 'l', { waitMs })
  await nextTurn()
  expect(asked).toMatchObject([{ act: 'take', deadlineMs }])
  asked.shift()!.answer(true)
  void (await taking).release()
})

test('releases a lock that may have been acquired after the wait was aborted', async () => {
  const { components, asked } = nodes()
  const ending = new AbortController()
  const taken = watch(
    takeLock(components, { groups: new Map(), held: new Map() }, 'lock', 'l', { signal: ending.signal })
  )
  await nextTurn()
  expect(asked.splice(0).map(({ act }) => act)).toEqual(['take'])
  ending.abort()
  await nextTurn()
  expect(taken).toMatchObject({ state: 'failed', error: { code: 'STORE_ABORTED' } })
  expect(asked.map(({ act }) => act)).toEqual(['release'])
})

test('releases the lock if the signal is aborted just after the grant', async () => {
  const { components, asked } = nodes()
  const ending = new AbortController()
  const taking = takeLock(components, { groups: new Map(), held: new Map() }, 'lock', 'l', { signal: ending.signal })
  await nextTurn()
  asked.shift()!.answer(true)
  ending.abort()
  const taken = watch(taking)
  await nextTurn()
  expect(taken).toMatchObject({ state: 'failed', error: { code: 'STORE_ABORTED' } })
  expect(asked.map(({ act }) => act)).toEqual(['release'])
})

test('releases a lock that was not renewed in time, since the renewal may have arrived', async () => {
  const { clock, components, asked } = nodes()
  const taking = takeLock(components, { groups: new Map(), held: new Map() }, 'lock', 'l', { ttlMs: 300 })
  await nextTurn()
  asked.shift()!.answer(true)
  const lock = await taking
  await clock.advance(100)
  const renewal = asked.shift()!
  expect([renewal.act, asked.length]).toEqual(['renew', 0])
  await clock.advance(169)
  expect(lock.signal.aborted).toBe(false)
  await clock.advance(1)
  expect(lock.signal.aborted).toBe(true)
  expect(asked.map(({ act }) => act)).toEqual(['release'])
  renewal.answer(true)
  await clock.advance(1000)
  expect([asked.length, clock.timers]).toEqual([1, 0])
})

const PAUSES = [
  ['aborted', 'now'],
  ['reason', 'now'],
  ['throwIfAborted', 'now'],
  ['aborted', 'wallNow']
] as const

test.each(PAUSES)(
  '%s reports a lock that expired during a suspend, by %s, before any timer fires',
  async (property, reading) => {
    const { clock, components, asked } = nodes()
    const taking = takeLock(components, { groups: new Map(), held: new Map() }, 'lock', 'l', { ttlMs: 300 })
    asked.shift()!.answer(true)
    const { signal } = await taking
    expect([signal.aborted, signal.reason]).toEqual([false, undefined])
    const later = clock[reading]() + 270
    clock[reading] = () => later
    if (property === 'throwIfAborted')
      expect(() => {
        signal.throwIfAborted()
      }).toThrow('not renewed in time')
    else expect(signal[property]).toBeTruthy()
    expect([asked.map(({ act }) => act), clock.timers]).toEqual([['release'], 0])
  }
)

test('setting the wall clock back does not hide a later suspend from a lock', async () => {
  const { clock, components, asked } = nodes()
  const taking = takeLock(components, { groups: new Map(), held: new Map() }, 'lock', 'l', { ttlMs: 300 })
  asked.shift()!.answer(true)
  const { signal } = await taking
  const setBack = clock.wallNow() - 600_000
  clock.wallNow = () => setBack
  expect(signal.aborted).toBe(false)
  clock.wallNow = () => setBack + 270
  expect(signal.aborted).toBe(true)
})

test('a lease that is not read sees a backward jump that another lease saw', () => {
  const { clock } = nodes()
  const [held, renewal] = [startLease(clock, 300), startLease(clock, 300)]
  const setBack = clock.wallNow() - 600_000
  clock.wallNow = () => setBack
  expect(held()).toBe(270)
  clock.wallNow = () => setBack + 270
  expect(renewal()).toBe(0)
})

test('a job stops on its signal, even while no node responds', async () => {
  const { components, asked } = nodes()
  const ending = new AbortController()
  const running = watch(runOnce(components, 'report', 1000, () => {}, { signal: ending.signal }))
  await nextTurn()
  expect(asked).toHaveLength(1)
  ending.abort()
  await nextTurn()
  expect(running).toMatchObject({ state: 'done' })
})

test.each(['the job', 'the client'])(
  'oncePer resolves if the job is aborted and the client is closed, %s first',
  async first => {
    const { components, asked } = nodes()
    const [ending, closing] = [new AbortController(), new AbortController()]
    const running = watch(
      runOnce({ ...components, closing: closing.signal }, 'report', 1000, () => {}, { signal: ending.signal })
    )
    await nextTurn()
    asked.shift()!.answer(0)
    await nextTurn()
    for (const controller of first === 'the job' ? [ending, closing] : [closing, ending]) controller.abort()
    await nextTurn()
    expect(running).toMatchObject({ state: 'done' })
  }
)
