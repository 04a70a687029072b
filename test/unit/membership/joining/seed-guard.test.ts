/**
 * The seed check waits long enough for slow seeds, and no longer than necessary for silent seeds.
 *
 * Mutations caught: a foreign seed that responds late is ignored; a lost probe is not repeated; a seed that has
 * responded is probed again; silent seeds block the start.
 */
import { expect, test } from 'vitest'
import { ClusterProbe } from '../../../../membership/joining/cluster-probe.ts'
import type { ClusterId } from '../../../../membership/model/configuration.ts'
import { SeedGuard } from '../../../../membership/joining/seed-guard.ts'
import { NOWHERE } from '../../../../membership/model/position.ts'
import { Counters } from '../../../../membership/protocol/counters.ts'
import { makeMember } from '../../../../store/testing/plugins/members.ts'

const [SEED, OTHER] = ['10.0.0.1:7000', '10.0.0.2:7000'] as const
const ROUND_MS = 500

function check(seeds: readonly string[], groups = seeds.map(seed => [seed])) {
  const self = makeMember('self')
  const asked: string[] = []
  const warnings: string[] = []
  const out = {
    counters: new Counters(),
    send: (to: string) => {
      asked.push(to)
    },
    reply: () => {},
    warn: (message: string) => {
      warnings.push(message)
    }
  }
  const inquiry = new ClusterProbe(self, { clusterName: 'ours', clusterId: 'id-1' as ClusterId }, out)
  const seedGuard = new SeedGuard(inquiry, groups, out, 0, ROUND_MS)
  const answered = (index: number, clusterName: string, clusterId: string): void => {
    const sender = { id: makeMember('seed').id, address: seeds[index]! }
    seedGuard.answered({
      kind: 'probe-reply',
      sender,
      position: { ...NOWHERE, clusterId: clusterId as ClusterId },
      member: makeMember('seed'),
      clusterName,
      to: self.id,
      sequence: index
    })
  }
  return { seedGuard, asked, warnings, answered }
}

test('refuses a foreign seed that responds late', () => {
  const { seedGuard, asked, answered } = check([SEED])
  for (const now of [499, 500, 1000, 1499]) expect(seedGuard.verdict(now)).toBeUndefined()
  expect(asked).toEqual([SEED, SEED, SEED])
  answered(0, 'other', 'id-2')
  expect(seedGuard.verdict(1499)).toMatchObject({
    code: 'MEMBERSHIP_JOIN_REFUSED',
    message: expect.stringContaining("'other' (id id-2)")
  })
})

test('refuses a foreign name whose IPv6 address has no listener', () => {
  const seeds = ['[fd00::1]:7000', SEED]
  const [wrong, down] = [check(seeds, [seeds]), check(seeds, [seeds])]
  for (const { seedGuard } of [wrong, down]) {
    seedGuard.refused(seeds[0]!)
    expect(seedGuard.verdict(1)).toBeUndefined()
  }
  wrong.answered(1, 'other', 'id-2')
  expect(wrong.seedGuard.verdict(2)).toMatchObject({ code: 'MEMBERSHIP_JOIN_REFUSED' })
  down.seedGuard.refused(SEED)
  expect(down.seedGuard.verdict(2)).toBe(true)
})

test('probes only silent seeds again', () => {
  const { seedGuard, asked, answered } = check([SEED, OTHER])
  answered(1, 'other', 'id-2')
  expect(seedGuard.verdict(500)).toBeUndefined()
  expect(asked).toEqual([SEED, OTHER, SEED])
})

test('continues immediately with a valid seed, and after four rounds with silent seeds', () => {
  const right = check([SEED, OTHER])
  right.answered(0, 'ours', 'id-1')
  expect(right.seedGuard.verdict(1)).toBe(true)

  const silent = check([SEED, OTHER])
  silent.answered(1, 'other', 'id-2')
  const times: number[] = []
  for (let now = 0; silent.seedGuard.verdict(now) === undefined; now = silent.seedGuard.nextAtMs) times.push(now)
  expect(times).toEqual([0, 500, 1000, 1500])
  expect(silent.warnings).toEqual(['ignored seeds that belong to other clusters'])
})
