/**
 * Leases between stores, and what they allow a leader to do (rule S7).
 *
 * Mutations caught: a lease counts from after the request; a revoked lease keeps its number; the number is not
 * compared; a restarted store assumes that it has granted nothing; the wall clock is ignored; the lease is not checked
 * again after a disk read; a new leader does not wait, or ignores drift.
 */
import { describe, expect } from 'vitest'
import { Leases } from '../../../../../../store/server/replication/state/leases.ts'
import { LeaseMessage } from '../../../../../../store/server/replication/protocol/lease-messages.ts'
import { id, of, type ReplicaNet } from '../replica-harness.ts'
import { formNet, test } from '../routes.ts'

const OPTIONS = { leaseMs: 1000, leaseDriftPercent: 5, leaseReadsMin: 1 }
const [A, B] = [id('A'), id('B')]

/** A holder that wanted B's lease at time 0, and its request. */
function asking(): { holder: Leases; ask: LeaseMessage } {
  const holder = new Leases(0, 5000, OPTIONS)
  holder.setClocks(0, 0)
  holder.use(0, B, 1)
  return { holder, ask: holder.due(0)[0]!.message }
}

describe('a lease between two stores', () => {
  test('the holder counts from its request minus the drift, and the granter from its response', () => {
    const { holder, ask } = asking()
    const granter = new Leases(-5000, 9000, OPTIONS)
    const grant = granter.receive(400, A, ask)!
    holder.receive(900, B, grant)
    expect(holder.holds(949, B)).toBe(granter.numberFor(A))
    expect(holder.holds(950, B)).toBeUndefined()
    expect(granter.revoke(A)).toBe(1400)
  })

  test('a grant for an earlier process or for a superseded request is ignored', () => {
    const { holder, ask } = asking()
    const granter = new Leases(-5000, 9000, OPTIONS)
    holder.receive(1, B, { kind: 'grant', request: ask.request - 1, lease: 7, ms: 1000 })
    expect(holder.holds(1, B)).toBeUndefined()
    const late = granter.receive(10, A, ask)!
    holder.use(400, B, 1)
    holder.receive(410, B, granter.receive(405, A, holder.due(400)[0]!.message)!)
    holder.receive(420, B, late)
    expect(holder.holds(1300, B), 'it ends as the later answer says').toBe(granter.numberFor(A))
  })

  test('a revoked lease runs out, and later grants have a new number', () => {
    const { holder, ask } = asking()
    const granter = new Leases(-5000, 9000, OPTIONS)
    const before = granter.numberFor(A)
    holder.receive(1, B, granter.receive(1, A, ask)!)
    expect(granter.revoke(A)).toBe(1001)
    expect(granter.numberFor(A)).not.toBe(before)
    holder.use(400, B, 1)
    holder.receive(400, B, granter.receive(400, A, holder.due(400)[0]!.message)!)
    expect(holder.holds(400, B)).toBe(granter.numberFor(A))
    expect(granter.revoke(A), 'what is revoked next ends with the newer one').toBe(1400)
  })

  test('a lease is requested and renewed only if enough reads arrive within a third of it', () => {
    const holder = new Leases(0, 5000, { ...OPTIONS, leaseMs: 900, leaseReadsMin: 3 })
    const read = (now: number, times: number): number => {
      if (times > 0) holder.use(now, B, times)
      return holder.due(now).length
    }
    expect([read(0, 2), read(299, 0), read(300, 2), read(301, 1)]).toEqual([0, 0, 0, 1])
    expect([read(302, 5), read(600, 0), read(601, 0)], 'renewed after a third').toEqual([0, 0, 1])
    expect([read(602, 2), read(901, 0), read(902, 2), read(1300, 0)], 'and no more where reads are few').toEqual([
      0, 0, 0, 0
    ])
  })

  test('a restarted store assumes that it has granted a full lease to every store', () => {
    expect(new Leases(300, 1, OPTIONS).revoke(A)).toBe(1300)
  })

  test('a lease expires while the machine is suspended, and setting the wall clock back changes nothing', () => {
    const granter = new Leases(-5000, 9000, OPTIONS)
    for (const [jump, valid] of [
      [2000, false],
      [-2000, true]
    ] as const) {
      const { holder, ask } = asking()
      holder.receive(1, B, granter.receive(1, A, ask)!)
      holder.setClocks(10, 10 + jump)
      expect(holder.holds(10, B) !== undefined).toBe(valid)
    }
  })

  test.each([
    ['after', [2000, 2000 - 600_000]],
    ['before', [-600_000, 2000 - 600_000]]
  ])('setting the wall clock back %s a suspend does not hide the suspend', (_when, offsets) => {
    const { holder, ask } = asking()
    holder.receive(1, B, new Leases(-5000, 9000, OPTIONS).receive(1, A, ask)!)
    for (const offset of offsets) holder.setClocks(10, 10 + offset)
    expect(holder.holds(10, B)).toBeUndefined()
  })

  test('the rounding of the wall clock does not add up', () => {
    const { holder, ask } = asking()
    holder.receive(1, B, new Leases(-5000, 9000, OPTIONS).receive(1, A, ask)!)
    for (let now = 1; now < 940; now += 0.3) holder.setClocks(now, Math.floor(now))
    expect(holder.holds(940, B)).toBeDefined()
  })

  test('no lease is requested without reads, and renewals are a third of a lease apart under any load', () => {
    const { holder } = asking()
    let asked = 0
    for (let now = 0; now < 3000; now += 10) {
      if (now < 2000) holder.use(now, B, 1)
      asked += holder.due(now).length
    }
    expect(asked).toBeGreaterThanOrEqual(6)
    expect(asked).toBeLessThanOrEqual(7)
    expect(holder.due(10_000)).toEqual([])
  })

  test('a store with leases disabled grants none, and a malformed message is rejected', () => {
    const { ask } = asking()
    expect(new Leases(0, 1, { ...OPTIONS, leaseMs: 0 }).receive(5, A, ask)).toMatchObject({ kind: 'grant', ms: 0 })
    for (const bad of [
      null,
      7,
      {},
      { kind: 'ask' },
      { kind: 'grant', request: 1, lease: 1, ms: 1e9 },
      { kind: 'grant', request: -1, lease: 1, ms: 1 }
    ]) {
      expect(() => LeaseMessage.decode(bad, 'a message')).toThrow(/must be|cannot be/)
    }
  })
})

/** A group ABC that A leads, with leases of both others, and x = 1 on all disks. */
function leased(): ReplicaNet {
  const net = formNet('ABC', {}, OPTIONS)
  net.write('A', 'x', '1')
  net.pass(1200)
  const read = net.read('A', 'x')
  net.settle()
  net.renewLeases('A', 'BC')
  expect(net.answer(read)).toBe('value 1')
  return net
}

const confirms = (net: ReplicaNet): number => net.sent.filter(of('confirm')).length

describe('reads under leases', () => {
  test('frequent reads of one partition trigger a lease, and rare reads do not', () => {
    const questions = (everyMs: number): number => {
      const net = formNet('ABC', {}, { leaseMs: 800, leaseDriftPercent: 5, leaseReadsMin: 4 })
      let asked = 0
      for (let time = 0; time < 2000; time += everyMs) {
        net.now += everyMs
        for (let read = 0; read < 3; read++) net.read('A', 'x')
        net.settle()
        asked += net.leases.get('A')!.due(net.now).length
      }
      return asked
    }
    expect(questions(20), 'two members, each third of a lease').toBeGreaterThanOrEqual(2 * 5)
    expect(questions(500)).toBe(0)
  })

  test('the first read is confirmed, and later reads under a majority of leases send no messages', () => {
    const net = leased()
    const before = confirms(net)
    const read = net.read('A', 'x')
    net.turn()
    expect(net.answer(read)).toBe('value 1')
    expect(confirms(net)).toBe(before)
    net.now += 950
    const later = net.read('A', 'x')
    net.turn()
    expect(net.answer(later), 'the leases are over').toBe('waits')
    net.settle()
    expect(net.answer(later)).toBe('value 1')
    expect(confirms(net)).toBe(before + 2)
  })

  test('a read waits for a confirmation if the lease expires during the disk read', () => {
    const net = leased()
    const read = net.read('A', 'x')
    expect(net.answer(read)).toBe('waits')
    net.now += 950
    net.turn()
    expect(net.answer(read)).toBe('waits')
    net.settle()
    expect(net.answer(read)).toBe('value 1')
  })

  test('a leader that has proposed its stop sign serves no reads', () => {
    const net = leased()
    net.view(2, 'ABCD', 'BCD')
    for (let step = 0; step < 40 && net.replica('A').leader?.phase !== 'stopping'; step++)
      net.pass(50, of('appended', undefined, 'A'))
    // Let acks through until the stop sign is proposed.
    for (let step = 0; step < 200 && net.replica('A').leader?.phase !== 'stopping'; step++) {
      net.turn()
      net.deliver(net.wire.splice(0, 1))
    }
    expect(net.replica('A').leader?.phase).toBe('stopping')
    net.renewLeases('A', 'BC')
    const read = net.read('A', 'x')
    expect(net.answer(read)).toBe('waits')
  })
})

describe('a new leader', () => {
  /** A is cut off, still believes in its leases, and is not in the second view. */
  function cutOff(): ReplicaNet {
    const net = leased()
    net.lost = ({ from, to }) => from === 'A' || to === 'A'
    net.view(2, 'BC', 'ABC', 'BC')
    net.settle()
    return net
  }

  test("commits nothing, not even its first entry, before the old leader's leases have expired", () => {
    const net = cutOff()
    const write = net.write('B', 'x', '2')
    for (let step = 0; step < 18; step++) {
      net.pass(50)
      const read = net.read('A', 'x')
      net.turn()
      expect(net.answer(read), `A reads after ${net.now} ms`).toBe('value 1')
      expect(net.replica('B').data!.commit).toBe(2)
      expect(net.answer(write)).toBe('waits')
    }
    net.pass(50)
    const last = net.read('A', 'x')
    net.pass(150)
    expect(net.answer(last)).toBe('waits')
    expect(net.answer(write)).toMatch(/^written/)
  })

  test('waits longer by the drift bound', () => {
    const net = cutOff()
    const {
      leader,
      leases: { options }
    } = net.replica('B')
    const { lease } = leader!
    const ms = 2 * options.leaseMs
    lease.wait(net.now, [{ holder: A, ms }])
    const until = net.now + ms * (1 + options.leaseDriftPercent / 100)
    expect(options.leaseDriftPercent).toBeGreaterThan(0)
    expect([lease.waits(until - 1), lease.waits(until)]).toEqual([true, false])
  })

  test('does not wait for an earlier leader that has promised its ballot', () => {
    const net = leased()
    net.receive('C', 'B', {
      kind: 'transferLeader',
      generation: 0,
      seen: net.replica('B').state.highestBallot,
      releaseId: 0
    })
    net.settle()
    expect([net.leader, net.replica('B').data!.commit]).toEqual(['B', 3])
  })

  test('transfers leadership to the first store once no earlier lease can remain', () => {
    const net = leased()
    net.receive('C', 'B', {
      kind: 'transferLeader',
      generation: 0,
      seen: net.replica('B').state.highestBallot,
      releaseId: 0
    })
    net.pass(1000)
    expect(net.leader).toBe('B')
    net.pass(100)
    expect(net.leader).toBe('A')
    expect(net.log('A')).toEqual(['1 noop', '2 x=1', '3 noop', '4 noop'])
  })

  test("makes the old leader's renewed lease invalid for that partition", () => {
    const net = cutOff()
    net.now += 400
    for (const granter of 'BC') net.leases.get('A')!.use(net.now, id(granter), 1)
    net.renewLeases('A', 'BC')
    for (const granter of 'BC') expect(net.leases.get('A')!.holds(net.now, id(granter))).toBeDefined()
    const read = net.read('A', 'x')
    net.turn()
    expect(net.answer(read)).toBe('waits')
  })

  test('does not wait for leases from before a restart once every member has promised', () => {
    const net = leased()
    for (const name of 'ABC') net.crash(name)
    for (const name of 'ABC') net.restart(name)
    net.view(2, 'ABC', 'ABC')
    net.lost = of('*', 'C', 'A')
    net.settle()
    const { leader } = net.replica('A')
    expect(leader!.phase).toBe('recovering')
    const write = net.write('A', 'x', '2')
    net.pass(300)
    expect(net.answer(write), 'C may have given a lease to any member').toBe('waits')
    net.lost = () => false
    net.receive('C', 'A', {
      kind: 'promise',
      generation: 0,
      ballot: leader!.ballot,
      last: net.replica('C').state.lastPosition,
      hasBase: true,
      commit: 0,
      lease: 1
    })
    net.settle()
    expect(net.answer(write)).toMatch(/^written/)
  })

  test('waits for leases that a restarted member may have granted', () => {
    const net = leased()
    net.lost = ({ from, to }) => from === 'A' || to === 'A'
    for (const name of 'BC') {
      net.crash(name)
      net.restart(name)
    }
    net.view(2, 'BC', 'ABC', 'BC')
    net.settle()
    const write = net.write('B', 'x', '2')
    net.pass(950)
    expect(net.answer(write)).toBe('waits')
    net.pass(200)
    expect(net.answer(write)).toMatch(/^written/)
  })
})
