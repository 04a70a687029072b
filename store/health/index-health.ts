/**
 * Sums up the indexes of all nodes, and says what needs attention. The findings are never problems, because the store
 * works without its indexes, and other replicas answer for a node whose index cannot.
 *
 * Pure.
 */
import { compareText, count, duration, list, number } from '../../membership/base/index.ts'
import type { IndexState, IndexStatus, RunningQuery } from '../protocol/cluster/index-status.ts'
import { type Finding, note } from './findings.ts'
import type { NodeStatus } from './status.ts'

/** An index module, or one version of a declared index, on all nodes that have responded. */
export interface IndexHealth extends Pick<IndexStatus, 'name' | 'partitions'> {
  /** A module and a declared index may have the same name. */
  readonly kind: 'module' | 'declared'
  /** The worst state on any node. */
  readonly state: IndexState
  /** The `version` numbers of a module that the nodes run, in ascending order. */
  readonly versions: readonly number[]
  /** One for a declared index. A module has several while nodes run different code. */
  readonly fingerprints: readonly string[]
  /** The number of nodes that have the index. */
  readonly nodes: number
  /** The longest lag on any node. */
  readonly lagMs: number
  /** The keys that are invalid, or that a module leaves out. Each counts once, however many replicas it has. */
  readonly rejected: number
  /** The mean time that a node has taken for its part of a query, since its start. Absent before the first query. */
  readonly meanQueryMs?: number
  /** The queries that are running, the longest first. */
  readonly running: readonly (RunningQuery & { readonly node: string })[]
}

type Nodes = readonly Pick<NodeStatus, 'address' | 'indexes'>[]
type Copy = IndexStatus & Pick<NodeStatus, 'address'>

/** The copies that one `IndexHealth` sums up. */
interface Group {
  readonly name: string
  readonly kind: IndexHealth['kind']
  /** How findings refer to it. */
  readonly label: string
  readonly copies: readonly Copy[]
}

/** A query waits for a lagging index, and has 10 s by default. */
const LAG_MS_MAX = 5000
const PROBLEM_CHARACTERS_MAX = 300
const WORST_FIRST: readonly IndexState[] = Object.freeze(['failed', 'opening', 'building', 'current'])

const sum = <Item>(items: readonly Item[], read: (item: Item) => number): number =>
  items.reduce((total, item) => total + read(item), 0)

const addressesOf = (nodes: Nodes): string[] => nodes.map(({ address }) => address)

const labelOf = ({ name, kind, fingerprint }: IndexStatus): string =>
  kind === 'declared' ? `${name} (version ${fingerprint!})` : name

function groupsOf(nodes: Nodes): Group[] {
  const all = nodes.flatMap(({ address, indexes = [] }) => indexes.map((index): Copy => ({ ...index, address })))
  const groups = Array.from(Map.groupBy(all, labelOf), ([label, copies]): Group => {
    const { name, kind = 'module' } = copies[0]!
    return { name, kind, label, copies }
  })
  return groups.sort((a, b) => compareText(a.label, b.label))
}

/** @param nodes the statuses of the working members */
export const summarizeIndexes = (nodes: Nodes): IndexHealth[] =>
  groupsOf(nodes).map(({ name, kind, copies }) => ({
    name,
    kind,
    state: WORST_FIRST.find(state => copies.some(copy => copy.state === state)) ?? 'current',
    versions: [...new Set(copies.flatMap(({ version }) => version ?? []))].sort((a, b) => a - b),
    fingerprints: fingerprintsOf(copies),
    nodes: copies.length,
    partitions: {
      current: sum(copies, ({ partitions }) => partitions.current),
      building: sum(copies, ({ partitions }) => partitions.building),
      failed: sum(copies, ({ partitions }) => partitions.failed)
    },
    lagMs: Math.max(...copies.map(({ lagMs }) => lagMs)),
    rejected: rejectedKeys(copies),
    ...queryTime(copies),
    running: copies
      .flatMap(({ address, running = [] }) => running.map(query => ({ ...query, node: address })))
      .sort((a, b) => b.ms - a.ms)
  }))

const fingerprintsOf = (copies: readonly Copy[]): string[] =>
  [...new Set(copies.flatMap(({ fingerprint }) => fingerprint ?? []))].sort()

/** A replica that is being built has met only some of its partition's keys, so the highest count stands for all. */
function rejectedKeys(copies: readonly Copy[]): number {
  // A node of 0.8.0 only counts events since its start, which says nothing beside the figures of newer nodes.
  if (copies.every(({ rejectedByPartition }) => rejectedByPartition === undefined))
    return Math.max(...copies.map(({ rejected }) => rejected))
  const highest = new Map<number, number>()
  for (const [partition, keys] of copies.flatMap(({ rejectedByPartition = [] }) => rejectedByPartition))
    highest.set(partition, Math.max(keys, highest.get(partition) ?? 0))
  return sum([...highest.values()], keys => keys)
}

function queryTime(copies: readonly Copy[]): Pick<IndexHealth, 'meanQueryMs'> {
  const timed = copies.filter(({ queryMs }) => queryMs !== undefined)
  // A query is counted when it begins, and timed when it ends.
  const finished = sum(timed, ({ queries, running = [] }) => queries - running.length)
  return finished > 0 ? { meanQueryMs: sum(timed, ({ queryMs }) => queryMs!) / finished } : {}
}

export const indexFindings = (nodes: Nodes): Finding[] =>
  groupsOf(nodes).flatMap(group => [
    ...failures(group),
    ...absences(group, nodes),
    ...mixtures(group),
    ...lags(group),
    ...builds(group)
  ])

function failures({ name, kind, label, copies }: Group): Finding[] {
  const failed = copies.filter(({ problem }) => problem !== undefined)
  if (failed[0] === undefined) return []
  const nodes = addressesOf(failed)
  const message = `Index ${label} has failed on ${list(nodes)}: "${failed[0].problem!.slice(0, PROBLEM_CHARACTERS_MAX)}"`
  const reindex = `coterie reindex ${name} --node ${nodes[0]!}`
  const next =
    kind === 'declared'
      ? `check the disk and the log of ${nodes[0]!}; the node keeps trying, and ${reindex} builds its copy again`
      : `read the log of ${nodes[0]!}, which names the key if one is at fault, and overwrite that key or fix the index; ${reindex} builds its copy again`
  return [{ ...note('index-failed', nodes, message), next }]
}

function absences({ kind, label, copies }: Group, all: Nodes): Finding[] {
  const nodes = addressesOf(all).filter(address => !copies.some(copy => copy.address === address))
  if (nodes.length === 0) return []
  const next =
    kind === 'declared'
      ? `nodes learn of a new or dropped version within seconds; if this lasts, read the log of ${nodes[0]!}`
      : 'start every node with the same indexes; a partition answers only while one of its replicas has the index'
  return [{ ...note('index-missing', nodes, `Index ${label} is missing on ${list(nodes)}`), next }]
}

function mixtures({ label, copies }: Group): Finding[] {
  const { length } = fingerprintsOf(copies)
  if (length < 2) return []
  const message = `The nodes run ${length} different versions of the code of index ${label}`
  const next = 'deploy the same files to every node; a query waits unless one version has all its partitions'
  return [{ ...note('index-mixed', addressesOf(copies), message), next }]
}

function lags({ kind, label, copies }: Group): Finding[] {
  const behind = copies.filter(({ lagMs }) => lagMs >= LAG_MS_MAX)
  if (behind.length === 0) return []
  const lagMs = Math.max(...behind.map(copy => copy.lagMs))
  const message = `Index ${label} is up to ${duration(lagMs)} behind the writes on ${list(addressesOf(behind))}`
  return [{ ...note('index-behind', addressesOf(behind), message), next: adviceOnLag(kind, behind) }]
}

function adviceOnLag(kind: Group['kind'], behind: readonly Copy[]): string {
  if (kind === 'declared')
    return "queries wait for it, unless they have consistency: 'stale'; if it does not catch up, write more slowly, drop unused versions, or add nodes"
  const blocked = behind.find(({ running = [] }) => running.some(({ ms }) => ms >= LAG_MS_MAX))
  if (blocked === undefined) return 'write more slowly, make apply or the queries faster, or add nodes'
  return `a slow query is running on ${blocked.address}, and coterie status lists it; make it faster, or give it a shorter deadline`
}

function builds({ label, copies }: Group): Finding[] {
  const building = copies.filter(({ state }) => state === 'building' || state === 'opening')
  if (building.length === 0) return []
  const done = sum(building, ({ partitions }) => partitions.current)
  const total = done + sum(building, ({ partitions }) => partitions.building)
  const message = `Index ${label} is being built on ${list(addressesOf(building))}: ${number(done)} of ${count(total, 'replica')} are done`
  return [note('index-building', addressesOf(building), message)]
}

/** Returns why a rolling deploy must not stop the next node yet, if an index is the reason. */
export function startingIndex(nodes: Nodes): string | undefined {
  for (const { address, indexes = [] } of nodes) {
    const index = indexes.find(({ starting }) => starting)
    if (index === undefined) continue
    return `Index ${index.name} on ${address} ${index.state === 'failed' ? 'has failed' : 'has not caught up'} since the node started`
  }
  return undefined
}
