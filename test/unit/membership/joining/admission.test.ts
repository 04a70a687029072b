/**
 * The member's side of a join (Rapid, ATC '18, section 4.1; rules M3, M6, M7 and M11).
 *
 * Mutations caught:
 * - Probes: a stale response or another process at the address counts; a replaced joiner is remembered; a non-observer
 *   probes; every request starts new probes.
 * - Requests: a bootstrap check counts as a join; an existing member gets no configuration, or gets the fold's
 *   objection; a joiner with a stale position gets no response; a running incarnation is admitted; a different setting
 *   is reported as a different cluster.
 * - View changes: joiners or their connections are forgotten, or kept despite an objection; all observers send the
 *   configuration; one observer sends it without limit, or offers it twice.
 */
import { describe, expect, test } from 'vitest'
import { Admission, PENDING_JOINS_MAX, SERVED_MIN } from '../../../../membership/joining/admission.ts'
import {
  nextConfiguration,
  normalizeCut,
  type Configuration,
  type Member
} from '../../../../membership/model/configuration.ts'
import { Counters, type JoinRefusalReason } from '../../../../membership/protocol/counters.ts'
import type { Peer } from '../../../../membership/protocol/effects.ts'
import type { Address } from '../../../../membership/environment/environment.ts'
import type {
  ConfigurationSnapshot,
  JoinAsk,
  MembershipMessage,
  ProbeReply
} from '../../../../membership/protocol/messages.ts'
import { NOWHERE } from '../../../../membership/model/position.ts'
import { LAN } from '../../../../membership/model/options.ts'
import { View } from '../../../../membership/model/view.ts'
import { makeConfiguration, makeMember } from '../../../../store/testing/plugins/members.ts'
import { WIRE_VERSIONS } from '../../../../membership/base/versions.ts'

const SNAPSHOT: ConfigurationSnapshot = { kind: 'snapshot', configuration: Uint8Array.of(1), state: Uint8Array.of(2) }
const joiner = makeMember('joiner')
const peer: Peer = { address: joiner.address, connectionId: 7 }

const toJoinAsk = (member: Member, change: Partial<JoinAsk> = {}): JoinAsk => ({
  kind: 'join-ask',
  protocol: WIRE_VERSIONS.membership,
  clusterName: 'test',
  clusterId: '' as never,
  settings: {},
  member,
  founding: false,
  ...change
})

/** One member's `Admission`, with the messages that it sent and the joiners that it reported. */
class Fixture {
  readonly view: View
  readonly admission: Admission
  sent: { readonly to: Address; readonly message: MembershipMessage }[] = []
  replies: { readonly peer: Peer; readonly message: MembershipMessage }[] = []
  readonly vouched: Member[] = []
  readonly counters = new Counters()
  objection: string | undefined
  snapshot = SNAPSHOT

  constructor(configuration: Configuration, self: Member) {
    this.view = new View(configuration, self, LAN.ringCount)
    this.admission = new Admission(
      LAN,
      {
        send: (to, message) => {
          this.sent.push({ to, message })
        },
        reply: (to, message) => {
          this.replies.push({ peer: to, message })
        },
        warn: () => {},
        counters: this.counters
      },
      {
        reachable: member => {
          this.vouched.push(member)
        },
        objection: () => this.objection,
        snapshot: () => this.snapshot
      }
    )
    this.admission.enter(0, this.view)
    this.sent = []
  }

  /** Calls `advance` at each deadline up to the given time. */
  until(ms: number): void {
    while (this.admission.nextAtMs <= ms) this.admission.advance(this.admission.nextAtMs)
  }

  get kinds(): string[] {
    return this.replies.map(({ message }) => message.kind)
  }

  get probes(): (MembershipMessage & { kind: 'probe' })[] {
    return this.sent.map(({ message }) => message).filter(message => message.kind === 'probe')
  }

  replyTo(member: Member, sequence: number, by = member): void {
    const reply: ProbeReply = {
      kind: 'probe-reply',
      sender: { id: by.id, address: by.address },
      position: NOWHERE,
      member: by,
      clusterName: 'test',
      to: member.id,
      sequence
    }
    this.admission.replied(reply)
  }
}

/** In a cluster of five, every member observes every joiner. */
const small = makeConfiguration(5)
const bench = (): Fixture => new Fixture(small, small.members[0]!)

const large = makeConfiguration(40)
const observersOf = (configuration: Configuration, member: Member): Member[] => {
  const { overlay } = new View(configuration, configuration.members[0]!, LAN.ringCount)
  return overlay.observersOfJoiner(member.id).map(id => configuration.members.find(other => other.id === id)!)
}
const nonObserverOf = (configuration: Configuration, member: Member): Member => {
  return configuration.members.find(other => !observersOf(configuration, member).includes(other))!
}

describe('section 4.1: two phases', () => {
  test('any member responds to phase 1 with the observers', () => {
    const any = new Fixture(large, nonObserverOf(large, joiner))
    any.admission.answer(0, peer, toJoinAsk(joiner))
    const observers = observersOf(large, joiner).map(({ address }) => address)
    expect(any.replies).toEqual([{ peer, message: { kind: 'join-observers', position: any.view.position, observers } }])
    any.until(60_000)
    expect(any.sent).toEqual([])
  })

  test('the right observers wait for the decision, and a joiner with a stale position gets the current observers', () => {
    const member = bench()
    member.admission.answer(0, peer, toJoinAsk(joiner), member.view.position)
    expect(member.replies).toEqual([])
    member.admission.answer(0, peer, toJoinAsk(joiner), { ...member.view.position, configurationId: 'before' as never })
    expect(member.kinds).toEqual(['join-observers'])
  })

  test('an existing member gets the configuration every time it asks', () => {
    const member = bench()
    for (let time = 0; time < 3; time++) member.admission.answer(0, peer, toJoinAsk(small.members[2]!))
    expect(member.replies).toEqual(Array(3).fill({ peer, message: SNAPSHOT }))
  })

  test('a bootstrap check learns that the cluster exists and does not count as a join', () => {
    const member = bench()
    member.admission.answer(0, peer, toJoinAsk(joiner, { founding: true }))
    member.until(60_000)
    expect(member.kinds).toEqual(['join-observers'])
    expect(member.sent).toEqual([])
  })

  test('the number of pending joiners is bounded, and additional joiners may retry', () => {
    const member = bench()
    for (let index = 0; index < PENDING_JOINS_MAX; index++)
      member.admission.remember({ ...joiner, id: `id ${index}` as never })
    member.admission.answer(0, peer, toJoinAsk(joiner))
    expect(member.replies.at(-1)!.message).toMatchObject({ kind: 'join-refused', retry: true, spent: false })
    expect(member.counters.joinsRefused.full).toBe(1)
  })
})

describe('M6: an observer reports a joiner that responds at its advertised address', () => {
  test("probes that address and requires a response with the joiner's ID", () => {
    const member = bench()
    member.admission.answer(0, { address: 'behind-a-proxy:1', connectionId: 1 }, toJoinAsk(joiner))
    member.until(0)
    expect(member.sent.map(({ to }) => to)).toEqual([joiner.address])
    expect(member.vouched).toEqual([])
    member.replyTo(joiner, member.probes[0]!.sequence)
    expect(member.vouched).toEqual([joiner])
    expect(member.admission.nextAtMs).toBe(Infinity)
  })

  test('accepts a late response, but not one from an earlier configuration', () => {
    const member = bench()
    member.admission.answer(0, peer, toJoinAsk(joiner))
    member.until(LAN.probeTimeoutMs)
    expect(member.probes.length).toBeGreaterThan(1)
    const { sequence } = member.probes[0]!
    const late = bench()
    late.admission.answer(0, peer, toJoinAsk(joiner))
    late.until(LAN.probeTimeoutMs)
    late.replyTo(joiner, late.probes[0]!.sequence)
    expect(late.vouched).toEqual([joiner])
    member.admission.enter(
      LAN.probeTimeoutMs,
      new View(nextConfiguration(small, normalizeCut([makeMember('x')], [])), member.view.self, LAN.ringCount)
    )
    member.until(LAN.probeTimeoutMs)
    member.replyTo(joiner, sequence)
    expect(member.vouched).toEqual([])
    member.replyTo(joiner, member.probes.at(-1)!.sequence)
    expect(member.vouched).toEqual([joiner])
  })

  test('forgets the joiner permanently if another process responds there', () => {
    const member = bench()
    member.admission.answer(0, peer, toJoinAsk(joiner))
    member.until(0)
    member.replyTo(joiner, member.probes[0]!.sequence, makeMember('other member'))
    expect(member.vouched).toEqual([])
    member.sent = []
    member.admission.enter(
      10,
      new View(nextConfiguration(small, normalizeCut([makeMember('x')], [])), member.view.self, LAN.ringCount)
    )
    member.until(60_000)
    expect(member.sent).toEqual([])
  })

  test('refuses a joiner that misses five probes, and lets it retry', () => {
    const member = bench()
    member.admission.answer(0, peer, toJoinAsk(joiner), member.view.position)
    member.until(60_000)
    expect(member.probes).toHaveLength(5)
    expect(member.replies).toEqual([
      { peer, message: expect.objectContaining({ kind: 'join-refused', retry: true, spent: false }) }
    ])
    expect(JSON.stringify(member.replies)).toContain(joiner.address)
    expect(member.counters.joinsRefused).toEqual({ ...new Counters().joinsRefused, unreachable: 1 })
    expect(member.vouched).toEqual([])
  })

  test('does not probe faster when the joiner repeats its request', () => {
    const member = bench()
    for (let ms = 0; ms < 100; ms += 10) {
      member.admission.answer(ms, peer, toJoinAsk(joiner))
      member.admission.advance(ms)
    }
    expect(member.probes).toHaveLength(1)
  })
})

describe('an incompatible joiner is refused with a reason', () => {
  const [holder] = small.members as [Member]
  const rows: [string, JoinAsk, RegExp, boolean, JoinRefusalReason][] = [
    [
      'another protocol',
      toJoinAsk(joiner, { protocol: WIRE_VERSIONS.membership + 1 }),
      /speaks protocol/,
      false,
      'protocol'
    ],
    ['another name', toJoinAsk(joiner, { clusterName: 'other' }), /is named test, not other/, false, 'cluster'],
    ['another cluster id', toJoinAsk(joiner, { clusterId: 'other' as never }), /belongs to other/, false, 'cluster'],
    [
      'another setting',
      toJoinAsk(joiner, { settings: { partitions: 8 } }),
      /partitions is fixed to undefined, the joiner has 8/,
      false,
      'settings'
    ],
    [
      'a store that runs already (M3)',
      toJoinAsk({ ...joiner, storeId: holder.storeId, incarnation: holder.incarnation }),
      /is already a member/,
      true,
      'incarnation'
    ],
    [
      'an older run of a store that runs',
      toJoinAsk({ ...joiner, storeId: holder.storeId, incarnation: 0 }),
      /the joiner has 0/,
      true,
      'incarnation'
    ]
  ]
  test.each(rows)('%s', (_what, ask, reason, spent, why) => {
    const member = bench()
    const refusal = member.admission.refusal(ask)
    expect(member.counters.joinsRefused).toEqual({ ...new Counters().joinsRefused, [why]: 1 })
    expect(refusal).toMatchObject({ kind: 'join-refused', retry: false, spent })
    expect(refusal!.reason).toMatch(reason)
  })

  test('a joiner that the fold objects to', () => {
    const member = bench()
    member.objection = 'too late for that'
    expect(member.admission.refusal(toJoinAsk(joiner))).toMatchObject({ reason: 'too late for that', spent: true })
    expect(member.counters.joinsRefused).toEqual({ ...new Counters().joinsRefused, fold: 1 })
    // An existing member has merely lost the response, so it gets the configuration despite the fold's objection.
    expect(member.admission.refusal(toJoinAsk(holder))).toBeUndefined()
  })

  test('but not a later incarnation, a retry, a matching cluster ID, or a bootstrap check with another ID', () => {
    const { admission } = bench()
    expect(
      admission.refusal(toJoinAsk({ ...joiner, storeId: holder.storeId, incarnation: holder.incarnation + 1 }))
    ).toBeUndefined()
    expect(admission.refusal(toJoinAsk(holder))).toBeUndefined()
    expect(admission.refusal(toJoinAsk(joiner, { clusterId: small.clusterId }))).toBeUndefined()
    expect(admission.refusal(toJoinAsk(joiner, { founding: true, clusterId: 'its own' as never }))).toBeUndefined()
  })
})

describe('M7: undecided joiners carry over to the next configuration', () => {
  test('the new observers probe the joiner again and respond on its original connection', () => {
    const member = bench()
    member.admission.answer(0, peer, toJoinAsk(joiner), member.view.position)
    member.until(0)
    const after = new View(
      nextConfiguration(small, normalizeCut([makeMember('x')], [])),
      member.view.self,
      LAN.ringCount
    )
    member.admission.enter(50, after)
    member.sent = []
    member.until(50)
    expect(member.probes).toMatchObject([{ to: joiner.id, position: after.position }])
    member.until(60_000)
    expect(member.replies.map(({ peer: to }) => to)).toEqual([peer])
  })

  test('joiners known only from alerts carry over too, but admitted joiners do not', () => {
    const member = bench()
    const admitted = makeMember('admitted')
    member.admission.remember(joiner)
    member.admission.remember(admitted)
    member.until(0)
    expect(member.sent).toEqual([])
    member.admission.enter(
      50,
      new View(nextConfiguration(small, normalizeCut([admitted], [])), member.view.self, LAN.ringCount)
    )
    member.until(50)
    expect(member.probes.map(({ to }) => to)).toEqual([joiner.id])
  })
})

describe('an undecided joiner that the fold now objects to', () => {
  test('does not carry over', () => {
    const member = bench()
    member.admission.answer(0, peer, toJoinAsk(joiner), member.view.position)
    member.until(0)
    member.objection = 'given up meanwhile'
    member.admission.enter(
      50,
      new View(nextConfiguration(small, normalizeCut([makeMember('x')], [])), member.view.self, LAN.ringCount)
    )
    member.sent = []
    member.until(60_000)
    expect([member.sent, member.vouched]).toEqual([[], []])
  })
})

describe('M11: a joiner is sent the configuration once', () => {
  const joiners = Array.from({ length: 100 }, (_, index) => makeMember(`many-${index}`))

  const welcomes = (
    configuration: Configuration,
    admitted: readonly Member[],
    snapshot = SNAPSHOT
  ): Map<Address, string[]> => {
    const after = nextConfiguration(configuration, normalizeCut(admitted, []))
    const received = new Map<Address, string[]>(admitted.map(({ address }) => [address, []]))
    for (const self of configuration.members) {
      const member = new Fixture(configuration, self)
      member.snapshot = snapshot
      member.admission.notifyAdmitted(member.view, new View(after, self, LAN.ringCount), normalizeCut(admitted, []))
      for (const { to, message } of member.sent) received.get(to)!.push(message.kind)
    }
    return received
  }

  test('one observer sends it, and the others send its ID', () => {
    for (const kinds of welcomes(large, joiners.slice(0, 5)).values()) {
      expect(kinds.sort()).toEqual([...Array(LAN.ringCount - 1).fill('admitted'), 'snapshot'])
    }
  })

  test('when few members admit many, each sends a large configuration to some joiners and a small one to all', () => {
    for (const [bytes, least, most] of [
      [4 * 2 ** 20, 1, SERVED_MIN * small.members.length],
      [1000, joiners.length, joiners.length]
    ] as const) {
      const received = [...welcomes(small, joiners, { ...SNAPSHOT, configuration: new Uint8Array(bytes) }).values()]
      const snapshots = received.flat().filter(kind => kind === 'snapshot')
      expect(snapshots.length).toBeGreaterThanOrEqual(least)
      expect(snapshots.length).toBeLessThanOrEqual(most)
      for (const kinds of received) expect(kinds).toHaveLength(small.members.length)
    }
  })

  test('a new member offers its first configuration to its subjects once', () => {
    const member = bench()
    const offers: Address[] = []
    const other = new Admission(
      LAN,
      {
        send: (to, message) => {
          if (message.kind === 'admitted' && message.offer) offers.push(to)
        },
        reply: () => {},
        warn: () => {},
        counters: new Counters()
      },
      {
        reachable: () => {},
        objection: () => undefined,
        snapshot: () => SNAPSHOT
      }
    )
    other.enter(0, member.view)
    expect(offers).toEqual(member.view.subjects.map(id => member.view.member(id)!.address))
    other.enter(1, new View(nextConfiguration(small, normalizeCut([joiner], [])), member.view.self, LAN.ringCount))
    expect(offers).toHaveLength(member.view.subjects.length)
  })
})
