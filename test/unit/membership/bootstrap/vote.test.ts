/**
 * The units of the bootstrap vote (rule M15): the quorum, the acceptor, the proposal and the candidates.
 *
 * Mutations caught: a bare majority is a quorum; a promise or acceptance is sent before it is durable, or is forgotten
 * in a restart; a lower ballot is promised or accepted; a promise omits the accepted value; the highest accepted
 * configuration is not proposed; a store counts twice; a merely named process counts as present; a delayed message
 * replaces a newer incarnation.
 */
import { describe, expect, test } from 'vitest'
import { BootstrapAcceptor } from '../../../../membership/bootstrap/acceptor.ts'
import { Candidates } from '../../../../membership/bootstrap/candidates.ts'
import { BootstrapVote } from '../../../../membership/bootstrap/vote.ts'
import { BootstrapProposal } from '../../../../membership/bootstrap/proposal.ts'
import { bootstrapQuorumSize, BootstrapQuorum, seedsMissingMax } from '../../../../membership/bootstrap/quorum.ts'
import { countSeeds, type Occupant } from '../../../../membership/bootstrap/seed-census.ts'
import {
  type ClusterId,
  type Configuration,
  foundingConfiguration,
  type Member,
  type MemberId,
  type StoreId
} from '../../../../membership/model/configuration.ts'
import { resolveOptions } from '../../../../membership/model/options.ts'
import { MembershipEffectQueue } from '../../../../membership/protocol/effects.ts'
import type {
  FoundingBallot,
  FoundingEnvelope,
  FoundingMessage,
  FoundingRecord
} from '../../../../membership/protocol/founding-messages.ts'
import { makeMember } from '../../../../store/testing/plugins/members.ts'
import { WIRE_VERSIONS } from '../../../../membership/base/versions.ts'

const [a, b, c, d] = ['a', 'b', 'c', 'd'].map(name => makeMember(name)) as [Member, Member, Member, Member]
const ballotOf = (round: number, proposer = 'p'): FoundingBallot => ({ round, proposer: proposer as MemberId })
const cluster = { clusterId: 'mine' as ClusterId, clusterName: 'test', settings: { partitions: 64 } }
const configurationOf = (id: string, ...members: Member[]): Configuration =>
  foundingConfiguration(id as ClusterId, 'test', {}, ...members)

describe('the quorum', () => {
  test('matches the table in the documentation', () => {
    expect([1, 2, 3, 4, 5, 6, 7, 10, 100].map(bootstrapQuorumSize)).toEqual([1, 2, 3, 3, 4, 4, 5, 6, 51])
  })

  test('is the smallest size at which two quorums share a surviving store after one store is replaced', () => {
    for (let processes = 2; processes <= 200; processes++) {
      const quorum = bootstrapQuorumSize(processes)
      const stores = processes + 1
      expect(quorum).toBeLessThanOrEqual(processes)
      expect(2 * quorum).toBeGreaterThan(stores)
      expect(2 * (quorum - 1)).toBeLessThanOrEqual(stores)
    }
  })
})

describe('the seeds in a quorum', () => {
  test('may be missing as the documentation says', () => {
    const seeds = [1, 2, 3, 4, 5, 8, 100]
    expect(seeds.map(count => seedsMissingMax(count, 3))).toEqual([0, 0, 1, 1, 1, 1, 1])
    expect(seeds.map(count => seedsMissingMax(count, 5))).toEqual([0, 0, 1, 1, 2, 2, 2])
    expect(seeds.map(count => seedsMissingMax(count, 100))).toEqual([0, 0, 1, 1, 2, 3, 49])
  })

  test.each([
    [2, 2],
    [3, 1],
    [3, 3],
    [3, 4],
    [4, 3],
    [5, 5]
  ])('make any two quorums of 7 processes intersect: expect %i, %i seeds', (expected, seedCount) => {
    const stores = Array.from({ length: 7 }, (_, index) => `s${index}` as StoreId)
    const subsets = Array.from({ length: 2 ** stores.length }, (_, bits) => bits)
    const storesOf = (bits: number): StoreId[] => stores.filter((_, index) => ((bits >> index) & 1) === 1)
    const quorums = new Set<number>()
    for (const seen of subsets) {
      const quorum = new BootstrapQuorum({
        expect: expected,
        present: storesOf(seen),
        seedCount,
        seedStores: storesOf(seen & (2 ** seedCount - 1))
      })
      for (const votes of subsets)
        if ((votes & seen) === votes && quorum.isMetBy(new Set(storesOf(votes)))) quorums.add(votes)
    }
    expect(quorums.size).toBeGreaterThan(0)
    expect([...quorums].filter(one => [...quorums].some(other => (one & other) === 0))).toEqual([])
  })

  // Each address is written as its family and its occupant: a store, a joiner (j), or none (-).
  test.each([
    ['one family does not answer', '4a 4b 4c 6- 6- 6-', 3, 'abc'],
    ['both families answer', '4a 4b 4c 6a 6b 6c', 3, 'abc'],
    ['the silent family has more addresses', '4a 4b 6- 6- 6- 6-', 2, 'ab'],
    ['each process listens on one family', '4a 4- 4- 6- 6b 6c', 3, 'abc'],
    ['a process is missing', '4a 4b 4- 6a 6b 6-', 3, 'ab'],
    ['only some have IPv6 addresses', '4a 4- 4- 6a', 3, 'a'],
    ['no process responds', '4- 4- 6- 6-', 2, ''],
    ['a process has two addresses of a family', '4a 4a 4b', 2, 'ab'],
    ['one only joins', '4a 4b 4j', 2, 'ab']
  ])('are counted in processes when %s', (_, records, count, stores) => {
    const occupants = new Map(
      records
        .split(' ')
        .map(([family, who], index): [string, Occupant] => [
          family === '4' ? `10.0.0.${index}:1` : `[fd00::${index}]:1`,
          who === '-' ? undefined : who === 'j' ? 'joiner' : { store: who as StoreId }
        ])
    )
    expect(countSeeds([[...occupants.keys()]], address => occupants.get(address))).toMatchObject({
      count,
      stores: [...stores]
    })
  })
})

describe('an acceptor', () => {
  /** An acceptor whose writes complete when the test says so. */
  function bench(stored?: FoundingRecord) {
    const records: FoundingRecord[] = []
    const said: FoundingMessage[] = []
    const acceptor = new BootstrapAcceptor(stored, {
      persist: record => {
        if (record.kind === 'founding') records.push(record.record)
        return records.length
      }
    })
    const answer = (message: FoundingMessage): void => {
      said.push(message)
    }
    return {
      acceptor,
      records,
      prepare: (ballot: FoundingBallot) => {
        acceptor.prepare(ballot, answer)
      },
      accept: (ballot: FoundingBallot, value: Configuration) => {
        acceptor.accept(ballot, value, answer)
      },
      said: () => said.splice(0)
    }
  }

  test('responds only after the write is durable, in write order', () => {
    const { acceptor, records, prepare, accept, said } = bench()
    const value = configurationOf('x', a, b)
    prepare(ballotOf(1))
    accept(ballotOf(1), value)
    expect(said()).toEqual([])
    acceptor.persisted(1)
    expect(said()).toEqual([{ kind: 'promise', ballot: ballotOf(1), accepted: null }])
    acceptor.persisted(2)
    expect(said()).toEqual([{ kind: 'accepted', ballot: ballotOf(1) }])
    const accepted = { ballot: ballotOf(1), configuration: value }
    expect(records).toEqual([
      { promised: ballotOf(1), accepted: null },
      { promised: ballotOf(1), accepted }
    ])
  })

  test('responds to a duplicate without writing again', () => {
    const { acceptor, records, prepare, accept, said } = bench()
    const value = configurationOf('x', a, b)
    prepare(ballotOf(1))
    prepare(ballotOf(1))
    expect(said()).toEqual([])
    acceptor.persisted(1)
    expect(said()).toHaveLength(2)
    accept(ballotOf(1), value)
    acceptor.persisted(2)
    accept(ballotOf(1), value)
    expect(said()).toEqual([
      { kind: 'accepted', ballot: ballotOf(1) },
      { kind: 'accepted', ballot: ballotOf(1) }
    ])
    expect(records).toHaveLength(2)
  })

  test('rejects a lower ballot, even after a restart', () => {
    const value = configurationOf('x', a, b)
    const stored = { promised: ballotOf(3, 'q'), accepted: { ballot: ballotOf(2), configuration: value } }
    const { acceptor, records, prepare, accept, said } = bench(stored)
    for (const lower of [ballotOf(2, 'z'), ballotOf(3, 'p')]) {
      prepare(lower)
      accept(lower, value)
      const reject = { kind: 'reject', ballot: lower, promised: stored.promised }
      expect(said()).toEqual([reject, reject])
    }
    expect(records).toEqual([])
    prepare(ballotOf(3, 'r'))
    acceptor.persisted(1)
    expect(said()).toEqual([{ kind: 'promise', ballot: ballotOf(3, 'r'), accepted: stored.accepted }])
  })
})

describe('a ballot', () => {
  const proposalOf = (size: number): BootstrapProposal => {
    const quorum = {
      isMetBy: votes => [a, b, c, d].filter(({ storeId }) => votes.has(storeId)).length >= size
    } as BootstrapQuorum
    return new BootstrapProposal(ballotOf(5), quorum, [a, b, c], cluster, 0)
  }
  const promise = (accepted: FoundingRecord['accepted'] = null) => ({
    kind: 'promise' as const,
    ballot: ballotOf(5),
    accepted
  })

  test('proposes the processes that promised if no configuration has been accepted', () => {
    const proposal = proposalOf(2)
    proposal.promised(a, promise())
    proposal.promised(a, promise())
    expect(proposal.isPromised).toBe(false)
    expect(proposal.missing).toEqual([b, c])
    proposal.promised(c, promise())
    expect(proposal.isPromised).toBe(true)
    expect(proposal.choose()).toEqual(foundingConfiguration(cluster.clusterId, 'test', cluster.settings, a, c))
    // A later promise does not add a member.
    proposal.promised(b, promise())
    expect(proposal.missing).toEqual([a, c])
  })

  test('proposes what was accepted in the highest ballot', () => {
    const [old, latest] = [configurationOf('old', a), configurationOf('latest', b, d)]
    const proposal = proposalOf(3)
    proposal.promised(a, promise({ ballot: ballotOf(2), configuration: old }))
    proposal.promised(b, promise({ ballot: ballotOf(4), configuration: latest }))
    proposal.promised(c, promise({ ballot: ballotOf(3), configuration: old }))
    expect(proposal.choose()).toBe(latest)
  })

  test('is decided once a quorum of stores has accepted, in any incarnation', () => {
    const proposal = proposalOf(2)
    proposal.accepted(a)
    proposal.promised(a, promise())
    proposal.promised(b, promise())
    proposal.choose()
    proposal.accepted(a)
    proposal.accepted({ ...a, id: 'later run' as MemberId, incarnation: 2 })
    expect(proposal.isDecided).toBe(false)
    proposal.accepted(b)
    expect(proposal.isDecided).toBe(true)
    expect(proposal.participants.map(({ storeId }) => storeId).sort()).toEqual(
      [a, b, c].map(({ storeId }) => storeId).sort()
    )
  })

  test('gives each address to one process, and waits for a promise from a voter', () => {
    const agents = [a, b].map(member => ({ ...member, role: 'agent' as const }))
    const proposal = proposalOf(2)
    for (const agent of agents) proposal.promised(agent, promise())
    expect(proposal.isPromised).toBe(false)
    const successor = makeMember('e', { address: a.address })
    proposal.promised(successor, promise())
    expect(proposal.isPromised).toBe(true)
    expect(
      proposal
        .choose()
        .members.map(({ id }) => id)
        .sort()
    ).toEqual([b.id, successor.id].sort())
  })
})

describe('candidates', () => {
  const FRESH_MS = 4000
  const names = (members: readonly Member[]): string[] => members.map(({ address }) => address).sort()

  test('are present only while they are heard from directly', () => {
    const candidates = new Candidates(a, FRESH_MS / 4)
    candidates.named(0, [b, a], 2)
    expect(names(candidates.present(0))).toEqual(['a:7000'])
    expect(candidates.turn(0)).toEqual(['b:7000'])
    candidates.heard(10, b)
    expect(names(candidates.present(10 + FRESH_MS))).toEqual(['a:7000', 'b:7000'])
    expect(names(candidates.present(11 + FRESH_MS))).toEqual(['a:7000'])
  })

  test('count once per store and per address, and the latest incarnation wins', () => {
    const candidates = new Candidates(a, FRESH_MS / 4)
    const second = { ...b, id: 'second run' as MemberId, incarnation: 2 }
    candidates.heard(0, second)
    candidates.heard(1, b)
    expect(candidates.present(1)).toContain(second)
    expect(candidates.present(1)).toHaveLength(2)
    // The disk of b was lost, so another store has its address.
    const successor = makeMember('e', { address: b.address })
    candidates.heard(2, successor)
    expect(candidates.present(2)).toContain(successor)
    expect(candidates.present(2)).toHaveLength(2)
  })

  test('a seed is silent until a process responds there, under any name', () => {
    const candidates = new Candidates(a, FRESH_MS / 4)
    candidates.seeds(['a:7000', 'b:7000', 'second-name-of-b:7000', 'c:7000'])
    expect(candidates.silentSeeds(0)).toEqual(['b:7000', 'second-name-of-b:7000', 'c:7000'])
    candidates.heard(0, b)
    candidates.answered(0, 'second-name-of-b:7000')
    expect(candidates.silentSeeds(0)).toEqual(['c:7000'])
    expect(candidates.present(0)).toHaveLength(2)
    expect(candidates.silentSeeds(FRESH_MS + 1)).toHaveLength(3)
  })

  test('a seed that is an alias need not be called again while its process is present', () => {
    const candidates = new Candidates(a, FRESH_MS / 4)
    candidates.seeds(['second-name-of-b:7000'])
    candidates.heard(0, b)
    candidates.answered(0, 'second-name-of-b:7000', b.storeId)
    for (let now = 0; now <= 10 * FRESH_MS; now += FRESH_MS) {
      candidates.heard(now, b)
      expect(candidates.silentSeeds(now)).toEqual([])
    }
    expect(candidates.silentSeeds(12 * FRESH_MS)).toEqual(['second-name-of-b:7000'])
  })

  test('the lowest responding processes are called even if others name lower, unreachable processes', () => {
    const candidates = new Candidates(a, FRESH_MS / 4)
    const others = Array.from({ length: 12 }, (_, index) => makeMember(`m${index}`)).sort((x, y) =>
      x.storeId < y.storeId ? -1 : 1
    )
    for (let now = 0; now <= 20 * FRESH_MS; now += FRESH_MS / 4) {
      for (const member of others.slice(3)) candidates.heard(now, member)
      candidates.named(now, others.slice(0, 3), 12)
      expect(candidates.turn(now)).toEqual(expect.arrayContaining(others.slice(3, 6).map(({ address }) => address)))
    }
  })

  test('in a large group, each turn calls the lowest processes and rotates through the rest', () => {
    const candidates = new Candidates(a, FRESH_MS / 4)
    const others = Array.from({ length: 40 }, (_, index) => makeMember(`m${index}`))
    for (const member of others) candidates.heard(0, member)
    const lowest = [...others]
      .sort((x, y) => (x.storeId < y.storeId ? -1 : 1))
      .slice(0, 3)
      .map(({ address }) => address)
    const called = new Set<string>()
    for (let turn = 0; turn < 40; turn++) {
      const addresses = candidates.turn(turn)
      expect(addresses).toEqual(expect.arrayContaining(lowest))
      expect(addresses).toHaveLength(4)
      for (const address of addresses) called.add(address)
    }
    expect(called.size).toBe(40)
  })
})

describe('a vote', () => {
  const SEEDS = ['a:7000', 'b:7000', 'c:7000', 'd:7000']

  /** The vote of process a. The test plays the others. */
  function bench(expected: number, seeds = SEEDS) {
    const out = new MembershipEffectQueue<undefined>()
    const options = resolveOptions({ clusterName: 'test', seeds, expect: expected })
    const vote = new BootstrapVote({ self: a, options, out, clusterId: 'mine' as ClusterId }, 0, () => {})
    vote.seeds(seeds)
    const warnings: string[] = []
    const say = (now: number, member: Member, message: FoundingMessage, change: Partial<FoundingEnvelope> = {}) =>
      vote.message(
        now,
        { address: member.address, connectionId: 1 },
        {
          kind: 'founding',
          protocol: WIRE_VERSIONS.membership,
          clusterName: 'test',
          settings: {},
          expect: expected,
          seedCount: seeds.length,
          member,
          message,
          ...change
        }
      )
    /** Runs the vote with these processes present, and returns the kinds of messages sent. */
    const run = (fromMs: number, toMs: number, here: readonly Member[]): Set<string> => {
      const kinds = new Set<string>()
      for (let now = fromMs; now <= toMs; now += 500) {
        for (const member of here) say(now, member, { kind: 'call', to: 'a:7000', others: [], count: 2, answer: false })
        vote.advance(now)
        for (const effect of out.drain()) {
          if (effect.kind === 'send' && effect.message.kind === 'founding') kinds.add(effect.message.message.kind)
          if (effect.kind === 'warn') warnings.push(effect.message)
        }
      }
      return kinds
    }
    return { vote, say, run, options, warnings }
  }

  test('starts once the expected number is present, and reports the missing processes until then', () => {
    const { vote, run } = bench(3, ['a:7000', 'b:7000', 'c:7000'])
    expect(run(0, 5000, [b])).toEqual(new Set(['call']))
    expect(vote.waitsFor(5000)).toBe(
      "waiting for 1 of 3 nodes to bootstrap the cluster 'test': start it with the same options; present: a:7000, b:7000; no response from c:7000"
    )
    expect(run(5000, 60_000, [b, c])).toContain('prepare')
  })

  test('does not report seeds as missing that only other processes have heard from', () => {
    const { vote, say } = bench(20, [...SEEDS, ...Array.from({ length: 16 }, (_, index) => `seed${index}:7000`)])
    say(0, b, { kind: 'call', to: 'b:7000', others: [], count: 20, answer: true })
    vote.advance(0)
    expect(vote.waitsFor(0)).toBe("about to bootstrap the cluster 'test'; present: a:7000, b:7000 and 18 more")
  })

  test('never starts while half of the seeds are silent, however many others are present', () => {
    const { vote, run } = bench(3)
    const others = Array.from({ length: 10 }, (_, index) => makeMember(`late ${index}`))
    expect(run(0, 120_000, [b, ...others])).toEqual(new Set(['call']))
    expect(vote.waitsFor(120_000)).toContain(
      'no response from c:7000, d:7000; more than half of the seeds must respond'
    )
    expect(run(120_000, 240_000, [b, c, ...others])).toContain('prepare')
  })

  test('says so if a majority of the seeds is too few, and starts without the silent seeds', () => {
    const seeds = [...SEEDS, 'e:7000', 'f:7000', 'g:7000']
    const present = [b, c, d, makeMember('e')]
    const low = bench(3, seeds)
    low.run(0, 20_000, [b, c])
    expect(low.warnings).toEqual([])
    expect(low.run(20_000, 120_000, present)).toEqual(new Set(['call']))
    expect(low.vote.waitsFor(120_000)).toMatch(
      /^waiting for more seeds.* remove those that never ran.* 6 of the 7 seeds must/
    )
    const advised = bench(3, seeds.slice(0, 5))
    expect(advised.run(0, 120_000, present)).toContain('prepare')
    expect(advised.vote.waitsFor(120_000)).not.toContain('seeds')
  })

  test('ignores processes with different options, and fails if they are the majority', () => {
    const { vote, say, run } = bench(3)
    run(0, 1000, [b])
    const call = { kind: 'call' as const, to: 'a:7000', others: [], count: 2, answer: false }
    expect(say(1000, c, call, { expect: 5 })).toBeUndefined()
    expect(vote.waitsFor(1000)).toContain('not counted: c:7000 has expect 5, but this node has 3')
    expect(say(1000, d, call, { settings: { partitions: 64 } })).toBeUndefined()
    expect(say(1000, makeMember('e'), call, { clusterName: 'other' })).toMatchObject({
      code: 'MEMBERSHIP_JOIN_REFUSED',
      definite: false
    })
  })
})
