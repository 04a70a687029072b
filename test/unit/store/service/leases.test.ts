/**
 * When the leases of a service expire, to the millisecond: rules T1 to T4 and T7 of store/docs/internals/services.md.
 *
 * Mutations caught: see test/sim/mutants/service.ts.
 */
import { describe, expect, test } from 'vitest'
import type { Member, MemberId, StoreId } from '../../../../membership/model/configuration.ts'
import { computeAssignment, type Assignment, tagValue } from '../../../../store/service/assignment.ts'
import { AssignmentHistory } from '../../../../store/service/assignment-history.ts'
import { LeaseGranter } from '../../../../store/service/lease-granter.ts'
import { type Lease, type Moment, timeLeft } from '../../../../membership/base/index.ts'
import { leaseFrom, expiredBy } from '../../../../store/service/lease.ts'
import { OwnershipProtocol, type OwnershipEffect } from '../../../../store/service/ownership-protocol.ts'

const at = (now: number, wall = now): Moment => ({ now, wall: 1_000_000 + wall })
const isValid = (lease: Lease, moment: Moment): boolean => timeLeft(lease, moment) > 0
const assignment = (epoch: number, longestLeaseMs: number): Assignment => ({
  ...computeAssignment({ epoch, members: [] }, 'x', 1),
  longestLeaseMs
})

test('an owner acts for 95% of a lease from its request, and other processes wait for 105%', () => {
  const lease = leaseFrom(at(100), 2000)
  expect([1999, 2000].map(now => isValid(lease, at(now)))).toEqual([true, false])
  expect(expiredBy(100, 2000)).toBe(2200)
})

test('a lease expires when the wall clock shows a suspension, but not when it jumps back', () => {
  const lease = leaseFrom(at(100), 2000)
  expect([100, 2100, -1900].map(wall => isValid(lease, at(100, wall)))).toEqual([true, false, true])
})

test('a granter grants each instance a third of its leaseMs, and nothing beyond the confirmation', () => {
  const granter = new LeaseGranter()
  const [short, long] = [
    { id: 'short', leaseMs: 600 },
    { id: 'long', leaseMs: 6000 }
  ]
  expect(granter.grant(at(0), short, 1)).toBe(0)
  granter.confirmed(at(0))
  expect([0, 470, 570].map(now => [short, long].map(instance => granter.grant(at(now), instance, 1)))).toEqual([
    [200, 2000],
    [100, 2000],
    [0, 2000]
  ])
  expect([
    granter.expiresIn(570, 'short', 2),
    granter.expiresIn(570, 'long', 2),
    granter.expiresIn(570, 'long', 1)
  ]).toEqual([5, 2100, 0])
})

test('a successor waits for the longest lease of earlier configurations, even after that instance has left', () => {
  const history = new AssignmentHistory(500)
  expect(history.append(0, assignment(5, 500)).safeAtMs).toBe(525)
  expect(history.append(1000, assignment(6, 8000)).safeAtMs).toBe(1525)
  expect(history.append(2000, assignment(7, 500)).safeAtMs).toBe(10_400)
  expect(history.append(3000, assignment(8, 500)).safeAtMs).toBe(10_400)
  history.clear()
  expect(history.append(20_000, assignment(11, 500)).safeAtMs, 'what it missed may have had that lease, too').toBe(
    28_400
  )
  expect([8, 9, 10, 11].map(epoch => history.missed(epoch))).toEqual([false, true, true, false])
})

describe('an instance', () => {
  const member = (name: string): Member => ({
    id: name[0] as MemberId,
    address: name[0]!,
    storeId: name[0] as StoreId,
    incarnation: 1,
    metadataVersion: 0,
    metadata: {
      zone: '',
      weight: 1,
      tags: {
        x: tagValue({
          partitions: 1,
          leaseMs: 2000,
          instance: '1',
          hasData: false,
          isClosing: name.endsWith('closing')
        })
      }
    }
  })
  const enter = (
    core: OwnershipProtocol,
    now: number,
    epoch: number,
    names: readonly string[],
    follows = true
  ): OwnershipEffect[] =>
    core.apply(at(now), {
      kind: 'view',
      assignment: computeAssignment({ epoch, members: names.map(member) }, 'x', 1),
      self: { id: 'a/1', storeId: 'a' as StoreId },
      follows
    })
  const kinds = (effects: readonly OwnershipEffect[]): string[] => effects.map(({ kind }) => kind)

  /** The only instance. It requested a confirmation at 0 and received it at 1000. */
  function owner(): OwnershipProtocol {
    const core = new OwnershipProtocol(2000)
    enter(core, 0, 1, ['a'], false)
    core.apply(at(0), { kind: 'loaded', partition: 0, firstEpoch: 1, found: 'none' })
    expect(kinds(core.apply(at(1000), { kind: 'confirmed', requested: at(0), epoch: 1 }))).toContain('acquire')
    return core
  }

  test('acts no longer than its confirmation lasts, counted from the request', () => {
    const core = owner()
    expect([1800, 1900].map(now => core.owns(at(now), 0))).toEqual([true, false])
  })

  test('gives up its partition when it has missed configurations, even if it is the owner again', () => {
    expect(kinds(enter(owner(), 1000, 2, ['a']))).not.toContain('release')
    expect(kinds(enter(owner(), 1000, 5, ['a'], false))).toContain('release')
  })

  test('grants no lease to an instance with a stale configuration', () => {
    const core = owner()
    enter(core, 1000, 2, ['a', 'b'])
    const isGranted = (epoch: number): boolean =>
      core
        .apply(at(1000), {
          kind: 'message',
          from: 'b',
          message: { kind: 'leaseRequest', sender: 'b/1', to: 'a/1', epoch, now: 0, wall: 0 }
        })
        .some(effect => effect.kind === 'send' && effect.message.kind === 'leaseGrant')
    expect([1, 2].map(isGranted)).toEqual([false, true])
  })

  test('waits a full lease if the last instance was removed while it was closing', () => {
    const core = new OwnershipProtocol(2000)
    enter(core, 0, 4, ['b closing'], false)
    expect(kinds(enter(core, 5000, 5, ['a']))).not.toContain('load')
    expect([7099, 7100].map(now => kinds(core.apply(at(now), { kind: 'tick' })).includes('load'))).toEqual([
      false,
      true
    ])
  })
})
