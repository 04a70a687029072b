/**
 * Compares the data directories of a cluster that has settled and stopped. All replicas of a partition must hold
 * byte-identical data, each replica's log must agree with its data, and no node may keep any part of an obsolete
 * replica.
 *
 * The simulator's oracle checks the same rules at the end of a run (invariant 19 in
 * store/docs/internals/invariants.md), but it knows the whole history. Here only the logs remain, so each key must
 * match the last log entry that wrote it. A replica whose data lags behind is first brought up to date by replaying its
 * log.
 *
 * Pure, except that it reads the given directories.
 */
import { StoreError } from '../../base/errors.ts'
import { encodeBody } from '../../server/log/entry-codec.ts'
import { changedKeysOf, type Entry, type Group, operationName, plainEntry } from '../../server/log/entries.ts'
import { isExpiring } from '../../protocol/records/ephemeral-records.ts'
import type { StoredPartition } from '../../server/storage/partition-loader.ts'
import { hex, expiryRecord, type StoppedDirectory, type StoredValue } from './stopped-directory.ts'

/** A stopped node. */
export interface ComparedNode {
  readonly name: string
  readonly directory: StoppedDirectory
}

export interface ReplicaComparison {
  /** One sentence per problem. */
  readonly problems: readonly string[]
  /** How many replicas, values and log entries were compared. */
  readonly copies: number
  readonly values: number
  readonly entries: number
}

/** A replica, replayed up to the log index at which all replicas are compared. */
interface ReplayedReplica {
  readonly name: string
  readonly log: readonly Entry[]
  readonly data: Map<string, StoredValue>
}

/**
 * @param nodes all members, plus the nodes that have left, which must no longer hold any replica
 * @param partitions the number of partitions. `nodes` must include every member of each partition's latest group.
 */
export async function compareReplicas(
  nodes: readonly ComparedNode[],
  partitions: number,
  signal?: AbortSignal
): Promise<ReplicaComparison> {
  const problems: string[] = []
  const counts = { copies: 0, values: 0, entries: 0 }
  for (let partition = 0; partition < partitions; partition++) {
    signal?.throwIfAborted()
    const replicas = await replicasOf(partition, nodes, problem => {
      problems.push(`partition ${partition}: ${problem}`)
    })
    const [first, ...others] = replicas
    for (const other of others) {
      const mismatch = diffData(first!, other) ?? diffLogs(first!, other)
      if (mismatch !== undefined) problems.push(`partition ${partition}: ${mismatch}`)
    }
    counts.copies += replicas.length
    for (const { data, log } of replicas) {
      counts.values += data.size
      counts.entries += log.length
    }
  }
  for (const { name, directory } of nodes) {
    for (const orphan of await directory.orphans()) problems.push(`${name} still has ${orphan}, which is not in use`)
  }
  return { problems, ...counts }
}

/** Returns the latest replica group of a partition that any node has recorded. */
function latestGroup(partition: number, nodes: readonly ComparedNode[]): Group | undefined {
  return nodes.reduce<Group | undefined>((latest, { directory }) => {
    const group = directory.partitions.get(partition)?.state.group
    return group === undefined || (latest !== undefined && latest.generation >= group.generation) ? latest : group
  }, undefined)
}

/** Loads the replicas of a partition, and replays each up to the highest applied index among them. */
async function replicasOf(
  partition: number,
  nodes: readonly ComparedNode[],
  problem: (message: string) => void
): Promise<ReplayedReplica[]> {
  const group = latestGroup(partition, nodes)
  if (group === undefined) {
    problem('no node has a replica group for it')
    return []
  }
  const missing = group.members.filter(member => !nodes.some(({ directory }) => directory.storeId === member))
  if (missing.length > 0) problem(`its group includes ${missing.join()}, which matches no node`)
  const members: { readonly node: ComparedNode; readonly stored: StoredPartition; readonly dataId: number }[] = []
  for (const node of nodes) {
    const stored = node.directory.partitions.get(partition)
    const dataId = stored?.state.dataId
    if (!group.members.some(member => member === node.directory.storeId)) {
      if (dataId !== undefined) problem(`${node.name} keeps replica data ${dataId} but is not in the group`)
    } else if (stored === undefined || dataId === undefined) {
      problem(`${node.name} has no replica`)
    } else {
      if (JSON.stringify(stored.state.group) !== JSON.stringify(group))
        problem(`${node.name} is in ${formatGroup(stored.state.group)} instead of ${formatGroup(group)}`)
      members.push({ node, stored, dataId })
    }
  }
  const to = Math.max(0, ...members.map(({ stored }) => stored.state.applied))
  const replicas: ReplayedReplica[] = []
  for (const {
    node: { name, directory },
    stored: { state, entries },
    dataId
  } of members) {
    try {
      const data = await directory.data(partition, dataId)
      const mismatch =
        checkDataAgainstLog(data, entries, state.applied) ??
        checkExpiryIndex(data, await directory.expiryIndex(partition, dataId)) ??
        replay(data, entries, state.applied, to)
      if (mismatch !== undefined) problem(`${name} ${mismatch}`)
      else replicas.push({ name, log: entries.filter(({ seq }) => seq <= to), data })
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      problem(`${name} cannot be read: ${error.code}: ${error.message}`)
    }
  }
  return replicas
}

const formatGroup = (group: Group | undefined): string =>
  group === undefined
    ? 'no generation'
    : `generation ${group.generation} of ${group.members.join()} starting at index ${group.base}`

const formatValue = (stored: StoredValue | undefined): string =>
  stored === undefined
    ? 'nothing'
    : `${hex(stored.value)} (version ${stored.seq})${stored.expires === undefined ? '' : ` expiring at ${stored.expires}`}`

const formatKey = (key: string): string => JSON.stringify(Buffer.from(key, 'hex').toString())

/**
 * Checks that every key in the log has the value that its last entry up to `applied` wrote.
 * @returns a description of the first mismatch
 */
function checkDataAgainstLog(
  data: ReadonlyMap<string, StoredValue>,
  log: readonly Entry[],
  applied: number
): string | undefined {
  const last = new Map<
    string,
    { readonly seq: number; readonly stored?: StoredValue | undefined; readonly known: boolean }
  >()
  for (const entry of log) {
    if (entry.seq > applied || entry.body.kind !== 'write') continue
    const {
      seq,
      body: { operations }
    } = entry
    // Compaction may have dropped an entry's values, or even its keys. An entry without keys may have changed any key.
    for (const key of changedKeysOf(entry)?.keys ?? []) last.set(hex(key), { seq, known: false })
    for (const operation of operations ?? []) {
      last.set(hex(operation.key), {
        seq,
        known: true,
        stored: operation.kind === 'put' ? { seq, value: operation.value, expires: operation.expires } : undefined
      })
    }
  }
  const lastEntryWithoutKeys = log.findLast(entry => changedKeysOf(entry) === undefined)?.seq ?? 0
  for (const [key, { seq, stored, known }] of last) {
    const found = data.get(key)
    const matches = known ? formatValue(found) === formatValue(stored) : found === undefined || found.seq === seq
    if (matches || seq < lastEntryWithoutKeys) continue
    return `has ${formatValue(found)} at ${formatKey(key)}, but its log entry ${seq} left ${known ? formatValue(stored) : `version ${seq} or nothing`}`
  }
  return undefined
}

function checkExpiryIndex(data: ReadonlyMap<string, StoredValue>, index: ReadonlySet<string>): string | undefined {
  for (const [key, { seq, expires }] of data) {
    if (isExpiring(expires) && !index.has(expiryRecord(key, { seq, expires })))
      return `has ${formatKey(key)} (version ${seq}) expiring at ${expires}, which is missing from its expiry index`
  }
  return undefined
}

/**
 * Applies the log entries after `applied` and up to `to`.
 * @returns why the entries cannot be applied, or undefined on success
 */
function replay(
  data: Map<string, StoredValue>,
  log: readonly Entry[],
  applied: number,
  to: number
): string | undefined {
  for (let seq = applied + 1; seq <= to; seq++) {
    const entry = log.find(other => other.seq === seq)
    if (entry === undefined) return `is missing entries ${seq} to ${to}, which another replica has applied`
    if (entry.body.kind !== 'write') continue
    if (entry.body.operations === null)
      return `has dropped the values of entry ${seq} but has only applied up to ${applied}`
    for (const operation of entry.body.operations) {
      if (operation.kind === 'put')
        data.set(hex(operation.key), { seq, value: operation.value, expires: operation.expires })
      else data.delete(hex(operation.key))
    }
  }
  return undefined
}

function diffData(a: ReplayedReplica, b: ReplayedReplica): string | undefined {
  for (const key of new Set([...a.data.keys(), ...b.data.keys()])) {
    const [ours, theirs] = [formatValue(a.data.get(key)), formatValue(b.data.get(key))]
    if (ours !== theirs) return `at ${formatKey(key)} ${a.name} has ${ours}, and ${b.name} has ${theirs}`
  }
  return undefined
}

/**
 * The content of an entry that must match across replicas. It excludes values that compaction dropped, and the ballot,
 * which changes when a later leader proposes the entry again.
 */
function contentOf(entry: Entry, withValues: boolean): string {
  // Replicas may hold a command's entry in different layouts.
  const { body } = plainEntry(entry)
  if (withValues || body.kind !== 'write') return hex(encodeBody(body))
  return `write ${operationName(body.id)}${body.failed === undefined ? '' : ` failed ${body.failed.operation}@${body.failed.version}`}`
}

const hasValues = ({ body }: Entry): boolean => body.kind !== 'write' || body.operations !== null

function diffLogs(a: ReplayedReplica, b: ReplayedReplica): string | undefined {
  const theirs = new Map(b.log.map(entry => [entry.seq, entry]))
  for (const entry of a.log) {
    const other = theirs.get(entry.seq)
    if (other === undefined) continue
    const withValues = hasValues(entry) && hasValues(other)
    if (contentOf(entry, withValues) !== contentOf(other, withValues))
      return `entry ${entry.seq} differs between the logs of ${a.name} and ${b.name}`
  }
  return undefined
}
