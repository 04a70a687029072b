/** The wall clock without its backward jumps, and the expiry of a lease. */
import { expect, test } from 'vitest'
import { ForwardClock, timeLeft } from '../../../../membership/base/forward-clock.ts'

type Reading = [before: number, wall: number, after?: number]

const readAll = (...readings: Reading[]): number[] => {
  const clock = new ForwardClock()
  return readings.map(reading => clock.read(...reading))
}

test('forward jumps are kept', () => {
  expect(readAll([0, 1000], [10, 5010], [20, 5020])).toEqual([1000, 5010, 5020])
})

test('backward jumps are removed, and a suspend between them still shows', () => {
  expect(readAll([0, 1000], [10, 410], [10, 910], [20, 20])).toEqual([1000, 1010, 1510, 1520])
})

test('a pause on either side of the reading of the wall clock is not a jump', () => {
  expect(readAll([0, 1000], [10, 1110, 110], [120, 1120])).toEqual([1000, 1110, 1120])
  expect(readAll([0, 1000], [10, 1010, 110], [120, 1120])).toEqual([1000, 1010, 1120])
})

test.each([
  ['both clocks agree', 30, 1030, 70],
  ['the machine was suspended', 30, 1080, 20],
  ['the wall clock is slow', 30, 1028, 70],
  ['the monotonic clock has reached the end', 100, 1000, 0],
  ['the wall clock has passed the end', 0, 5000, 0]
])('a lease runs down by the faster clock: %s', (_name, now, wall, leftMs) => {
  expect(timeLeft({ until: 100, offset: 1000 }, { now, wall })).toBe(leftMs)
})
