/** The concurrency and the deadlines of a client's atomic batches. */
import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/index.ts'
import { BatchQueue } from '../../../../../store/client/writes/batch-queue.ts'
import type { CallOptions } from '../../../../../store/client/base/options.ts'
import { StoreError } from '../../../../../store/base/errors.ts'
import { ManualClock } from '../fixture.ts'

function setUp(operationsWaitingMax = 10) {
  const clock = new ManualClock()
  const queue = new BatchQueue(clock, { deadlineMs: 100, operationsWaitingMax })
  const sent = new Map<string, { deadlineMs: number | undefined; settle: (error?: Error) => void }>()
  const outcomes: Record<string, string> = {}
  const submit = (name: string, options?: CallOptions, weight = 64, parts = weight): void => {
    const send = ({ deadlineMs }: CallOptions): Promise<void> =>
      new Promise((resolve, reject) => {
        sent.set(name, { deadlineMs, settle: error => (error === undefined ? resolve() : reject(error)) })
      })
    queue.run({ weight, parts }, clock.now(), options, send).then(
      () => (outcomes[name] = 'committed'),
      (error: StoreError) => (outcomes[name] = error.code)
    )
  }
  const settle = async (name: string, error?: Error): Promise<void> => {
    sent.get(name)!.settle(error)
    await new Promise(resolve => setImmediate(resolve))
  }
  /** Leaves room for one batch of the default size. */
  const fill = (): void => {
    for (let index = 0; index < 15; index++) submit(`filler ${index}`)
  }
  return { clock, fill, sent, outcomes, submit, settle }
}

test('sends a batch once there is room, in order', async () => {
  const { sent, submit, settle } = setUp()
  for (const name of ['ab', 'cd']) submit(name, undefined, 65)
  submit('xy', undefined, 5000)
  submit('bc', undefined, 65)
  await settle('ab')
  expect([...sent.keys()]).toEqual(['ab', 'cd'])
  await settle('cd', new StoreError('CONDITION_FAILED', ''))
  expect([...sent.keys()]).toEqual(['ab', 'cd', 'xy'])
  await settle('xy')
  expect([sent.get('bc')!.deadlineMs, sent.get('xy')!.deadlineMs]).toEqual([120, 100 + 20 * (5000 - 64)])
})

test('restarts the default deadline while batches commit, but not the deadline of a call', async () => {
  const { clock, fill, sent, outcomes, submit, settle } = setUp()
  fill()
  for (const name of ['a1', 'a2', 'a3']) submit(name)
  submit('a4', { deadlineMs: 100 })
  for (const name of ['a1', 'a2']) {
    await clock.advance(90)
    await settle(name)
  }
  expect(sent.get('a3')!.deadlineMs).toBe(100)
  expect(outcomes.a4).toBe('STORE_DEADLINE_EXCEEDED')
})

test('stops extending deadlines once a batch has timed out', async () => {
  const { clock, fill, sent, outcomes, submit, settle } = setUp()
  fill()
  for (const name of ['a1', 'b']) submit(name, undefined, 32)
  submit('a2')
  await clock.advance(90)
  await settle('b')
  await clock.advance(10)
  await settle('a1', new StoreError('PARTITION_UNAVAILABLE', ''))
  expect([outcomes.a2, sent.has('a2')]).toEqual(['STORE_DEADLINE_EXCEEDED', false])
})

test('rejects a waiting batch that is aborted, and batches beyond the limit', async () => {
  const { fill, sent, outcomes, submit, settle } = setUp(1)
  fill()
  const abort = new AbortController()
  submit('a1')
  submit('a2', { signal: abort.signal })
  submit('a3')
  abort.abort()
  await settle('a1')
  submit('a4')
  expect(outcomes).toEqual({ a1: 'committed', a2: 'STORE_ABORTED', a3: 'STORE_OVERLOADED' })
  expect([...sent.keys()].slice(15)).toEqual(['a1', 'a4'])
})

test('lets a narrow batch pass wide ones, and a stream of narrow or hurried ones cannot starve them', async () => {
  const { sent, submit, settle } = setUp()
  for (const name of ['w1', 'w2']) submit(name, undefined, 1024, 16)
  submit('narrow', undefined, 3)
  submit('hurried', { deadlineMs: 1000 }, 500, 16)
  await settle('w1')
  expect([...sent.keys()]).toEqual(['w1', 'narrow', 'hurried', 'w2'])
})

/** Runs batches against a cluster that commits one at a time, and whose responses take `latencyMs`. */
async function runTogether(count: number, weight: number, serviceMs: number, latencyMs: number, deadlineMs: number) {
  const clock = new ManualClock()
  const queue = new BatchQueue(clock, { deadlineMs: 10_000, operationsWaitingMax: 1000 })
  const startedAt = clock.now()
  let [freeAt, backlogMsMax, doneAt] = [0, 0, 0]
  const send = (): Promise<void> => {
    freeAt = Math.max(freeAt, clock.now()) + serviceMs
    backlogMsMax = Math.max(backlogMsMax, freeAt - clock.now())
    doneAt = freeAt + latencyMs
    return new Promise(resolve => clock.setTimer(doneAt - clock.now(), resolve))
  }
  const batches = Array.from({ length: count }, () => queue.run({ weight, parts: 4 }, startedAt, { deadlineMs }, send))
  await Promise.all([clock.advance(0).then(() => clock.advance(10 * deadlineMs)), ...batches])
  return { tookMs: doneAt - startedAt, backlogMsMax }
}

describe.each(Array.from({ length: 100 }, (_, seed) => seed))('seed %i: batches with their own deadline', seed => {
  const random = new SeededRandom(seed)
  const between = (min: number, max: number): number => Math.round(min * (max / min) ** random.next())
  const [count, weight, deadlineMs] = [between(10, 250), between(30, 1024), between(300, 200_000)]

  test('meet it at a distance, in one round if they are few, and in a few rounds otherwise', async () => {
    const latencyMs = Math.min(between(50, 700), Math.floor(deadlineMs * (count * weight <= 10_000 ? 0.9 : 0.15)))
    expect((await runTogether(count, weight, 0, latencyMs, deadlineMs)).tookMs).toBeLessThan(deadlineMs)
  })

  test('meet it on a slow cluster, and give that no more than ten full batches or a few seconds of work', async () => {
    const serviceMs = (0.8 * deadlineMs) / count
    const { tookMs, backlogMsMax } = await runTogether(count, weight, serviceMs, 1, deadlineMs)
    expect(tookMs).toBeLessThan(deadlineMs)
    expect(backlogMsMax).toBeLessThan(Math.max(2000, (10_240 / weight) * serviceMs) + 2 * serviceMs)
  })
})
