import { describe, expect, test } from 'vitest'
import { excesses, readBaseline } from '../../bench/cost/baseline.ts'
import { WORKLOAD_NAMES } from '../../bench/cost/workloads.ts'

const RECORDED = { blocks: 1000, copiedBytes: 5000 }

describe('the baseline of costs', () => {
  test.each([
    { blocks: 1, copiedBytes: 0, failing: [] },
    { blocks: 1020, copiedBytes: 5100, failing: [] },
    { blocks: 1021, copiedBytes: 0, failing: ['blocks'] },
    { blocks: 1, copiedBytes: 5101, failing: ['copiedBytes'] }
  ])('$blocks blocks and $copiedBytes bytes fail for $failing', ({ failing, ...cost }) => {
    expect(excesses(cost, RECORDED).map(text => text.split(' ')[0])).toEqual(failing)
  })

  test('a workload without a record fails', () => {
    expect(excesses(RECORDED, undefined)).toEqual(['no baseline is recorded'])
  })

  test('records exactly the workloads', () => {
    expect(Object.keys(readBaseline()).sort()).toEqual(WORKLOAD_NAMES.toSorted())
  })
})
