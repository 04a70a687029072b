/**
 * Consensus, rule by rule (Rapid, ATC '18, section 4.3): safe recovery (M1), prompt recovery (M2), exact votes and
 * values (M3), and durability (M4).
 *
 * Mutations caught: the lowest ballot is picked instead of the highest; a coordinator sends prepare before persisting
 * its promise; messages are sent before their record is durable; the votes of failed members are awaited; a member can
 * vote twice.
 */
import { describe, expect, it } from 'vitest'
import {
  type ConsensusMessage,
  type ConsensusRecord,
  FAST_BALLOT,
  validateConsensusRecord
} from '../../../../membership/protocol/consensus-messages.ts'
import { createBitmap, setBit, type Bitmap } from '../../../../membership/model/bitmap.ts'
import {
  cutDigest,
  normalizeCut,
  type Configuration,
  type Cut,
  type CutDigest,
  type MemberId
} from '../../../../membership/model/configuration.ts'
import { Electorate } from '../../../../membership/model/voters.ts'
import { Consensus } from '../../../../membership/consensus/consensus.ts'
import { checkDecision, type Decision } from '../../../../membership/consensus/decision.ts'
import type { ConsensusEffect, ConsensusInput } from '../../../../membership/consensus/effects.ts'
import { CoordinatedBallot } from '../../../../membership/consensus/coordinated-ballot.ts'
import {
  CONSENSUS_DEFAULTS,
  ConsensusSchedule,
  type ConsensusOptions
} from '../../../../membership/consensus/schedule.ts'
import { makeRandom } from '../random.ts'
import { CALM, Network, validateConsensusMessage } from './consensus-network.ts'
import { makeConfiguration, makeMember } from '../../../../store/testing/plugins/members.ts'

const cutOf = (...names: string[]): Cut =>
  normalizeCut(
    names.map(name => makeMember(name)),
    []
  )
const X = cutOf('x')
const Y = cutOf('y')
const LARGE = cutOf(...Array.from({ length: 40 }, (_, i) => `joiner-${i}`))
const invalid = expect.objectContaining({ code: 'MEMBERSHIP_INVALID_MESSAGE' }) as Error
const conflict = expect.objectContaining({ code: 'MEMBERSHIP_CONFLICT' }) as Error

function bitmapOf(size: number, ...members: number[]): Bitmap {
  const bitmap = createBitmap(size)
  for (const member of members) setBit(bitmap, member)
  return bitmap
}

/** One member. The test plays all others. */
class SingleMember {
  readonly configuration: Configuration
  readonly core: Consensus
  readonly header: { configurationId: Configuration['id']; epoch: number }
  now = 0

  constructor(size: number, self: number, durable?: ConsensusRecord, options?: ConsensusOptions, isFormer = false) {
    this.configuration = makeConfiguration(size)
    this.header = { configurationId: this.configuration.id, epoch: this.configuration.epoch }
    const { configuration } = this
    this.core = new Consensus(
      { configuration, self: this.id(self), isFormer, ...(durable === undefined ? {} : { durable }) },
      options
    )
  }

  id(index: number): MemberId {
    return this.configuration.members[index]!.id
  }

  apply(input: ConsensusInput): ConsensusEffect[] {
    return this.core.apply(this.now, input)
  }

  /** Applies an input, and immediately reports each record as durable. */
  durably(input: ConsensusInput): ConsensusEffect[] {
    const effects = this.apply(input)
    for (const effect of effects)
      if (effect.kind === 'persist') effects.push(...this.apply({ kind: 'persisted', token: effect.token }))
    return effects
  }

  hear(from: number, message: ConsensusMessage): ConsensusEffect[] {
    return this.durably({ kind: 'message', from: this.id(from), message })
  }

  votes(digest: CutDigest, voters: readonly number[], cut?: Cut): ConsensusMessage {
    const bitmap = bitmapOf(this.configuration.members.length, ...voters)
    return { kind: 'votes', ...this.header, proposals: [{ digest, bitmap, ...(cut === undefined ? {} : { cut }) }] }
  }
}

const sent = (effects: readonly ConsensusEffect[]): ConsensusMessage[] =>
  effects.flatMap(effect => (effect.kind === 'send' || effect.kind === 'broadcast' ? effect.message : []))
const kindsOf = (effects: readonly ConsensusEffect[]): string[] => sent(effects).map(({ kind }) => kind)
const decisionOf = (effects: readonly ConsensusEffect[]): Decision | undefined =>
  effects.find(effect => effect.kind === 'decide')?.decision

describe('section 4.3: the fast round', () => {
  it('f identical votes decide without a leader, in one message delay', () => {
    for (const [size, fast] of [
      [1, 1],
      [2, 2],
      [3, 3],
      [4, 3],
      [5, 4],
      [10, 8]
    ] as const) {
      const network = new Network(makeConfiguration(size), makeRandom(1))
      for (let i = 0; i < fast; i++) network.propose(i, X)
      network.run(1.5)
      for (let i = 0; i < size; i++)
        expect(network.decisionOf(i)).toMatchObject({ digest: cutDigest(X), fast: true, ballot: FAST_BALLOT })
      expect(network.decisionOf(0)!.voters.length).toBeGreaterThanOrEqual(fast)
      expect([...network.delivered.keys()]).toEqual(size === 1 ? [] : ['votes'])
    }
  })

  it('f - 1 votes decide nothing', () => {
    const alone = new SingleMember(10, 0)
    expect(decisionOf(alone.hear(1, alone.votes(cutDigest(X), [1, 2, 3, 4, 5, 6, 7], X)))).toBeUndefined()
    expect(decisionOf(alone.hear(2, alone.votes(cutDigest(X), [8])))).toMatchObject({
      voters: [1, 2, 3, 4, 5, 6, 7, 8].map(i => alone.id(i))
    })
  })

  it('a vote counts once, however and however often it arrives', () => {
    const alone = new SingleMember(4, 0)
    for (let i = 0; i < 5; i++) expect(decisionOf(alone.hear(1, alone.votes(cutDigest(X), [1, 2], X)))).toBeUndefined()
    expect(decisionOf(alone.durably({ kind: 'propose', cut: X }))).toMatchObject({ fast: true })
  })

  it('no effect follows a decision', () => {
    const alone = new SingleMember(1, 0)
    const effects = alone.durably({ kind: 'propose', cut: X })
    expect(effects.at(-1)!.kind).toBe('decide')
    expect(alone.apply({ kind: 'timer' })).toEqual([])
    expect(alone.core.decision).toEqual(decisionOf(effects))
  })
})

describe('M1: recovery', () => {
  type Promised = readonly [vote: CutDigest | null, accepted: [number, CutDigest] | null]
  const ballotWith = (size: number, promises: readonly Promised[]): CoordinatedBallot => {
    const ballot = new CoordinatedBallot({ round: 9, member: 0 }, Electorate.of(makeConfiguration(size)))
    promises.forEach(([vote, accepted], member) => {
      ballot.addPromise(member, {
        vote,
        accepted: accepted === null ? null : { ballot: { round: accepted[0], member: 1 }, digest: accepted[1] }
      })
    })
    return ballot
  }
  const [a, b, c] = ['a', 'b', 'c'] as CutDigest[]

  it('picks the value of the highest classic ballot, regardless of votes', () => {
    expect(
      ballotWith(5, [
        [a!, [1, b!]],
        [a!, [3, c!]],
        [a!, [2, a!]]
      ]).possiblyChosen()
    ).toBe(c)
  })

  it('otherwise picks the value that may have had f fast votes', () => {
    expect(
      ballotWith(5, [
        [a!, null],
        [b!, null],
        [b!, null]
      ]).possiblyChosen()
    ).toBe(b)
    expect(
      ballotWith(7, [
        [a!, null],
        [b!, null],
        [b!, null],
        [b!, null]
      ]).possiblyChosen()
    ).toBe(b)
    expect(ballotWith(1, [[a!, null]]).possiblyChosen()).toBe(a)
  })

  it('rules a value out with one vote fewer, or one more promise without it', () => {
    expect(
      ballotWith(5, [
        [b!, null],
        [null, null],
        [null, null]
      ]).possiblyChosen()
    ).toBeUndefined()
    expect(
      ballotWith(5, [
        [b!, null],
        [b!, null],
        [null, null],
        [null, null]
      ]).possiblyChosen()
    ).toBeUndefined()
    expect(
      ballotWith(7, [
        [b!, null],
        [b!, null],
        [null, null],
        [null, null]
      ]).possiblyChosen()
    ).toBeUndefined()
    expect(
      ballotWith(3, [
        [b!, null],
        [null, null]
      ]).possiblyChosen()
    ).toBeUndefined()
  })

  it('otherwise picks the value with the most votes, breaking ties by digest, or any value', () => {
    const split = ballotWith(9, [
      [c!, null],
      [b!, null],
      [b!, null],
      [a!, null],
      [a!, null]
    ])
    expect([split.possiblyChosen(), split.mostVoted()]).toEqual([undefined, a])
    expect(
      ballotWith(5, [
        [null, null],
        [null, null],
        [null, null]
      ]).mostVoted()
    ).toBeUndefined()
  })

  it('a member does not vote after it has promised', () => {
    const alone = new SingleMember(5, 0)
    expect(sent(alone.hear(1, { kind: 'prepare', ...alone.header, ballot: { round: 1, member: 1 } }))).toMatchObject([
      { kind: 'promise', vote: null, accepted: null }
    ])
    expect(kindsOf(alone.durably({ kind: 'propose', cut: X }))).not.toContain('votes')
    expect(alone.core.hasVoted).toBe(false)
  })

  it('a request below the promise is rejected with the higher ballot', () => {
    const alone = new SingleMember(5, 0)
    alone.hear(2, { kind: 'prepare', ...alone.header, ballot: { round: 2, member: 2 } })
    const low = { round: 2, member: 1 }
    const refusal = [{ kind: 'reject', ballot: low, promised: { round: 2, member: 2 } }]
    expect(sent(alone.hear(1, { kind: 'prepare', ...alone.header, ballot: low }))).toMatchObject(refusal)
    expect(
      sent(alone.hear(1, { kind: 'accept', ...alone.header, ballot: low, digest: cutDigest(X), cut: X }))
    ).toMatchObject(refusal)
  })

  it('after a split vote, all members decide one of the proposals', () => {
    for (let seed = 1; seed <= 20; seed++) {
      const network = new Network(makeConfiguration(5), makeRandom(seed))
      for (let i = 0; i < 5; i++) network.propose(i, i % 2 === 0 ? X : Y)
      network.run(1000)
      for (let i = 0; i < 5; i++) expect(network.decisionOf(i)).toMatchObject({ digest: cutDigest(X), fast: false })
    }
  })
})

describe('M2: the order and timing of coordinators', () => {
  it.each([6, 8])('of %i voters, those that reach no majority do not starve the only one that does', size => {
    const live = size / 2 + 1
    for (let seed = 1; seed <= 20; seed++) {
      const network = new Network(makeConfiguration(size), makeRandom(seed), { ...CALM, delayMaxMs: 5, diskMaxMs: 5 })
      const hub = seed % live
      for (let i = live; i < size; i++) network.crash(i)
      for (let from = 0; from < live; from++)
        for (let to = 0; to < live; to++) network.setLink(from, to, from === hub || to === hub)
      for (let i = 0; i < live; i++) network.propose(i, X)
      network.run(5000)
      expect(network.decisionOf(hub), `seed ${seed}`).toBeDefined()
    }
  })

  it('recovery starts immediately when too many are dead for the fast round, as with 1 of 3 or 2 of 5', () => {
    for (const [size, dead] of [
      [3, [2]],
      [5, [3, 4]],
      [9, [5, 6, 7, 8]]
    ] as const) {
      const network = new Network(makeConfiguration(size), makeRandom(1))
      for (const i of dead) network.crash(i)
      for (let i = 0; i < size - dead.length; i++) network.suspect(i, dead)
      for (let i = 0; i < size - dead.length; i++) network.propose(i, X)
      network.run(6)
      for (let i = 0; i < size - dead.length; i++)
        expect(network.decisionOf(i)).toMatchObject({ fast: false, digest: cutDigest(X) })
    }
  })

  it('recovery waits for T when no member is suspected', () => {
    const alone = new SingleMember(3, 0)
    const times: number[] = []
    for (let effects = alone.durably({ kind: 'propose', cut: X }); times.length < 20;) {
      const timer = effects.findLast(effect => effect.kind === 'timer')
      if (kindsOf(effects).includes('prepare')) break
      expect(timer).toBeDefined()
      times.push((alone.now = timer!.atMs))
      effects = alone.durably({ kind: 'timer' })
    }
    expect(alone.now).toBeGreaterThanOrEqual(CONSENSUS_DEFAULTS.recoveryTimeoutMs)
    expect(alone.now).toBeLessThanOrEqual(CONSENSUS_DEFAULTS.recoveryTimeoutMs + 2 * CONSENSUS_DEFAULTS.rankDelayMs)
  })

  it('ranks are a permutation, different in each configuration, with the dead last', () => {
    for (const size of [1, 2, 5, 20]) {
      const configuration = makeConfiguration(size)
      const dead = new Set(size > 2 ? [0, 1] : [])
      const starts = configuration.members.map((_, self) => {
        const schedule = new ConsensusSchedule(configuration, self, {
          ...CONSENSUS_DEFAULTS,
          rankDelayMs: 1,
          recoveryTimeoutMs: 1
        })
        schedule.rank(dead)
        schedule.activate(0)
        schedule.update(0, false)
        return Array.from({ length: size }, (_, now) => now).find(now => schedule.mayStart(now))!
      })
      expect([...starts].sort((x, y) => x - y)).toEqual(Array.from({ length: size }, (_, i) => i))
      for (const member of dead) expect(starts[member]).toBeGreaterThanOrEqual(size - dead.size)
    }
  })

  it('a dead coordinator blocks no member, even if it died between the phases', () => {
    for (let victim = 0; victim < 5; victim++) {
      for (let atMs = 0; atMs < 8; atMs += 0.5) {
        const network = new Network(makeConfiguration(5), makeRandom(victim), {
          loss: 0,
          duplication: 0,
          delayMaxMs: 2,
          diskMaxMs: 1
        })
        for (let i = 0; i < 5; i++) network.propose(i, i % 2 === 0 ? X : Y)
        network.at(atMs, () => network.crash(victim))
        network.run(3000)
        for (let i = 0; i < 5; i++) if (i !== victim) expect(network.decisionOf(i)).toBeDefined()
      }
    }
  })

  it('undecided members retransmit with backoff, to at most ten others', () => {
    const alone = new SingleMember(100, 0)
    alone.durably({ kind: 'propose', cut: X })
    const repeats: number[] = []
    for (let timers = 0; timers < 40; timers++) {
      const effects = alone.durably({ kind: 'timer' })
      const votes = effects.filter(effect => effect.kind === 'send' && effect.message.kind === 'votes')
      if (votes.length > 0) repeats.push(alone.now)
      expect(votes.length).toBeLessThanOrEqual(10)
      alone.now += 100
    }
    expect(repeats.length).toBeGreaterThan(2)
    expect(repeats.length).toBeLessThan(8)
  })
})

describe('M3: votes and values', () => {
  it('a member fetches a missing cut before deciding, trying one voter after another', () => {
    const alone = new SingleMember(4, 0)
    const effects = alone.hear(1, alone.votes(cutDigest(LARGE), [1, 2, 3]))
    expect(decisionOf(effects)).toBeUndefined()
    expect(effects.filter(effect => effect.kind === 'send')).toMatchObject([
      { to: alone.id(1), message: { kind: 'fetch', digest: cutDigest(LARGE) } }
    ])
    alone.now = 300
    expect(alone.durably({ kind: 'timer' })).toContainEqual(
      expect.objectContaining({ to: alone.id(2), message: expect.objectContaining({ kind: 'fetch' }) })
    )
    expect(
      decisionOf(alone.hear(2, { kind: 'value', ...alone.header, digest: cutDigest(LARGE), cut: LARGE }))
    ).toMatchObject({ cut: LARGE })
  })

  it('a member does not accept a digest without its cut', () => {
    const alone = new SingleMember(3, 0)
    const ballot = { round: 1, member: 1 }
    expect(kindsOf(alone.hear(1, { kind: 'accept', ...alone.header, ballot, digest: cutDigest(LARGE) }))).toEqual([
      'fetch'
    ])
    const effects = alone.hear(1, { kind: 'value', ...alone.header, digest: cutDigest(LARGE), cut: LARGE })
    expect(sent(effects)).toMatchObject([{ kind: 'accepted', ballot, digest: cutDigest(LARGE) }])
  })

  it('a large cut is sent only on request', () => {
    const network = new Network(makeConfiguration(8), makeRandom(1))
    for (let i = 0; i < 7; i++) network.propose(i, LARGE)
    network.run(100)
    expect(network.decisionOf(7)).toMatchObject({ cut: LARGE })
    expect(network.delivered.get('fetch')).toBe(1)
  })

  it('a second proposal is ignored', () => {
    const alone = new SingleMember(5, 0)
    alone.durably({ kind: 'propose', cut: X })
    expect(alone.durably({ kind: 'propose', cut: Y })).toEqual([])
    expect(alone.core.votes()).toEqual([{ digest: cutDigest(X), voters: [alone.id(0)] }])
  })

  it('a vote for two cuts is a conflict, and so are two values in one ballot', () => {
    const alone = new SingleMember(5, 0)
    alone.hear(1, alone.votes(cutDigest(X), [1, 2], X))
    expect(() => alone.hear(3, alone.votes(cutDigest(Y), [2, 3], Y))).toThrow(conflict)
    const other = new SingleMember(5, 0)
    const accepted = {
      kind: 'accepted',
      ...other.header,
      ballot: { round: 1, member: 1 },
      bitmap: bitmapOf(5, 1)
    } as const
    other.hear(1, { ...accepted, digest: cutDigest(X) })
    expect(() => other.hear(1, { ...accepted, digest: cutDigest(Y) })).toThrow(conflict)
  })
})

describe('M4: durability', () => {
  it('votes, promises and acceptances are sent only once they are durable', () => {
    const alone = new SingleMember(3, 0)
    const ballot = { round: 1, member: 1 }
    const steps: ConsensusInput[] = [
      { kind: 'propose', cut: X },
      { kind: 'message', from: alone.id(1), message: { kind: 'prepare', ...alone.header, ballot } },
      {
        kind: 'message',
        from: alone.id(1),
        message: { kind: 'accept', ...alone.header, ballot, digest: cutDigest(Y), cut: Y }
      }
    ]
    const held = steps.map(step => {
      const effects = alone.apply(step)
      expect(sent(effects)).toEqual([])
      return effects.find(effect => effect.kind === 'persist')!
    })
    expect(held.map(({ record }) => [record.vote !== null, record.promised.round, record.accepted !== null])).toEqual([
      [true, 0, false],
      [true, 1, false],
      [true, 1, true]
    ])
    expect(held.map(({ token }) => kindsOf(alone.apply({ kind: 'persisted', token })))).toEqual([
      ['votes'],
      ['promise'],
      ['accepted']
    ])
  })

  it('a coordinator persists its promise before announcing the ballot, and uses a higher ballot after a restart', () => {
    const suspects: ConsensusInput = {
      kind: 'suspects',
      members: new Set([makeConfiguration(3).members[1]!.id, makeConfiguration(3).members[2]!.id])
    }
    const alone = new SingleMember(3, 0)
    alone.apply(suspects)
    const effects = alone.apply({ kind: 'propose', cut: X })
    expect(sent(effects)).toEqual([])
    const { record } = effects.find(effect => effect.kind === 'persist')!
    expect(record.promised).toEqual({ round: 1, member: 0 })
    const restarted = new SingleMember(3, 0, record)
    restarted.durably(suspects)
    expect(sent(restarted.durably({ kind: 'timer' }))).toContainEqual(
      expect.objectContaining({ kind: 'prepare', ballot: { round: 2, member: 0 } })
    )
  })

  it('a restarted process reports the same vote, promise and acceptance', () => {
    const record: ConsensusRecord = {
      ...new SingleMember(5, 0).header,
      promised: { round: 3, member: 2 },
      vote: X,
      accepted: { ballot: { round: 2, member: 1 }, cut: Y }
    }
    const alone = new SingleMember(5, 0, validateConsensusRecord(structuredClone(record)))
    expect(kindsOf(alone.durably({ kind: 'propose', cut: Y }))).toEqual([])
    const prepare = (round: number): ConsensusMessage[] =>
      sent(alone.hear(3, { kind: 'prepare', ...alone.header, ballot: { round, member: 3 } }))
    expect(prepare(2)).toMatchObject([{ kind: 'reject', promised: { round: 3, member: 2 } }])
    expect(prepare(4)).toMatchObject([
      { kind: 'promise', vote: cutDigest(X), accepted: { ballot: { round: 2, member: 1 }, digest: cutDigest(Y) } }
    ])
    expect(() => new SingleMember(4, 0, record)).toThrow(conflict)
  })
})

describe('invalid input', () => {
  const { header } = new SingleMember(5, 0)
  const member = makeMember('x')

  it.each<[string, (alone: SingleMember) => ConsensusMessage]>([
    [
      'a bitmap of the wrong length',
      alone => ({ kind: 'votes', ...alone.header, proposals: [{ digest: cutDigest(X), bitmap: bitmapOf(9, 1) }] })
    ],
    [
      'a bit beyond the last member',
      alone => ({ kind: 'votes', ...alone.header, proposals: [{ digest: cutDigest(X), bitmap: bitmapOf(8, 7) }] })
    ],
    ['bytes of another digest', alone => alone.votes(cutDigest(X), [1], Y)],
    [
      'a cut that removes strangers',
      alone => {
        const cut = normalizeCut([], [member.id])
        return alone.votes(cutDigest(cut), [1], cut)
      }
    ],
    ['a ballot of another member', alone => ({ kind: 'prepare', ...alone.header, ballot: { round: 1, member: 2 } })],
    [
      'a ballot of a non-member',
      alone => ({
        kind: 'accepted',
        ...alone.header,
        ballot: { round: 1, member: 5 },
        digest: cutDigest(X),
        bitmap: bitmapOf(5, 1)
      })
    ]
  ])('%s is refused', (_, messageOf) => {
    const alone = new SingleMember(5, 0)
    expect(() => alone.hear(1, messageOf(alone))).toThrow(invalid)
  })

  it('a message from a non-voter is rejected, and a message for another configuration is ignored', () => {
    const alone = new SingleMember(5, 0)
    expect(() => alone.apply({ kind: 'message', from: member.id, message: alone.votes(cutDigest(X), [1]) })).toThrow(
      invalid
    )
    expect(
      alone.apply({ kind: 'message', from: alone.id(1), message: new SingleMember(4, 0).votes(cutDigest(X), [1]) })
    ).toEqual([])
  })

  it.each([
    null,
    7,
    [],
    {},
    { kind: 'votes' },
    { kind: 'votes', ...header, proposals: [{ digest: 'd', bitmap: new Uint8Array(1) }] },
    {
      kind: 'votes',
      ...header,
      proposals: Array.from({ length: 65 }, () => ({ digest: 'd', bitmap: Uint8Array.of(1) }))
    },
    { kind: 'votes', ...header, proposals: [{ digest: 'd'.repeat(65), bitmap: Uint8Array.of(1) }] },
    { kind: 'prepare', ...header, ballot: { round: 0, member: 0 } },
    { kind: 'prepare', ...header, ballot: { round: 1.5, member: 0 } },
    { kind: 'prepare', ...header, ballot: { round: 2 ** 40, member: 0 } },
    { kind: 'promise', ...header, ballot: { round: 1, member: 0 } },
    { kind: 'value', ...header, digest: 'd', cut: { joins: [], removals: ['b', 'a'], updates: [] } },
    { kind: 'value', ...header, digest: 'd', cut: { joins: [], removals: [], updates: [] } },
    { kind: 'accept', ...header, ballot: { round: 1, member: 0 }, digest: '' },
    { kind: 'unknown', ...header }
  ])('rejects %j as a message', value => {
    expect(() => validateConsensusMessage(value)).toThrow(invalid)
  })

  it('real messages pass validation unchanged', () => {
    const alone = new SingleMember(5, 0)
    const messages = sent([
      ...alone.durably({ kind: 'suspects', members: new Set([alone.id(1), alone.id(2)]) }),
      ...alone.durably({ kind: 'propose', cut: X }),
      ...alone.hear(3, { kind: 'prepare', ...alone.header, ballot: { round: 5, member: 3 } }),
      ...alone.hear(3, { kind: 'accept', ...alone.header, ballot: { round: 5, member: 3 }, digest: cutDigest(X) }),
      ...alone.hear(4, { kind: 'prepare', ...alone.header, ballot: { round: 1, member: 4 } }),
      ...alone.hear(4, { kind: 'fetch', ...alone.header, digest: cutDigest(X) })
    ])
    expect(new Set(messages.map(({ kind }) => kind))).toEqual(
      new Set(['votes', 'promise', 'accepted', 'reject', 'value', 'prepare'])
    )
    for (const message of messages) expect(validateConsensusMessage(structuredClone(message))).toEqual(message)
  })
})

describe('M4: offered cuts', () => {
  const promise = (alone: SingleMember, from: number, vote: CutDigest | null, round = 1): ConsensusEffect[] =>
    alone.hear(from, { kind: 'promise', ...alone.header, ballot: { round, member: 0 }, vote, accepted: null })
  const wantedOf = (cut: Cut): object =>
    cut === X ? { kind: 'accept', digest: cutDigest(X) } : { kind: 'fetch', digest: cutDigest(cut) }

  it('an offer casts no vote and starts no ballot until recover', () => {
    const alone = new SingleMember(3, 0)
    expect(alone.durably({ kind: 'offer', cut: X })).toEqual([])
    alone.now += 60_000
    expect(alone.durably({ kind: 'timer' })).toEqual([])
    const { members } = alone.configuration
    alone.durably({ kind: 'suspects', members: new Set(members.slice(1).map(({ id }) => id)) })
    expect(sent(alone.durably({ kind: 'recover' }))).toContainEqual(expect.objectContaining({ kind: 'prepare' }))
    expect(alone.core.hasVoted).toBe(false)
  })

  it('a live member prefers a vote reported in a promise to the offer', () => {
    for (const vote of [null, cutDigest(Y)]) {
      const alone = new SingleMember(3, 0)
      alone.durably({ kind: 'offer', cut: X })
      alone.durably({ kind: 'suspects', members: new Set(alone.configuration.members.slice(1).map(({ id }) => id)) })
      alone.hear(2, { kind: 'prepare', ...alone.header, ballot: { round: 1, member: 2 } })
      alone.now += 60_000
      alone.durably({ kind: 'timer' })
      expect(sent(promise(alone, 1, vote, 2))).toContainEqual(expect.objectContaining(wantedOf(vote === null ? X : Y)))
    }
  })

  it('a former member prefers the offer to a vote, unless the vote may have been chosen', () => {
    for (const size of [3, 5]) {
      for (const votes of [0, 1, 2]) {
        const former = new SingleMember(size, 0, undefined, {}, true)
        former.durably({
          kind: 'suspects',
          members: new Set(former.configuration.members.slice(1).map(({ id }) => id))
        })
        former.durably({ kind: 'offer', cut: X })
        former.durably({ kind: 'recover' })
        let effects: ConsensusEffect[] = []
        for (let from = 1; from < Math.ceil(size / 2); from++)
          effects = promise(former, from, from <= votes ? cutDigest(Y) : null)
        const wanted = expect.objectContaining(wantedOf(size === 5 && votes === 2 ? Y : X)) as object
        expect([size, votes, sent(effects)]).toEqual([size, votes, expect.arrayContaining([wanted])])
      }
    }
  })

  it('a former member starts no ballot before recover', () => {
    const former = new SingleMember(3, 0, undefined, {}, true)
    former.durably({ kind: 'suspects', members: new Set(former.configuration.members.slice(1).map(({ id }) => id)) })
    former.hear(1, former.votes(cutDigest(Y), [1], Y))
    former.hear(2, { kind: 'prepare', ...former.header, ballot: { round: 1, member: 2 } })
    for (let i = 0; i < 10; i++) {
      former.now += 60_000
      const effects = former.durably({ kind: 'timer' })
      expect(kindsOf(effects)).not.toContain('prepare')
      for (const effect of effects) if (effect.kind === 'timer') expect(effect.atMs).toBeGreaterThan(former.now)
    }
    former.durably({ kind: 'offer', cut: X })
    expect(kindsOf(former.durably({ kind: 'recover' }))).toContain('prepare')
    expect(sent(promise(former, 1, cutDigest(Y), 2))).toContainEqual(expect.objectContaining(wantedOf(X)))
  })

  it('a member prefers its own proposal to the offer', () => {
    const alone = new SingleMember(3, 0)
    alone.durably({ kind: 'offer', cut: X })
    alone.durably({ kind: 'propose', cut: Y })
    expect(alone.core.votes().map(({ digest }) => digest)).toEqual([cutDigest(Y)])
  })

  it('an invalid offer is rejected', () => {
    const alone = new SingleMember(3, 0)
    expect(() => alone.apply({ kind: 'offer', cut: normalizeCut([], [makeMember('stranger').id]) })).toThrow(invalid)
  })
})

describe('M12: a decision carries its proof', () => {
  const network = new Network(makeConfiguration(5), makeRandom(1))
  for (let i = 0; i < 5; i++) network.propose(i, X)
  network.run(10)
  const decision = network.decisionOf(0)!
  const [voter] = decision.voters

  it.each<[string, Partial<Decision>]>([
    ['too few voters', { voters: decision.voters.slice(0, 3) }],
    ['a voter twice', { voters: [...decision.voters.slice(0, 3), voter!] }],
    ['a stranger among the voters', { voters: [...decision.voters.slice(0, 3), makeMember('stranger').id] }],
    ['another cut', { cut: Y }],
    ['a kind of ballot that it is not', { fast: false }],
    ['a classic ballot for a fast one', { ballot: { round: 1, member: 0 } }]
  ])('%s is refused', (_, change) => {
    expect(() => checkDecision(network.configuration, decision)).not.toThrow()
    expect(() => checkDecision(network.configuration, { ...decision, ...change })).toThrow(invalid)
  })
})
