import { expect, test, vi } from 'vitest'
import { CallOrder } from '../../../../store/adapters/call-order.ts'
import { StoreError } from '../../../../store/base/errors.ts'

test('writes start at once, and other keys do not wait for them', () => {
  const order = new CallOrder()
  const call = vi.fn(() => new Promise<never>(() => {}))
  void [order.write(['a'], call), order.write(['a'], call), order.read(['b'], call), order.update(['c'], call)]
  expect(call).toHaveBeenCalledTimes(4)
  void [order.read(['b', 'a'], call), order.update(['a'], call), order.write(['c'], call)]
  expect(call).toHaveBeenCalledTimes(4)
})

test('a write of several keys that waits for one of them is not overtaken on another', async () => {
  const order = new CallOrder()
  const started: string[] = []
  const call = (name: string) => async () => void started.push(name)
  await Promise.all([
    order.update(['a'], call('update')),
    order.write(['a', 'b'], call('both')),
    order.write(['b'], call('b'))
  ])
  expect(started).toEqual(['update', 'both', 'b'])
})

test.each([
  ['STORE_DEADLINE_EXCEEDED', 'rejected'],
  ['PARTITION_UNAVAILABLE', 'rejected'],
  ['STORE_RESTORING', 'rejected'],
  ['STORE_WRONG_CLUSTER', 'rejected'],
  ['STORE_UNAUTHENTICATED', 'rejected'],
  ['STORE_NOT_SUPPORTED', 'rejected'],
  ['STORE_FORBIDDEN', 'fulfilled'],
  ['STORE_DISK_FULL', 'fulfilled']
] as const)('after an update fails with %s, the update behind it is %s, and other calls run', async (code, status) => {
  const order = new CallOrder()
  const succeed = (): Promise<void> => Promise.resolve()
  const outcomes = await Promise.allSettled([
    order.update(['a'], () => Promise.reject(new StoreError(code, 'failed'))),
    order.update(['a'], succeed),
    order.write(['a'], succeed),
    order.read(['a'], succeed)
  ])
  expect(outcomes.map(outcome => outcome.status)).toEqual(['rejected', status, 'fulfilled', 'fulfilled'])
  await expect(order.update(['a'], succeed)).resolves.toBeUndefined()
})
