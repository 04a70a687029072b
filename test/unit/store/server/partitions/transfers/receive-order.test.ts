/** The window of replicas that a node is ready to receive (rule S18). */
import { expect, test } from 'vitest'
import { ReceiveOrder } from '../../../../../../store/server/partitions/transfers/receive-order.ts'
import { Simulation } from '../../../../../../store/testing/world/simulation.ts'

const range = (from: number, to: number): number[] => Array.from({ length: to - from }, (_, index) => from + index)

/** A node with slots in the partitions from 0 to `slots`, in that order. All their senders have asked. */
function joiner(slots: number, held: readonly number[] = [], isThrottling = () => false) {
  const simulation = new Simulation({ seed: 1 })
  const told: number[] = []
  const order = new ReceiveOrder(
    {
      clock: simulation.clock,
      hasData: partition => held.includes(partition),
      isThrottling,
      onDue: partition => void told.push(partition)
    },
    { transfersMax: 16 }
  )
  order.changeView(range(0, slots))
  const accepted = range(0, slots).filter(partition => !order.intakeOf(partition).defers())
  const receive = (partition: number, isComplete = true): void => order.intakeOf(partition).received(isComplete)
  return { simulation, order, told, accepted, receive }
}

test.each([
  [3, 3],
  [8, 4],
  [20, 5],
  [31, 8],
  [40, 8],
  [640, 40]
])('of %i new replicas, the first %i are due', (slots, due) => {
  expect(joiner(slots).accepted).toEqual(range(0, due))
})

test('replicas that the node has do not count, and unknown partitions are not deferred', () => {
  const { accepted, order } = joiner(40, [0, 1, 30])
  expect(accepted).toEqual([...range(0, 10), 30])
  expect(order.intakeOf(40).defers()).toBe(false)
})

test('the window does not widen while the node itself makes the senders wait', async () => {
  let isThrottling = true
  const { simulation, told } = joiner(40, [], () => isThrottling)
  await simulation.runFor(20_000)
  expect(told).toEqual([])
  isThrottling = false
  await simulation.runFor(2000)
  expect(told).toEqual(range(8, 16))
})

test('each replica that arrives lets the next one start', async () => {
  const { simulation, told, receive } = joiner(40)
  await simulation.runFor(1000)
  receive(3, false)
  expect(told).toEqual([])
  for (const partition of [3, 0, 0]) receive(partition)
  expect(told).toEqual([8, 9])
})

test('the window grows while replicas arrive quickly, and shrinks back when they do not', async () => {
  const { simulation, told, receive } = joiner(40)
  receive(0)
  expect(told).toEqual([8, 9, 10])
  await simulation.runFor(1000)
  for (const partition of [1, 2, 3]) receive(partition)
  expect(told).toEqual([8, 9, 10, 11])
})

test('a repair that arrives out of turn leaves the window as it is', async () => {
  const { simulation, told, receive } = joiner(40)
  await simulation.runFor(1000)
  receive(8)
  expect(told).toEqual([])
  receive(0)
  expect(told).toEqual([9])
})

test('the window stays while data flows, and widens when most of it stands still', async () => {
  const { simulation, told, receive } = joiner(40)
  for (const partition of range(0, 4)) receive(partition, false)
  await simulation.runFor(2001)
  expect(told).toEqual([])
  receive(0, false)
  await simulation.runFor(2000)
  expect(told).toEqual(range(8, 15))
  await simulation.runFor(60_000)
  expect(told).toEqual(range(8, 40))
})

test('a new placement starts the window again, without the slots that are gone', async () => {
  const { simulation, order, told } = joiner(40)
  order.changeView(range(20, 30))
  expect(told).toEqual(range(20, 24))
  await simulation.runFor(60_000)
  expect(told).toEqual(range(20, 30))
})
