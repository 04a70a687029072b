/**
 * Simulates an outage of the whole network, as when a switch restarts: all links fail at once and recover at different
 * times.
 *
 * No connection is seen to close, and old connections stay dead until TCP retransmits (`network.ts`). Members that
 * survive must remain members (rule M14), and members that die must be removed.
 */
import type { Member } from '../../../membership/model/configuration.ts'
import type { DetectorFactory } from '../../../membership/detection/detector.ts'
import { addressOf, MembershipCluster } from './harness.ts'

export interface Outage {
  readonly seed: number
  /** The number of members. */
  readonly size: number
  /** The time until the first link recovers. */
  readonly durationMs: number
  /**
   * The maximum time between the first and the last link recovering.
   * @default 3000
   */
  readonly spreadMs?: number
  /**
   * Whether the two directions of a link recover independently.
   * @default false
   */
  readonly oneWay?: boolean
  /** Splits the cluster into this many connected groups instead of single members. */
  readonly parts?: number
  /**
   * The number of outages.
   * @default 1
   */
  readonly times?: number
  /**
   * The time between outages.
   * @default 3000
   */
  readonly pauseMs?: number
  /**
   * The number of members that die during the outage, half of them by power failure.
   * @default 0
   */
  readonly deaths?: number
  /**
   * The number of processes that join a second before the outage.
   * @default 0
   */
  readonly joiners?: number
  /**
   * The number of voters. The other members are agents.
   * @default all
   */
  readonly voters?: number
  /** @default phiAccrual */
  readonly detector?: DetectorFactory
  /**
   * Whether a silent connection is replaced instead of waiting for TCP.
   * @default true
   */
  readonly renewsConnections?: boolean
  readonly lossProbability?: number
  /**
   * How long to watch the cluster after the last link recovers.
   * @default 30 s plus twice the duration
   */
  readonly watchMs?: number
}

export interface OutageOutcome {
  /** Live members that were removed. */
  readonly removedAlive: readonly string[]
  /** Dead members that are still in the last configuration. */
  readonly deadLeft: readonly string[]
  /** The time from full recovery until all members had removed the dead, or 0 if none died. */
  readonly removedAfterMs: number
  readonly cluster: MembershipCluster
}

/** A cluster that has been idle for a while. */
async function formed(outage: Outage): Promise<MembershipCluster> {
  const { seed, size, joiners = 0, voters = size, detector, renewsConnections = true, lossProbability = 0 } = outage
  const cluster = new MembershipCluster(
    { seed, renewsConnections, network: { lossProbability } },
    detector === undefined ? {} : { detector }
  )
  cluster.startInOrder(size, { voters })
  await cluster.converge(size)
  await cluster.simulation.runFor(2000 + cluster.simulation.random.below(12_000))
  for (let index = size; index < size + joiners; index++)
    cluster.start(addressOf(index), { role: index < voters ? 'voter' : 'agent' })
  if (joiners > 0) await cluster.simulation.runFor(1000)
  return cluster
}

/** Cuts every link between two groups, and restores each at a random time. */
function cutAll({ simulation }: MembershipCluster, addresses: readonly string[], outage: Outage): void {
  const { durationMs, spreadMs = 3000, oneWay = false, parts = Infinity } = outage
  const { faults } = simulation.network
  const mend = (from: string, to: string): void => {
    faults.setLink(from, to, { cut: false })
  }
  const later = (run: () => void): void => {
    simulation.schedule(durationMs + simulation.random.next() * spreadMs, undefined, run)
  }
  for (const [index, one] of addresses.entries()) {
    for (const [place, other] of addresses.entries()) {
      if (place <= index || place % parts === index % parts) continue
      faults.setLink(one, other, { cut: true })
      faults.setLink(other, one, { cut: true })
      if (oneWay) {
        later(() => {
          mend(one, other)
        })
        later(() => {
          mend(other, one)
        })
      } else {
        later(() => {
          mend(one, other)
          mend(other, one)
        })
      }
    }
  }
}

export async function runOutage(outage: Outage): Promise<OutageOutcome> {
  const {
    durationMs,
    spreadMs = 3000,
    times = 1,
    pauseMs = 3000,
    deaths = 0,
    watchMs = 30_000 + 2 * durationMs
  } = outage
  const cluster = await formed(outage)
  const { simulation } = cluster
  const { members } = cluster.history.get(cluster.epoch)!.configuration
  const addresses = cluster.live.map(({ address }) => address)
  const doomed = new Set(simulation.random.shuffle(addresses).slice(0, deaths))
  const last = (): readonly Member[] => cluster.history.get(cluster.epoch)!.configuration.members
  for (let time = 0; time < times; time++) {
    cutAll(cluster, addresses, outage)
    for (const address of time === 0 ? doomed : []) {
      const silent = simulation.random.chance(0.5)
      simulation.schedule(simulation.random.next() * durationMs, undefined, () => {
        cluster.crash(address, silent)
      })
    }
    await simulation.runFor(durationMs + spreadMs + (time + 1 < times ? pauseMs : 0))
  }
  const healedMs = simulation.nowMs
  const isClean = (): boolean =>
    cluster.live.every(({ changes }) => {
      return changes.at(-1)?.configuration.members.every(({ address }) => !doomed.has(address)) === true
    })
  if (deaths > 0) await simulation.run({ untilMs: healedMs + watchMs, until: isClean, everyMs: 10 })
  const removedAfterMs = simulation.nowMs - healedMs
  await simulation.run({ untilMs: healedMs + watchMs })
  const kept = new Set(last().map(({ id }) => id))
  return {
    removedAlive: members
      .filter(({ address, id }) => !doomed.has(address) && !kept.has(id))
      .map(({ address }) => address),
    deadLeft: members.filter(({ address, id }) => doomed.has(address) && kept.has(id)).map(({ address }) => address),
    removedAfterMs,
    cluster
  }
}
