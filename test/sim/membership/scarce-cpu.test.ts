/**
 * Joins while CPU is scarce (rules M2 and M6). Every received message costs its process time, so more messages make the
 * cluster slower still.
 *
 * Mutations caught: a cut does not wait for joiners that are on their way; the fast round times out while votes arrive.
 */
import { expect, test } from 'vitest'
import { HAS_USUAL_SEEDS, seedsToRun } from '../../effort.ts'
import { addressOf, MembershipCluster } from './harness.ts'

/**
 * Lets processes join within 600 ms, or in two waves `lagMs` apart, while a message costs about `costMs`. Counts the
 * view changes and the ballots.
 */
async function join(seed: number, size: number, joiners: number, costMs: number, lagMs?: number) {
  const cluster = new MembershipCluster({ seed })
  const { simulation } = cluster
  const ballots = new Set<string>()
  let isScarce = false
  const start = (index: number): void => {
    const host = simulation.host(addressOf(index))
    const ownCostMs = costMs * (0.5 + simulation.random.next())
    let owedMs = 0
    /** Blocks the process for the cost of the messages of one turn. */
    const pay = (): void => {
      host.pause()
      simulation.schedule(owedMs, undefined, () => host.resume())
      owedMs = 0
    }
    cluster.start(addressOf(index), index === 0 ? { found: true, expect: size } : {}, false, {
      incoming: message => {
        if (message.kind === 'consensus' && message.message.kind === 'prepare')
          ballots.add(JSON.stringify([message.position.epoch, message.message.ballot]))
        if (isScarce && owedMs === 0) simulation.schedule(0, undefined, pay)
        if (isScarce) owedMs += ownCostMs
        return message
      }
    })
  }
  for (let index = 0; index < size; index++) start(index)
  await cluster.converge(size)
  await simulation.runFor(3000)
  const { epoch } = cluster
  isScarce = true
  for (let index = size; index < size + joiners; index++) {
    start(index)
    await simulation.runFor(lagMs === undefined ? 600 / joiners : index + 1 === size + joiners / 2 ? lagMs : 0)
  }
  await cluster.converge()
  cluster.finish()
  return { viewChanges: cluster.epoch - epoch, ballots: ballots.size }
}

/** A cut waits for joiners and votes only for a limited time, so some seeds need one more view change or ballot. */
function expectOneFastViewChange({ viewChanges, ballots }: Awaited<ReturnType<typeof join>>, seed: number): void {
  expect(HAS_USUAL_SEEDS ? [1] : [1, 2], `view changes with seed ${seed}`).toContain(viewChanges)
  expect(HAS_USUAL_SEEDS ? [0] : [0, 1], `ballots with seed ${seed}`).toContain(ballots)
}

test.each([
  { size: 5, joiners: 4, costMs: 40 },
  { size: 40, joiners: 10, costMs: 20 }
])('$joiners processes join $size starved members in one view change, without a ballot', async row => {
  for (const seed of seedsToRun(3)) expectOneFastViewChange(await join(seed, row.size, row.joiners, row.costMs), seed)
})

test('two waves of joiners enter a starved cluster in one view change', async () => {
  for (const seed of seedsToRun(3)) expectOneFastViewChange(await join(seed, 40, 10, 30, 1400), seed)
})
