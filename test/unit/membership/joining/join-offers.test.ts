/**
 * A joiner fetches its first configuration from one offering member at a time (rule M11).
 *
 * Mutations caught: it asks all offering members at once; it forgets an offer while another is pending; it accepts an
 * offer meant for another process; a bootstrap check mistakes an offer for an existing cluster.
 */
import { describe, expect, test } from 'vitest'
import type {
  ClusterId,
  ConfigurationId,
  Member,
  MemberId,
  StoreId
} from '../../../../membership/model/configuration.ts'
import { MembershipEffectQueue } from '../../../../membership/protocol/effects.ts'
import { BootstrapGuard } from '../../../../membership/joining/bootstrap-guard.ts'
import { JoinProtocol } from '../../../../membership/joining/join-protocol.ts'
import type { Admitted } from '../../../../membership/protocol/messages.ts'
import { LAN, resolveOptions } from '../../../../membership/model/options.ts'

const self: Member = {
  id: 'joiner' as MemberId,
  address: '10.0.0.9:7000',
  storeId: 's' as StoreId,
  incarnation: 1,
  metadata: { zone: '', weight: 1, tags: {} },
  metadataVersion: 0
}
const SEED = '10.0.0.1:7000'
const options = resolveOptions({ clusterName: 'test', seeds: [SEED] })
const position = { clusterId: 'c' as ClusterId, epoch: 2, configurationId: 'x' as ConfigurationId }
const admitted = (offer: boolean, member = self.id): Admitted => ({ kind: 'admitted', position, member, offer })
const from = (address: string): { address: string; connectionId: number } => ({ address, connectionId: 1 })

/** A joiner that has asked its seed and been told to wait. */
function joining(): { readonly protocol: JoinProtocol; asked(): string[] } {
  const out = new MembershipEffectQueue<undefined>()
  const protocol = new JoinProtocol(self, undefined, options, out, 0, 60_000)
  protocol.seeds([SEED])
  protocol.advance(0)
  const asked = (): string[] =>
    out.drain().flatMap(effect => (effect.kind === 'send' && effect.message.kind === 'join-ask' ? [effect.to] : []))
  expect(asked()).toEqual([SEED])
  return { protocol, asked }
}

describe('offers', () => {
  test('takes the first offer immediately, then each other offer once after a timeout, then asks the seed', () => {
    const { protocol, asked } = joining()
    for (const address of ['10.0.0.2:7000', '10.0.0.3:7000', '10.0.0.4:7000'])
      protocol.answered(1, from(address), admitted(true))
    expect(asked()).toEqual(['10.0.0.2:7000'])
    for (const next of ['10.0.0.3:7000', '10.0.0.4:7000']) {
      const dueMs = protocol.nextAtMs
      expect(dueMs).toBeLessThan(1 + LAN.fetchTimeoutMs * 3)
      protocol.advance(dueMs - 1)
      expect(asked()).toEqual([])
      protocol.advance(dueMs)
      expect(asked()).toEqual([next])
    }
    protocol.advance(protocol.nextAtMs)
    expect(asked()).toContain(SEED)
  })

  test('an admitted joiner waits, and takes an offer that arrives meanwhile', () => {
    const { protocol, asked } = joining()
    protocol.answered(1, from(SEED), admitted(false))
    expect(asked()).toEqual([])
    expect(protocol.nextAtMs).toBeGreaterThan(1 + LAN.fetchTimeoutMs / 2)
    protocol.answered(2, from('10.0.0.2:7000'), admitted(true))
    expect(asked()).toEqual(['10.0.0.2:7000'])
  })

  test('joiners and bootstrap checks ignore offers meant for the previous process at the address', () => {
    const { protocol, asked } = joining()
    protocol.answered(1, from('10.0.0.2:7000'), admitted(true, 'other' as MemberId))
    expect(asked()).toEqual([])
    const founding = new BootstrapGuard(
      self,
      'd' as ClusterId,
      [SEED],
      options,
      new MembershipEffectQueue<undefined>(),
      0
    )
    expect(founding.answered(from('10.0.0.2:7000'), admitted(true, 'other' as MemberId))).toBeUndefined()
    expect(founding.answered(from(SEED), { kind: 'join-observers', position, observers: [] })).toMatchObject({
      code: 'MEMBERSHIP_ALREADY_FOUNDED'
    })
  })
})
