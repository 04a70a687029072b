/** Which process may act for a member (rule M20). The simulations in `copies.test.ts` cover whole clusters. */
import { expect, test } from 'vitest'
import type { Member } from '../../../../membership/model/configuration.ts'
import { resolveOptions } from '../../../../membership/model/options.ts'
import { NOWHERE, positionOf } from '../../../../membership/model/position.ts'
import type { StartMark } from '../../../../membership/model/start-marks.ts'
import { MembershipEffectQueue } from '../../../../membership/protocol/effects.ts'
import {
  type ConsensusEnvelope,
  type Probe,
  toWire,
  validateMessage
} from '../../../../membership/protocol/messages.ts'
import { packMessage } from '../../../../membership/protocol/packed-messages.ts'
import { SuccessorGuard } from '../../../../membership/restart/successor-guard.ts'
import { Successors } from '../../../../membership/restart/successors.ts'
import { makeConfiguration, makeMember } from '../../../../store/testing/plugins/members.ts'

const options = resolveOptions({ clusterName: 'test', seeds: ['seed:7000'] })
const configuration = makeConfiguration(3)
const position = positionOf(configuration)
const [self, original] = configuration.members as [Member, Member]
const newcomer: Member = { ...makeMember('newcomer'), storeId: original.storeId, incarnation: 2 }
const SILENCE_MS = 2000

function fixture() {
  const out = new MembershipEffectQueue<undefined>()
  const marks = { own: { run: 1, start: 0 }, isRolledBack: (_: string, { start }: StartMark) => start < 100 }
  const guard = new SuccessorGuard(
    { self, options, marks, out },
    { silenceMs: SILENCE_MS, standingOf: () => 'unknown' }
  )
  guard.enter(configuration, new Successors(configuration))
  const accepted: Member[] = []
  /** Announces the newcomer, and returns the probe that this causes. */
  const announce = (): Probe => {
    const sender = { id: newcomer.id, address: newcomer.address }
    const message = { kind: 'returned', sender, position, member: newcomer, others: [], answer: false } as const
    guard.screen(0, { address: newcomer.address, connectionId: 1 }, message, () => accepted.push(newcomer))
    guard.advance(0)
    return out.drain().flatMap(effect => (effect.kind === 'send' ? [effect.message as Probe] : []))[0]!
  }
  /** Responds to a probe as the original, and returns the resulting effects. */
  const respond = ({ to, sequence }: Probe, clusterName = configuration.clusterName): unknown[] => {
    const sender = { id: original.id, address: original.address }
    guard.replied(1, { kind: 'probe-reply', sender, position: NOWHERE, member: original, clusterName, to, sequence })
    return out.drain()
  }
  return { guard, accepted, announce, respond }
}

/** A promise for the original's vote, as it arrives from an address. */
function promiseFrom(address: string, mark?: StartMark): ConsensusEnvelope {
  const { configurationId, epoch } = position
  const ballot = { round: 1, member: 0 }
  const message = { kind: 'promise', configurationId, epoch, ballot, vote: null, accepted: null } as const
  const sender = { id: original.id, address }
  const packed = packMessage({ kind: 'consensus', sender, position, message, ...(mark && { mark }) }, configuration)
  return validateMessage(toWire(packed)) as ConsensusEnvelope
}

test('counts the original until a newcomer is accepted, and then only the newcomer', () => {
  const { guard, accepted, announce } = fixture()
  const counted = (): boolean[] => [original, newcomer].map(({ address }) => guard.counts(promiseFrom(address)))
  announce()
  guard.advance(SILENCE_MS / 2)
  expect(counted()).toEqual([true, false])
  guard.advance(SILENCE_MS)
  expect(accepted).toEqual([newcomer])
  expect(counted()).toEqual([false, true])
})

test("does not count a rolled-back disk at the original's address, even before it announces itself", () => {
  const { guard } = fixture()
  expect(guard.counts(promiseFrom(original.address, { run: 2, start: 99 }))).toBe(false)
  expect(guard.counts(promiseFrom(original.address, { run: 2, start: 100 }))).toBe(true)
})

test('refuses a newcomer only for a response to a probe that followed its announcement', () => {
  const { accepted, announce, respond } = fixture()
  const earlier = announce()
  expect(respond(earlier)).toMatchObject([{ message: { kind: 'join-refused', retry: false, spent: false } }])
  announce()
  expect(respond(earlier)).toEqual([])
  expect(accepted).toEqual([])
})

test('accepts a newcomer if the same store ID responds from another cluster', () => {
  const { accepted, announce, respond } = fixture()
  expect(respond(announce(), 'other')).toEqual([])
  expect(accepted).toEqual([newcomer])
})
