/**
 * Exhaustive models of absent voters (rule M19). The first explores every interleaving of one decision among three
 * voters. The second explores every sequence of cuts. Both take the quorums, the choice of a ballot's value and the
 * choice of absent voters from the source.
 */
import { describe, expect, test } from 'vitest'
import { CoordinatedBallot } from '../../../../membership/consensus/coordinated-ballot.ts'
import { checkDecision, cutError } from '../../../../membership/consensus/decision.ts'
import { withAbsentVoters } from '../../../../membership/model/absent-voters.ts'
import {
  type Configuration,
  type Cut,
  cutDigest,
  type CutDigest,
  type Member,
  type MemberId,
  nextConfiguration,
  normalizeCut
} from '../../../../membership/model/configuration.ts'
import { Electorate } from '../../../../membership/model/voters.ts'
import { FAST_BALLOT } from '../../../../membership/protocol/consensus-messages.ts'
import { makeConfiguration, makeMember } from '../../../../store/testing/plugins/members.ts'

const subsets = <Item>(items: readonly Item[]): Item[][] =>
  items.reduce<Item[][]>((all, item) => all.flatMap(subset => [subset, [...subset, item]]), [[]])

const idsOf = (members: readonly Member[]): MemberId[] => members.map(({ id }) => id)

function afterFailures(configuration: Configuration, count: number): Configuration {
  if (count === 0) return configuration
  const cut = normalizeCut([], idsOf(configuration.members.slice(0, count)))
  return nextConfiguration(
    configuration,
    withAbsentVoters(configuration, cut, () => true)
  )
}

describe('one decision', () => {
  const VOTERS = [0, 1, 2]
  const ROUNDS = [1, 2]
  const VALUES = ['x', 'y'] as CutDigest[]
  type Accepted = readonly [round: number, value: CutDigest] | null
  /** What a voter has on its disk. A crash or a pause changes nothing, so neither is a step. */
  interface Disk {
    readonly promised: number
    readonly vote: CutDigest | null
    readonly accepted: Accepted
  }
  /** Messages are never removed, so they may be lost, duplicated or delayed. */
  interface State {
    readonly disks: readonly Disk[]
    /** By round and voter: the disk that a promise reported. */
    readonly promises: readonly (readonly (Disk | null)[])[]
    readonly values: readonly (CutDigest | null)[]
    /** By round and voter. */
    readonly acceptances: readonly (readonly boolean[])[]
  }
  interface Rules {
    readonly quorums: ConstructorParameters<typeof CoordinatedBallot>[1]
    readonly mayVote: readonly number[]
    readonly mayForget: readonly number[]
    readonly confirms: (open: readonly number[]) => boolean
  }
  const EMPTY: Disk = { promised: 0, vote: null, accepted: null }

  function rulesOf(absentCount: number): Rules {
    const electorate = Electorate.withAbsent(afterFailures(makeConfiguration(3), absentCount))
    const { size, absent, fastQuorum, classicQuorum, voters } = electorate
    const members = VOTERS.filter(voter => !absent.includes(voter))
    return {
      quorums: { size, absent, fastQuorum, classicQuorum },
      mayVote: members,
      mayForget: [],
      confirms: open => electorate.isMajority(new Set(members.filter(i => open.includes(i)).map(i => voters[i]!.id)))
    }
  }

  /** The values that a coordinator may pick after any quorum of the promises has reached it. */
  function choices({ quorums }: Rules, round: number, promises: readonly (Disk | null)[]): CutDigest[] {
    return subsets(VOTERS.filter(voter => promises[voter] !== null)).flatMap(heard => {
      const ballot = new CoordinatedBallot({ round, member: 0 }, quorums)
      for (const voter of heard) {
        const { vote, accepted } = promises[voter]!
        ballot.addPromise(voter, {
          vote,
          accepted: accepted && { ballot: { round: accepted[0], member: 0 }, digest: accepted[1] }
        })
      }
      if (!ballot.hasQuorum) return []
      const forced = ballot.possiblyChosen()
      return forced === undefined ? VALUES : [forced]
    })
  }

  function* steps(rules: Rules, state: State): Generator<State> {
    const { disks, promises, values, acceptances } = state
    for (const [voter, disk] of disks.entries()) {
      const write = (change: Partial<Disk>): readonly Disk[] => disks.with(voter, { ...disk, ...change })
      if (rules.mayVote.includes(voter) && disk.vote === null && disk.promised === 0)
        for (const vote of VALUES) yield { ...state, disks: write({ vote }) }
      if (rules.mayForget.includes(voter)) yield { ...state, disks: write(EMPTY) }
      for (const [i, round] of ROUNDS.entries()) {
        if (round > disk.promised)
          yield {
            ...state,
            disks: write({ promised: round }),
            promises: promises.with(i, promises[i]!.with(voter, disk))
          }
        if (round < disk.promised || values[i] === null) continue
        yield {
          ...state,
          disks: write({ promised: round, accepted: [round, values[i]!] }),
          acceptances: acceptances.with(i, acceptances[i]!.with(voter, true))
        }
      }
    }
    for (const [i, round] of ROUNDS.entries())
      if (values[i] === null)
        for (const value of new Set(choices(rules, round, promises[i]!)))
          yield { ...state, values: values.with(i, value) }
  }

  const chosen = ({ quorums }: Rules, { disks, values, acceptances }: State): CutDigest[] =>
    VALUES.filter(
      value =>
        disks.filter(({ vote }) => vote === value).length >= quorums.fastQuorum ||
        acceptances.some((by, i) => values[i] === value && by.filter(Boolean).length >= quorums.classicQuorum)
    )

  /** Visits every reachable state. Returns the first violation, and the sets of voters that have chosen a value. */
  function explore(rules: Rules): { violation?: string; deciders: Set<string> } {
    const queue: State[] = [
      {
        disks: VOTERS.map(() => EMPTY),
        promises: ROUNDS.map(() => VOTERS.map(() => null)),
        values: ROUNDS.map(() => null),
        acceptances: ROUNDS.map(() => VOTERS.map(() => false))
      }
    ]
    const seen = new Set<string>()
    const deciders = new Set<string>()
    for (const state of queue) {
      const { length } = chosen(rules, state)
      const open = VOTERS.filter(voter => state.disks[voter]!.vote === null && state.disks[voter]!.accepted === null)
      if (length > 1) return { violation: 'two configurations for one epoch', deciders }
      if (length > 0 && rules.confirms(open)) return { violation: 'an outdated configuration is confirmed', deciders }
      if (length > 0) deciders.add(VOTERS.filter(voter => state.disks[voter] !== EMPTY).join(''))
      for (const next of steps(rules, state)) {
        const key = JSON.stringify(next)
        if (!seen.has(key)) queue.push(next)
        seen.add(key)
      }
    }
    return { deciders }
  }

  test.each([0, 1, 2])('with %i absent voters, any two voters can choose a value, and only one', absentCount => {
    expect(explore(rulesOf(absentCount))).toEqual({ deciders: new Set(['01', '02', '12', '012']) })
  })

  const [one, two] = [rulesOf(1), rulesOf(2)]
  const bugs: [string, Rules, string][] = [
    ['an absent voter casts a fast vote', { ...one, mayVote: VOTERS }, 'two configurations'],
    [
      'an absent voter returns with an empty disk',
      { ...one, mayForget: [2], confirms: () => false },
      'two configurations'
    ],
    ['a sole member decides alone', { ...two, quorums: { ...two.quorums, fastQuorum: 1 } }, 'two configurations'],
    ['a sole member confirms alone', { ...two, confirms: open => open.includes(0) }, 'outdated configuration']
  ]
  test.each(bugs)('the model finds the bug if %s', (_, rules, violation) => {
    const outcome = (): string | undefined => {
      try {
        return explore(rules).violation
      } catch (error) {
        // The coordinator may notice the conflict before both values are chosen.
        return (error as Error).message.replace('two cuts may have been chosen', 'two configurations')
      }
    }
    expect(outcome()).toContain(violation)
  })

  test('a fetched decision counts the absent voter in a classic ballot, but not in the fast round', () => {
    const configuration = afterFailures(makeConfiguration(3), 1)
    const cut = normalizeCut([makeMember('joiner')], [])
    const voters = [configuration.members[0]!.id, configuration.absent![0]!.id]
    const decision = { cut, digest: cutDigest(cut), voters }
    expect(() =>
      checkDecision(configuration, { ...decision, ballot: { round: 1, member: 2 }, fast: false })
    ).not.toThrow()
    expect(() => checkDecision(configuration, { ...decision, ballot: FAST_BALLOT, fast: true })).toThrow(/has no vote/)
  })
})

describe('every sequence of cuts', () => {
  const storesOf = (members: readonly Member[] = []): string[] => members.map(({ storeId }) => storeId).sort()
  const electorateOf = (configuration: Configuration): string[] => storesOf(Electorate.withAbsent(configuration).voters)

  interface Step {
    readonly before: Configuration
    readonly leavers: readonly MemberId[]
    readonly after: Configuration
  }

  /** Applies every valid cut to every configuration of `size` stores that is reachable, up to member IDs. */
  function* everyStep(size: number, mayLeave: boolean): Generator<Step> {
    const first = makeConfiguration(size)
    const queue = [first]
    const seen = new Set<string>()
    for (const before of queue) {
      const successors = first.members.map(member => ({ ...member, id: `${member.id}/${before.epoch}` as MemberId }))
      for (const removals of subsets(idsOf(before.members))) {
        for (const joins of subsets(successors)) {
          const changes = normalizeCut(joins, removals)
          if (cutError(before, changes) !== undefined) continue
          for (const leavers of mayLeave ? subsets(removals) : [[]]) {
            const cut = withAbsentVoters(before, changes, ({ id }) => !leavers.includes(id))
            expect(cutError(before, cut)).toBeUndefined()
            const after = nextConfiguration(before, cut)
            yield { before, leavers, after }
            const key = JSON.stringify([storesOf(after.members), storesOf(after.absent)])
            if (!seen.has(key)) queue.push(after)
            seen.add(key)
          }
        }
      }
    }
  }

  test('three stores that only fail and return all keep their votes', () => {
    const shapes = new Set<number>()
    for (const { before, after } of everyStep(3, false)) {
      expect(electorateOf(after)).toEqual(electorateOf(before))
      shapes.add(after.members.length)
    }
    expect(shapes).toEqual(new Set([1, 2, 3]))
  })

  test('a voter that has left has no vote, and absent voters never block the voters that decided', () => {
    for (const { before, leavers, after } of everyStep(4, true)) {
      if (after.absent === undefined) continue
      expect(idsOf(after.absent).filter(id => leavers.includes(id))).toEqual([])
      expect(new Set(electorateOf(after)).size).toBe(3)
      if (after.members.length === 2) continue
      // The two absent voters are two of the three that could decide, so every quorum had one of them.
      expect(electorateOf(before)).toHaveLength(3)
      expect(electorateOf(before)).toEqual(expect.arrayContaining(storesOf(after.absent)))
    }
  })

  test('a cut with other absent voters than the rule allows is invalid', () => {
    const configuration = makeConfiguration(4)
    const [a, b, c] = idsOf(configuration.members) as [MemberId, MemberId, MemberId]
    const cut = (removals: MemberId[], absent: MemberId[]): Cut => ({ ...normalizeCut([], removals), absent })
    expect(cutError(configuration, cut([a, b], [b]))).toBeUndefined()
    for (const invalid of [cut([a], [a]), cut([a], []), cut([a, b], [c]), cut([a, b], [a, b]), cut([a, b, c], [a, b])])
      expect(cutError(configuration, invalid)).toMatch(/absent voters/)
  })
})
