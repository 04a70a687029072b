import { expect, test } from 'vitest'
import { ballot, ReplicaNet } from '../replica-harness.ts'

test("rule S8: with durability 'os', a promise survives a power loss", () => {
  const net = new ReplicaNet('ABC', {}, undefined, 'os')
  net.view(1, 'ABC', 'ABC')
  net.pass(500)
  const later = ballot(1, 1, 'A')
  net.receive('A', 'B', { kind: 'prepare', generation: 0, ballot: later })
  net.sync('B')
  net.losePower('B')
  expect(net.store('B').disk.state!.promised).toEqual(later)
})
