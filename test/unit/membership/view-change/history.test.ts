/**
 * The configuration history. A fetched decision is applied only if it follows the current configuration and had a
 * quorum (rule M12).
 *
 * Mutations caught: the quorum is not checked; a non-consecutive decision is applied; a configuration snapshot is sent
 * although the missed decisions are still kept.
 */
import { describe, expect, test } from 'vitest'
import {
  cutDigest,
  foundingConfiguration,
  nextConfiguration,
  normalizeCut,
  type ClusterId,
  type Configuration,
  type Member,
  type MemberId,
  type StoreId
} from '../../../../membership/model/configuration.ts'
import type { Decision } from '../../../../membership/consensus/decision.ts'
import { ConfigurationHistory, DECISIONS_KEPT_MAX, recordOf } from '../../../../membership/view-change/history.ts'
import { MembershipEffectQueue } from '../../../../membership/protocol/effects.ts'
import type { DecisionRecord, MembershipMessage } from '../../../../membership/protocol/messages.ts'
import { View } from '../../../../membership/model/view.ts'

const member = (index: number): Member => ({
  id: `member ${String(index).padStart(4, '0')}` as MemberId,
  address: `10.0.0.1:${index + 1}`,
  storeId: `store ${index}` as StoreId,
  incarnation: 1,
  metadata: { zone: '', weight: 1, tags: {} },
  metadataVersion: 0
})
const self = member(0)

function decide(configuration: Configuration, joins: Member[]): { next: Configuration; decision: Decision } {
  const cut = normalizeCut(joins, [])
  const voters = configuration.members.map(({ id }) => id)
  const decision: Decision = { cut, digest: cutDigest(cut), ballot: { round: 0, member: 0 }, voters, fast: true }
  return { next: nextConfiguration(configuration, cut), decision }
}

/** A member's history after this many configurations, along with the configurations. */
function historyOf(length: number): {
  history: ConfigurationHistory<undefined>
  out: MembershipEffectQueue<undefined>
  configurations: Configuration[]
} {
  const out = new MembershipEffectQueue<undefined>()
  const history = new ConfigurationHistory<undefined>(undefined, out)
  let configuration = foundingConfiguration('cluster' as ClusterId, 'test', {}, self)
  history.enter(new View(configuration, self, 10), undefined, undefined)
  const configurations = [configuration]
  for (let i = 1; i < length; i++) {
    const { next, decision } = decide(configuration, [member(i)])
    history.enter(new View(next, self, 10), undefined, recordOf(configuration, next, decision))
    configurations.push(next)
    configuration = next
  }
  return { history, out, configurations }
}

const positionOf = ({
  clusterId,
  epoch,
  id
}: Configuration): { clusterId: ClusterId; epoch: number; configurationId: Configuration['id'] } => ({
  clusterId,
  epoch,
  configurationId: id
})

function answer(
  history: ConfigurationHistory<undefined>,
  out: MembershipEffectQueue<undefined>,
  at: Configuration,
  gap: boolean
): MembershipMessage {
  const sender = { id: 'x' as MemberId, address: '10.0.0.1:9999' }
  history.answer(
    { address: undefined, connectionId: 1 },
    { kind: 'fetch-decisions', sender, position: positionOf(at), gap }
  )
  const [effect] = out.drain()
  return effect?.kind === 'reply' ? effect.message : expect.unreachable()
}

describe('M12: the history of configurations', () => {
  test('a member that is behind gets the decisions it missed and applies them to the same configurations', () => {
    const { history, out, configurations } = historyOf(20)
    const reply = answer(history, out, configurations[4]!, false)
    if (reply.kind !== 'decisions') return expect.unreachable()
    const late = historyOf(5)
    late.history.fetched(reply.decisions)
    for (let i = 5; i < 20; i++) {
      const decision = late.history.nextMissed()!
      const next = nextConfiguration(configurations[i - 1]!, decision.cut)
      expect(next).toEqual(configurations[i])
      late.history.enter(new View(next, self, 10), undefined, recordOf(configurations[i - 1]!, next, decision))
    }
    expect(late.history.nextMissed()).toBeUndefined()
  })

  test('accepts a decision from disk, which lists its voters by ID', () => {
    const { configurations } = historyOf(6)
    const { next, decision } = decide(configurations[4]!, [member(5)])
    const late = historyOf(5)
    late.history.fetched([recordOf(configurations[4]!, next, decision)])
    expect(late.history.nextMissed()).toEqual(decision)
  })

  /** The voters of the first decision that is missed below. */
  const names = historyOf(5).configurations[4]!.members.map(({ id }) => id)
  const listed = ({ quorum: _quorum, ...record }: DecisionRecord): DecisionRecord => record

  const forgeries: [string, (record: DecisionRecord) => DecisionRecord][] = [
    ['too few voters', record => ({ ...record, quorum: Uint8Array.of(3) })],
    ['voters of a larger configuration', record => ({ ...record, quorum: Uint8Array.of(31, 1) })],
    ['a bit without a member', record => ({ ...record, quorum: Uint8Array.of(255) })],
    ['too few voters by name', record => ({ ...listed(record), voters: names.slice(1, 3) })],
    ['a voter twice', record => ({ ...listed(record), voters: [...names.slice(1), names[1]!] })],
    [
      'a voter that is no member',
      record => ({ ...listed(record), voters: [...names.slice(1), 'stranger' as MemberId] })
    ],
    ['another cut', record => ({ ...record, cut: normalizeCut([member(77)], []) })],
    ['another id', record => ({ ...record, id: 'other' as DecisionRecord['id'] })],
    ['another epoch', record => ({ ...record, epoch: record.epoch + 1 })]
  ]
  for (const [what, forge] of forgeries) {
    test(`a decision with ${what} is refused, and so is what follows it`, () => {
      const { history, out, configurations } = historyOf(8)
      const reply = answer(history, out, configurations[4]!, false)
      if (reply.kind !== 'decisions') return expect.unreachable()
      const late = historyOf(5)
      late.history.fetched([forge(reply.decisions[0]!), ...reply.decisions.slice(1)])
      expect(late.history.nextMissed()).toBeUndefined()
      expect(late.out.drain()).toMatchObject([{ kind: 'warn' }])
      expect(late.history.nextMissed()).toBeUndefined()
    })
  }

  test('keeps a bounded number of decisions, and sends a member that is further behind a configuration snapshot only on request', () => {
    const { history, out, configurations } = historyOf(DECISIONS_KEPT_MAX + 10)
    expect(answer(history, out, configurations[2]!, false)).toMatchObject({ kind: 'decisions', decisions: [] })
    expect(answer(history, out, configurations[2]!, true)).toMatchObject({ kind: 'snapshot' })
    expect(answer(history, out, configurations[50]!, true)).toMatchObject({ kind: 'decisions' })
  })

  test('M3: a removed member cannot join again under the same id, as long as the decision is kept', () => {
    const { history, configurations } = historyOf(6)
    const last = configurations.at(-1)!
    const cut = normalizeCut([], [member(3).id])
    const next = nextConfiguration(last, cut)
    const voters = last.members.map(({ id }) => id)
    expect(history.objection(member(3))).toBeUndefined()
    const decision: Decision = { cut, digest: cutDigest(cut), ballot: { round: 0, member: 0 }, voters, fast: true }
    history.enter(new View(next, self, 10), undefined, recordOf(last, next, decision))
    expect(history.objection(member(3))).toContain('was removed')
    expect(history.objection(member(4))).toBeUndefined()
  })

  test('the ids of earlier epochs are known as long as their decisions are kept', () => {
    const { history, configurations } = historyOf(6)
    for (const { epoch, id } of configurations.slice(1)) expect(history.idOf(epoch)).toBe(id)
    expect(history.idOf(99)).toBeUndefined()
  })
})
