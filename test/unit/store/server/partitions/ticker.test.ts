/**
 * Ticks are punctual while a replica is active, and run ten at once otherwise. No tick is skipped.
 *
 * Mutations caught: `wakeEarly` forgets elapsed ticks, or starts a new interval; a stopped ticker continues.
 */
import { expect, test } from 'vitest'
import { Ticker } from '../../../../../store/server/partitions/ticker.ts'
import { Simulation } from '../../../../../store/testing/world/simulation.ts'

interface Ticked {
  readonly atMs: number
  readonly ticks: number
}

function started(busy: () => boolean): {
  readonly simulation: Simulation
  readonly ticker: Ticker
  readonly seen: Ticked[]
} {
  const simulation = new Simulation({ seed: 1 })
  const seen: Ticked[] = []
  const startMs = simulation.clock.now()
  const ticker = new Ticker(simulation.clock, 100, ticks => {
    seen.push({ atMs: Math.round(simulation.clock.now() - startMs), ticks })
    return busy()
  })
  ticker.start()
  return { simulation, ticker, seen }
}

test('ticks run on time while active, and ten at once while idle', async () => {
  let left = 3
  const { simulation, ticker, seen } = started(() => --left > 0)
  await simulation.runFor(2350)
  ticker.stop()
  await simulation.runFor(5000)
  expect(seen.map(({ atMs, ticks }) => [atMs, ticks])).toEqual([
    [100, 1],
    [200, 1],
    [300, 1],
    [1300, 10],
    [2300, 10]
  ])
})

test('after an input, the next tick runs at its regular time and includes the elapsed ticks', async () => {
  const { simulation, ticker, seen } = started(() => false)
  await simulation.runFor(430)
  ticker.wakeEarly()
  await simulation.runFor(30)
  ticker.wakeEarly()
  await simulation.runFor(30)
  expect(seen).toEqual([{ atMs: 100, ticks: 1 }])
  await simulation.runFor(2000)
  expect(seen).toEqual([
    { atMs: 100, ticks: 1 },
    { atMs: 500, ticks: 4 },
    { atMs: 1500, ticks: 10 }
  ])
})

test('the number of ticks always equals the number of elapsed intervals', async () => {
  let busy = false
  const { simulation, ticker, seen } = started(() => busy)
  for (let step = 0; step < 500; step++) {
    await simulation.runFor(simulation.random.between(0, 300))
    busy = simulation.random.chance(0.3)
    if (simulation.random.chance(0.3)) ticker.wakeEarly()
  }
  const last = seen.at(-1)!
  expect(seen.reduce((sum, { ticks }) => sum + ticks, 0)).toBe(Math.round(last.atMs / 100))
  expect(seen.length).toBeLessThan(last.atMs / 100 / 2)
})

test('a ticker that is stopped during a tick runs no more ticks', async () => {
  const { simulation, ticker, seen } = started(() => {
    ticker.stop()
    return true
  })
  await simulation.runFor(5000)
  expect(seen).toHaveLength(1)
})

test('after two late ticks, four run at once until the timer is punctual again', async () => {
  const simulation = new Simulation({ seed: 1 })
  const host = simulation.host('10.0.0.1:7000')
  const seen: string[] = []
  const ticker: Ticker = new Ticker(host.environment.clock, 100, ticks => {
    seen.push(`${ticks}${ticker.isLate ? ' late' : ''}`)
    return true
  })
  ticker.start()
  await simulation.runFor(150)
  for (let pause = 0; pause < 2; pause++) {
    host.pause()
    await simulation.runFor(170)
    host.resume()
    await simulation.runFor(10)
  }
  await simulation.runFor(150)
  ticker.wakeEarly()
  await simulation.runFor(400)
  expect(seen).toEqual(['1', '1', '1 late', '4', '1'])
})
