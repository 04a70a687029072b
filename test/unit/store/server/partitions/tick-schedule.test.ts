/** Which replicas get a tick, and that no replica starves. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { TickSchedule } from '../../../../../store/server/partitions/tick-schedule.ts'

/** The ticks of partition 0, by the number of the regular tick. */
function ticksOf(
  events: (tick: number) => 'write' | 'read' | undefined,
  { isHurried = false, isIdle = false, hasMemory = true, last = 65 } = {}
): number[] {
  const ticks: number[] = []
  let now = 0
  const schedule = new TickSchedule({
    canDeferTick: () => !isHurried,
    isIdle: () => isIdle,
    hasMemory: () => hasMemory,
    tick: () => {
      ticks.push(now)
    }
  })
  for (let tick = 0; tick < last; tick++) {
    const event = events(tick)
    if (event === 'write') schedule.written(0)
    // A follower's run, or a steady leader's, is no input.
    if (event === 'read' || tick === 0) schedule.touch(0)
    now = tick + 1
    schedule.run(1, 1)
  }
  return ticks
}

const once = (tick: number): 'write' | undefined => (tick === 0 ? 'write' : undefined)

/** The numbers of ticks between consecutive ticks of the replica, from tick 0 to `last`. */
function gapsOf(ticks: readonly number[], last: number): number[] {
  const all = [0, ...ticks, last]
  return all.slice(1).map((tick, index) => tick - all[index]!)
}

/** A tick is 100 ms. */
const SECOND = 10
const MINUTE = 60 * SECOND

test('an active replica gets every tick, and far fewer once it has no inputs', () => {
  expect(ticksOf(() => 'write', { isHurried: true, last: MINUTE })).toHaveLength(MINUTE)
  const gaps = gapsOf(ticksOf(once, { isHurried: true, last: MINUTE }), MINUTE)
  expect(gaps.slice(0, SECOND / 2), 'it can retransmit promptly').toEqual([1, 1, 1, 1, 1])
  expect(gaps.length).toBeLessThan(MINUTE / 4)
  expect(Math.max(...gaps)).toBeLessThanOrEqual(2 * SECOND)
})

test('a replica that has used up its ticks, and still has work that cannot wait, gets more with each write', () => {
  const ticks = ticksOf(tick => (tick >= 2 * SECOND ? 'write' : undefined), { isHurried: true, last: MINUTE })
  expect(ticks.filter(tick => tick > 2 * SECOND)).toHaveLength(MINUTE - 2 * SECOND)
})

test('an idle replica gets a tick only every now and then', () => {
  const gaps = gapsOf(ticksOf(once, { isIdle: true, last: 10 * MINUTE }), 10 * MINUTE)
  expect(gaps.length).toBeLessThan(30)
  expect(Math.max(...gaps)).toBeLessThanOrEqual(2 * MINUTE)
})

test('a replica that takes writes gets fewer ticks than one that rests', () => {
  const ticks = ticksOf(() => 'write', { last: MINUTE })
  expect(ticks.length).toBeGreaterThan(0)
  expect(ticks.length).toBeLessThanOrEqual(ticksOf(once, { last: MINUTE }).length / 2)
  expect(new Set(gapsOf(ticks, MINUTE).slice(1, -1)).size, 'they are regular').toBe(1)
})

test('once writes stop, a replica gets the ticks of one that rests, even if reads continue', () => {
  const later = (ticks: number[]): number[] => ticks.filter(tick => tick > 3 * SECOND)
  const ticks = later(ticksOf(tick => (tick < SECOND ? 'write' : 'read'), { last: MINUTE }))
  expect(ticks.length).toBeGreaterThan(0)
  expect(ticks).toEqual(later(ticksOf(once, { last: MINUTE })))
})

test('writes postpone no tick while the logs exceed their memory budget', () => {
  const ticks = ticksOf(() => 'write', { hasMemory: false, last: MINUTE })
  expect(ticks.length).toBeGreaterThan(0)
  expect(ticks).toEqual(ticksOf(once, { last: MINUTE }))
})

test('a replica with work never waits more than four seconds', async () => {
  await fc.assert(
    fc.property(fc.array(fc.nat(200), { maxLength: 80, size: 'max' }), writes => {
      const ticks = ticksOf(tick => (tick === 0 || writes.includes(tick) ? 'write' : undefined), { last: 200 })
      expect(Math.max(...gapsOf(ticks, 200))).toBeLessThanOrEqual(4 * SECOND)
    })
  )
})
