import { expect, test } from 'vitest'
import { brokenRelations, TIMING } from '../../../../../../store/server/liveness/base/timing.ts'

test('the durations keep their relations', () => {
  expect(brokenRelations(TIMING)).toEqual([])
})

test.each([
  ['link', { distanceMsMax: 2200 }, /distant peer/],
  ['path', { stepMs: 1000 }, /one lost probe/],
  ['history', { windowMs: 4000 }, /a test lasts/],
  ['fitness', { slowMs: 5000 }, /stays slow/],
  ['fitness', { announceMs: 5000 }, /announcement/],
  ['fitness', { forgetMs: 20_000 }, /probation/]
] as const)('%s with %o breaks one', (group, change, relation) => {
  const broken = brokenRelations({ ...TIMING, [group]: { ...TIMING[group], ...change } })
  expect(broken).toEqual([expect.stringMatching(relation)])
})
