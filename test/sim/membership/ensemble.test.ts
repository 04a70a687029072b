/**
 * Voters and agents under faults: regression scenarios, and random histories from `ensemble-scenario.ts`.
 *
 * Mutations caught: a sole voter does not probe joining voters; an agent does not follow a new join attempt; a removed
 * process does not pass on the decision; a restart keeps absent voters, or does not report that no voter is left; a
 * member suspects itself although the voters respond; mass failures are not promoted, or are promoted although the
 * voter hears the subject again. Not caught, because it only costs time: agents learn of a new attempt only from a
 * retransmission.
 */
import { describe, expect, test } from 'vitest'
import type { MembershipMessage } from '../../../membership/protocol/messages.ts'
import type { MembershipOptions } from '../../../membership/model/options.ts'
import { seedsToRun } from '../../effort.ts'
import { runEnsembleScenario } from './ensemble-scenario.ts'
import { addressOf, MembershipCluster } from './harness.ts'
import type { Tampering } from '../store/scenarios/tampering.ts'

/** Voters have the lowest addresses, and the first bootstraps the cluster. */
async function form(
  voters: number,
  agents: number,
  options: Partial<MembershipOptions> = {},
  durable = false,
  tampering: (index: number) => Tampering = () => ({})
): Promise<MembershipCluster> {
  const cluster = new MembershipCluster({ seed: 1 })
  const size = voters + agents
  cluster.startInOrder(size, { voters, options, durable, tampering })
  await cluster.converge(size)
  await cluster.simulation.runFor(2000)
  return cluster
}

const sentBy = (message: unknown, addresses: readonly string[]): boolean => {
  const { sender } = message as { sender?: { address: string } }
  return sender !== undefined && addresses.includes(sender.address)
}

test('rule M6: a sole voter probes a joining voter again, so a dead joiner cannot block the cluster', async () => {
  for (let delayMs = 20; delayMs <= 300; delayMs += 20) {
    const cluster = await form(1, 3)
    cluster.start(addressOf(9), { role: 'voter' })
    await cluster.simulation.runFor(delayMs)
    cluster.crash(addressOf(9), true)
    const admitted = cluster.epoch > 2
    cluster.start(addressOf(10), { role: 'agent' })
    // A voter that dies after its admission is a different case, because two voters need each other to decide.
    if (!admitted) await cluster.converge(5)
    cluster.finish()
  }
})

test('rule M6: a joiner that arrives while a sole voter probes does not make the responses stale', async () => {
  for (let delayMs = 300; delayMs <= 1900; delayMs += 40) {
    const cluster = await form(1, 3)
    const { simulation, epoch } = cluster
    simulation.network.faults.setIngress(addressOf(9), { latencyMs: 100 })
    cluster.start(addressOf(9), { role: 'voter' })
    await simulation.runFor(delayMs)
    // Only the voter reaches this joiner, so it never becomes stable.
    const agents = [1, 2, 3].map(addressOf)
    cluster.start(addressOf(10), { role: 'agent' }, false, {
      incoming: message => (message.kind === 'probe' && sentBy(message, agents) ? undefined : message)
    })
    await simulation.runFor(2200 - delayMs)
    const isAdmitted = cluster.epoch > epoch
    cluster.crash(addressOf(9), true)
    await simulation.runFor(3000)
    expect(cluster.epoch > epoch, `second joiner after ${delayMs} ms`).toBe(isAdmitted)
    cluster.finish()
  }
})

test('rule M6: a sole voter admits a live joining voter together with other joiners', async () => {
  const cluster = await form(1, 3)
  for (const [index, role] of [
    [9, 'voter'],
    [10, 'agent'],
    [11, 'voter']
  ] as const)
    cluster.start(addressOf(index), { role })
  await cluster.converge(7)
  expect(cluster.epoch).toBe(3)
  cluster.finish()
})

test('agents report a joiner again after the voters have voided its tally', async () => {
  const late = addressOf(4)
  let deaf = false
  const cluster = await form(2, 3, {}, false, index =>
    index >= 2
      ? {}
      : {
          incoming: (message: MembershipMessage) =>
            deaf && message.kind === 'alerts' && sentBy(message, [late]) ? undefined : message
        }
  )
  deaf = true
  cluster.start(addressOf(9), { role: 'agent' })
  // One agent's alerts are lost until the voters have voided the tally with the other agents' alerts.
  await cluster.simulation.runFor(5500)
  deaf = false
  await cluster.converge(6)
  cluster.finish()
})

test('rule M12: removed voters pass the decision on to members that could not decide it again', async () => {
  const removed = [addressOf(0), addressOf(1)]
  const formers = new Set<string>()
  const incoming =
    (index: number) =>
    (message: MembershipMessage): unknown => {
      if (!('sender' in message) || !formers.has(message.sender.id)) return message
      // Drop the probe responses of these two to the agents' detectors, their votes to the other voters, and all news
      // of the decision.
      if (index >= 4 && message.kind === 'probe-reply' && message.sequence > 0) return undefined
      return message.kind === 'consensus' || message.position.epoch > 2 ? undefined : message
    }
  const cluster = await form(4, 6, {}, false, index => (index < 2 ? {} : { incoming: incoming(index) }))
  const { simulation } = cluster
  for (const address of removed) formers.add(cluster.processes.get(address)!.membership.self.id)
  const both = (): boolean => removed.every(address => cluster.processes.get(address)!.removals === 1)
  await simulation.run({ untilMs: simulation.nowMs + 60_000, until: both, everyMs: 0 })
  expect(both()).toBe(true)
  expect(cluster.processes.get(addressOf(2))!.membership.configuration.epoch).toBe(2)
  await cluster.converge(10)
  cluster.finish()
})

describe('a restart in other roles (rule M4)', () => {
  test('removes absent voters when a voter returns as an agent and they would hold the majority', async () => {
    const cluster = await form(3, 3, {}, true)
    cluster.watchDisks()
    for (let i = 0; i < 6; i++) cluster.crash(addressOf(i), true)
    for (const index of [0, 1, 3, 4, 5])
      cluster.start(addressOf(index), { role: index === 0 ? 'voter' : 'agent' }, true)
    await cluster.converge(5)
    cluster.finish()
  })

  test('decides nothing and reports why if all voters return as agents, until a voter returns', async () => {
    const cluster = await form(3, 2, {}, true)
    for (let i = 0; i < 5; i++) cluster.crash(addressOf(i), true)
    const returned = Array.from({ length: 5 }, (_, i) =>
      cluster.start(addressOf(i), { role: 'agent', joinTimeoutMs: 4000 }, true)
    )
    await expect(cluster.simulation.settle(returned[1]!.started)).rejects.toMatchObject({
      code: 'MEMBERSHIP_JOIN_TIMEOUT',
      message: expect.stringMatching(
        /3 have restarted.* quorum is 2, and at least one process must remain a voter/
      ) as string
    })
    expect(cluster.epoch).toBe(2)
    for (let i = 0; i < 5; i++) cluster.crash(addressOf(i), true)
    for (let i = 0; i < 5; i++) cluster.start(addressOf(i), { role: i === 1 ? 'voter' : 'agent' }, true)
    await cluster.converge(5)
    cluster.finish()
  })
})

describe('most members die at once, but a majority of the voters survives', () => {
  for (const [voters, agents] of [
    [1, 1],
    [1, 2],
    [1, 9],
    [2, 5],
    [3, 8]
  ] as const) {
    test(`the ${voters} surviving voters of ${voters + agents} members remove the others and admit new members`, async () => {
      for (const silent of [true, false]) {
        const cluster = await form(voters, agents)
        for (let i = voters; i < voters + agents; i++) cluster.crash(addressOf(i), silent)
        await cluster.converge(voters)
        for (let i = 0; i < 3; i++) cluster.start(addressOf(20 + i), { role: 'agent' })
        await cluster.converge(voters + 3)
        cluster.finish()
      }
    })
  }

  test('a sole voter that was cut off removes no member that it hears again', async () => {
    for (const cutMs of [4000, 6000, 15_000]) {
      const cluster = await form(1, 8)
      const { faults } = cluster.simulation.network
      faults.partition([addressOf(0)], cluster.live.map(({ address }) => address).slice(1))
      await cluster.simulation.runFor(cutMs)
      faults.heal()
      await cluster.simulation.runFor(40_000)
      expect([cutMs, cluster.epoch]).toEqual([cutMs, 2])
      cluster.finish()
    }
  })

  test('a member that receives nothing reports no agent', async () => {
    const cluster = await form(3, 8)
    const others = cluster.live.map(({ address }) => address).filter(address => address !== addressOf(10))
    cluster.simulation.network.faults.block(others, [addressOf(10)])
    await cluster.simulation.runFor(30_000)
    for (const { address, removals } of cluster.live) if (address !== addressOf(10)) expect(removals).toBe(0)
    cluster.finish()
  })
})

test('voters and agents never disagree and finally converge, through crashes, role changes, pauses, joins, leaves and updates', async () => {
  for (const seed of seedsToRun(4)) await runEnsembleScenario(seed)
})
