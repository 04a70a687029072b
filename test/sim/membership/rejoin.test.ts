/**
 * How a removed process rejoins.
 *
 * Mutations caught: removals are never forgotten; the delay does not grow.
 */
import { describe, expect, test } from 'vitest'
import type { JoinAsk } from '../../../membership/protocol/messages.ts'
import { seedsToRun } from '../../effort.ts'
import { addressOf, MembershipCluster, type Process } from './harness.ts'

describe('rejoining', () => {
  /**
   * Cuts off one of six members until it is removed, and returns the time from its `removed` event until it has
   * rejoined.
   */
  async function awayMs(cluster: MembershipCluster, victim: Process): Promise<number> {
    const { simulation } = cluster
    const { removals } = victim
    const others = cluster.live.filter(process => process !== victim)
    const isRemoved = (): boolean =>
      others.every(({ membership }) => membership.configuration.members.length === others.length)
    simulation.network.faults.partition(
      [victim.address],
      others.map(({ address }) => address)
    )
    await simulation.run({ untilMs: simulation.nowMs + 30_000, until: isRemoved })
    simulation.network.faults.heal()
    await simulation.run({ untilMs: simulation.nowMs + 30_000, until: () => victim.removals > removals })
    const removedAtMs = simulation.nowMs
    await cluster.converge(6)
    const backAtMs = simulation.nowMs
    // Wait for its first probe responses, since a member that has never responded gets a much longer timeout.
    await simulation.runFor(3000)
    return backAtMs - removedAtMs
  }

  test('the delay grows with each removal, and resets after a quiet period', async () => {
    const cluster = new MembershipCluster({ seed: 1 })
    const processes = await cluster.form(6, { rejoinDelayMs: 1000, rejoinForgetMs: 300_000 })
    await cluster.simulation.runFor(2000)
    const pauses: number[] = []
    for (let i = 0; i < 4; i++) pauses.push(await awayMs(cluster, processes[3]!))
    // 1, 2, 4 and 8 s, with jitter down to half, plus the time to join.
    for (const [i, pauseMs] of pauses.entries()) {
      expect(pauseMs).toBeGreaterThan(500 * 2 ** i)
      expect(pauseMs).toBeLessThan(1000 * 2 ** i + 1500)
    }
    await cluster.simulation.runFor(300_000)
    expect(await awayMs(cluster, processes[3]!)).toBeLessThan(2500)
    cluster.finish()
  })
})

describe.each(seedsToRun(3))('a joiner that is removed soon after its admission, seed %i', seed => {
  const SIZE = 5
  const JOINER = addressOf(SIZE)

  /** Cuts the joiner off as soon as it is admitted, until it is removed. Returns its first ID. */
  async function admitAndRemove(cluster: MembershipCluster): Promise<string> {
    const { simulation } = cluster
    const members = () => cluster.processes.get(addressOf(0))!.membership.configuration.members
    await simulation.run({ untilMs: simulation.nowMs + 10_000, until: () => members().length > SIZE, everyMs: 1 })
    const { id } = members().find(({ address }) => address === JOINER)!
    await simulation.runFor(100)
    const others = Array.from({ length: SIZE }, (_, index) => addressOf(index))
    simulation.network.faults.partition([JOINER], others)
    await simulation.run({ untilMs: simulation.nowMs + 120_000, until: () => members().length === SIZE })
    expect(members()).toHaveLength(SIZE)
    simulation.network.faults.heal()
    return id
  }

  async function expectRejoin(cluster: MembershipCluster, joiner: Process, firstId: string): Promise<void> {
    await cluster.converge(SIZE + 1)
    await cluster.simulation.settle(joiner.started)
    expect(joiner.membership.self.id).not.toBe(firstId)
    cluster.finish()
  }

  test('ignores the refusal of a request that it sent with its first ID', async () => {
    const cluster = await MembershipCluster.formed({ seed, size: SIZE, idleMs: 1000 })
    let firstAsk: JoinAsk | undefined
    let refusals = 0
    // On a thin link, the old requests arrive before the new ones.
    const joiner = cluster.start(JOINER, {}, false, {
      outgoing: message => (message.kind === 'join-ask' && refusals === 0 ? (firstAsk ??= message) : message),
      incoming: message => {
        if (message.kind === 'join-refused') refusals++
        return message
      }
    })
    await expectRejoin(cluster, joiner, await admitAndRemove(cluster))
    expect(refusals).toBeGreaterThan(0)
  })

  test.each(['probes', 'probes and no observers'])('rejoins with a new ID if it has received only %s', async heard => {
    const cluster = await MembershipCluster.formed({ seed, size: SIZE, idleMs: 1000 })
    let isLossy = true
    const joiner = cluster.start(JOINER, { joinTimeoutMs: 300_000 }, false, {
      incoming: message => {
        if (!isLossy || message.kind === 'probe') return message
        // A cluster that is restarting responds like this.
        return heard !== 'probes' && message.kind === 'join-observers' ? { ...message, observers: [] } : undefined
      }
    })
    const firstId = await admitAndRemove(cluster)
    isLossy = false
    await expectRejoin(cluster, joiner, firstId)
  })
})
