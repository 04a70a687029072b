/**
 * Sums up the indexes of all nodes, and says what needs attention. The findings are never problems, because the store
 * works without its indexes, and other replicas answer for a node whose index cannot.
 *
 * Pure.
 */
import { count, duration, list, number } from '../../membership/base/index.ts'
import type { IndexState, IndexStatus } from '../protocol/cluster/index-status.ts'
import { type Finding, note } from './findings.ts'
import type { NodeStatus } from './status.ts'

/** One index on all nodes that have responded. */
export interface IndexHealth extends Pick<IndexStatus, 'name' | 'partitions' | 'rejected'> {
  /** The worst state on any node. */
  readonly state: IndexState
  /** The versions that the nodes run, in ascending order. */
  readonly versions: readonly number[]
  /** The number of nodes that have the index. */
  readonly nodes: number
  /** The longest lag on any node. */
  readonly lagMs: number
}

type Nodes = readonly Pick<NodeStatus, 'address' | 'indexes'>[]
type Copy = IndexStatus & Pick<NodeStatus, 'address'>

/** A query waits for a lagging index, and has 10 s by default. */
const LAG_MS_MAX = 5000
const PROBLEM_CHARACTERS_MAX = 300
const WORST_FIRST: readonly IndexState[] = Object.freeze(['failed', 'opening', 'building', 'current'])

const sum = (copies: readonly Copy[], read: (copy: Copy) => number): number =>
  copies.reduce((total, copy) => total + read(copy), 0)

const addressesOf = (nodes: Nodes): string[] => nodes.map(({ address }) => address)

function copiesByName(nodes: Nodes): [name: string, copies: Copy[]][] {
  const all = nodes.flatMap(({ address, indexes = [] }) => indexes.map(index => ({ ...index, address })))
  return [...new Set(all.map(({ name }) => name))].sort().map(name => [name, all.filter(copy => copy.name === name)])
}

/** @param nodes the statuses of the working members */
export const summarizeIndexes = (nodes: Nodes): IndexHealth[] =>
  copiesByName(nodes).map(([name, copies]) => ({
    name,
    state: WORST_FIRST.find(state => copies.some(copy => copy.state === state)) ?? 'current',
    versions: [...new Set(copies.flatMap(({ version }) => version ?? []))].sort((a, b) => a - b),
    nodes: copies.length,
    partitions: {
      current: sum(copies, ({ partitions }) => partitions.current),
      building: sum(copies, ({ partitions }) => partitions.building),
      failed: sum(copies, ({ partitions }) => partitions.failed)
    },
    lagMs: Math.max(...copies.map(({ lagMs }) => lagMs)),
    rejected: sum(copies, ({ rejected }) => rejected)
  }))

export const indexFindings = (nodes: Nodes): Finding[] =>
  copiesByName(nodes).flatMap(([name, copies]) => [
    ...failures(name, copies),
    ...absences(name, nodes),
    ...lags(name, copies),
    ...builds(name, copies)
  ])

function failures(name: string, copies: readonly Copy[]): Finding[] {
  const failed = copies.filter(({ problem }) => problem !== undefined)
  if (failed[0] === undefined) return []
  const nodes = addressesOf(failed)
  const message = `Index ${name} has failed on ${list(nodes)}: "${failed[0].problem!.slice(0, PROBLEM_CHARACTERS_MAX)}"`
  const next = `read the log of ${nodes[0]!}, which names the key if one is at fault, and overwrite that key or fix the index; if its files are damaged, run coterie reindex ${name} --node ${nodes[0]!}`
  return [{ ...note('index-failed', nodes, message), next }]
}

function absences(name: string, all: Nodes): Finding[] {
  const nodes = addressesOf(all.filter(({ indexes = [] }) => !indexes.some(index => index.name === name)))
  if (nodes.length === 0) return []
  const next =
    'start every node with the same indexes; a partition answers only while one of its replicas has the index'
  return [{ ...note('index-missing', nodes, `Index ${name} is missing on ${list(nodes)}`), next }]
}

function lags(name: string, copies: readonly Copy[]): Finding[] {
  const behind = copies.filter(({ lagMs }) => lagMs >= LAG_MS_MAX)
  if (behind.length === 0) return []
  const lagMs = Math.max(...behind.map(copy => copy.lagMs))
  const message = `Index ${name} is up to ${duration(lagMs)} behind the writes on ${list(addressesOf(behind))}`
  const next = 'write more slowly, make apply or the queries faster, or add nodes'
  return [{ ...note('index-behind', addressesOf(behind), message), next }]
}

function builds(name: string, copies: readonly Copy[]): Finding[] {
  const building = copies.filter(({ state }) => state === 'building' || state === 'opening')
  if (building.length === 0) return []
  const done = sum(building, ({ partitions }) => partitions.current)
  const total = done + sum(building, ({ partitions }) => partitions.building)
  const message = `Index ${name} is being built on ${list(addressesOf(building))}: ${number(done)} of ${count(total, 'replica')} are done`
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
