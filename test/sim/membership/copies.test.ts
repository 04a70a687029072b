/**
 * Processes on copies of a member's disk (rule M20), and the restarts that must not be mistaken for them. Membership
 * has no write marks here, so only a response from the original exposes a copy.
 */
import { describe, expect, test } from 'vitest'
import { phiAccrual } from '../../../membership/detection/phi-accrual.ts'
import { STAND_IN_TAG } from '../../../membership/model/standing.ts'
import type { Transport } from '../../../membership/environment/environment.ts'
import { Membership } from '../../../membership/membership.ts'
import type { StoreId } from '../../../membership/model/configuration.ts'
import { LAN, type MembershipOptions } from '../../../membership/model/options.ts'
import type { MembershipMessage } from '../../../membership/protocol/messages.ts'
import type { SortedMap } from '../../../store/testing/world/sorted-map.ts'
import { HAS_USUAL_SEEDS, seedsToRun } from '../../effort.ts'
import { tampered } from '../store/scenarios/tampering.ts'
import { addressOf, fold, MembershipCluster } from './harness.ts'

const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index)
const COPY_ERROR = {
  code: 'MEMBERSHIP_JOIN_REFUSED',
  message: expect.stringMatching(/is a copy.*use an empty directory/) as string
}

async function formed(seed: number, size: number, voters = size): Promise<MembershipCluster> {
  const cluster = new MembershipCluster({ seed })
  cluster.watchDisks()
  cluster.startInOrder(size, { durable: true, voters })
  await cluster.converge(size)
  await cluster.simulation.runFor(2000)
  return cluster
}

interface Snapshot {
  readonly content: SortedMap
  readonly options: Pick<MembershipOptions, 'role'> & { readonly storeId: StoreId; readonly incarnation: number }
}

function snapshotOf(cluster: MembershipCluster, address: string): Snapshot {
  const { storeId, incarnation, role = 'voter' } = cluster.processes.get(address)!.membership.self
  const { content } = cluster.simulation.disk(address, 'membership')
  return { content, options: { storeId, role, incarnation: incarnation + 1 } }
}

interface Clone {
  readonly membership: Membership<number>
  /** The kinds of the messages that it has sent, other than responses. */
  readonly sent: Set<string>
  error: unknown
}

type Wrap = (transport: Transport) => Transport

/** Boots a machine from a snapshot, outside the cluster's oracles. */
function startClone(
  { simulation }: MembershipCluster,
  snapshot: Snapshot,
  address: string,
  options: Partial<MembershipOptions> = {},
  wrap: Wrap = transport => transport
): Clone {
  const host = simulation.host(address)
  const environment = host.running ? host.environment : host.restart()
  const disk = host.disk('membership')
  for (const [key] of disk.content.entries(undefined, false)) disk.corrupt(key, undefined)
  for (const [key, value] of snapshot.content.entries(undefined, false)) disk.corrupt(key, value)
  const sent = new Set<string>()
  const outgoing = (message: MembershipMessage): unknown => sent.add(message.kind) && message
  const transport = wrap(tampered(environment.transport, { outgoing }))
  const membership = new Membership<number>(
    { environment: { ...environment, transport }, fold, storage: environment.storage('membership') },
    { clusterName: 'test', seeds: [addressOf(0), addressOf(1)], ...snapshot.options, ...options }
  )
  const clone: Clone = { membership, sent, error: undefined }
  transport
    .start()
    .then(() => membership.start())
    .catch((error: unknown) => (clone.error = error))
  return clone
}

/** Checks that the clones are refused, and that no member proposes or installs a view change. */
async function expectRefused(cluster: MembershipCluster, start: () => Clone[] | Promise<Clone[]>): Promise<Clone[]> {
  const { epoch } = cluster
  const proposals: unknown[] = []
  for (const { membership } of cluster.live) membership.on('proposal', cut => proposals.push(cut))
  const clones = await start()
  await cluster.simulation.runFor(15_000)
  for (const { error } of clones) expect(error).toMatchObject(COPY_ERROR)
  expect(proposals).toEqual([])
  expect(cluster.epoch).toBe(epoch)
  expect(cluster.converged()).toBe(true)
  cluster.finish()
  return clones
}

function separate({ simulation }: MembershipCluster, one: string, other: string): void {
  simulation.network.faults.partition([one], [other])
}

const SHAPES = [
  { name: 'a single member', size: 1, voters: 1, cloned: [0] },
  { name: 'one of two members', size: 2, voters: 2, cloned: [1] },
  { name: 'one of three members', size: 3, voters: 3, cloned: [0] },
  { name: 'two of three members', size: 3, voters: 3, cloned: [0, 2] },
  { name: 'all three members', size: 3, voters: 3, cloned: [0, 1, 2] },
  { name: 'an agent and a voter', size: 5, voters: 3, cloned: [2, 4] },
  { name: 'two of 24 members', size: 24, voters: 24, cloned: [5, 17] }
]

describe.each(SHAPES)('clones of $name', ({ size, voters, cloned }) => {
  const seeds = [addressOf(0), ...cloned.map(index => addressOf(100 + index))]
  const startAll = (cluster: MembershipCluster): Clone[] =>
    cloned.map(index => startClone(cluster, snapshotOf(cluster, addressOf(index)), addressOf(100 + index), { seeds }))

  test('stop before they send anything but probes', async () => {
    for (const seed of seedsToRun(2)) {
      const cluster = await formed(seed, size, voters)
      for (const { sent, error } of await expectRefused(cluster, () => startAll(cluster))) {
        expect([...sent]).toEqual(['probe'])
        expect(error).toMatchObject({ definite: true })
      }
    }
  })

  if (size === 1) return

  test('are refused by the other members if they cannot reach their originals', async () => {
    for (const seed of seedsToRun(2)) {
      const cluster = await formed(seed, size, voters)
      for (const index of cloned) separate(cluster, addressOf(index), addressOf(100 + index))
      await expectRefused(cluster, () => startAll(cluster))
    }
  })
})

describe.each([
  ['restarted', 0],
  ['moved', 50]
])('a clone whose original has %s since the snapshot', (_, index) => {
  test.each([2, 9])('is refused with incarnation %i', async incarnation => {
    for (const seed of seedsToRun(2)) {
      const cluster = await formed(seed, 3)
      const snapshot = snapshotOf(cluster, addressOf(0))
      cluster.crash(addressOf(0))
      if (index !== 0) cluster.move(addressOf(0), addressOf(index))
      cluster.start(addressOf(index), {}, true)
      await cluster.converge(3)
      await cluster.simulation.runFor(2000)
      await expectRefused(cluster, () => [startClone(cluster, snapshot, addressOf(100), { incarnation })])
    }
  })
})

test('a clone checks the address in a configuration that it adopts', async () => {
  const cluster = await formed(1, 3)
  const snapshot = snapshotOf(cluster, addressOf(0))
  cluster.crash(addressOf(0))
  cluster.move(addressOf(0), addressOf(50))
  cluster.start(addressOf(50), {}, true)
  await cluster.converge(3)
  // No refusal arrives, so the clone has to find out by itself.
  const unrefused = (transport: Transport): Transport =>
    tampered(transport, { incoming: message => (message.kind === 'join-refused' ? undefined : message) })
  await expectRefused(cluster, () => [startClone(cluster, snapshot, addressOf(100), { incarnation: 9 }, unrefused)])
})

test('a clone in a crash loop leaves no trace, so its original can still restart', async () => {
  for (const seed of seedsToRun(3)) {
    const cluster = await formed(seed, 3)
    const { simulation } = cluster
    const snapshot = snapshotOf(cluster, addressOf(2))
    separate(cluster, addressOf(2), addressOf(100))
    await expectRefused(cluster, async () => {
      for (const run of range(20)) {
        startClone(cluster, snapshot, addressOf(100), { incarnation: 2 + run })
        await simulation.runFor(LAN.probeTimeoutMs + simulation.random.below(20))
        simulation.host(addressOf(100)).crash()
      }
      return [startClone(cluster, snapshot, addressOf(100), { incarnation: 30 })]
    })
    cluster.crash(addressOf(2))
    cluster.start(addressOf(2), {}, true)
    await cluster.converge(3, 2000)
    cluster.finish()
  }
})

test("a clone that advertises its original's address contacts no other process", async () => {
  const cluster = await formed(1, 3)
  const wrap = (transport: Transport): Transport => ({
    ...transport,
    address: addressOf(2),
    isAddressTaken: () => Promise.resolve(true)
  })
  const snapshot = snapshotOf(cluster, addressOf(2))
  const [clone] = await expectRefused(cluster, () => [startClone(cluster, snapshot, addressOf(100), {}, wrap)])
  expect([...clone!.sent]).toEqual([])
})

test('an original refuses its own clone', async () => {
  const cluster = await formed(1, 2)
  const deaf = (transport: Transport): Transport =>
    tampered(transport, { incoming: message => (message.kind === 'probe-reply' ? undefined : message) })
  separate(cluster, addressOf(1), addressOf(100))
  await expectRefused(cluster, () => [startClone(cluster, snapshotOf(cluster, addressOf(0)), addressOf(100), {}, deaf)])
})

test('a restarted process does not count the clone of a live member', async () => {
  for (const seed of seedsToRun(3)) {
    const cluster = await formed(seed, 5)
    const snapshot = snapshotOf(cluster, addressOf(4))
    for (const index of range(4)) cluster.crash(addressOf(index))
    separate(cluster, addressOf(4), addressOf(100))
    cluster.start(addressOf(0), {}, true)
    const clone = startClone(cluster, snapshot, addressOf(100))
    await cluster.simulation.runFor(3000)
    expect(clone.error).toMatchObject(COPY_ERROR)
    for (const index of [1, 2, 3]) cluster.start(addressOf(index), {}, true)
    await cluster.converge(5)
    expect(cluster.processes.get(addressOf(4))!.removals).toBe(0)
    cluster.finish()
  }
})

test('a paused original that was replaced is the one that stops', async () => {
  for (const seed of seedsToRun(3)) {
    const cluster = new MembershipCluster({ seed })
    const [, , original] = cluster.startInOrder(3, { durable: true })
    await cluster.converge(3)
    await cluster.simulation.runFor(2000)
    const host = cluster.simulation.host(addressOf(2))
    host.pause()
    // The oracle does not see the clone's disk, so no decision may rest on it.
    const abstaining: Wrap = transport =>
      tampered(transport, { outgoing: message => (message.kind === 'consensus' ? undefined : message) })
    const clone = startClone(cluster, snapshotOf(cluster, addressOf(2)), addressOf(100), {}, abstaining)
    await cluster.simulation.runFor(8000)
    expect(clone.membership.status).toBe('member')
    const { epoch } = cluster
    host.resume()
    await cluster.simulation.runFor(15_000)
    expect(original!.halted).toMatchObject(COPY_ERROR)
    expect(clone.membership.status).toBe('member')
    expect(cluster.epoch).toBe(epoch)
  }
})

describe('an original that pauses is not replaced', () => {
  async function pause(cluster: MembershipCluster, pauseMs: number, wrap?: Wrap): Promise<Clone> {
    const host = cluster.simulation.host(addressOf(2))
    const [clone] = await expectRefused(cluster, async () => {
      host.pause()
      const started = startClone(cluster, snapshotOf(cluster, addressOf(2)), addressOf(100), {}, wrap)
      await cluster.simulation.runFor(pauseMs)
      host.resume()
      return [started]
    })
    return clone!
  }

  test('after a second', async () => {
    for (const seed of seedsToRun(3)) await pause(await formed(seed, 3), 1000)
  })

  test('before its detectors fail, if it has a stand-in', async () => {
    const cluster = new MembershipCluster({ seed: 1 }, { detector: phiAccrual({ firstIntervalMs: 3000 }) })
    cluster.startInOrder(3, { durable: true, options: { metadata: { tags: { [STAND_IN_TAG]: 'somewhere' } } } })
    await cluster.converge(3)
    await pause(cluster, 3000)
  })
})

describe('a clone that starts while an observer has briefly lost its original', () => {
  const [original, observer, third, place] = [0, 1, 2, 100].map(addressOf) as [string, string, string, string]

  async function startDuringCut(cluster: MembershipCluster): Promise<Clone[]> {
    const { simulation } = cluster
    simulation.network.faults.setCut(original, observer, true)
    simulation.host(observer).breakLinks(original)
    await simulation.runFor(20)
    const clone = startClone(cluster, snapshotOf(cluster, original), place)
    await simulation.runFor(700)
    simulation.network.faults.setCut(original, observer, false)
    return [clone]
  }

  test('waits for a distant original, even if no other member could object', async () => {
    for (const seed of seedsToRun(4)) {
      const cluster = await formed(seed, 2)
      const { faults } = cluster.simulation.network
      faults.setLink(original, place, { latencyMs: 30 })
      faults.setLink(place, original, { latencyMs: 30 })
      await expectRefused(cluster, () => startDuringCut(cluster))
    }
  })

  test('leaves no trace at that observer if it cannot reach the original', async () => {
    for (const seed of seedsToRun(4)) {
      const cluster = await formed(seed, 3)
      separate(cluster, original, place)
      const [clone] = await startDuringCut(cluster)
      await cluster.simulation.runFor(120_000)
      expect(clone!.error).toMatchObject(COPY_ERROR)
      expect(clone!.sent).toContain('returned')
      cluster.crash(third)
      await cluster.converge(2)
      cluster.finish()
    }
  })
})

test('a clone that waits for its stopped cluster yields to its original', async () => {
  const cluster = await formed(1, 3)
  const snapshot = snapshotOf(cluster, addressOf(0))
  for (const index of range(3)) cluster.crash(addressOf(index))
  const clone = startClone(cluster, snapshot, addressOf(100))
  await cluster.simulation.runFor(3000)
  cluster.start(addressOf(0), { seeds: [addressOf(100)] }, true)
  await cluster.simulation.runFor(3000)
  expect(clone.error).toMatchObject(COPY_ERROR)
  for (const index of [1, 2]) cluster.start(addressOf(index), {}, true)
  await cluster.converge(3)
  cluster.finish()
})

describe('a process that is no copy', () => {
  describe.each([3, 24])('among %i members', size => {
    test.each([
      ['at its address', 2, false],
      ['at a new address', 50, false],
      ['at a new address while the old one is silent', 50, true]
    ])('replaces its killed predecessor %s without waiting for a timeout', async (_, index, isSilent) => {
      for (const seed of seedsToRun(2)) {
        const cluster = await formed(seed, size)
        const { epoch, simulation } = cluster
        cluster.crash(addressOf(2))
        if (isSilent) simulation.network.setPoweredOff(addressOf(2), true)
        if (index !== 2) cluster.move(addressOf(2), addressOf(index))
        await simulation.runFor(50)
        cluster.start(addressOf(index), {}, true)
        // A silent address gets half a timeout, because the observers' links to it may be broken.
        const tookMs = await cluster.converge(size)
        // Meanwhile the members may remove the predecessor. The join then takes a view change of its own.
        const isLate = isSilent && !HAS_USUAL_SEEDS && cluster.epoch === epoch + 2
        expect(tookMs).toBeLessThan(LAN.probeTimeoutMs * (isLate ? 2.5 : isSilent ? 1.5 : 1))
        expect(cluster.epoch).toBe(epoch + (isLate ? 2 : 1))
        cluster.finish()
      }
    })
  })

  test.each([1, 2, 3, 24])('returns at a new address after its machine vanished, among %i members', async size => {
    for (const seed of seedsToRun(2)) {
      const cluster = await formed(seed, size)
      cluster.crash(addressOf(0), true)
      cluster.move(addressOf(0), addressOf(50))
      cluster.start(addressOf(50), {}, true)
      expect(await cluster.converge(size)).toBeLessThan(2500)
      cluster.finish()
    }
  })

  test.each([
    ['swapped', [1, 2, 0], LAN.probeTimeoutMs],
    ['new', [50, 51, 52], 2000]
  ])('restarts with its whole cluster at %s addresses', async (_, indexes, limitMs) => {
    for (const seed of seedsToRun(3)) {
      const cluster = await formed(seed, 3)
      const { epoch } = cluster
      for (const index of range(3)) cluster.crash(addressOf(index), true)
      for (const index of range(3)) cluster.move(addressOf(index), addressOf(200 + index))
      for (const index of range(3)) cluster.move(addressOf(200 + index), addressOf(indexes[index]!))
      for (const index of indexes) cluster.start(addressOf(index), { seeds: indexes.map(addressOf) }, true)
      expect(await cluster.converge(3)).toBeLessThan(limitMs)
      expect(cluster.epoch).toBe(epoch + 1)
      cluster.finish()
    }
  })
})
