/**
 * One process's restart from disk after a lost majority (rule M4). The test plays all other processes.
 *
 * Mutations caught: ballots start without a majority, or although the live members are one; a process counts before it
 * responds or after it falls silent; an older configuration is adopted; a lower or duplicate incarnation is accepted;
 * conflicting configurations go unnoticed; ballots pick the cut with the most votes, as live members do.
 */
import { describe, expect, test } from 'vitest'
import {
  cutDigest,
  nextConfiguration,
  normalizeCut,
  type Configuration,
  type Member,
  type MemberId
} from '../../../../membership/model/configuration.ts'
import type { ConsensusMessage, ConsensusRecord } from '../../../../membership/protocol/consensus-messages.ts'
import { recordOf } from '../../../../membership/view-change/history.ts'
import { windowedPing } from '../../../../membership/detection/windowed-ping.ts'
import {
  MembershipEffectQueue,
  type StoredState,
  type MembershipEffect,
  type Peer
} from '../../../../membership/protocol/effects.ts'
import type { MembershipError } from '../../../../membership/base/errors.ts'
import { gossip } from '../../../../membership/dissemination/gossip.ts'
import { MembershipMachine } from '../../../../membership/member/machine.ts'
import type { DecisionRecord, MembershipMessage, Returned } from '../../../../membership/protocol/messages.ts'
import { NOWHERE, positionOf } from '../../../../membership/model/position.ts'
import { resolveOptions } from '../../../../membership/model/options.ts'
import { Restart, type RestartMessage } from '../../../../membership/restart/restart.ts'
import { Successors } from '../../../../membership/restart/successors.ts'
import { encodeConfigurationSnapshot } from '../../../../membership/protocol/snapshot.ts'
import { makeConfiguration, makeMember } from '../../../../store/testing/plugins/members.ts'
import { WIRE_VERSIONS } from '../../../../membership/base/versions.ts'

const options = resolveOptions({ clusterName: 'test', seeds: ['seed:7000'] })

/** A later process on the store of a member. */
const successorOf = (member: Member, run = 2, address = member.address): Member => ({
  ...makeMember(`${member.id} ${run}`),
  address,
  storeId: member.storeId,
  incarnation: run
})

const peerOf = (address: string): Peer => ({ address, connectionId: 1 })

/** The first member of a configuration restarts. The test plays the others. */
class RestartFixture {
  readonly configuration: Configuration
  readonly former: Member
  readonly self: Member
  readonly others: readonly Member[]
  readonly restart: Restart<undefined>
  readonly admitted: [configuration: Configuration, origin: DecisionRecord | undefined][] = []
  readonly released: number[] = []
  readonly failures: MembershipError[] = []
  readonly #out = new MembershipEffectQueue<undefined>()
  now = 1000

  constructor(size: number, kept: Partial<StoredState<undefined>> = {}) {
    this.configuration = kept.configuration ?? makeConfiguration(size)
    const [former, ...others] = this.configuration.members
    this.former = former!
    this.others = others
    this.self = successorOf(this.former)
    this.restart = new Restart(
      { self: this.self, options, fold: undefined, out: this.#out },
      {
        admitted: (_now, configuration, _state, origin) => {
          this.admitted.push([configuration, origin])
        },
        released: ({ configuration: { epoch } }) => {
          this.released.push(epoch)
        },
        failed: error => {
          this.failures.push(error)
        }
      }
    )
    this.restart.seeds(['seed:7000'])
    this.restart.resume(this.now, {
      configuration: this.configuration,
      state: undefined,
      origin: undefined,
      acceptor: undefined,
      ...kept
    })
  }

  /** Advances, and returns all effects since the last call. */
  drain(): MembershipEffect<undefined>[] {
    this.restart.advance(this.now)
    return this.#out.drain()
  }

  /** Like `drain`, and immediately reports each record as durable. */
  durably(): MembershipEffect<undefined>[] {
    const effects = this.drain()
    for (const effect of effects) {
      if (effect.kind !== 'persist') continue
      this.restart.persisted(this.now, effect.token)
      effects.push(...this.drain())
    }
    return effects
  }

  /** Whether it starts a ballot once its turn comes. */
  begins(): boolean {
    const endMs = this.now + 2 * options.recoveryRankDelayMs * this.configuration.members.length
    for (; this.now <= endMs; this.now += 10) if (this.drain().some(({ kind }) => kind === 'persist')) return true
    return false
  }

  hear(from: Member, message: RestartMessage): void {
    this.restart.message(this.now, peerOf(from.address), message)
  }

  /**
   * Delivers another restarted process's announcement. By default it is a response, which proves that the process is
   * present.
   */
  returned(member: Member, change: Partial<Returned> = {}): void {
    const sender = { id: member.id, address: member.address }
    this.hear(member, {
      kind: 'returned',
      sender,
      position: positionOf(this.configuration),
      member,
      others: [],
      answer: true,
      ...change
    })
  }

  present(member: Member, configuration = this.configuration): void {
    this.hear(member, {
      kind: 'present',
      sender: { id: member.id, address: member.address },
      position: positionOf(configuration),
      others: []
    })
  }
}

const messages = (effects: readonly MembershipEffect<undefined>[]): MembershipMessage[] =>
  effects.flatMap(effect => (effect.kind === 'send' || effect.kind === 'reply' ? [effect.message] : []))
const kinds = (effects: readonly MembershipEffect<undefined>[]): string[] =>
  messages(effects).map(message => (message.kind === 'consensus' ? message.message.kind : message.kind))

describe('discovering other processes', () => {
  test('announces itself and its position to the members and seeds', () => {
    const alone = new RestartFixture(3)
    const sent = alone.drain()
    expect(sent.map(effect => (effect.kind === 'send' ? effect.to : ''))).toEqual([
      ...alone.others.map(({ address }) => address),
      'seed:7000'
    ])
    expect(messages(sent)[0]).toEqual({
      kind: 'returned',
      sender: { id: alone.self.id, address: alone.self.address },
      position: positionOf(alone.configuration),
      member: alone.self,
      others: [],
      answer: false
    })
  })

  test('never starts a ballot while a majority is alive', () => {
    const alone = new RestartFixture(5)
    alone.drain()
    for (let i = 0; i < 60; i++) {
      alone.now += 1000
      for (const member of alone.others.slice(0, 3)) alone.present(member)
      alone.returned(successorOf(alone.others[3]!))
      expect(kinds(alone.durably()).every(kind => kind === 'returned')).toBe(true)
    }
  })

  test('starts ballots immediately when all members are alive or restarted', () => {
    const alone = new RestartFixture(3)
    alone.drain()
    alone.present(alone.others[0]!)
    alone.returned(successorOf(alone.others[1]!))
    expect(alone.begins()).toBe(true)
  })

  test('with a member missing, starts ballots only at the deadline after reaching a quorum', () => {
    const alone = new RestartFixture(3)
    alone.now += 50_000
    alone.drain()
    const beginMs = alone.now
    while (alone.now < beginMs + options.restartDeadlineMs) {
      alone.returned(successorOf(alone.others[0]!))
      expect(alone.drain().some(({ kind }) => kind === 'persist')).toBe(false)
      alone.now += 500
    }
    alone.returned(successorOf(alone.others[0]!))
    expect(alone.begins()).toBe(true)
  })

  test('never starts a ballot without a majority', () => {
    const alone = new RestartFixture(5)
    for (let i = 0; i < 60; i++) {
      alone.now += 1000
      alone.present(alone.others[0]!)
      expect(kinds(alone.durably()).every(kind => kind === 'returned')).toBe(true)
    }
  })

  test('stops counting a process that falls silent', () => {
    const alone = new RestartFixture(3)
    alone.returned(successorOf(alone.others[0]!))
    alone.now += 60_000
    alone.present(alone.others[1]!)
    alone.now += 1000
    expect(alone.restart.progress(alone.now)).toContain('1 are alive and 1 have restarted')
  })

  test('counts a process only after it responds at its advertised address', () => {
    const alone = new RestartFixture(3)
    alone.drain()
    const [first, second] = alone.others.map(member => successorOf(member, 2, `new-${member.address}`))
    for (const { address } of alone.others) alone.restart.guard.link(alone.now, { kind: 'refused', address })
    alone.returned(first!, { answer: false, others: [second!] })
    const asked = alone.drain()
    expect(asked.flatMap(effect => (effect.kind === 'send' ? [effect.to] : []))).toEqual([
      first!.address,
      second!.address
    ])
    expect(alone.restart.progress(alone.now)).toContain('1 have restarted')
    alone.returned(first!)
    alone.returned(second!)
    expect(alone.begins()).toBe(true)
  })

  test('rule R3: refuses a disk copy with the same incarnation, and lets a higher incarnation replace a lower', () => {
    const alone = new RestartFixture(3)
    alone.drain()
    const [first] = alone.others
    alone.returned(successorOf(first!, 3), { answer: false })
    alone.drain()
    alone.returned({ ...successorOf(first!, 3), id: 'a copy' as MemberId }, { answer: false })
    expect(messages(alone.drain())).toMatchObject([{ kind: 'join-refused', retry: false, spent: true }])
    alone.returned(successorOf(first!, 1), { answer: false })
    expect(messages(alone.drain())).toMatchObject([{ kind: 'join-refused' }])
    alone.returned(successorOf(first!, 4), { answer: false })
    expect(messages(alone.drain()).map(({ kind }) => kind)).toEqual(['returned', 'returned'])
  })

  test('ignores other clusters, and fails on a different configuration for the same epoch', () => {
    const alone = new RestartFixture(3)
    alone.drain()
    alone.returned(successorOf(alone.others[0]!), {
      position: { ...positionOf(alone.configuration), clusterId: 'other' as never },
      answer: false
    })
    expect(alone.drain()).toEqual([])
    alone.returned(successorOf(alone.others[0]!), {
      position: { ...positionOf(alone.configuration), configurationId: 'fork' as never }
    })
    expect(alone.failures).toMatchObject([{ code: 'MEMBERSHIP_CONFLICT' }])
  })

  test('redirects joiners, sends members the configuration, and tells bootstrap checks that the cluster exists', () => {
    const alone = new RestartFixture(3)
    alone.drain()
    const ask = {
      kind: 'join-ask',
      protocol: WIRE_VERSIONS.membership,
      clusterName: 'test',
      clusterId: NOWHERE.clusterId,
      settings: {},
      member: makeMember('stranger'),
      founding: false
    } as const
    const answer = (change: object): MembershipMessage | undefined => {
      alone.restart.asked(peerOf('x:1'), { ...ask, ...change })
      return messages(alone.drain())[0]
    }
    expect(answer({})).toMatchObject({ kind: 'join-redirect' })
    expect(answer({ founding: true })).toMatchObject({ kind: 'join-observers', observers: [] })
    // One restarted without this configuration on its disk, and the other does not know that it is a member.
    expect(answer({ member: successorOf(alone.others[0]!) })).toMatchObject({ kind: 'snapshot' })
    expect(answer({ member: alone.others[0]! })).toMatchObject({ kind: 'snapshot' })
    expect(answer({ member: alone.others[0]!, clusterName: 'other' })).toMatchObject({ kind: 'join-redirect' })
  })
})

describe('acting for the former member', () => {
  const size = 3
  const configuration = makeConfiguration(size)
  const cut = normalizeCut([makeMember('joiner')], [])
  const acceptor: ConsensusRecord = {
    configurationId: configuration.id,
    epoch: configuration.epoch,
    promised: { round: 4, member: 2 },
    vote: null,
    accepted: { ballot: { round: 3, member: 1 }, cut }
  }
  const prepare = (alone: RestartFixture, round: number): void => {
    const from = alone.others[0]!
    alone.hear(from, {
      kind: 'consensus',
      sender: { id: from.id, address: from.address },
      position: positionOf(configuration),
      message: {
        kind: 'prepare',
        configurationId: configuration.id,
        epoch: configuration.epoch,
        ballot: { round, member: 1 }
      }
    })
  }

  test('keeps and reports what it promised and accepted before the crash', () => {
    const alone = new RestartFixture(size, { configuration, acceptor })
    alone.durably()
    prepare(alone, 4)
    expect(messages(alone.durably())).toMatchObject([
      { kind: 'consensus', sender: { id: alone.former.id }, message: { kind: 'reject', promised: { round: 4 } } }
    ])
    prepare(alone, 5)
    expect(messages(alone.durably())).toMatchObject([
      { message: { kind: 'promise', accepted: { ballot: { round: 3 }, digest: cutDigest(cut) } } }
    ])
  })

  test('persists a promise before sending it', () => {
    const alone = new RestartFixture(size, { configuration })
    alone.durably()
    prepare(alone, 1)
    const [persist, ...rest] = alone.drain()
    expect(persist).toMatchObject({ kind: 'persist' })
    expect(rest).toEqual([])
    alone.restart.persisted(alone.now, persist?.kind === 'persist' ? persist.token : 0)
    expect(kinds(alone.drain())).toEqual(['promise'])
  })

  test('chooses a previously accepted value again, and continues in the resulting configuration', () => {
    const single = makeConfiguration(1, 'single')
    const voted = new RestartFixture(1, {
      configuration: single,
      acceptor: {
        configurationId: single.id,
        epoch: single.epoch,
        promised: { round: 0, member: 0 },
        vote: cut,
        accepted: null
      }
    })
    const effects = voted.durably()
    const next = nextConfiguration(single, cut)
    const stored = effects.flatMap(effect =>
      effect.kind === 'persist' && effect.record.kind === 'configuration' ? [effect.record.configuration.id] : []
    )
    // The configuration now has two members, so this process alone is not a majority.
    expect(stored).toEqual([next.id])
    expect(voted.admitted).toEqual([])
    expect(voted.restart.progress(voted.now)).toContain(`of the 2 members of epoch ${next.epoch}`)
  })

  test('prefers the replacement cut to a vote that cannot have been chosen', () => {
    const voted = {
      configurationId: configuration.id,
      epoch: configuration.epoch,
      promised: { round: 0, member: 0 },
      vote: cut,
      accepted: null
    }
    const alone = new RestartFixture(size, { configuration, acceptor: voted })
    const [first, second] = alone.others as [Member, Member]
    alone.durably()
    alone.returned(successorOf(first))
    alone.returned(successorOf(second))
    const told: ConsensusMessage[] = []
    const take = (): void => {
      for (const message of messages(alone.durably())) if (message.kind === 'consensus') told.push(message.message)
    }
    for (const endMs = alone.now + 10 * options.recoveryRankDelayMs; alone.now < endMs; alone.now += 10) take()
    const prepare = told.findLast(({ kind }) => kind === 'prepare') as ConsensusMessage & { kind: 'prepare' }
    alone.hear(first, {
      kind: 'consensus',
      sender: { id: first.id, address: first.address },
      position: positionOf(configuration),
      message: {
        kind: 'promise',
        configurationId: configuration.id,
        epoch: configuration.epoch,
        ballot: prepare.ballot,
        vote: null,
        accepted: null
      }
    })
    take()
    const back = [alone.self, successorOf(first), successorOf(second)]
    const replacement = normalizeCut(
      back,
      configuration.members.map(({ id }) => id)
    )
    expect(told).toContainEqual(expect.objectContaining({ kind: 'accept', digest: cutDigest(replacement) }))
    expect(told).not.toContainEqual(expect.objectContaining({ kind: 'accept', digest: cutDigest(cut) }))
  })

  test('replaces a sole former member without messages or a fast vote', () => {
    const alone = new RestartFixture(1)
    const effects = alone.durably()
    expect(kinds(effects).filter(kind => kind !== 'returned')).toEqual([])
    for (const effect of effects)
      if (effect.kind === 'persist' && effect.record.kind === 'acceptor') expect(effect.record.record.vote).toBeNull()
    const expected = nextConfiguration(alone.configuration, normalizeCut([alone.self], [alone.former.id]))
    expect(alone.admitted).toMatchObject([
      [{ id: expected.id, epoch: alone.configuration.epoch + 1 }, { ballot: { round: 1 } }]
    ])
  })
})

describe('the highest configuration wins', () => {
  const later = (alone: RestartFixture, joins: readonly Member[], removals: readonly Member[]): Configuration =>
    nextConfiguration(
      alone.configuration,
      normalizeCut(
        joins,
        removals.map(({ id }) => id)
      )
    )

  test('sends the configuration to a process that is behind, and requests it from one that is ahead', () => {
    const alone = new RestartFixture(3)
    alone.drain()
    const other = successorOf(alone.others[0]!)
    alone.returned(other, {
      position: { ...positionOf(alone.configuration), epoch: 3, configurationId: 'older' as never },
      answer: false
    })
    expect(kinds(alone.drain())).toEqual(['snapshot'])
    alone.returned(other, {
      position: { ...positionOf(alone.configuration), epoch: 99, configurationId: 'newer' as never }
    })
    expect(alone.drain()).toMatchObject([{ kind: 'send', to: other.address, message: { kind: 'returned' } }])
  })

  test('persists a later configuration before using it', () => {
    const alone = new RestartFixture(3)
    alone.drain()
    const next = later(alone, [], [alone.others[1]!])
    alone.restart.adopt(alone.now, next, undefined)
    const [persist, ...rest] = alone.drain()
    expect(persist).toMatchObject({
      kind: 'persist',
      record: { kind: 'configuration', configuration: { id: next.id } }
    })
    expect(rest).toEqual([])
    alone.restart.persisted(alone.now, persist?.kind === 'persist' ? persist.token : 0)
    expect(messages(alone.drain())).toMatchObject([
      { kind: 'returned', position: { epoch: next.epoch } },
      { kind: 'returned' }
    ])
  })

  test('ignores an earlier or equal configuration, whose promises are no longer stored', () => {
    const alone = new RestartFixture(3)
    alone.durably()
    alone.restart.adopt(alone.now, alone.configuration, undefined)
    alone.restart.adopt(alone.now, { ...later(alone, [], [alone.others[1]!]), epoch: 2 }, undefined)
    expect(alone.drain()).toEqual([])
  })

  test('completes if it contains this process, only joins if it lacks the store, and fails if it has a later incarnation', () => {
    const admitted = new RestartFixture(3)
    admitted.restart.adopt(admitted.now, later(admitted, [admitted.self], [admitted.former]), undefined)
    expect(admitted.admitted).toHaveLength(1)
    const released = new RestartFixture(3)
    released.restart.adopt(released.now, later(released, [], [released.former]), undefined)
    // The configuration is durable before this process passes it on.
    expect(released.released).toEqual([])
    released.durably()
    expect(released.released).toEqual([released.configuration.epoch + 1])
    const outrun = new RestartFixture(3)
    outrun.restart.adopt(outrun.now, later(outrun, [successorOf(outrun.former, 9)], [outrun.former]), undefined)
    expect(outrun.failures).toMatchObject([{ code: 'MEMBERSHIP_JOIN_REFUSED' }])
  })

  test('applies a received decision with a valid quorum, and sends the stored decision on request', () => {
    const alone = new RestartFixture(3)
    alone.drain()
    const next = later(alone, [alone.self], [alone.former])
    const cut = normalizeCut([alone.self], [alone.former.id])
    const voters = alone.configuration.members.map(({ id }) => id)
    const decide = (count: number): DecisionRecord =>
      recordOf(alone.configuration, next, {
        cut,
        digest: cutDigest(cut),
        ballot: { round: 1, member: 0 },
        voters: voters.slice(0, count),
        fast: false
      })
    const from = alone.others[0]!
    const tell = (record: DecisionRecord): void => {
      alone.hear(from, {
        kind: 'decisions',
        sender: { id: from.id, address: from.address },
        position: positionOf(next),
        decisions: [record]
      })
    }
    tell(decide(1))
    expect(alone.admitted).toEqual([])
    tell(decide(2))
    expect(alone.admitted).toEqual([[next, decide(2)]])

    const origin = recordOf(makeConfiguration(4), alone.configuration, {
      cut,
      digest: cutDigest(cut),
      ballot: { round: 0, member: 0 },
      voters,
      fast: true
    })
    const teller = new RestartFixture(3, { configuration: alone.configuration, origin })
    teller.drain()
    const behind = {
      clusterId: alone.configuration.clusterId,
      epoch: alone.configuration.epoch - 1,
      configurationId: origin.previousId
    }
    teller.hear(from, {
      kind: 'fetch-decisions',
      sender: { id: from.id, address: from.address },
      position: behind,
      gap: false
    })
    expect(messages(teller.drain())).toMatchObject([{ kind: 'decisions', decisions: [origin] }])
    teller.hear(from, {
      kind: 'fetch-decisions',
      sender: { id: from.id, address: from.address },
      position: { ...behind, epoch: 1 },
      gap: true
    })
    expect(messages(teller.drain())).toMatchObject([{ kind: 'decisions' }])
    const gap = new RestartFixture(3)
    gap.drain()
    gap.hear(from, {
      kind: 'fetch-decisions',
      sender: { id: from.id, address: from.address },
      position: behind,
      gap: true
    })
    expect(messages(gap.drain())).toEqual([encodeConfigurationSnapshot(gap.configuration, undefined, undefined)])
  })
})

describe('a process that learns of its former member from others', () => {
  const configuration = makeConfiguration(3)
  const self = successorOf(configuration.members[0]!)

  /** The records that it persists when it receives the configuration while joining. */
  function stores(storedEpoch: number | undefined, joiner = self): Configuration[] {
    const core = new MembershipMachine<undefined>({
      self: joiner,
      options,
      fold: undefined,
      detector: windowedPing,
      broadcaster: gossip,
      storedEpoch
    })
    core.apply(0, { kind: 'join', clusterId: undefined, seeds: [], timeoutMs: 60_000 })
    const effects = core.apply(1, {
      kind: 'message',
      peer: peerOf('x:1'),
      message: encodeConfigurationSnapshot(configuration, undefined, undefined)
    })
    return effects.flatMap(effect =>
      effect.kind === 'persist' && effect.record.kind === 'configuration' ? [effect.record.configuration] : []
    )
  }

  test('persists the configuration and acts in it, since it cannot have voted there before', () => {
    expect(stores(0)).toEqual([configuration])
    expect(stores(configuration.epoch - 1)).toEqual([configuration])
  })

  test("does not if its disk is further ahead, it has no disk, or it has the member's incarnation", () => {
    expect(stores(configuration.epoch)).toEqual([])
    expect(stores(configuration.epoch + 3)).toEqual([])
    expect(stores(undefined)).toEqual([])
    expect(stores(0, { ...self, incarnation: 1 })).toEqual([])
  })
})

describe('successors', () => {
  const configuration = makeConfiguration(4)
  const [a, b, c, d] = configuration.members as [Member, Member, Member, Member]
  const cutOf = (
    back: readonly [Member, Member][],
    gone: readonly Member[] = []
  ): { joins: string[]; removals: string[] } | undefined => {
    const returned = new Map(back.map(([former, member]) => [former.id, member]))
    const cut = new Successors(configuration).replacement(returned, id => gone.some(member => member.id === id))
    return cut === undefined ? undefined : { joins: cut.joins.map(({ id }) => id), removals: [...cut.removals] }
  }
  const sorted = (members: readonly Member[]): string[] => members.map(({ id }) => id).sort()

  test('replace their former members at any address, even if addresses were swapped', () => {
    const [x, y, z] = [successorOf(a, 2, b.address), successorOf(b, 2, a.address), successorOf(c, 2, 'new:7000')]
    expect(
      cutOf([
        [a, x],
        [b, y],
        [c, z]
      ])
    ).toEqual({ joins: sorted([x, y, z]), removals: sorted([a, b, c]) })
  })

  test('displace an absent member from its address, but wait for a present member', () => {
    const [x, y] = [successorOf(a, 2, d.address), successorOf(b)]
    expect(
      cutOf(
        [
          [a, x],
          [b, y]
        ],
        [d]
      )
    ).toEqual({ joins: sorted([x, y]), removals: sorted([a, b, d]) })
    expect(
      cutOf([
        [a, x],
        [b, y]
      ])
    ).toEqual({ joins: sorted([y]), removals: sorted([b]) })
  })

  test('produce no cut if there is nothing to replace', () => {
    expect(cutOf([])).toBeUndefined()
    expect(cutOf([[a, successorOf(a, 2, d.address)]])).toBeUndefined()
  })

  test('end the live status of their former member', () => {
    const roster = new Successors(configuration)
    roster.alive(10, a.id)
    expect(roster.livingSince(0)).toEqual(new Set([a.id]))
    expect(roster.add(successorOf(a, 1))).toBe('refused')
    expect(roster.add(makeMember('stranger'))).toBe('refused')
    expect(roster.add(successorOf(a))).toBe('new')
    expect(roster.add(successorOf(a))).toBe('known')
    roster.alive(20, a.id)
    expect(roster.livingSince(0)).toEqual(new Set())
    expect(roster.addressOf(a.id)).toBe(successorOf(a).address)
  })
})

describe('in a larger cluster', () => {
  /** The addresses that were asked for a full response. */
  const askedInFull = (effects: readonly MembershipEffect<undefined>[]): string[] =>
    effects.flatMap(effect =>
      effect.kind === 'send' && effect.message.kind === 'returned' && effect.message.brief !== true ? [effect.to] : []
    )

  test('requests a later configuration from one process at a time, and from each in turn', () => {
    const alone = new RestartFixture(8)
    const later = nextConfiguration(alone.configuration, normalizeCut([makeMember('joiner')], []))
    const asked = askedInFull(alone.drain())
    for (; alone.now < 90_000; alone.now += 100) {
      for (const member of alone.others) alone.present(member, later)
      asked.push(...askedInFull(alone.drain()))
      if (alone.now < 3000) expect(asked.length).toBeLessThanOrEqual(3)
    }
    const addresses = alone.others.map(({ address }) => address)
    expect(asked.slice(0, 14)).toEqual([...addresses, ...addresses])
  })

  test('exchanges lists with three processes per turn, and with each in turn', () => {
    const alone = new RestartFixture(12)
    const asked: string[] = []
    for (let turn = 0; turn < 10; turn++) {
      alone.now += 2 * options.joinRetryMaxMs
      alone.drain()
      for (const member of alone.others) alone.present(member)
      const now = askedInFull(alone.drain())
      expect(now.length).toBeLessThanOrEqual(3)
      asked.push(...now)
    }
    const addresses = alone.others.map(({ address }) => address)
    expect(asked.slice(0, 22)).toEqual([...addresses, ...addresses])
  })

  test('contacts all members within its first turn, as restarted processes respond', () => {
    const alone = new RestartFixture(200)
    const contacted = new Set<string>()
    for (let sent = alone.drain(); sent.length > 0; sent = alone.drain()) {
      for (const effect of sent) {
        if (effect.kind !== 'send' || contacted.has(effect.to)) continue
        contacted.add(effect.to)
        const member = alone.others.find(({ address }) => address === effect.to)
        if (member !== undefined) alone.returned(successorOf(member))
      }
    }
    expect(alone.restart.presentCount(alone.now)).toBe(200)
  })

  test('responds to a brief announcement from an earlier configuration with its position only', () => {
    const alone = new RestartFixture(8)
    alone.drain()
    const position = positionOf(alone.configuration)
    alone.returned(successorOf(alone.others[0]!), {
      position: { ...position, epoch: 3, configurationId: 'older' as never },
      brief: true
    })
    expect(messages(alone.drain())).toMatchObject([{ kind: 'decisions', position, decisions: [] }])
  })
})
