/**
 * Absent voters (rule M19) with the disks under watch (`disks.ts`). test/sim/store/failures/two-of-three.test.ts has
 * the same sequences with data.
 */
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../membership/environment/seeded-random.ts'
import { seedsToRun } from '../../effort.ts'
import { extendedCases, ifExtended } from '../../extended.ts'
import { addressOf, MembershipCluster, type Process } from './harness.ts'
import {
  allSequences,
  cutOff,
  describeSteps,
  reconnect,
  randomGapMs,
  randomSequence,
  type Step
} from './outage-sequences.ts'

const FAULTS = ['kill', 'pause', 'power', 'cut off'] as const
type Fault = (typeof FAULTS)[number]

/** Leaves a few of the promised 30 s for the elections of the store. */
const MEMBERS_WITHIN_MS = 26_000
/** Long enough for the others to remove a silent process. */
const SETTLED_MS = 9000
const [A, B, C] = [0, 1, 2].map(addressOf) as [string, string, string]

async function formed(seed: number, size = 3, voters = size): Promise<MembershipCluster> {
  const cluster = new MembershipCluster({ seed })
  cluster.keepsVotes = true
  cluster.watchDisks()
  cluster.startInOrder(size, { durable: true, voters })
  await cluster.converge(size)
  await cluster.simulation.runFor(1000)
  return cluster
}

const start = (cluster: MembershipCluster, address: string, seeds = [A, B]): Process =>
  cluster.start(address, { joinTimeoutMs: 3_600_000, seeds }, true)

async function crashInTurn(cluster: MembershipCluster, addresses: readonly string[]): Promise<void> {
  for (const address of addresses) {
    cluster.crash(address)
    await cluster.simulation.runFor(SETTLED_MS)
  }
}

const absentAt = (cluster: MembershipCluster, address: string): string[] | undefined =>
  cluster.processes.get(address)!.membership.configuration.absent?.map(voter => voter.address)

async function run(seed: number, steps: readonly Step<Fault>[], gapMs: () => number): Promise<void> {
  const cluster = await formed(seed)
  const { simulation } = cluster
  const down = new Map<string, Fault>()
  for (const [index, { node, action }] of steps.entries()) {
    if (index > 0) await simulation.runFor(gapMs())
    const address = addressOf(node)
    if (action === 'pause') simulation.host(address).pause()
    else if (action === 'cut off') cutOff(simulation, address, seed)
    else if (action !== 'return') cluster.crash(address, action === 'power')
    else if (down.get(address) === 'pause') simulation.host(address).resume()
    else if (down.get(address) === 'cut off') reconnect(simulation, address)
    // If it is its own seed, only the configuration on its disk leads a process to the others.
    else start(cluster, address, seed % 3 === 0 ? undefined : [address])
    if (action === 'return') down.delete(address)
    else down.set(address, action)
  }
  const up = cluster.live.filter(({ address }) => !down.has(address)).map(({ membership }) => membership)
  const areMembers = (): boolean =>
    up.every(one => one.status === 'member' && one.configuration.epoch === cluster.epoch)
  await simulation.run({ untilMs: simulation.nowMs + MEMBERS_WITHIN_MS, until: areMembers, everyMs: 100 })
  expect(areMembers(), `seed ${seed}: ${describeSteps(steps)}`).toBe(true)
  for (const { configuration } of [...cluster.history.values()].slice(1))
    expect(configuration.members.length + (configuration.absent?.length ?? 0)).toBe(3)
  cluster.finish()
}

const STEPS_MAX = ifExtended(4, 3)

test(`after every sequence of up to ${STEPS_MAX} steps, the two that are up become members`, async () => {
  for (const [index, steps] of allSequences(FAULTS, STEPS_MAX).entries())
    for (const seed of seedsToRun(1, index + 1)) await run(seed, steps, () => SETTLED_MS)
})

test('so they do after long sequences with random timing', async () => {
  for (const seed of seedsToRun(ifExtended(200, 20))) {
    const random = new SeededRandom(seed)
    await run(seed, randomSequence(FAULTS, 4 + random.below(16), random), () => randomGapMs(random))
  }
})

test('two members still decide in the fast round and confirm, without their absent voter', async () => {
  const cluster = await formed(1)
  await crashInTurn(cluster, [A])
  const { membership, changes } = cluster.processes.get(B)!
  await cluster.simulation.settle(membership.update({ weight: 2 }))
  await cluster.simulation.settle(membership.confirm())
  expect(changes.slice(-2).map(({ removed, reason }) => [removed.length, reason.fast])).toEqual([
    [1, false],
    [0, true]
  ])
  expect(absentAt(cluster, B)).toEqual([A])
  start(cluster, addressOf(3))
  await cluster.converge(3)
  expect(absentAt(cluster, B)).toBeUndefined()
  cluster.finish()
})

test('an absent voter joins members that are cut off from each other, and they do not take turns', async () => {
  for (const seed of seedsToRun(ifExtended(5, 2))) {
    const cluster = await formed(seed)
    await crashInTurn(cluster, [A])
    const { epoch, simulation } = cluster
    simulation.network.faults.partition([B], [C])
    start(cluster, A)
    await simulation.runFor(120_000)
    expect(cluster.converged(3)).toBe(true)
    expect(cluster.epoch).toBe(epoch + 1)
    simulation.network.faults.heal()
    await cluster.converge(3)
    cluster.finish()
  }
})

test('an absent voter that is removed again and again still backs off while the members are a quorum', async () => {
  const cluster = await formed(1)
  const host = cluster.simulation.host(A)
  const absencesMs: number[] = []
  for (let removals = 0; removals < 8; removals++) {
    host.pause()
    const { simulation } = cluster
    await simulation.run({ untilMs: simulation.nowMs + 60_000, until: () => absentAt(cluster, B) !== undefined })
    host.resume()
    await cluster.simulation.runFor(100)
    absencesMs.push(await cluster.converge(3))
  }
  expect(absencesMs[0]).toBeLessThan(2000)
  expect(absencesMs.at(-1)).toBeGreaterThan(14_000)
  cluster.finish()
})

test.each([[[]], [[B]], [[B, C]]])(
  'a joiner that was admitted and removed without noticing still votes after restarts of %j',
  async restarted => {
    for (const seed of seedsToRun(3)) {
      const cluster = await formed(seed)
      const { simulation } = cluster
      await crashInTurn(cluster, [A])
      const joiner = start(cluster, A).membership
      const { configuration } = cluster.history.get(cluster.epoch)!
      await simulation.run({
        untilMs: simulation.nowMs + SETTLED_MS,
        until: () => cluster.cutsOnDisks(configuration).length > 0,
        everyMs: 1
      })
      simulation.host(A).pause()
      simulation.network.faults.partition([A], [B, C])
      await simulation.runFor(2 * SETTLED_MS)
      expect(cluster.processes.get(B)!.membership.configuration.absent).toMatchObject([{ id: joiner.self.id }])
      for (const address of new Set([C, ...restarted])) cluster.crash(address)
      for (const address of restarted) start(cluster, address)
      await simulation.runFor(SETTLED_MS)
      simulation.network.faults.heal()
      simulation.host(A).resume()
      await cluster.converge()
      cluster.finish()
    }
  }
)

test('the default join timeout lets a quorum finish that has just become complete, and ends any other wait', async () => {
  for (const isCompleted of [true, false]) {
    const cluster = await formed(1)
    await crashInTurn(cluster, [A, B, C])
    const { membership } = cluster.start(A, {}, true)
    await cluster.simulation.runFor(55_000)
    if (isCompleted) start(cluster, B)
    await cluster.simulation.runFor(isCompleted ? MEMBERS_WITHIN_MS : 6000)
    expect(membership.status).toBe(isCompleted ? 'member' : 'closed')
    cluster.finish()
  }
})

test('a sole voter with two absent voters is isolated, confirms nothing, and names them', async () => {
  const cluster = await formed(1, 8, 3)
  const { simulation } = cluster
  await crashInTurn(cluster, [A, C])
  start(cluster, A)
  await simulation.run({ untilMs: simulation.nowMs + SETTLED_MS, until: () => absentAt(cluster, B)!.length === 2 })
  cluster.crash(A)
  const { membership } = cluster.processes.get(B)!
  let isConfirmed = false
  membership.confirm().then(
    () => (isConfirmed = true),
    (error: unknown) => cluster.expectCode('confirm', error)
  )
  await simulation.runFor(SETTLED_MS)
  expect([absentAt(cluster, B)!.sort(), membership.status, isConfirmed]).toEqual([[A, C], 'isolated', false])

  cluster.crash(B)
  const restarted = start(cluster, B).membership
  await simulation.runFor(SETTLED_MS)
  expect([`${A}, ${C}`, `${C}, ${A}`].map(voters => `waiting for 1 of the voters ${voters}`)).toContain(
    restarted.waitsFor
  )
  start(cluster, C)
  await cluster.converge()
  cluster.finish()
})

test('an absent voter with an empty disk has no vote', async () => {
  const cluster = await formed(1)
  await crashInTurn(cluster, [A, C])
  const { epoch } = cluster
  cluster.loseDisk(A)
  start(cluster, A)
  await cluster.simulation.runFor(60_000)
  expect(cluster.epoch).toBe(epoch)
  cluster.finish()
})

test('an absent voter votes at a new address', async () => {
  const cluster = await formed(1)
  await crashInTurn(cluster, [A, C])
  cluster.move(A, addressOf(7))
  start(cluster, addressOf(7))
  await cluster.converge(2)
  expect(absentAt(cluster, B)).toEqual([C])
  cluster.finish()
})

test.each([3, ...extendedCases(30)])(
  'a voter that leaves a cluster of %i keeps no vote, and ends the role of a failed one',
  async size => {
    for (const seed of seedsToRun(3)) {
      for (const hasFailure of [false, true]) {
        const cluster = await formed(seed, size, 3)
        if (hasFailure) await crashInTurn(cluster, [A])
        await cluster.simulation.settle(cluster.processes.get(C)!.membership.leave())
        expect(absentAt(cluster, B)).toBeUndefined()
        cluster.finish()
      }
    }
  }
)

test('of five that stop in turn, any two of the last three restart the cluster, and the others name them', async () => {
  const cluster = await formed(1, 5)
  await crashInTurn(cluster, [4, 3, 0, 1, 2].map(addressOf))
  const [early, last] = [addressOf(3), C].map(address => start(cluster, address)) as [Process, Process]
  await cluster.simulation.runFor(30_000)
  expect([early, last].map(({ membership }) => membership.status)).toEqual(['joining', 'joining'])
  expect(last.membership.waitsFor).toBe(`waiting for 1 of 2 members: ${B}; a quorum needs 1 of the voters ${B}, ${A}`)
  start(cluster, A)
  await cluster.converge(3)
  cluster.finish()
})
