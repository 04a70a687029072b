/** The concurrency and the deadlines of a client's atomic batches. */
import { expect, test } from 'vitest'
import { BatchQueue } from '../../../../../store/client/writes/batch-queue.ts'
import type { CallOptions } from '../../../../../store/client/options.ts'
import { StoreError } from '../../../../../store/base/errors.ts'
import { ManualClock } from '../fixture.ts'

function setUp(operationsWaitingMax = 10) {
  const clock = new ManualClock()
  const queue = new BatchQueue(clock, { deadlineMs: 100, operationsWaitingMax })
  const sent = new Map<string, { deadlineMs: number | undefined; settle: (error?: Error) => void }>()
  const outcomes: Record<string, string> = {}
  const submit = (name: string, options?: CallOptions, parts = 64): void => {
    const send = ({ deadlineMs }: CallOptions): Promise<void> =>
      new Promise((resolve, reject) => {
        sent.set(name, { deadlineMs, settle: error => (error === undefined ? resolve() : reject(error)) })
      })
    queue.run(parts, clock.now(), options, send).then(
      () => (outcomes[name] = 'committed'),
      (error: StoreError) => (outcomes[name] = error.code)
    )
  }
  const settle = async (name: string, error?: Error): Promise<void> => {
    sent.get(name)!.settle(error)
    await new Promise(resolve => setImmediate(resolve))
  }
  /** Leaves room for one batch of the default size. */
  const fill = (): void => submit('wide', undefined, 960)
  return { clock, fill, sent, outcomes, submit, settle }
}

test('sends a batch once there is room, in order', async () => {
  const { sent, submit, settle } = setUp()
  for (const name of ['ab', 'cd']) submit(name)
  submit('xy', undefined, 5000)
  submit('bc')
  await settle('ab')
  expect([...sent.keys()]).toEqual(['ab', 'cd'])
  await settle('cd', new StoreError('CONDITION_FAILED', ''))
  expect([...sent.keys()]).toEqual(['ab', 'cd', 'xy'])
  await settle('xy')
  expect([sent.get('bc')!.deadlineMs, sent.get('xy')!.deadlineMs]).toEqual([100, 100 + 20 * (5000 - 64)])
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
  expect([...sent.keys()]).toEqual(['wide', 'a1', 'a4'])
})
