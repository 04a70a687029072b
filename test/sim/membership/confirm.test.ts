/**
 * `confirm()` returns the cluster's latest configuration, not merely the latest that this process knows.
 *
 * Mutations caught: responses from an earlier round count; a member that is cut off confirms by itself.
 * `test/unit/membership/consensus/consensus-safety.test.ts` checks that voters that have voted do not confirm.
 */
import { describe, expect, test } from 'vitest'
import { seedsToRun } from '../../effort.ts'
import { ifExtended } from '../../extended.ts'
import { addressOf, MembershipCluster } from './harness.ts'

describe('a configuration is confirmed', () => {
  // Twelve seeds cover every combination of size and jitter. In seed 30, responses from an earlier round arrive late.
  test.each(ifExtended(seedsToRun(48), seedsToRun(12, 25)))(
    'only while no later configuration has been decided: seed %i',
    async seed => {
      const cluster = new MembershipCluster({
        seed,
        network: { jitterMs: seed % 3 === 0 ? 60 : 4, lossProbability: seed % 4 === 0 ? 0.1 : 0 }
      })
      const { simulation } = cluster
      const {
        random,
        network: { faults }
      } = simulation
      const size = 3 + (seed % 4)
      await cluster.form(size)
      let confirmed = 0
      const ask = (address: string): void => {
        const process = cluster.processes.get(address)
        if (process === undefined) return
        const { clock } = simulation.host(address).environment
        const known = cluster.epoch
        const again = (): void => {
          clock.setTimer(random.between(0, 5), () => {
            ask(address)
          })
        }
        process.membership.confirm().then(configuration => {
          if (configuration.epoch < known)
            cluster.violations.push(`rule M16: epoch ${configuration.epoch} was confirmed after ${known} was decided`)
          confirmed++
          again()
        }, again)
      }
      for (const { address } of cluster.live) ask(address)
      for (let change = 0; change < 25; change++) {
        await simulation.runFor(random.between(50, 600))
        const address = addressOf(random.below(size))
        const choice = random.below(4)
        if (choice === 0 && cluster.live.length > (size + 3) / 2) cluster.crash(address)
        else if (choice === 1)
          faults.partition(
            [address],
            cluster.live.map(process => process.address).filter(other => other !== address)
          )
        else if (choice === 2 && !cluster.processes.has(address)) cluster.start(address)
        else faults.heal()
        for (const { membership } of cluster.live)
          if (random.chance(0.5)) membership.update({ weight: random.below(100) }).catch(() => {})
      }
      faults.heal()
      cluster.finish()
      // Each response takes up to 0.1 s, and some members are cut off most of the time.
      expect(confirmed, 'answers').toBeGreaterThan(seed % 3 === 0 ? 20 : 100)
    }
  )

  test('not while the member is cut off, but in the next configuration once it reconnects', async () => {
    const cluster = new MembershipCluster({ seed: 1 })
    const { simulation } = cluster
    const [first, ...others] = await cluster.form(4)
    const { configuration } = first!.membership
    expect((await simulation.settle(first!.membership.confirm())).id).toBe(configuration.id)
    simulation.network.faults.partition(
      [first!.address],
      others.map(({ address }) => address)
    )
    let answer: unknown
    const end = new AbortController()
    first!.membership.confirm({ signal: end.signal }).catch((error: unknown) => {
      answer = error
    })
    const removed = first!.membership.confirm()
    removed.catch(() => {})
    const isRemoved = (): boolean => others.every(({ membership }) => membership.configuration.members.length === 3)
    await simulation.run({ untilMs: simulation.nowMs + 30_000, until: isRemoved })
    expect(answer).toBeUndefined()
    end.abort(new Error('enough'))
    await simulation.runFor(1)
    expect(answer).toMatchObject({ message: 'enough' })
    simulation.network.faults.heal()
    await expect(simulation.settle(removed)).rejects.toMatchObject({ code: 'MEMBERSHIP_REMOVED', definite: true })
    await cluster.converge(4)
    expect((await simulation.settle(first!.membership.confirm())).epoch).toBe(cluster.epoch)
    await simulation.settle(first!.membership.close())
    await expect(first!.membership.confirm()).rejects.toMatchObject({ code: 'MEMBERSHIP_CLOSED' })
    cluster.finish()
  })
})
