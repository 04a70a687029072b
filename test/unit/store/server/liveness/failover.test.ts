/** What counts as a crash, and which replicas are told of it. */
import { expect, test } from 'vitest'
import type { LinkEvent } from '../../../../../membership/environment/index.ts'
import type { StoreId } from '../../../../../membership/model/index.ts'
import { Failover, type FailoverReplica } from '../../../../../store/server/liveness/failover.ts'
import { Roster } from '../../../../../store/server/liveness/evidence/roster.ts'

const id = (name: string): StoreId => name as StoreId

const followerOf = (leader: string, hasMajority = true): FailoverReplica => ({
  expectedLeader: id(leader),
  leader: undefined,
  state: { hasMajorityWithout: () => hasMajority },
  mayLeadAfter: store => store === leader
})
const leading = (serving: boolean): FailoverReplica => ({ ...followerOf('self'), leader: { serving } })

/** Stores A and B have their names as addresses, and every check confirms a silence. */
function scene(...replicas: FailoverReplica[]) {
  const calls: string[] = []
  const listeners = new Set<(event: LinkEvent) => void>()
  const roster = new Roster(id('self'), () => new Set())
  const failover = new Failover({
    environment: {
      clock: { now: () => 0, wallNow: () => 0, setTimer: () => () => {} },
      transport: {
        onLink: listener => {
          listeners.add(listener)
          return () => void listeners.delete(listener)
        },
        connect: address => void calls.push(`connect ${address}`)
      }
    },
    mode: 'early',
    roster,
    contacts: { check: (store, onSilent) => onSilent(store) },
    replicas: new Map(replicas.entries()),
    storeAt: address => (roster.peers.has(id(address)) ? id(address) : undefined),
    disconnected: () => {},
    crashed: partition => void calls.push(`tell ${partition} of ${[...roster.crashed].join('')}`),
    recovered: () => void calls.push('recovered')
  })
  roster.changeView(0, new Map(['self', 'A', 'B'].map(name => [id(name), 1])))
  failover.start()
  const happens = (address: string, ...kinds: LinkEvent['kind'][]): void => {
    for (const kind of kinds) for (const listener of listeners) listener({ kind, address })
  }
  return { failover, happens, calls }
}

test('a possible leader is dialed when its connection closes, and a refusal is a crash', () => {
  const { happens, calls } = scene(followerOf('A'))
  happens('A', 'opened', 'closed')
  expect(calls).toEqual(['connect A'])
  happens('A', 'refused')
  expect(calls).toEqual(['connect A', 'tell 0 of A'])
})

test('a store that leads nothing is not dialed, and only candidates are told of its crash', () => {
  const { happens, calls } = scene(followerOf('A'), leading(true), leading(false))
  happens('B', 'opened', 'closed', 'refused')
  expect(calls).toEqual(['tell 2 of B'])
})

test('a refusal alone, an unreachable address and an unknown address prove nothing', () => {
  const { happens, calls } = scene(followerOf('A'), leading(false))
  happens('A', 'refused', 'opened', 'closed', 'unreachable')
  happens('stranger', 'opened', 'closed', 'refused')
  expect(calls).toEqual(['connect A'])
})

test('each closed connection counts once, and a new one clears it', () => {
  const { happens, calls } = scene(leading(false))
  happens('B', 'closed', 'refused', 'refused', 'refused', 'opened', 'refused')
  expect(calls.splice(0)).toEqual(['tell 0 of B', 'recovered'])
  happens('B', 'closed', 'refused')
  expect(calls).toEqual(['tell 0 of B'])
})

test('where the others are no majority, a silent leader is left alone, but one that has exited is not', () => {
  const { failover, happens, calls } = scene(followerOf('A'), followerOf('A', false))
  failover.reportSilence('A', 'client')
  expect(calls.splice(0)).toEqual(['tell 0 of A'])
  happens('A', 'opened', 'closed', 'refused')
  expect(calls).toEqual(['recovered', 'connect A', 'tell 0 of A', 'tell 1 of A'])
})

test('the first message from a vanished store is reported, so that a slow leader can be relieved again', () => {
  const { failover, calls } = scene(leading(true))
  failover.observe(id('A'), 'heard')
  failover.reportSilence('A', 'client')
  expect(calls).toEqual([])
  for (let messages = 0; messages < 2; messages++) failover.observe(id('A'), 'heard')
  expect(calls).toEqual(['recovered'])
})

test('events after the stop are ignored', () => {
  const { failover, happens, calls } = scene(followerOf('A'))
  failover.stop()
  happens('A', 'closed', 'refused')
  expect(calls).toEqual([])
})
