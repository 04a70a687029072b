/** A node makes a client's request wait only for that client's earlier requests to the same keys (rule S19). */
import { expect, test } from 'vitest'
import { ClientOrder, type OrderedRequest } from '../../../../../store/server/commands/client-order.ts'
import type { StoreErrorCode } from '../../../../../store/base/errors.ts'
import type { ReplicaResponse } from '../../../../../store/server/replication/protocol/effects.ts'
import { bytes, ManualClock } from '../../client/fixture.ts'

const idOf = (number: number, client = 'c'): OrderedRequest['id'] => ({ client, number, base: 0 })
const write = (number: number, keys: string, client?: string): OrderedRequest => ({
  id: idOf(number, client),
  operations: keys.split(' ').map(key => ({ kind: 'del', key: bytes(key) }))
})
const run = (number: number, command: string, tag: string): OrderedRequest => ({
  id: idOf(number),
  command,
  tag: bytes(tag)
})
const WRITTEN: ReplicaResponse = { kind: 'written', seq: 1 }
const error = (code: StoreErrorCode): ReplicaResponse => ({
  kind: 'error',
  code,
  message: '',
  definite: true,
  epoch: 1
})

/** `arrive` logs a request when it is its turn, and sends it back if it has waited too long. */
function setUp() {
  const clock = new ManualClock()
  const order = new ClientOrder(clock)
  const events: string[] = []
  const resume = (request: OrderedRequest, isDue: boolean): void => {
    events.push(`${isDue ? 'logged' : 'sent back'} ${request.id.number}`)
    if (isDue) order.logged(request)
    else order.responded(request, error('NOT_READY'))
  }
  const arrive = (request: OrderedRequest): void => {
    if (order.isBehind(request)) order.wait(request, isDue => resume(request, isDue))
    else resume(request, true)
  }
  return { clock, order, events, arrive }
}

test('only later requests of the same client for the same keys, and commands of their tags, are behind', () => {
  const { order } = setUp()
  order.delayed(write(5, '{t}a {t}b'))
  order.delayed(write(6, 'coterie.lock/{l}'))
  const behind = [write(7, '{t}c {t}b'), run(7, 'coterie.increment', '{t}a'), run(7, 'own', 't'), run(7, 'own', '{t}x')]
  const free = [write(4, '{t}a'), write(5, '{t}a'), write(7, '{t}a', 'other'), write(7, '{t}c'), run(7, 'own', 'u')]
  const unordered = [run(7, 'coterie.increment', '{t}c'), write(7, 'coterie.lock/{l}')]
  expect(behind.filter(request => !order.isBehind(request))).toEqual([])
  expect([...free, ...unordered].filter(request => order.isBehind(request))).toEqual([])
})

test('a long chain follows in order, also through keys that only a waiting request has', async () => {
  const { clock, order, events, arrive } = setUp()
  order.delayed(write(0, 'k0'))
  const numbers = Array.from({ length: 20_000 }, (_, index) => index + 1)
  for (const number of numbers) arrive(write(number, `k${number - 1} k${number}`))
  expect(events).toEqual([])
  order.responded(write(0, 'k0'), WRITTEN)
  await Promise.resolve()
  expect(events).toEqual(numbers.map(number => `logged ${number}`))
  expect([order.isEmpty, clock.timers]).toEqual([true, 0])
})

test('requests do not pile up behind a stuck one, and keep their order however they return', async () => {
  const { clock, order, events, arrive } = setUp()
  order.delayed(write(1, 'k'))
  arrive(write(2, 'k'))
  arrive(write(3, 'k'))
  await clock.advance(2000)
  order.responded(write(1, 'k'), error('NOT_READY'))
  for (const number of [4, 3, 1, 2]) arrive(write(number, 'k'))
  await Promise.resolve()
  expect(events).toEqual(['sent back 2', 'sent back 3', 'logged 1', 'logged 2', 'logged 3', 'logged 4'])
  expect([order.isEmpty, clock.timers]).toEqual([true, 0])
})

test('a write with an old base keeps a place, but not for long if its client gives up', async () => {
  const { clock, order, events, arrive } = setUp()
  order.responded(write(1, 'k'), error('OPERATION_EXPIRED'))
  arrive(write(2, 'k'))
  await clock.advance(999)
  expect(events).toEqual([])
  await clock.advance(1)
  // The client may only be short of slots, so it decides whether the next write goes first.
  expect(events).toEqual(['sent back 2'])
  arrive(write(2, 'k'))
  expect([events, order.isEmpty]).toEqual([['sent back 2', 'logged 2'], true])
})

test.each(['CONDITION_FAILED', 'NOT_LEADER', 'STORE_ABORTED'] as const)('%s ends a place at once', code => {
  const { order } = setUp()
  order.delayed(write(1, 'k'))
  order.responded(write(1, 'k'), error(code))
  expect(order.isEmpty).toBe(true)
})

test('a node that has stopped resumes nothing, and keeps no timer', async () => {
  const { clock, order, events, arrive } = setUp()
  order.delayed(write(1, 'k'))
  arrive(write(2, 'k'))
  order.logged(write(1, 'k'))
  order.stop()
  order.responded(write(3, 'k'), error('OPERATION_EXPIRED'))
  await Promise.resolve()
  expect([events, clock.timers]).toEqual([[], 0])
})
