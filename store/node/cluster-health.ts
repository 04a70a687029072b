/**
 * Judges whether the cluster is healthy. If it is not: what is wrong, what that means for the data, and what to do next.
 *
 * It judges by the status of the nodes that were asked and by the placement that all nodes agree on. Nodes that were not asked count as well.
 *
 * Pure.
 */
import type { StoreId } from '../../membership/model/configuration.ts'
import type { PartitionIndex, Placement } from '../../ring/index.ts'
import type { NodeStatus } from './status.ts'
import { recoveryOf } from '../partitions/space-guard.ts'
import { binarySize, count, duration, list, number } from '../words.ts'

/** The status of a node, or the error if it did not answer. */
export type NodeReport =
  | { readonly node: string, readonly status: NodeStatus }
  | { readonly node: string, readonly error: { readonly code: string, readonly message: string } }

/** The cluster, by the newest configuration that is known. */
export interface KnownCluster {
  /** The address of each member, by store id. */
  readonly addresses: Readonly<Record<string, string>>
  /** Number of members needed for the first placement. */
  readonly expect: number
  /** Undefined before the first placement: nothing is stored yet. */
  readonly placement: KnownPlacement | undefined
}

type KnownPlacement = Pick<Placement, 'partitions' | 'replicas' | 'seats' | 'partitionsOf' | 'stores' | 'weightOf' | 'violations'>

export interface Finding {
  readonly kind:
    | 'no-answer' /** None of the nodes that were asked answers. */
    | 'conflict' /** Nodes have different configurations or placements, or belong to different clusters. */
    | 'joining' /** A node is not a member yet. */
    | 'too-few-nodes' /** The cluster waits for its first nodes. */
    | 'unavailable' /** Partitions lack a majority of their replicas. */
    | 'electing' /** Partitions have no leader at the moment. */
    | 'silent' /** A member does not answer. */
    | 'failed' /** A store has stopped. */
    | 'isolated' /** A member cannot reach a majority of the others. */
    | 'missing' /** A store is gone, and its copies have not been replaced yet. */
    | 'incomplete' /** Nodes are back, and do not know yet what they missed, or do not have it. */
    | 'disk-full' /** Nodes are nearly out of disk space, and refuse new data. */
    | 'few-copies' /** There are fewer copies than configured. */
    | 'standstill' /** Data should move, but does not. */
    | 'moving' /** Data is moving. */
    | 'leaving' /** A node is being drained, or was. */
    | 'zones' /** Copies share a zone. */
  /** `problem`: something is wrong. `note`: nothing is wrong, but it is good to know. */
  readonly severity: 'problem' | 'note'
  readonly message: string
  /** What to do, if anything. */
  readonly next?: string
  /** The addresses of the nodes that it is about. */
  readonly nodes: readonly string[]
}

export interface Health {
  /**
   * `healthy`: everything is as configured. `degraded`: all data can be read and written, but with less protection than configured, or a nearly
   * full disk refuses new data. `unavailable`: some data cannot be read or written. `waiting`: nothing is stored yet. `unknown`: no node answers.
   */
  readonly state: 'healthy' | 'degraded' | 'unavailable' | 'waiting' | 'unknown'
  /** One line: that the cluster is healthy, or what is wrong and what that means for the data. */
  readonly summary: string
  /** Sorted: problems first. */
  readonly findings: readonly Finding[]
  readonly nodes: { readonly present: number, readonly total: number }
  readonly partitions: { readonly total: number, readonly unavailable: number, readonly replicas: number }
}

type Answer = Extract<NodeReport, { status: unknown }>

const are = (value: number): string => value === 1 ? 'is' : 'are'
const have = (value: number): string => value === 1 ? 'has' : 'have'
const sum = (answers: readonly Answer[], of: (status: NodeStatus) => number): number => answers.reduce((sum, { status }) => sum + of(status), 0)

/** What two nodes disagree on, if they do. All nodes must have the same cluster, one configuration per epoch, and one placement per configuration. */
export function disagreement (reports: readonly NodeReport[]): string | undefined {
  const members = reports.filter((report): report is Answer => 'status' in report && report.status.epoch > 0)
  const stranger = members.find(({ status }) => status.clusterId !== members[0]!.status.clusterId)
  if (stranger !== undefined) return `${members[0]!.node} and ${stranger.node} belong to different clusters`
  const first = new Map<number, Answer>()
  for (const answer of members) {
    const { epoch, configurationId, placementDigest } = answer.status
    const other = first.get(epoch)
    if (other === undefined) first.set(epoch, answer)
    else if (other.status.configurationId !== configurationId) return `${other.node} and ${answer.node} have different configurations of epoch ${epoch}`
    else if (other.status.placementDigest !== placementDigest) return `${other.node} and ${answer.node} have different placements in epoch ${epoch}`
  }
  return undefined
}

const again = (nodes: number): string => nodes === 1 ? 'start it again on its directory' : 'start them again, each on its directory'
const starting = (seed: string): string => `coterie start --directory <path> --listen <host:port> --seed ${seed}`

interface Missing { readonly storeId: string, readonly address: string, readonly forMs: number }

/** Stores that left without being drained and are still needed: a partition waits for them, or they have a seat that no other store can take. */
function missingStores (answers: readonly Answer[], { addresses, placement }: KnownCluster): Missing[] {
  const waitedFor = new Set<string>(answers.flatMap(({ status }) => status.transfers.stores))
  const missing = new Map<string, Missing>()
  for (const { status } of answers) {
    for (const store of status.missing ?? []) {
      const needed = waitedFor.has(store.storeId) || (placement?.partitionsOf(store.storeId).length ?? 0) > 0
      if (!needed || Object.hasOwn(addresses, store.storeId)) continue
      if (store.forMs > (missing.get(store.storeId)?.forMs ?? -1)) missing.set(store.storeId, store)
    }
  }
  return [...missing.values()]
}

const seatsOf = (placement: KnownPlacement): (readonly StoreId[])[] =>
  Array.from({ length: placement.partitions }, (_, partition) => placement.seats(partition as PartitionIndex))

/** Number of partitions without a majority of their seats if the stores in `down` do not count. */
function withoutMajority (placement: KnownPlacement, down: ReadonlySet<string>): number {
  const present = new Set(placement.stores.filter(store => !down.has(store)))
  return seatsOf(placement).filter(seats => 2 * seats.filter(store => present.has(store)).length <= seats.length).length
}

/** The smallest number of live copies that the placement gives any partition. */
function fewestCopies (placement: KnownPlacement): number {
  const present = new Set(placement.stores)
  return Math.min(...seatsOf(placement).map(seats => seats.filter(store => present.has(store)).length))
}

/** Why a stalled handover does not continue. */
const STANDSTILL: Readonly<Record<string, string>> = Object.freeze({
  majority: 'more than half of its stores are gone',
  space: 'a node that should receive a replica is nearly out of disk space',
  place: 'a store already sends the maximum number of copies at a time',
  rate: 'a store already sends the maximum number of bytes per second',
  silent: 'a store that should receive a copy does not answer',
  copying: 'no data arrives',
  ending: 'the new stores do not catch up with the latest writes'
})

function movements (answers: readonly Answer[], addresses: Readonly<Record<string, string>>): Finding[] {
  const findings: Finding[] = []
  const left = sum(answers, ({ transfers }) => transfers.handoversLeft)
  // A partition may be handed over before all of its new copies are complete.
  const copies = sum(answers, ({ transfers: { running, waiting } }) => running + waiting)
  const still = answers.filter(({ status: { transfers } }) => transfers.standsStill !== undefined && transfers.standsStill.state !== 'majority')
  if (still.length > 0) {
    const { state, stores, forMs } = still[0]!.status.transfers.standsStill!
    const about = stores.map(store => addresses[store] ?? `store ${store}`)
    findings.push({
      kind: 'standstill', severity: 'problem', nodes: still.map(({ node }) => node),
      message: `${count(left, 'partition')} should move to other nodes, and nothing has moved for ${duration(forMs)}: ${STANDSTILL[state] ?? state}${about.length === 0 ? '' : ` (${list(about)})`}`,
      next: state === 'space' ? 'free or add disk space there, or lower the weight of that node with coterie update; the handovers resume by themselves'
        : about.length === 0 ? 'look at the logs of the nodes, and whether their disks are busy' : `look whether ${list(about)} can be reached, and at its log`
    })
  } else if (answers.some(({ status: { transfers } }) => transfers.handoversLeft > 0 && transfers.standsStill === undefined)) {
    const leftMs = Math.max(...answers.map(({ status }) => status.transfers.leftMs ?? 0))
    findings.push({
      kind: 'moving', severity: 'note', nodes: [],
      message: `${count(left, 'partition')} ${are(left)} moving to other nodes${leftMs > 0 ? `, for about ${duration(leftMs)} more` : ''}`
    })
  } else if (copies > 0) {
    findings.push({ kind: 'moving', severity: 'note', nodes: [], message: `${count(copies, 'copy', 'copies')} ${are(copies)} still being made` })
  }
  for (const { node, status: { drain, leaving: departure } } of answers) {
    const leaving = departure?.state === 'failed' ? undefined : departure
    if ((drain === undefined || drain.state === 'none') && leaving === undefined) continue
    const blocked = drain?.blocked !== undefined && leaving === undefined
    findings.push({
      kind: 'leaving', severity: blocked ? 'problem' : 'note', nodes: [node],
      message: leaving !== undefined ? `${node} is leaving the cluster`
        : drain!.state === 'drained' ? `${node} is drained: it has no data, and can be stopped`
          : blocked ? `${node} cannot be drained: ${drain.blocked}` : `${node} is being drained: ${count(drain!.copies, 'copy', 'copies')} left`,
      ...leaving !== undefined ? {} : { next: `coterie drain --undo --node ${node} takes that back` }
    })
  }
  return findings
}

/** Members that do not take part, and what can be done about each. */
function absentees (reports: readonly NodeReport[], { addresses }: KnownCluster, missing: number): { findings: Finding[], down: Set<string> } {
  const stores = new Map(Object.entries(addresses).map(([store, address]) => [address, store]))
  const findings: Finding[] = []
  const silent = reports.filter(report => 'error' in report && stores.has(report.node)).map(({ node }) => node)
  const failed = reports.filter(report => 'status' in report && report.status.state === 'failed').map(({ node }) => node)
  const isolated = reports.filter(report => 'status' in report && report.status.membership === 'isolated').map(({ node }) => node)
  if (silent.length > 0) {
    const most = 2 * silent.length >= stores.size
    findings.push({
      kind: 'silent', severity: 'problem', nodes: silent,
      message: `${number(silent.length)} of ${count(stores.size + missing, 'node')} ${silent.length === 1 ? 'does' : 'do'} not answer: ${list(silent)}`,
      next: most
        ? `${again(silent.length)}: until more than half of the nodes are there, none can be added or removed`
        : `${again(silent.length)}; a node that crashed a moment ago is taken out of the cluster within some seconds`
    })
  }
  if (failed.length > 0) {
    findings.push({
      kind: 'failed', severity: 'problem', nodes: failed, message: `The store of ${list(failed)} has stopped`,
      next: 'its log says why, such as a full disk: mend that, and start it again on its directory'
    })
  }
  if (isolated.length > 0 && silent.length === 0) {
    findings.push({
      kind: 'isolated', severity: 'problem', nodes: isolated, message: `${list(isolated)} cannot reach more than half of the nodes`,
      next: 'start the others again, or mend the network between them'
    })
  }
  return { findings, down: new Set([...silent, ...failed].map(node => stores.get(node) ?? '')) }
}

/**
 * Finds nodes that do not have all data yet on which their partitions count, as after a restart: without another node, these would have no majority
 * of complete copies. New copies that a rebalance makes are not among them, since partitions count on them only when they are complete.
 */
function catchingUp (answers: readonly Answer[]): Finding[] {
  const late = answers.filter(({ status: { partitions } }) => (partitions.incomplete ?? 0) > 0)
  if (late.length === 0) return []
  const nodes = late.map(({ node }) => node)
  return [{
    kind: 'incomplete', severity: 'problem', nodes,
    message: `${list(nodes)} ${are(late.length)} being brought up to date: ${count(sum(late, ({ partitions }) => partitions.incomplete), 'partition')} left`,
    next: 'wait until that is done before you restart another node'
  }]
}

/** Finds nodes that refuse new data because their disks are nearly full. */
function fullDisks (answers: readonly Answer[]): Finding[] {
  const full = answers.filter(({ status }) => status.space.full)
  if (full.length === 0) return []
  const nodes = full.map(({ node }) => node)
  const recoveryBytes = Math.max(...full.map(({ status }) => recoveryOf(status.space.reserveBytes ?? 0)))
  return [{
    kind: 'disk-full', severity: 'problem', nodes,
    message: `The disk is nearly full on ${list(full.map(({ node, status }) => `${node} (${binarySize(status.space.freeBytes ?? 0)} free)`))}`,
    next: `delete keys, free or add disk space, or add nodes; a node accepts new data again by itself when ${binarySize(recoveryBytes)} are free`
  }]
}

function missed (missing: readonly Missing[], answers: readonly Answer[], present: number, cluster: KnownCluster): Finding[] {
  if (missing.length === 0) return []
  const placement = cluster.placement!
  const graceLeftMs = Math.min(...answers.map(({ status }) => status.transfers.graceLeftMs ?? Infinity))
  const irreplaceable = missing.some(({ storeId }) => placement.partitionsOf(storeId as StoreId).length > 0)
  const forMs = Math.max(...missing.map(({ forMs }) => forMs))
  const otherwise = irreplaceable ? `; if ${missing.length === 1 ? 'it is' : 'they are'} lost, start a new node: the others are too few for ${placement.replicas} copies`
    : graceLeftMs < Infinity ? `; otherwise the others copy its data in ${duration(graceLeftMs)}` : ''
  return [{
    kind: 'missing', severity: 'problem', nodes: missing.map(({ address }) => address),
    message: `${number(missing.length)} of ${count(present + missing.length, 'node')} ${have(missing.length)} been missing for ${duration(forMs)}: ${list(missing.map(({ address }) => address))}`,
    next: `${again(missing.length)}${otherwise}`
  }]
}

/** Finds partitions with fewer copies than configured, if no missing node explains it, and copies that share a zone. */
function copies (cluster: KnownCluster, seed: string, explained: boolean): Finding[] {
  const placement = cluster.placement!
  const findings: Finding[] = []
  const fewer = placement.violations.filter(({ kind }) => kind === 'replicas').length
  if (fewer > 0 && !explained) {
    const fewest = fewestCopies(placement)
    const lacking = placement.replicas - placement.stores.filter(store => placement.weightOf(store) > 0).length
    findings.push({
      kind: 'few-copies', severity: 'problem', nodes: [],
      // A node that is to leave keeps its copies where there are too few others, and counts for none that will stay.
      message: fewest === placement.replicas ? `Too few nodes stay for ${number(fewest)} copies: one that is to leave keeps its copies until there is another`
        : `${fewer === placement.partitions ? 'Every key has' : 'Some keys have'} ${number(fewest)} ${fewest === 1 ? 'copy' : 'copies'} instead of ${number(placement.replicas)}`,
      next: `start ${count(Math.max(1, lacking), 'more node').replace('1 more node', 'another node')}: ${starting(seed)}`
    })
  }
  const zones = placement.violations.filter(({ kind }) => kind === 'zone').length
  if (zones > 0) {
    findings.push({
      kind: 'zones', severity: 'note', nodes: [], message: `${count(zones, 'partition')} ${have(zones)} copies that share a zone, since there are too few zones with room`
    })
  }
  return findings
}

const NOTHING = Object.freeze({ total: 0, unavailable: 0, replicas: 0 })

function before (state: Health['state'], findings: readonly Finding[], nodes: Health['nodes']): Health {
  return { state, summary: findings[0]!.message, findings, nodes, partitions: NOTHING }
}

/** Why none of the nodes has told its status, and what to do. */
function noAnswer (reports: readonly NodeReport[]): { readonly message: string, readonly next: string } {
  const others = reports.flatMap(report =>
    'error' in report && report.error.code === 'STORE_NOT_SUPPORTED' ? [`${report.node}: ${report.error.message}`] : [])
  if (others.length === reports.length) return { message: others.join('; '), next: 'use the same version of Coterie here and on the nodes' }
  return {
    message: `No node answers at ${list(reports.map(({ node }) => node))}`,
    next: 'check that a node runs there, and the --tls options if its error names TLS or a certificate; or name another one by --node host:port; coterie start runs one'
  }
}

/**
 * @param reports of the nodes that were asked; at least one
 * @param cluster undefined if none of the nodes that answered is a member
 */
export function judgeHealth (reports: readonly NodeReport[], cluster: KnownCluster | undefined): Health {
  const answers = reports.filter((report): report is Answer => 'status' in report)
  const asked = reports.map(({ node }) => node)
  if (answers.length === 0) {
    return before('unknown', [{ kind: 'no-answer', severity: 'problem', nodes: asked, ...noAnswer(reports) }], { present: 0, total: asked.length })
  }
  const conflict = disagreement(reports)
  const conflicts: Finding[] = conflict === undefined ? [] : [{
    kind: 'conflict', severity: 'problem', nodes: answers.map(({ node }) => node), message: conflict,
    next: 'ask the nodes of one cluster only; a node that is in the wrong cluster has to be started again on an empty directory, with a --seed of the right one'
  }]
  const joining = answers.filter(({ status }) => status.epoch === 0)
  // They mostly wait for the same.
  const reason = joining.find(({ status }) => status.waitsFor !== undefined)?.status.waitsFor
  const joins: Finding[] = joining.length === 0 ? [] : [{
    kind: 'joining', severity: cluster === undefined ? 'problem' : 'note', nodes: joining.map(({ node }) => node),
    message: `${list(joining.map(({ node }) => node))} ${are(joining.length)} not a member yet: ${reason ?? (joining.length === 1 ? 'it tries to join' : 'they try to join')}`,
    next: 'check that its seeds run, or, after a loss of power, start more than half of the nodes'
  }]
  if (cluster === undefined) return before('waiting', [...conflicts, ...joins], { present: 0, total: answers.length })
  const { placement, expect, addresses } = cluster
  const members = Object.keys(addresses).length
  const missing = missingStores(answers, cluster)
  const { findings: absent, down } = absentees(reports, cluster, missing.length)
  const seed = Object.values(addresses)[0] ?? answers[0]!.node
  if (placement === undefined) {
    const lacking = Math.max(1, expect - members)
    const finding: Finding = {
      kind: 'too-few-nodes', severity: 'problem', nodes: [],
      message: `Waiting for ${number(lacking)} of ${count(expect, 'node')}: nothing can be stored before they are here`,
      next: `start ${lacking === 1 ? 'another node' : `${number(lacking)} more nodes`}: ${starting(seed)}`
    }
    return before('waiting', [...conflicts, finding, ...absent, ...joins], { present: members - down.size, total: expect })
  }
  return judgeServing(cluster, { placement, answers, members, missing, down, seed, findings: [...conflicts, ...absent], notes: joins })
}

interface Serving {
  readonly placement: KnownPlacement
  readonly answers: readonly Answer[]
  readonly members: number
  readonly missing: readonly Missing[]
  /** Store ids of members that do not take part. */
  readonly down: ReadonlySet<string>
  readonly seed: string
  readonly findings: readonly Finding[]
  readonly notes: readonly Finding[]
}

function judgeServing (cluster: KnownCluster, serving: Serving): Health {
  const { placement, answers, members, missing, down, seed } = serving
  const unavailable = Math.max(sum(answers, ({ partitions }) => partitions.unavailable), down.size === 0 ? 0 : withoutMajority(placement, down))
  const findings = [
    ...serving.findings,
    ...missed(missing, answers, members, cluster),
    ...fullDisks(answers),
    ...copies(cluster, seed, missing.length > 0),
    ...catchingUp(answers),
    ...movements(answers, cluster.addresses),
    ...serving.notes
  ]
  const leaderless = placement.partitions - sum(answers, ({ partitions }) => partitions.leading)
  if (leaderless > 0 && down.size === 0 && unavailable === 0 && answers.length >= members) {
    // While partitions change hands, both nodes may report that they do not lead one, since the nodes are not asked at the same moment.
    const moving = findings.some(({ kind }) => kind === 'moving')
    findings.push({
      kind: 'electing', severity: moving ? 'note' : 'problem', nodes: [],
      message: `${count(leaderless, 'partition')} ${are(leaderless)} about to get a leader, and ${leaderless === 1 ? 'waits' : 'wait'} for it with reads and writes`,
      ...moving ? {} : { next: 'look again in some seconds; it takes that long after a start or a crash' }
    })
  }
  const writable = findings.some(({ kind }) => kind === 'disk-full')
    ? 'All keys can be read and deleted, but partitions with a replica on a nearly full disk refuse new data'
    : 'All keys can be read and written'
  const effect = unavailable === 0 ? writable
    : unavailable >= placement.partitions ? 'No key can be read or written'
      : `The keys of ${number(unavailable)} of ${number(placement.partitions)} partitions cannot be read or written`
  if (unavailable > 0) {
    // `coterie force` needs more than half of the members.
    const lost = missing.length === 0 || 2 * down.size >= members ? '' : `; if they are lost for good, see what would be lost with them: coterie force${missing.map(({ storeId }) => ` --store ${storeId}`).join('')} --node ${answers[0]!.node}`
    findings.unshift({
      kind: 'unavailable', severity: 'problem', nodes: missing.map(({ address }) => address), message: effect,
      next: `start the nodes that are gone again, each on its directory${lost}`
    })
  }
  findings.sort((a, b) => Number(a.severity === 'note') - Number(b.severity === 'note'))
  const nodes = { present: members - down.size, total: members + missing.length }
  const gone = [...down].map(store => cluster.addresses[store] ?? store).concat(missing.map(({ address }) => address))
  const cause = down.size > 0 && missing.length > 0
    ? { message: `${number(gone.length)} of ${count(nodes.total, 'node')} are gone: ${list(gone)}` }
    : findings.find(({ severity, kind }) => severity === 'problem' && kind !== 'unavailable')
  const size = `${number(nodes.present)} of ${count(nodes.total, 'node')}, ${count(placement.partitions, 'partition')} on ${count(placement.replicas, 'replica')}`
  const moving = findings.some(({ kind }) => kind === 'moving') ? ', data is moving' : ''
  return {
    state: unavailable > 0 ? 'unavailable' : cause === undefined ? 'healthy' : 'degraded',
    summary: cause === undefined && unavailable === 0 ? `healthy, ${size}${moving}` : cause === undefined ? `${effect}.` : findings[0]!.kind === 'electing' ? `${cause.message}.` : `${cause.message}. ${effect}.`,
    findings,
    nodes,
    partitions: { total: placement.partitions, unavailable, replicas: placement.replicas }
  }
}
