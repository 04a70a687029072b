/**
 * A seed may be an alias of the process itself, such as `localhost` or a name for the whole cluster.
 *
 * Mutations caught: errors and logs do not mention the alias; a bootstrap vote treats it as silent, or as checked
 * immediately; a different process under that name is still taken for this process.
 */
import { describe, expect, test } from 'vitest'
import { phiAccrual } from '../../../membership/detection/phi-accrual.ts'
import { gossip } from '../../../membership/dissemination/gossip.ts'
import { MembershipMachine } from '../../../membership/member/machine.ts'
import type { ClusterId } from '../../../membership/model/configuration.ts'
import { LAN, resolveOptions } from '../../../membership/model/options.ts'
import type { MembershipEffect } from '../../../membership/protocol/effects.ts'
import { makeMember } from '../../../store/testing/plugins/members.ts'

const ALIAS = 'localhost:7000'
const self = makeMember('self')

function start(expected?: number) {
  const options = resolveOptions({
    clusterName: 'test',
    seeds: [ALIAS],
    ...(expected === undefined ? {} : { expect: expected })
  })
  const machine = new MembershipMachine<undefined>({
    self,
    options,
    fold: undefined,
    detector: phiAccrual(),
    broadcaster: gossip,
    storedEpoch: undefined
  })
  const common = { clusterId: 'new' as ClusterId, seeds: [ALIAS], timeoutMs: 5000 }
  machine.apply(
    0,
    expected === undefined
      ? { ...common, kind: 'join', clusterId: undefined }
      : { ...common, kind: 'vote', record: undefined }
  )
  machine.apply(1, { kind: 'link', event: { kind: 'unreachable', address: ALIAS, isSelf: true } })
  let now = 1
  /** Advances time until there is an effect other than a message. */
  const until = (untilMs: number): MembershipEffect<undefined> | undefined => {
    for (; now <= untilMs; now += 10) {
      const news = machine
        .apply(now, { kind: 'tick' })
        .find(({ kind }) => !['send', 'wake', 'info', 'warn'].includes(kind))
      if (news !== undefined) return news
    }
    return undefined
  }
  return { machine, until }
}

describe('when the only seed is an alias of this process', () => {
  test('a joiner reports that while waiting and in its error', () => {
    const { machine, until } = start()
    expect(machine.waitsFor).toContain(`; ${ALIAS} is this process itself`)
    expect(until(6000)).toMatchObject({
      kind: 'refused',
      error: {
        code: 'MEMBERSHIP_JOIN_TIMEOUT',
        message: `Not admitted in time: no seed responded; ${ALIAS} is this process itself.`
      }
    })
  })

  test('a joiner stops reporting it when another process responds there', () => {
    const { machine } = start()
    machine.apply(2, { kind: 'link', event: { kind: 'opened', address: ALIAS } })
    expect(machine.waitsFor).not.toContain('itself')
  })

  test('a bootstrap vote with expect 1 first checks that no other process responds there', () => {
    const { until } = start(1)
    expect(until(LAN.foundingCheckMs - 10)).toBeUndefined()
    expect(until(LAN.foundingCheckMs + 100)).toMatchObject({ kind: 'persist' })
  })

  test('a bootstrap vote that needs other processes does not list the seed as missing', () => {
    const { machine } = start(3)
    expect(machine.waitsFor).toMatch(/^waiting for 2 of 3 nodes/)
    expect(machine.waitsFor).not.toContain(ALIAS)
  })
})
