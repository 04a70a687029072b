/** Requests to lead that reach a slow store (rule S27). The transcript of the election shows how one is relieved. */
import { expect } from 'vitest'
import { id, of, type ReplicaNet } from './replica-harness.ts'
import { formNet, test } from './routes.ts'

/** Delivers a request from A, the leader, to B. */
function askB(group: string, slow: string): ReplicaNet {
  const net = formNet(group)
  net.unfit.stores = new Set([...slow].map(id))
  const { ballot: seen } = net.replica('A').leader!
  net.receive('A', 'B', { kind: 'transferLeader', generation: 0, seen, releaseId: 0 })
  net.settle()
  return net
}

test('a slow store passes the request of a slow leader on to the first fit member', () => {
  const net = askB('ABCDE', 'AB')
  expect(net.leader, 'no time has passed').toBe('C')
  expect(net.sent.filter(of('prepare', 'B'))).toEqual([])
})

test.each([
  ['the leader is fit, and may know of damage', 'ABCDE', 'B'],
  ['no member is fit', 'ABC', 'ABC'],
  ['it is not slow itself', 'ABCDE', 'A']
])('a store takes over on request if %s', (_, group, slow) => {
  expect(askB(group, slow).sent.filter(of('prepare', 'B'))).not.toEqual([])
})
