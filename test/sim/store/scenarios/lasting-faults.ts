/**
 * The faults of the liveness scenario, which never heal. Each draws its parameters from the seed.
 *
 * Owns the timers of the faults that come and go.
 */
import type { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import type { Disk } from '../../../../store/testing/world/disk.ts'
import type { LinkFaults } from '../../../../store/testing/world/faults.ts'
import type { SimulatedHost } from '../../../../store/testing/world/host.ts'
import { addressOf, type StoreCluster } from '../harness/cluster.ts'
import { drawScale, HOSTS, type Range } from '../harness/sites.ts'

/** A slowness at which no disk operation ends within a run. */
const HUNG = 1e9
/** Shorter than TCP's retransmission timeout, so that each retransmission has its own chance. */
const TOSS_MS = 70
const BLOCKED = { blocked: true }
/** These include the hosts that start later. */
const PEERS = Array.from({ length: HOSTS }, (_, index) => addressOf(index))
const CLIENTS = Array.from({ length: HOSTS }, (_, index) => `client ${index + 1}`)

type Direction = 'in' | 'out' | 'both'

const FAULTS = {
  none: () => {},
  killed: node => node.kill(),
  'power-off': node => node.powerOff(),
  'crash-loop': node =>
    node.alternate(
      [500, 8000],
      [2000, 15_000],
      () => node.kill(),
      () => node.start()
    ),
  frozen: ({ host }) => host.pause(),
  'freezes-briefly': node => node.freezeOften([200, 1200], [100, 1000]),
  'freezes-often': node => node.freezeOften([1800, 2800], [2500, 5000]),
  'freezes-long': node => node.freezeOften([5000, 12_000], [3000, 10_000]),
  'disk-hung': ({ disk }) => (disk.slowness = HUNG),
  'disk-slow': node => (node.disk.slowness = node.draw('slowness', [1000, 6000])),
  'disk-stalls': node => node.alternate([1500, 8000], [1000, 8000], forMs => node.disk.stall(forMs)),
  'disk-full': node => (node.failingDisk().full = true),
  'disk-unreadable': node => (node.failingDisk().unreadable = true),
  'syncs-hang': ({ disk }) => (disk.syncSlowness = HUNG),
  'reads-hang': ({ disk }) => (disk.readSlowness = HUNG),
  'reads-slow': node => (node.disk.readSlowness = node.draw('slowness', [3000, 30_000])),
  deaf: node => node.disturb('in', { lossProbability: 1 }),
  mute: node => node.disturb('out', { lossProbability: 1 }),
  'loses-inbound': node => node.lose('in', [15, 90]),
  'loses-outbound': node => node.lose('out', [15, 45]),
  'loses-most-outbound': node => node.lose('out', [60, 90]),
  'loses-both-ways': node => node.lose('both', [10, 80]),
  'cut-from-one-peer': node => node.disturb('both', BLOCKED, [node.pickPeer()]),
  'one-way-to-one-peer': node => node.disturb(node.pickDirection('in', 'out'), BLOCKED, [node.pickPeer()]),
  'cut-from-peers': node => node.disturb('both', BLOCKED, PEERS),
  'one-way-to-peers': node => node.disturb(node.pickDirection('in', 'out'), BLOCKED, PEERS),
  'cut-from-clients': node => node.disturb(node.pickDirection('in', 'out', 'both'), BLOCKED, CLIENTS),
  'link-flaps': node => node.flap(node.pickDirection('in', 'out', 'both'), { lossProbability: 1 }, [3000, 12_000]),
  'link-stalls': node => node.flap('both', { cut: true }, [500, 6000]),
  'link-jitters': node =>
    node.disturb(node.pickDirection('in', 'out'), { jitterMs: node.draw('jitterMs', [400, 2500]) }),
  'tcp-retransmits': node => node.retransmit(node.pickDirection('in', 'out', 'both'), [15, 50]),
  'link-trickles': node => node.disturb('out', { bandwidthBytesPerMs: node.draw('bytesPerSecond', [300, 1000]) / 1000 })
} satisfies Record<string, (node: SickNode) => unknown>

export type LastingFault = keyof typeof FAULTS
export const LASTING_FAULTS = Object.keys(FAULTS) as readonly LastingFault[]

/** Cuts between two groups of nodes, which the other nodes and the clients both reach. No node is to blame. */
export const GROUP_CUTS = ['groups-cut', 'groups-one-way'] as const
export type GroupCut = (typeof GROUP_CUTS)[number]

export const isGroupCut = (fault: string | undefined): fault is GroupCut => GROUP_CUTS.includes(fault as GroupCut)

export const isDiskFault = (fault: LastingFault): boolean => /^(disk|syncs|reads)-/.test(fault)

interface SickNodeOptions {
  readonly index: number
  readonly fault: LastingFault
  /** The sound nodes. */
  readonly core: readonly number[]
  /** The weight with which the node restarts. */
  readonly weight: number
}

class SickNode {
  readonly host: SimulatedHost
  readonly disk: Disk
  /** The parameters drawn so far, for the report. */
  readonly parameters: string[] = []
  readonly #cluster: StoreCluster
  readonly #options: SickNodeOptions
  readonly #random: SeededRandom
  /** Sets the node's current link faults again. */
  reapply = (): void => {}

  constructor(cluster: StoreCluster, options: SickNodeOptions) {
    this.#cluster = cluster
    this.#options = options
    this.#random = cluster.simulation.random.fork(`${options.fault} at ${options.index}`)
    this.host = cluster.simulation.host(addressOf(options.index))
    this.disk = this.host.disk('data')
  }

  draw(name: string, range: Range): number {
    return this.#note(name, Math.round(drawScale(this.#random, range)))
  }

  pickPeer(): string {
    return addressOf(this.#note('peer', this.#random.pick(this.#options.core)))
  }

  pickDirection(...directions: Direction[]): Direction {
    return this.#note('direction', this.#random.pick(directions))
  }

  #note<Value extends string | number>(name: string, value: Value): Value {
    this.parameters.push(`${name}=${value}`)
    return value
  }

  start(): void {
    this.#cluster.start(this.#options.index, { weight: this.#options.weight })
  }

  kill(): void {
    this.#cluster.crash(this.#options.index, false, { losesUnsynced: false })
  }

  powerOff(): void {
    this.#cluster.crash(this.#options.index, true)
  }

  /** Returns the disk, and allows the node to stop because of it. */
  failingDisk(): Disk {
    this.#cluster.mayFail.add(this.#options.index)
    return this.disk
  }

  /** Begins and ends a fault forever, with a fixed period. */
  alternate(sick: Range, well: Range, begin: (forMs: number) => void, end = (): void => {}): void {
    const { clock } = this.#cluster.simulation
    const [sickMs, wellMs] = [this.draw('sickMs', sick), this.draw('wellMs', well)]
    const cycle = (): void => {
      begin(sickMs)
      clock.setTimer(sickMs, end)
      clock.setTimer(sickMs + wellMs, cycle)
    }
    cycle()
  }

  freezeOften(sick: Range, well: Range): void {
    this.alternate(
      sick,
      well,
      () => this.host.pause(),
      () => this.host.resume()
    )
  }

  /** Sets the faults of the node's links to `others`, or to all hosts. */
  disturb(direction: Direction, rule: Partial<LinkFaults>, others?: readonly string[]): void {
    const { faults } = this.#cluster.simulation.network
    const { name } = this.host
    const [inbound, outbound] = [direction !== 'out', direction !== 'in']
    this.reapply = () => {
      if (others === undefined && inbound) faults.setIngress(name, rule)
      if (others === undefined && outbound) faults.setEgress(name, rule)
      for (const other of others?.filter(host => host !== name) ?? []) {
        if (inbound) faults.setLink(other, name, rule)
        if (outbound) faults.setLink(name, other, rule)
      }
    }
    this.reapply()
  }

  lose(direction: Direction, percent: Range): void {
    this.disturb(direction, { lossProbability: this.draw('percent', percent) / 100 })
  }

  /** Loses packets below TCP, which delays everything behind them on their connection. */
  retransmit(direction: Direction, percent: Range): void {
    const probability = this.draw('percent', percent) / 100
    const toss = (): void => {
      this.disturb(direction, { cut: this.#random.chance(probability) })
      this.#cluster.simulation.clock.setTimer(TOSS_MS, toss)
    }
    toss()
  }

  flap(direction: Direction, rule: Partial<LinkFaults>, phaseMs: Range): void {
    this.alternate(
      phaseMs,
      phaseMs,
      () => this.disturb(direction, rule),
      () => this.disturb(direction, {})
    )
  }
}

/** Gives nodes their faults, and returns a description of each. A node that is down starts with its fault. */
export function inflict(cluster: StoreCluster, sick: readonly SickNodeOptions[]): string[] {
  const { simulation } = cluster
  const { faults } = simulation.network
  const descriptions: string[] = []
  const nodes = sick.map(options => {
    const node = new SickNode(cluster, options)
    if (!node.host.running) {
      node.parameters.push('(was down)')
      node.start()
    }
    FAULTS[options.fault](node)
    descriptions.push([`node ${options.index}`, options.fault, ...node.parameters].join(' '))
    return node
  })
  simulation.trace('test', `lasting faults: ${descriptions.join('; ')}`)
  // The timer that ends an earlier, random fault clears its links, whatever faults they have by then.
  let { version } = faults
  simulation.addInvariant(() => {
    if (faults.version !== version) for (const node of nodes) node.reapply()
    version = faults.version
  })
  return descriptions
}

/**
 * Cuts two groups of up to a third of the nodes apart, and describes them. Each group is either random, or part of one
 * zone. Every node still reaches a majority, and every group of an odd size has a member that reaches its majority.
 */
export function cutGroups(cluster: StoreCluster, cut: GroupCut): string {
  const { simulation, nodes, options } = cluster
  const random = simulation.random.fork(cut)
  const indexes = random.shuffle([...nodes.keys()])
  const third = Math.floor(indexes.length / 3)
  const { zones } = options
  const halves =
    zones !== undefined && random.chance(0.5)
      ? [0, 1].map(zone => indexes.filter(index => index % zones === zone))
      : [indexes, indexes.slice(third)]
  const [one, other] = halves.map(half => half.slice(0, Math.max(1, third - random.below(2)))) as [number[], number[]]
  const { faults } = simulation.network
  let version: number | undefined
  // The timer that ends an earlier, random fault clears its links.
  simulation.addInvariant(() => {
    if (faults.version === version) return
    for (const from of one.map(addressOf)) {
      for (const to of other.map(addressOf)) {
        faults.setLink(from, to, BLOCKED)
        if (cut === 'groups-cut') faults.setLink(to, from, BLOCKED)
      }
    }
    version = faults.version
  })
  const description = `${cut} from nodes ${one.join(', ')} to nodes ${other.join(', ')}`
  simulation.trace('test', `lasting fault: ${description}`)
  return description
}
