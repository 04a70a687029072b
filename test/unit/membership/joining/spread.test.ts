/** How the first configuration reaches many processes that have joined in one cut (rules M8 and M11). */
import { expect, test } from 'vitest'
import { Driver } from '../../../bench/membership/driver.ts'
import { seedsToRun } from '../../../effort.ts'

const NODES = 60

test('members forward the configuration despite message loss and the crash of its first senders', () => {
  for (const seed of seedsToRun(5)) {
    const driver = new Driver({ seed, nodes: NODES })
    const { processes } = driver
    driver.start('found', NODES)
    for (let i = 1; i < NODES; i++) driver.start('join')
    for (const process of processes) process.ingressLoss = 0.1
    const told = (): typeof processes =>
      processes.filter(({ configuration, index }) => index > 0 && configuration !== undefined)
    expect(driver.run(10_000, () => told().length >= 10, 0)).toBe(true)
    const dead = [processes[0]!, ...told().slice(0, 5)]
    for (const process of dead) driver.crash(process)
    const diedMs = driver.nowMs
    const alive = processes.filter(process => !dead.includes(process))
    // One or two members may lose their offers and wait for a probe. Without offers, a quarter or more would.
    const waiting = (): number => alive.filter(({ configuration }) => configuration === undefined).length
    driver.run(diedMs + 700, () => waiting() === 0)
    expect(waiting(), `seed ${seed}`).toBeLessThan(alive.length / 10)
    for (const process of processes) process.ingressLoss = 0
    expect(driver.run(diedMs + 30_000, () => driver.agreed(alive, alive.length))).toBe(true)
  }
})
