/**
 * The assignment of a service's partitions to its instances (rule T1).
 *
 * Mutations caught: weights are ignored; the order of the members matters; a single instance is not its own granter.
 */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import type { Member, MemberId, StoreId } from '../../../../membership/model/configuration.ts'
import { computeAssignment, grantersFor, tagValue } from '../../../../store/service/assignment.ts'

const open = { partitions: 64, leaseMs: 2000, instance: 'a', hasData: false, isClosing: false }

const member = (number: number, weight = 1, value: string | null = tagValue(open)): Member => ({
  id: `m${number}` as MemberId,
  address: `10.0.0.${number}:7000`,
  storeId: `s${number}` as StoreId,
  incarnation: 1,
  metadataVersion: 0,
  metadata: { zone: '', weight, tags: value === null ? {} : { x: value } }
})

const counts = (members: readonly Member[]): number[] => {
  const { owners } = computeAssignment({ epoch: 1, members }, 'x', 64)
  return members.map(({ id }) => owners.filter(owner => owner?.member === id).length)
}

describe('the owners of a configuration', () => {
  test('have shares in proportion to their weights, whatever the order of the members', async () => {
    await fc.assert(
      fc.property(fc.array(fc.integer({ min: 0, max: 5 }), { minLength: 1, maxLength: 20 }), weights => {
        const members = weights.map((weight, index) => member(index, weight))
        const total = weights.reduce((sum, weight) => sum + weight, 0)
        for (const [index, count] of counts(members).entries()) {
          const share = total === 0 ? 64 / members.length : (64 * weights[index]!) / total
          expect(Math.abs(count - share)).toBeLessThan(1)
        }
        expect(computeAssignment({ epoch: 1, members: [...members].reverse() }, 'x', 64).owners).toEqual(
          computeAssignment({ epoch: 1, members }, 'x', 64).owners
        )
      })
    )
  })

  test('change by little more than one share when a member joins', () => {
    const members = Array.from({ length: 4 }, (_, index) => member(index))
    const [before, after] = [members.slice(0, 3), members].map(
      list => computeAssignment({ epoch: 1, members: list }, 'x', 64).owners
    )
    expect(before!.filter((owner, partition) => owner?.id !== after![partition]?.id).length).toBeLessThan(24)
  })

  test('are only the instances with the most common partition count', () => {
    const others = tagValue({ ...open, partitions: 32 })
    expect(counts([member(1), member(2, 1, null), member(3)])).toEqual([32, 0, 32])
    expect(counts([member(1), member(2), member(3, 1, others)])).toEqual([32, 32, 0])
    const foreign = computeAssignment(
      { epoch: 1, members: [member(1, 1, others), member(2, 1, others), member(3)] },
      'x',
      64
    )
    expect(foreign).toMatchObject({ hasPartitionMismatch: true, granters: [] })
    expect(foreign.owners.every(owner => owner === undefined)).toBe(true)
    expect(computeAssignment({ epoch: 1, members: [member(1, 1, null)] }, 'x', 64)).toMatchObject({
      hasPartitionMismatch: false,
      granters: []
    })
  })

  test('may have any lease, and exclude closing instances and malformed tags', () => {
    const closing = tagValue({ ...open, isClosing: true })
    const members = [
      member(1),
      member(2, 1, tagValue({ ...open, leaseMs: 500 })),
      member(3, 1, closing),
      member(4, 1, 'v2')
    ]
    expect(counts(members)).toEqual([32, 32, 0, 0])
    expect(computeAssignment({ epoch: 1, members }, 'x', 64)).toMatchObject({
      shortestLeaseMs: 500,
      longestLeaseMs: 2000,
      granters: { length: 2 }
    })
    expect(
      computeAssignment({ epoch: 1, members: members.slice(2) }, 'x', 64).granters,
      'the last to close still needs leases'
    ).toMatchObject([{ member: 'm3' }])
  })

  test('are only instances without the option data of 0.7.0', () => {
    const withData = [false, true].map(isClosing => tagValue({ ...open, hasData: true, isClosing }))
    expect(withData).toEqual(['64 2000 a data', '64 2000 a data closing'])
    const members = [member(1), member(2, 1, withData[0]), member(3, 1, withData[1]), member(4, 1, withData[0])]
    expect(counts(members)).toEqual([64, 0, 0, 0])
  })

  test('get their leases from other instances, unless they are alone', () => {
    const keepers = (size: number, id: string): string[] => {
      const members = Array.from({ length: size }, (_, index) => member(index))
      return grantersFor(computeAssignment({ epoch: 1, members }, 'x', 64), `${id}/a`).map(keeper => keeper.member)
    }
    expect(keepers(1, 'm0')).toEqual(['m0'])
    expect(keepers(2, 'm0')).toEqual(['m1'])
    for (let index = 0; index < 9; index++) {
      expect(keepers(9, `m${index}`).length).toBeGreaterThanOrEqual(2)
      expect(keepers(9, `m${index}`)).not.toContain(`m${index}`)
    }
  })
})
