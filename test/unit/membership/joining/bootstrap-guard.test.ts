/**
 * How a process with `found` checks its seeds (rule M8).
 *
 * Mutations caught: an unreachable seed is treated as a refused connection; the log names the wrong seeds; the check
 * has no deadline.
 */
import { expect, test } from 'vitest'
import { phiAccrual } from '../../../../membership/detection/phi-accrual.ts'
import { gossip } from '../../../../membership/dissemination/gossip.ts'
import type { LinkEvent } from '../../../../membership/environment/environment.ts'
import { MembershipMachine } from '../../../../membership/member/machine.ts'
import type { ClusterId } from '../../../../membership/model/configuration.ts'
import { LAN, resolveOptions } from '../../../../membership/model/options.ts'
import { makeMember } from '../../../../store/testing/plugins/members.ts'

const [DOWN, AWAY, OWN] = ['10.0.0.1:7000', '10.0.0.2:7000', 'localhost:7000'] as const

/** Starts a bootstrap with the given link events. Returns when it ended, the warnings, and the error if it failed. */
function bootstrap(
  seeds: readonly string[],
  events: readonly LinkEvent[]
): { atMs: number; warnings: string[]; error?: Error } {
  const options = resolveOptions({ clusterName: 'test', found: true, seeds })
  const machine = new MembershipMachine<undefined>({
    self: makeMember('self'),
    options,
    fold: undefined,
    detector: phiAccrual(),
    broadcaster: gossip,
    storedEpoch: undefined
  })
  const warnings: string[] = []
  const inputs = [
    { kind: 'found' as const, clusterId: 'new' as ClusterId, seeds },
    ...events.map(event => ({ kind: 'link' as const, event }))
  ]
  for (let atMs = 0; atMs < 2 * LAN.joinTimeoutMs; atMs += 10) {
    for (const input of [...inputs.splice(0), { kind: 'tick' as const }]) {
      const effects = machine.apply(atMs, input)
      for (const effect of effects) if (effect.kind === 'warn') warnings.push(effect.message)
      if (effects.some(({ kind }) => kind === 'persist')) return { atMs, warnings }
      for (const effect of effects) if (effect.kind === 'refused') return { atMs, warnings, error: effect.error }
    }
  }
  throw new Error('founds nothing')
}

test('bootstraps immediately if every seed refuses connections or is the process itself', () => {
  const events: LinkEvent[] = [
    { kind: 'refused', address: DOWN },
    { kind: 'unreachable', address: OWN, isSelf: true }
  ]
  expect(bootstrap([DOWN, OWN], events)).toEqual({ atMs: 0, warnings: [] })
})

test('waits for an unreachable seed and fails at the join timeout, since a cluster may be running there', () => {
  const { atMs, warnings, error } = bootstrap(
    [DOWN, AWAY],
    [
      { kind: 'refused', address: DOWN },
      { kind: 'unreachable', address: AWAY }
    ]
  )
  expect(atMs).toBe(LAN.joinTimeoutMs)
  expect(warnings).toEqual([expect.stringContaining(`waiting for a response from ${AWAY} before`)])
  expect(error).toMatchObject({
    code: 'MEMBERSHIP_JOIN_TIMEOUT',
    message: expect.stringContaining(`no response from ${AWAY}, where`)
  })
  const expired = bootstrap(
    [AWAY],
    [{ kind: 'unreachable', address: AWAY, reason: 'has a certificate that has expired' }]
  )
  expect(expired.warnings).toEqual([
    expect.stringContaining(`response from ${AWAY} (it has a certificate that has expired) before`)
  ])
})
