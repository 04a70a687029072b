/**
 * A process whose peers speak another protocol version reports that, and does not bootstrap a second cluster. If
 * connections fail for another known reason, such as a certificate, it reports the reason and keeps trying.
 *
 * Mutations caught: a seed of another version counts as not running; a joiner gives up although another address may
 * work, or after the peer was replaced; a restarted process gives up; the timeout error omits the version; a joiner
 * gives up because of a certificate, or still reports it after it was replaced.
 */
import { describe, expect, test } from 'vitest'
import { parseRefusal } from '../../../../membership/base/refusal-phrases.ts'
import { describeOtherVersion, FULL_STOP_STEPS } from '../../../../membership/base/versions.ts'
import type { ClusterId, MemberId } from '../../../../membership/model/configuration.ts'
import { phiAccrual } from '../../../../membership/detection/phi-accrual.ts'
import { gossip } from '../../../../membership/dissemination/gossip.ts'
import type { LinkEvent } from '../../../../membership/environment/environment.ts'
import { MembershipMachine } from '../../../../membership/member/machine.ts'
import { resolveOptions } from '../../../../membership/model/options.ts'
import type { MembershipEffect } from '../../../../membership/protocol/effects.ts'
import { makeMember } from '../../../../store/testing/plugins/members.ts'

const [SEED, OTHER] = ['10.0.0.1:7000', '10.0.0.2:7000'] as const
const TEXT = `${describeOtherVersion(7)}: ${FULL_STOP_STEPS}`

function start(kind: 'join' | 'found' | 'vote', seeds: readonly string[], timeoutMs = 60_000) {
  const options = resolveOptions({ clusterName: 'test', seeds, ...(kind === 'vote' ? { expect: 3 } : {}) })
  const machine = new MembershipMachine<undefined>({
    self: { ...makeMember('self'), id: 'self' as MemberId },
    options,
    fold: undefined,
    detector: phiAccrual(),
    broadcaster: gossip,
    storedEpoch: undefined
  })
  const clusterId = 'new' as ClusterId
  if (kind === 'join') machine.apply(0, { kind, clusterId: undefined, seeds, timeoutMs })
  else if (kind === 'found') machine.apply(0, { kind, clusterId, seeds })
  else machine.apply(0, { kind, clusterId, seeds, timeoutMs, record: undefined })
  const link = (now: number, event: LinkEvent): readonly MembershipEffect<undefined>[] =>
    machine.apply(now, { kind: 'link', event })
  return {
    machine,
    link,
    older: (now: number, address: string) => refusal(link(now, { kind: 'unreachable', address, otherVersion: TEXT }))
  }
}

const refusal = (effects: readonly MembershipEffect<undefined>[]): unknown =>
  effects.find(effect => effect.kind === 'refused')

describe('with peers of another version', () => {
  test('a process refuses to bootstrap, unless its seed is not running', () => {
    expect(start('found', [SEED]).older(1, SEED)).toMatchObject({
      error: { code: 'MEMBERSHIP_JOIN_REFUSED', message: expect.stringContaining(`it ${TEXT}`) }
    })
    const { link } = start('found', [SEED])
    expect(link(1, { kind: 'refused', address: SEED }).map(({ kind }) => kind)).toEqual(['persist'])
  })

  test('a joiner gives up once all its seeds have another version', () => {
    const { older } = start('join', [SEED, OTHER])
    expect(older(1, SEED)).toBeUndefined()
    expect(older(2, '10.0.0.9:7000'), 'this address is not a seed').toBeUndefined()
    expect(older(3, OTHER)).toMatchObject({
      error: {
        code: 'MEMBERSHIP_JOIN_REFUSED',
        message: `No known address has a process of this version; ${SEED} ${TEXT}.`
      }
    })
  })

  test('a joiner keeps trying if a seed is replaced by a process of its own version', () => {
    const { link, older } = start('join', [SEED, OTHER])
    older(1, SEED)
    link(2, { kind: 'opened', address: SEED })
    expect(older(3, OTHER)).toBeUndefined()
  })

  test('a joiner reports the version, whatever words its transport uses', () => {
    const { machine, link } = start('join', [SEED], Infinity)
    link(1, { kind: 'unreachable', address: SEED, otherVersion: 'speaks version 3' })
    expect(machine.waitsFor).toBe(`waiting for the other nodes to be upgraded: ${SEED} speaks version 3`)
  })

  test.each(['0.2.0', '9.0.0'])('the steps are recognized in a message from %s', release => {
    const steps = `stop all nodes, install ${release} on every node and client, then start the nodes on their directories`
    expect(parseRefusal(`${SEED} ${describeOtherVersion(7)}: ${steps}`).otherVersion).toBe(true)
    expect(parseRefusal(`${SEED} does not speak TLS`).otherVersion).toBe(false)
  })

  test('the timeout error names the version', () => {
    const { machine, older } = start('join', [SEED, OTHER], 1000)
    older(1, SEED)
    const refusals = Array.from({ length: 30 }, (_, index) =>
      refusal(machine.apply(index * 50, { kind: 'tick' }))
    ).filter(Boolean)
    expect(refusals[0]).toMatchObject({
      error: { code: 'MEMBERSHIP_JOIN_TIMEOUT', message: `Not admitted in time: ${SEED} ${TEXT}.` }
    })
  })

  test('a restarted process and a bootstrap voter keep waiting, and report why', () => {
    const returning = start('join', [SEED], Infinity)
    expect(returning.older(1, SEED)).toBeUndefined()
    expect(returning.machine.waitsFor).toBe(`waiting for the other nodes to be upgraded: ${SEED} ${TEXT}`)
    returning.link(2, { kind: 'refused', address: SEED })
    expect(returning.machine.waitsFor, 'the older process has stopped').not.toContain(TEXT)
    const voting = start('vote', [SEED])
    expect(voting.older(1, SEED)).toBeUndefined()
    expect(voting.machine.waitsFor).toContain(TEXT)
  })
})

test('a joiner keeps waiting if connections fail for a known reason, and reports it while it applies', () => {
  const reason = 'has an expired certificate'
  const { machine, link, older } = start('join', [SEED, OTHER])
  expect(refusal(link(1, { kind: 'unreachable', address: SEED, reason }))).toBeUndefined()
  expect(machine.waitsFor).toBe(
    `waiting to join the cluster 'test': no seed responded (asked ${SEED}, ${OTHER}); ${SEED} ${reason}`
  )
  expect(older(2, OTHER), 'the certificate may be replaced').toBeUndefined()
  for (const kind of ['refused', 'opened'] as const) {
    const { machine, link } = start('join', [SEED])
    link(1, { kind: 'unreachable', address: SEED, reason })
    link(2, { kind, address: SEED })
    expect(machine.waitsFor).not.toContain(reason)
  }
  machine.apply(3, { kind: 'seeds', seeds: [OTHER] })
  expect(machine.waitsFor).not.toContain(SEED)
})
