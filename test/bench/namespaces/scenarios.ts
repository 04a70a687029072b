/**
 * Benchmark: the faults from the Rapid paper (Suresh et al., ATC '18, section 7), on real processes with the kernel's
 * packet filter. It covers crashes, blocked ingress, lossy egress and flapping links. No healthy member may be removed,
 * with any detector.
 *
 * Run it as root: `npm run bench -- namespaces [--json]`. With fifty members it takes about five minutes per detector.
 * `--detector NAME` selects a detector, and `--only TEXT` selects scenarios.
 */
import { spawnSync } from 'node:child_process'
import { setTimeout as delay } from 'node:timers/promises'
import { UsageError } from '../../program.ts'
import {
  agree,
  DETECTOR_NAMES,
  type DetectorName,
  type MemberLine,
  MemberProcess
} from '../processes/member-process.ts'
import { type Host, NamespaceCluster } from './cluster.ts'

export interface NamespaceRow {
  readonly scenario: string
  readonly detector: DetectorName
  readonly members: number
  readonly faulty: number
  /** From the start of the first process until the last process is up. */
  readonly startMs: number
  /** From then until all have the full configuration. */
  readonly formationMs: number
  /**
   * From the fault until all healthy members have a configuration without the faulty members. Undefined if a faulty
   * member remains.
   */
  readonly cutMs: number | undefined
  /** View changes after the fault that any healthy member saw. */
  readonly viewChanges: number
  readonly sizes: string
  readonly faultyRemovals: number
  readonly healthyRemovals: number
}

interface Scenario {
  readonly name: string
  readonly faulty: number
  /** How long the fault lasts and is observed. */
  readonly seconds: number
  /** The faulty members' firewall rules for a given second, or undefined for no change. */
  readonly rules?: (second: number) => readonly string[] | undefined
  /** The rule that every healthy member gets for each faulty member's IP address. */
  readonly peerRule?: (source: string) => string
}

const DROP_INGRESS = ['-A INPUT -i eth0 -j DROP']
const DROP_MOST = '-m statistic --mode random --probability 0.8 -j DROP'
const FLIP_SECONDS = 20

const SCENARIOS: readonly Scenario[] = [
  { name: 'crash (SIGKILL)', faulty: 5, seconds: 10 },
  {
    name: 'all packets to them dropped',
    faulty: 2,
    seconds: 30,
    rules: second => (second === 0 ? DROP_INGRESS : undefined)
  },
  {
    name: '80 % of their packets lost in transit',
    faulty: 1,
    seconds: 40,
    peerRule: source => `-A INPUT -s ${source} ${DROP_MOST}`
  },
  // The sender's TCP sees these drops, and does not back off as it does after a loss in transit.
  {
    name: '80 % of their packets dropped by their own firewall',
    faulty: 1,
    seconds: 40,
    rules: second => (second === 0 ? [`-A OUTPUT -o eth0 ${DROP_MOST}`] : undefined)
  },
  {
    name: `packets to them dropped for ${FLIP_SECONDS} s of every ${2 * FLIP_SECONDS} s`,
    faulty: 2,
    seconds: 4 * FLIP_SECONDS,
    rules: second => (second % FLIP_SECONDS !== 0 ? undefined : second % (2 * FLIP_SECONDS) === 0 ? DROP_INGRESS : [])
  }
]

const FORMATION_LIMIT_MS = 120_000
/** Idle time before the fault, so that every detector has received replies. */
const SETTLE_MS = 8000

const processesOf = (hosts: readonly Host[]): readonly Host['process'][] => hosts.map(({ process }) => process)

async function run(scenario: Scenario, detector: DetectorName, members: number): Promise<NamespaceRow> {
  const cluster = new NamespaceCluster(
    members,
    (address, seed, index, wrapper) =>
      new MemberProcess([address, index === 0 ? '' : seed, index === 0 ? String(members) : '', detector], wrapper)
  )
  try {
    const begunMs = Date.now()
    cluster.start()
    const formedMs = await agree(processesOf(cluster.hosts), members, FORMATION_LIMIT_MS)
    if (formedMs === undefined)
      throw new Error(`${members} processes did not form a cluster within ${FORMATION_LIMIT_MS} ms`)
    const upMs = Math.max(...cluster.hosts.map(({ process }) => process.lines[0]!.atMs))
    await delay(SETTLE_MS)
    // Spread the faulty members over the cluster, skipping the first process.
    const step = Math.floor((members - 1) / scenario.faulty)
    const faulty = Array.from({ length: scenario.faulty }, (_, index) => cluster.hosts[1 + index * step]!)
    const healthy = cluster.hosts.filter(host => !faulty.includes(host))
    const epoch = healthy[0]!.process.lines.at(-1)!.epoch
    const faultMs = Date.now()
    const { peerRule } = scenario
    if (peerRule !== undefined) {
      const rules = faulty.map(({ address }) => peerRule(address.split(':')[0]!))
      for (const host of healthy) cluster.filter(host, rules)
    } else if (scenario.rules === undefined) await Promise.all(faulty.map(({ process }) => process.kill()))
    let cutMs: number | undefined
    for (let second = 0; second < scenario.seconds; second++) {
      const rules = scenario.rules?.(second)
      if (rules !== undefined) for (const host of faulty) cluster.filter(host, rules)
      const agreedMs = await agree(processesOf(healthy), members - faulty.length, 900)
      if (agreedMs !== undefined) cutMs ??= agreedMs - faultMs
      await delay(Math.max(0, faultMs + (second + 1) * 1000 - Date.now()))
    }
    const later = new Map<number, MemberLine>()
    for (const { process } of healthy)
      for (const line of process.lines) if (line.epoch > epoch) later.set(line.epoch, line)
    const steps = [...later.values()].sort((a, b) => a.epoch - b.epoch)
    const removals = steps.flatMap(({ removed }) => removed)
    const bad = new Set(faulty.map(({ address }) => address))
    const faultyRemovals = removals.filter(address => bad.has(address)).length
    return {
      scenario: scenario.name,
      detector,
      members,
      faulty: scenario.faulty,
      startMs: upMs - begunMs,
      formationMs: formedMs - upMs,
      cutMs,
      viewChanges: steps.length,
      sizes: steps.map(({ size }) => size).join(' '),
      faultyRemovals,
      healthyRemovals: removals.length - faultyRemovals
    }
  } finally {
    await cluster.close()
  }
}

/** Checks the prerequisites up front, rather than failing halfway. */
export function checkMachine(tools: readonly string[]): void {
  if (process.getuid?.() !== 0) throw new Error('network namespaces need root')
  for (const tool of tools) {
    if (spawnSync(tool, ['-V']).error !== undefined)
      throw new Error(`this needs \`${tool}\`: on Debian, apt-get install iproute2 iptables`)
  }
}

/**
 * @param only selects the scenarios whose name contains this text
 * @param detector selects one detector; by default each runs in turn
 */
export async function namespaceBench(members: number, only = '', detector?: string): Promise<NamespaceRow[]> {
  const detectors = DETECTOR_NAMES.filter(name => detector === undefined || name === detector)
  if (detectors.length === 0)
    throw new UsageError(`--detector must be one of ${DETECTOR_NAMES.join(', ')}, not ${detector}`)
  checkMachine(['ip', 'iptables'])
  const rows: NamespaceRow[] = []
  for (const name of detectors) {
    for (const scenario of SCENARIOS) {
      if (!scenario.name.includes(only)) continue
      const row = await run(scenario, name, members)
      process.stderr.write(`${JSON.stringify(row)}\n`)
      rows.push(row)
    }
  }
  return rows
}
