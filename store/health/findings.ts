/**
 * The individual health checks of a cluster. Each check returns findings that say what is wrong and what to do next.
 * cluster-health.ts runs the checks and summarizes them.
 *
 * Pure.
 */
import {
  binarySize,
  count,
  duration,
  FULL_STOP_STEPS,
  list,
  number,
  parseRefusal,
  plainCount
} from '../../membership/base/index.ts'
import type { StoreId } from '../../membership/model/index.ts'
import { confirmDateAdvice } from '../protocol/cluster/clock-doubt.ts'
import { recoveryOf } from '../protocol/cluster/disk-reserve.ts'
import { describeHungDisk, HOT_PARTITION_ADVICE, SLOW_CAUSES } from '../protocol/cluster/slow-status.ts'
import { isUnderReplicated, type PartitionState } from './partition-states.ts'
import type {
  KnownCluster,
  KnownPlacement,
  MemberStates,
  MissingNode,
  NodeReport,
  StatusReport
} from './member-states.ts'
import { burstOf, describeBurst } from './burst.ts'
import { type Layout, layoutWarning } from './fault-tolerance.ts'
import { hasStalled, movementOf } from './movement.ts'
import { DAMAGE_ADVICE } from './scrub-status.ts'
import { servicesAwaited } from './service-drain.ts'
import type { NodeStatus } from './status.ts'
import { partitionShortage } from './partition-advice.ts'

/** One result of a health check. */
export interface Finding {
  /** Later releases may add kinds. */
  readonly kind: /** None of the queried nodes responded. */
    | 'no-answer'
    /** The caller cannot reach members that another member reaches. */
    | 'out-of-reach'
    /** Nodes have different configurations or placements, or belong to different clusters. */
    | 'conflict'
    /** A node has not joined yet. */
    | 'joining'
    /** The cluster has not reached its expected size. */
    | 'too-few-nodes'
    /** A restore is unfinished. */
    | 'restoring'
    /** Partitions have lost the majority of their replicas. */
    | 'unavailable'
    /** Partitions temporarily have no leader, or no majority of complete replicas. */
    | 'electing'
    /** A member does not respond. */
    | 'silent'
    /** A node has failed and stopped serving. */
    | 'failed'
    /** A member cannot reach a majority of the cluster. */
    | 'isolated'
    /** Members are running, but cannot reach each other. Always a note. */
    | 'broken-link'
    /** A node is gone, and its replicas have not been replaced yet. */
    | 'missing'
    /** Nodes are back, but have not caught up yet. */
    | 'incomplete'
    /** Nodes are running, but do not acknowledge writes. */
    | 'stalled'
    /** Lost replicas have not been rebuilt yet. */
    | 'under-replicated'
    /** A node is, or recently was, much slower than its peers, and avoids leadership; or its disk hangs. */
    | 'slow'
    /** The requests to one partition delay everything else on a node. Always a note. */
    | 'hot-partition'
    /** Nodes are nearly out of disk space, and reject new data. */
    | 'disk-full'
    /** A node has no room for replicas that it is assigned. */
    | 'no-room'
    /** Scrubbing has found damage that is not repaired yet. */
    | 'damaged'
    /** Damage on a node was repaired within the last day. */
    | 'repaired'
    /** A transaction has held a lock for much longer than a commit takes. */
    | 'stuck-lock'
    /** Leaders withhold the keys with a TTL, because they doubt a clock. */
    | 'clock-doubt'
    /** There are too few nodes for the configured number of replicas. */
    | 'few-copies'
    /** A rebalance is stalled. */
    | 'standstill'
    /** A rebalance is in progress. */
    | 'moving'
    /** An operator has paused rebalancing. The nodes are the leaders whose handovers wait. */
    | 'paused'
    /** An operator holds repairs. Always a note. */
    | 'held'
    /** Stores that are not members still own slots. Always a note. */
    | 'absent'
    /** Stores are set aside, because they were useless for minutes. Always a note. */
    | 'aside'
    /** Joins and drains wait until an announced change is complete. */
    | 'announced'
    /** A node is draining, drained or leaving. */
    | 'leaving'
    /** Nodes run different releases, or the cluster's level is lower than they support. */
    | 'upgrade'
    /** Replicas of a partition share a zone. */
    | 'zones'
    /** The cluster spans several hosts or zones, but cannot survive the loss of one machine or zone. Always a note. */
    | 'failure-domain'
    /** There are fewer than two partitions per node. Always a note. */
    | 'few-partitions'
    /** A TLS certificate that nodes depend on expires soon, or has expired. Always a note. */
    | 'certificate'
    /** An index cannot be opened or updated on some nodes. This and the other kinds for indexes are always notes. */
    | 'index-failed'
    /** Some nodes lack an index that others have. */
    | 'index-missing'
    /** The nodes run different code for an index module. */
    | 'index-mixed'
    /** An index is seconds behind the writes. */
    | 'index-behind'
    /** An index is being built on some nodes. */
    | 'index-building'
    /** A service's `acquire` throws or times out. Always a note. */
    | 'service-failing'
    /** No process serves some partitions of a service. Always a note. */
    | 'service-unserved'
    /** A job of a queue has been running for over a minute. Always a note. */
    | 'long-job'
  /** A `problem` needs attention or time. A `note` is only informational. */
  readonly severity: 'problem' | 'note'
  /** A description for people. */
  readonly message: string
  /** What the operator should do, if anything. */
  readonly next?: string
  /** The addresses of the affected nodes. */
  readonly nodes: readonly string[]
}

export const problem = (kind: Finding['kind'], nodes: readonly string[], message: string, next: string): Finding => ({
  kind,
  severity: 'problem',
  nodes,
  message,
  next
})

export const note = (kind: Finding['kind'], nodes: readonly string[], message: string): Finding => ({
  kind,
  severity: 'note',
  nodes,
  message
})

const are = (value: number): string => (value === 1 ? 'is' : 'are')
const have = (value: number): string => (value === 1 ? 'has' : 'have')
const addressesOf = (reports: readonly NodeReport[]): string[] => reports.map(({ node }) => node)

/** `6 s`, or `6 s to 27 s` if the times differ. */
export const durations = (times: readonly number[]): string =>
  [...new Set([Math.min(...times), Math.max(...times)].map(ms => duration(ms)))].join(' to ')

const restartAdvice = (nodes: number): string =>
  nodes === 1 ? 'restart it with its data directory' : 'restart them, each with its data directory'

/** Returns the flags of `coterie start` that a new node needs to join the cluster of `statuses`. */
export function joinFlagsOf(statuses: readonly StatusReport[], seed: string): string {
  const hasSecret = statuses.some(({ status }) => (status.access?.secretIds.length ?? 0) > 0)
  return `--seed ${seed}${hasSecret ? ' --secret-file <file>' : ''}`
}

const addNodesAdvice = (nodes: number, joinFlags: string): string =>
  `start ${nodes === 1 ? 'another node' : `${number(nodes)} more nodes`}: coterie start --directory <path> --listen <host:port> ${joinFlags}`

/** For the case that no node returned a status. */
export function noResponse(reports: readonly NodeReport[]): Finding {
  const nodes = addressesOf(reports)
  for (const report of reports) {
    if (!('error' in report) || report.error.code !== 'STORE_NOT_SUPPORTED') continue
    // The steps are given once, as the advice.
    const message = `${report.node}: ${report.error.message.replace(`: ${FULL_STOP_STEPS}`, '')}`
    return problem('no-answer', nodes, message, FULL_STOP_STEPS)
  }
  return problem(
    'no-answer',
    nodes,
    `No node responds at ${list(nodes)}`,
    'check that a node is running there (coterie start runs one), or choose another with --node host:port; if the error mentions TLS or a certificate, check the --tls options'
  )
}

/** For the case that members returned their status, but stopped responding before they returned their view. */
export function noView(statuses: readonly StatusReport[]): Finding {
  const nodes = addressesOf(statuses)
  const next = 'check again; the node may be busy or shutting down'
  return problem('no-answer', nodes, `${list(nodes)} did not return the list of members in time`, next)
}

export function tooFewNodes(running: number, expect: number, joinFlags: string): Finding {
  const needed = Math.max(1, expect - running)
  const message =
    `Waiting for ${number(needed)} of ${count(expect, 'node')}: ` +
    `nothing can be stored until ${needed === 1 ? 'it has' : 'they have'} joined`
  return problem('too-few-nodes', [], message, addNodesAdvice(needed, joinFlags))
}

/** @param members undefined if no queried node is a member */
export function joiningNodes(statuses: readonly StatusReport[], members: MemberStates | undefined): Finding[] {
  const joining = statuses.filter(
    ({ status }) => status.epoch === 0 || members?.rejoining.includes(status.storeId as StoreId) === true
  )
  if (joining.length === 0) return []
  const nodes = addressesOf(joining)
  // Joining nodes usually wait for the same thing, so one reason is enough.
  const reason = joining.find(({ status }) => status.waitsFor !== undefined)?.status.waitsFor
  return [
    {
      kind: 'joining',
      severity: members?.rejoining.length === 0 ? 'note' : 'problem',
      nodes,
      message: `${list(nodes)} ${are(nodes.length)} not a member yet: ${reason ?? `${nodes.length === 1 ? 'it is' : 'they are'} trying to join`}`,
      next: parseRefusal(reason ?? '').otherVersion
        ? FULL_STOP_STEPS
        : joining.some(({ status }) => status.awaitsQuorum?.restored === true)
          ? 'start all nodes with --restored, and run coterie status; to add one node to a running cluster, give it an empty directory instead'
          : 'check that its seeds are running; after a power loss, start more than half of the nodes'
    }
  ]
}

/** Nodes that cannot join, grouped by the members that block them. */
export function blockedJoins(statuses: readonly StatusReport[]): Finding[] {
  const blockersOf = new Map<string, readonly string[]>()
  for (const { blockedJoins = [] } of newest(statuses.map(({ status }) => status))) {
    // A member that misses the reports of others lists too many.
    for (const { address, blockers } of blockedJoins)
      if (blockers.length < (blockersOf.get(address)?.length ?? Infinity)) blockersOf.set(address, blockers)
  }
  const groups = new Map([...blockersOf.values()].map(blockers => [blockers.join(), blockers]))
  return [...groups].map(([key, blockers]) => {
    const nodes = [...blockersOf.keys()].filter(address => blockersOf.get(address)!.join() === key).sort()
    const message = `${list(nodes)} cannot join without the confirmation of ${list(blockers)}`
    const next = 'check that all these nodes can connect to each other, in both directions'
    return { ...note('joining', nodes, message), next }
  })
}

/** Members that do not respond, have failed, or are cut off. */
export function unhealthyMembers(
  states: MemberStates,
  { addresses, aside = [] }: KnownCluster,
  missing: number
): Finding[] {
  const members = Object.keys(addresses).length
  const sorted = (stores: readonly StoreId[]): string[] => stores.map(store => addresses[store]!).sort()
  const [silent, failed] = [sorted(states.silent), sorted(states.failed)]
  // A hung disk keeps a node in an old view, whose members it loses as they restart.
  const isolated = sorted(states.cutOff.filter(store => !aside.includes(store)))
  const findings: Finding[] = []
  if (silent.length > 0) {
    const message = `${number(silent.length)} of ${count(members + missing, 'node')} ${silent.length === 1 ? 'does' : 'do'} not respond: ${list(silent)}`
    const outlook =
      2 * silent.length >= members
        ? ': no node can be added or removed until more than half of the nodes are running'
        : '; a node that has just crashed is removed from the cluster within seconds'
    findings.push(problem('silent', silent, message, restartAdvice(silent.length) + outlook))
  }
  if (failed.length > 0) {
    const message = `${list(failed)} ${have(failed.length)} failed and stopped serving`
    const next = 'its log has the cause, such as a full disk: fix that, and restart it with its data directory'
    findings.push(problem('failed', failed, message, next))
  }
  if (isolated.length > 0) {
    const message = `${list(isolated)} cannot reach a majority of the nodes`
    findings.push(problem('isolated', isolated, message, 'restart the other nodes, or fix the network between them'))
  }
  return findings
}

export function goneNodes(
  missing: readonly MissingNode[],
  statuses: readonly StatusReport[],
  members: number,
  placement: KnownPlacement,
  partitions: readonly PartitionState[]
): Finding[] {
  if (missing.length === 0) return []
  const nodes = missing.map(({ address }) => address)
  const graceLeftMs = Math.min(...statuses.map(({ status }) => status.transfers.graceLeftMs ?? Infinity))
  const isIrreplaceable = missing.some(({ storeId }) => placement.partitionsOf(storeId as StoreId).length > 0)
  const stuck = partitions.filter(
    ({ state, absent }) => state === 'unavailable' && missing.some(({ storeId }) => absent.includes(storeId as StoreId))
  ).length
  const alternative =
    stuck > 0
      ? `; the others cannot rebuild ${count(stuck, 'partition')} without a quorum`
      : isIrreplaceable
        ? `; if ${missing.length === 1 ? 'it is' : 'they are'} lost, start a new node to restore ${plainCount(placement.replicas, 'replica')}`
        : graceLeftMs < Infinity
          ? `; otherwise the others copy its data in ${duration(graceLeftMs)}`
          : ', or wait until the others have copied its data'
  const message = `${number(nodes.length)} of ${count(members + nodes.length, 'node')} ${have(nodes.length)} been missing for ${durations(missing.map(({ forMs }) => forMs))}: ${list(nodes)}`
  return [problem('missing', nodes, message, restartAdvice(nodes.length) + alternative)]
}

/** A node's status has all of them. */
const PARTITIONS_LISTED_MAX = 16

export function fullDisks(statuses: readonly StatusReport[]): Finding[] {
  const full = statuses.filter(({ status }) => status.space.full)
  if (full.length === 0) return []
  const recoveryBytes = Math.max(...full.map(({ status }) => recoveryOf(status.space.reserveBytes ?? 0)))
  const disks = full.map(({ node, status }) => `${node} (${binarySize(status.space.freeBytes ?? 0)} free)`)
  const next = `delete keys, free or add disk space, or add nodes; a node accepts new data again when ${binarySize(recoveryBytes)} are free`
  return [problem('disk-full', addressesOf(full), `The disk is nearly full on ${list(disks)}`, next)]
}

/** Replicas that do not fit on their nodes, and the partitions that therefore lack one (rule S31). */
export function refusedReplicas(
  statuses: readonly StatusReport[],
  partitions: readonly PartitionState[],
  replicas: number
): Finding[] {
  return statuses.flatMap(({ node, status: { space } }): Finding[] => {
    if (space.refused === undefined) return []
    const refused = new Set(space.refused.partitions)
    const short = partitions
      .filter(state => refused.has(state.partition) && isUnderReplicated(state, replicas))
      .map(({ partition }) => String(partition))
    const effect =
      short.length === 0
        ? 'the data stays on its current nodes'
        : short.length === 1
          ? `partition ${short[0]!} stays short of a replica`
          : `partitions ${list(short, PARTITIONS_LISTED_MAX)} stay short of a replica`
    const message = `${node} lacks at least ${binarySize(space.refused.missingBytes)} of disk space for ${count(refused.size, 'new replica')}, so ${effect}`
    const next = 'free or add disk space there, add nodes, or lower its weight; the transfers resume automatically'
    return [problem('no-room', [node], message, next)]
  })
}

/**
 * A node that only stalls now and then is a note: it has all its data, and other nodes lead, so there is nothing that
 * `waitFor` should wait for. So is a node that is set aside, because no partition needs it once it has been replaced,
 * and one that only reports, because its operator distrusts the verdict.
 */
export function slowNodes(statuses: readonly StatusReport[], aside: readonly string[] = []): Finding[] {
  return statuses.flatMap(({ node, status: { storeId, slow, hungDisk } }): Finding[] => {
    const isAside = aside.includes(storeId)
    if (hungDisk !== undefined) {
      const message = `The disk of ${node} ${describeHungDisk(hungDisk)}`
      if (isAside) return [{ ...note('slow', [node], message), next: SLOW_CAUSES.disk.advice }]
      return [problem('slow', [node], message, `${SLOW_CAUSES.disk.advice}; do not stop another node meanwhile`)]
    }
    if (slow === undefined) return []
    const { cause } = slow
    // A later release may report a cause that this one does not know.
    const { symptom, advice } = SLOW_CAUSES[cause] ?? { symptom: cause, advice: 'check its log' }
    if (slow.isReportOnly === true) {
      const message = `${node} is slow, but keeps leading because whenSlow is 'report': ${symptom}`
      return slow.state === 'slow' ? [{ ...note('slow', [node], message), next: advice }] : []
    }
    if (slow.state === 'probation') {
      const outlook = isAside ? 'is still set aside' : `resumes leading partitions in ${duration(slow.probationLeftMs)}`
      const message = `${node} was slow, and ${outlook}`
      return [note('slow', [node], `${message} (cause: ${cause})`)]
    }
    const next = `${advice}; other nodes lead its partitions meanwhile, where they can`
    if (cause !== 'cpu' || isAside) return [{ ...note('slow', [node], `${node} is slow: ${symptom}`), next }]
    const message = `${node} is slow: its event loop delay is ${number(slow.delayMs)} ms, against ${number(slow.peersDelayMs)} ms on its peers`
    return [problem('slow', [node], message, next)]
  })
}

export function hotPartitions(statuses: readonly StatusReport[]): Finding[] {
  const partitions = new Set(statuses.flatMap(({ status }) => status.hotPartition ?? []))
  return [...partitions].map(partition => {
    const nodes = statuses.filter(({ status }) => status.hotPartition === partition).map(({ node }) => node)
    const message = `Partition ${partition} is hot: its requests keep ${list(nodes)} busy, and other requests there wait`
    return { ...note('hot-partition', nodes, message), next: HOT_PARTITION_ADVICE }
  })
}

export function doubtedClocks(statuses: readonly StatusReport[]): Finding[] {
  const doubts = statuses.flatMap(({ node, status: { clockDoubt } }) => (clockDoubt ? { node, ...clockDoubt } : []))
  return [...Map.groupBy(doubts, ({ date }) => date)].map(([date, own]) => {
    const nodes = own.map(({ node }) => node)
    const partitions = own.reduce((sum, { partitions }) => sum + partitions, 0)
    const message = `A clock shows ${date}, which no other machine confirms, so ${list(nodes)} ${are(nodes.length)} withholding keys of ${count(partitions, 'partition')}`
    return problem('clock-doubt', nodes, message, `correct the clock, or ${confirmDateAdvice(date)}`)
  })
}

/** A lock counts as stuck after this long, which is more than the largest transaction may take to prepare. */
const LOCK_STUCK_MS = 15_000

export function stuckLocks(statuses: readonly StatusReport[]): Finding[] {
  return statuses.flatMap(({ node, status: { transactions } }): Finding[] => {
    if (transactions.oldestLock === undefined || transactions.oldestLock.heldMs < LOCK_STUCK_MS) return []
    const { partition, home, heldMs } = transactions.oldestLock
    const message = `A transaction has locked keys of partition ${partition} on ${node} for ${duration(heldMs)}, and requests for these keys wait`
    const next = `make sure that partition ${home}, which coordinates the transaction, has a quorum that ${node} can reach; the lock is then released automatically`
    return [problem('stuck-lock', [node], message, next)]
  })
}

/**
 * Partitions with fewer replica slots than configured, and partitions whose replicas share a zone.
 * @param hasMissingNodes true if `goneNodes` already explains a shortage of replicas
 */
export function placementViolations(
  placement: KnownPlacement,
  partitions: readonly PartitionState[],
  joinFlags: string,
  hasMissingNodes: boolean
): Finding[] {
  const findings: Finding[] = []
  const short = placement.violations.filter(({ kind }) => kind === 'replicas').length
  if (short > 0 && !hasMissingNodes) {
    const present = new Set(placement.stores)
    const fewest = partitions.reduce(
      (least, { members }) => Math.min(least, members.filter(store => present.has(store)).length),
      placement.replicas
    )
    const needed = placement.replicas - placement.stores.filter(store => placement.weightOf(store) > 0).length
    // If all replicas exist, the shortage comes from a draining node that has nowhere to move its replicas.
    const message =
      fewest === placement.replicas
        ? `Too few nodes remain for ${count(fewest, 'replica')}: a draining node keeps its replicas until another node joins`
        : `${short === placement.partitions ? 'Every key has' : 'Some keys have'} ${count(fewest, 'replica')} instead of ${number(placement.replicas)}`
    findings.push(problem('few-copies', [], message, addNodesAdvice(Math.max(1, needed), joinFlags)))
  }
  // The substitutes of a missing zone share the other zones, but have no replicas during the grace period.
  const awaited = new Set(partitions.flatMap(({ partition, absent }) => (absent.length > 0 ? partition : [])))
  const sharing = placement.violations.filter(
    ({ kind, partition }) => kind === 'zone' && !awaited.has(partition)
  ).length
  if (sharing > 0) {
    const message = `${count(sharing, 'partition')} ${have(sharing)} replicas that share a zone, because too few zones have room`
    findings.push(note('zones', [], message))
  }
  return findings
}

/** Replaces `placementViolations` for a development node that is the only member. */
export function singleNode({ replicas }: KnownPlacement, joinFlags: string): Finding[] {
  if (replicas === 1) return []
  const next = `for ${count(replicas, 'replica')}, ${addNodesAdvice(replicas - 1, joinFlags)}`
  return [{ ...note('few-copies', [], 'This development node has the only replica of each key'), next }]
}

/** A cluster that has outgrown its partition count. It is as safe as any other, so this is only a note. */
export function fewPartitions(placement: KnownPlacement): Finding[] {
  const shortage = partitionShortage(placement)
  return shortage === undefined ? [] : [{ ...note('few-partitions', [], shortage.message), next: shortage.next }]
}

/** A layout that depends on one machine or zone. Nothing has failed, so this is only a note. */
export function failureDomains(layout: Layout): Finding[] {
  const warning = layoutWarning(layout)
  return warning === undefined ? [] : [{ ...note('failure-domain', [], warning.message), next: warning.next }]
}

/** Replicas that are stalled, that still have to be rebuilt, or that are catching up. */
export function incompleteReplicas(
  partitions: readonly PartitionState[],
  { addresses }: KnownCluster,
  replicas: number
): Finding[] {
  const findings: Finding[] = []
  const available = partitions.filter(({ state }) => state !== 'unavailable')
  const sorted = (stores: readonly StoreId[]): string[] => [...new Set(stores)].map(store => addresses[store]!).sort()
  const stalled = partitions.filter(partition => partition.stalled.length > 0)
  if (stalled.length > 0) {
    const nodes = sorted(stalled.flatMap(partition => partition.stalled))
    const message = `${list(nodes)} ${have(nodes.length)} stopped acknowledging the writes of ${count(stalled.length, 'partition')}`
    const next = 'check the disk there, and the network to the other nodes; do not stop another node meanwhile'
    findings.push(problem('stalled', nodes, message, next))
  }
  const rebuilding = available.filter(partition => partition.rebuilding).length
  if (rebuilding > 0) {
    const message = `${count(rebuilding, 'partition')} ${have(rebuilding)} fewer than ${count(replicas, 'replica')} until the missing ones are built`
    findings.push(
      problem('under-replicated', [], message, 'wait until the cluster is healthy before you stop another node')
    )
  }
  const behind = available.filter(partition => partition.behind.length > 0)
  if (behind.length > 0) {
    const nodes = sorted(behind.flatMap(partition => partition.behind))
    const message = `${list(nodes)} ${are(nodes.length)} catching up: ${count(behind.length, 'partition')} left`
    findings.push(problem('incomplete', nodes, message, 'wait until that is done before you restart another node'))
  }
  return findings
}

/** Why a handover is stalled, by `HandoverState`. */
const STALL_REASONS: Readonly<Record<string, string>> = Object.freeze({
  majority: 'more than half of its replicas are missing',
  space: 'a node that should receive a replica has no room for it',
  place: 'a node is at its limit of concurrent transfers',
  rate: 'a node is at its transfer rate limit',
  silent: 'a node that should receive a replica does not respond',
  copying: 'no data is arriving',
  damaged: 'their replicas have damage that cannot be repaired, so none of them is dropped or copied',
  ending: 'the new replicas are not catching up with the latest writes'
})

/** A rebalance that is in progress or stalled. */
export function rebalanceProgress(
  statuses: readonly StatusReport[],
  { addresses }: Pick<KnownCluster, 'addresses'>
): Finding[] {
  const { moving, stalled, transfers, leftMs } = movementOf(statuses.map(({ status }) => status))
  const findings: Finding[] = []
  if (stalled.length > 0) {
    const leaders = statuses.filter(({ status }) => hasStalled(status))
    const stall = leaders[0]!.status.transfers.standsStill!
    const involved = stall.stores.map(store => addresses[store] ?? `store ${store}`)
    const message = `${count(stalled.length, 'partition')} should move to other nodes, but ${have(stalled.length)} made no progress for ${duration(stall.forMs)}: ${STALL_REASONS[stall.state] ?? stall.state}${involved.length === 0 ? '' : ` (${list(involved)})`}`
    const next =
      stall.state === 'space'
        ? 'free or add disk space there, or lower the weight of that node with coterie update; the handovers resume automatically'
        : stall.state === 'damaged'
          ? `${DAMAGE_ADVICE.unrepairable}; the handovers resume automatically`
          : involved.length === 0
            ? 'check the logs of the nodes, and whether their disks are busy'
            : `check that ${list(involved)} can be reached, and read the log there`
    findings.push(problem('standstill', addressesOf(leaders), message, next))
  }
  if (moving.length > 0) {
    const burst = burstOf(statuses.map(({ status }) => status))
    const estimate = leftMs > 0 ? `, for about ${duration(leftMs)} more` : ''
    const message = `${count(moving.length, 'partition')} ${are(moving.length)} moving to other nodes${estimate}${burst === undefined ? '' : `; ${describeBurst(burst)}`}`
    findings.push(note('moving', [], message))
  } else if (stalled.length === 0 && transfers > 0) {
    findings.push(note('moving', [], `${count(transfers, 'replica')} ${are(transfers)} still being built`))
  }
  return findings
}

/** The statuses of the highest epoch. The other nodes may not have seen the latest controls. */
export function newest<Status extends Pick<NodeStatus, 'epoch'>>(statuses: readonly Status[]): Status[] {
  const latest = Math.max(...statuses.map(({ epoch }) => epoch))
  return statuses.filter(({ epoch }) => epoch === latest)
}

export function pausedRebalance(statuses: readonly NodeStatus[]): Finding[] {
  if (newest(statuses)[0]?.rebalancePaused !== true) return []
  const leaders = statuses.filter(({ transfers }) => transfers.pending.paused > 0)
  const waiting = leaders.reduce((sum, { transfers }) => sum + transfers.pending.paused, 0)
  const message = `Rebalancing is paused${waiting === 0 ? '' : `: ${count(waiting, 'partition')} ${are(waiting)} waiting to move`}`
  const nodes = leaders.map(({ address }) => address)
  return [{ ...note('paused', nodes, message), next: 'run coterie rebalance resume' }]
}

export function announcedChange(statuses: readonly NodeStatus[]): Finding[] {
  const current = newest(statuses)
  const announcements = current.flatMap(({ announcement }) => announcement ?? [])
  if (announcements.length === 0) return []
  const { nodes, leaving } = announcements[0]!
  const conditions = [
    ...(nodes === undefined ? [] : [`the cluster has ${count(nodes, 'node')} (now ${number(current[0]!.members)})`]),
    ...(leaving === undefined ? [] : [`${count(leaving, 'node')} ${are(leaving)} draining`])
  ]
  const leftMs = Math.min(...announcements.map(({ leftMs }) => leftMs))
  const message = `Joins and drains move no data until ${conditions.join(' and ')}, or for at most ${duration(leftMs)}`
  return [{ ...note('announced', [], message), next: 'to stop waiting, run coterie announce --end' }]
}

/** Nodes that are draining, drained or leaving. */
export function departingNodes(statuses: readonly StatusReport[]): Finding[] {
  return statuses.flatMap(({ node, status: { drain, leaving, weightless } }): Finding[] => {
    if (leaving !== undefined && leaving.state !== 'failed')
      return [note('leaving', [node], `${node} is leaving the cluster`)]
    if (drain === undefined || drain.state === 'none') return []
    const next = weightless
      ? `its weight is 0; to let it hold data, run coterie update --weight 1 --node ${node}`
      : `to cancel the drain, run coterie drain --undo --node ${node}`
    if (drain.blocked !== undefined)
      return [problem('leaving', [node], `${node} cannot be drained: ${drain.blocked}`, next)]
    const message =
      drain.state === 'drained'
        ? `${node} is drained: it has no data, and can be stopped`
        : `${node} is being drained: ${count(drain.copies, 'replica')} left${servicesAwaited(drain.services)}`
    return [{ ...note('leaving', [node], message), next }]
  })
}
