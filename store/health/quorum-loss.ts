/**
 * Decides from the status of the nodes whether membership has lost its quorum, and which nodes have survived.
 * `coterie status` and `coterie force` share this decision, so that status recommends only a command that force
 * accepts.
 *
 * Pure.
 */
import { list } from '../../membership/base/index.ts'
import { majorityOf, type StoreId } from '../../membership/model/index.ts'
import type { NodeReport, StatusReport } from './member-states.ts'
import type { AwaitedQuorum, NodeStatus } from './status.ts'

/** The voters, including the absent voters (rule M19). */
const votersOf = ({ members, absent = [] }: AwaitedQuorum): NonNullable<AwaitedQuorum['absent']> => [
  ...members.filter(({ votes }) => votes),
  ...absent
]

/**
 * True if a majority of the voters is among `stores`. Such nodes form a quorum without an operator.
 * @param stores the running nodes, except those that were started on file-system snapshots and therefore do not vote
 */
export function hasQuorum(quorum: AwaitedQuorum, stores: ReadonlySet<string>): boolean {
  const voters = votersOf(quorum)
  return voters.filter(({ storeId }) => stores.has(storeId)).length >= majorityOf(voters.length)
}

export interface QuorumLoss {
  /** The nodes of the cluster that respond. None of them reaches a quorum. */
  readonly survivors: readonly StatusReport[]
  /** The members and absent voters that do not respond, and the former members that may still hold data. Sorted. */
  readonly lost: readonly StoreId[]
  /** True if any survivor was started on a file-system snapshot. */
  readonly isRestored: boolean
  /** The latest configuration that any survivor knows. */
  readonly latest: AwaitedQuorum
}

/** True for a node that has neither failed nor closed. */
export const isRunning = (report: NodeReport): report is StatusReport =>
  'status' in report && report.status.state !== 'failed' && report.status.state !== 'closed'

/**
 * Finds a member's address at which a node responds without revealing its store, because it runs another version or
 * refuses the caller. That member may be running.
 */
export function findUnidentified(reports: readonly NodeReport[]): Exclude<NodeReport, StatusReport> | undefined {
  const members = reports.filter(isRunning).flatMap(({ status }) => status.awaitsQuorum?.members ?? [])
  const awaited = new Set(members.map(({ address }) => address))
  return reports
    .filter(report => 'error' in report)
    .find(({ node, error }) => awaited.has(node) && error.code !== 'STORE_DEADLINE_EXCEEDED')
}

/** The addresses at which a node expects the other nodes of its cluster, if it has no quorum. */
export const awaitedAddresses = ({ awaitsQuorum }: NodeStatus): string[] =>
  [...(awaitsQuorum?.members ?? []), ...(awaitsQuorum?.absent ?? [])].map(({ address }) => address)

/**
 * Returns undefined if the nodes do not need an operator, or if the reports cannot show that they do: a node still
 * reaches a quorum, a majority of the voters responds and is about to form one, or a member was not queried or
 * could not be identified.
 */
export function findQuorumLoss(reports: readonly NodeReport[]): QuorumLoss | undefined {
  const running = [...new Map(reports.filter(isRunning).map(report => [report.status.address, report])).values()]
  const [latest] = running.flatMap(({ status }) => status.awaitsQuorum ?? []).sort((a, b) => b.epoch - a.epoch)
  if (latest === undefined || findUnidentified(reports) !== undefined) return undefined
  const survivors = running.filter(
    ({ status }) =>
      (status.awaitsQuorum?.clusterId ?? status.clusterId) === latest.clusterId &&
      !latest.abandoned.includes(status.storeId as StoreId)
  )
  if (survivors.some(({ status }) => status.awaitsQuorum === undefined)) return undefined
  const queried = new Set(
    reports.flatMap(report => [report.node, ...('status' in report ? [report.status.address] : [])])
  )
  const surviving = new Set(survivors.map(({ status }) => status.storeId))
  if (latest.members.some(({ storeId, address }) => !surviving.has(storeId) && !queried.has(address))) return undefined
  const voting = survivors.filter(({ status }) => !status.awaitsQuorum!.restored)
  if (hasQuorum(latest, new Set(voting.map(({ status }) => status.storeId)))) return undefined
  const isRestored = voting.length < survivors.length
  const known = [
    ...[...latest.members, ...(latest.absent ?? [])].map(({ storeId }) => storeId),
    ...survivors.flatMap(({ status }) => status.awaitsQuorum!.departed)
  ]
  const lost = [...new Set(known)].filter(store => !surviving.has(store) && !latest.abandoned.includes(store)).sort()
  return { survivors, lost, isRestored, latest }
}

/** The command that previews a forced recovery. */
export function forceCommandLine(stores: readonly string[], nodes: readonly string[], isRestored = false): string {
  const words = [...stores.map(store => `--store ${store}`), ...nodes.map(node => `--node ${node}`)]
  return ['coterie force', ...(isRestored ? ['--restored'] : []), ...words].join(' ')
}

/** Names the voters that would complete a quorum. */
function neededVoters({ survivors, latest }: QuorumLoss): string {
  const voters = votersOf(latest)
  const gone = voters.filter(({ storeId }) => !survivors.some(({ status }) => status.storeId === storeId))
  const count = majorityOf(voters.length) - (voters.length - gone.length)
  const addresses = list(gone.map(({ address }) => address).sort())
  return `a quorum needs ${count === gone.length ? addresses : `${count} of ${addresses}`}`
}

/** The next step for an operator whose cluster has lost its quorum. It ends with the command. */
export function quorumLossAdvice(loss: QuorumLoss): string {
  const { survivors, lost, isRestored, latest } = loss
  // From a survivor with the latest configuration, `coterie force` finds all others that have kept their address.
  const listed = new Set(latest.members.map(({ address }) => address))
  const nodes = survivors.filter(({ status }) => status.awaitsQuorum === latest || !listed.has(status.address))
  const command = forceCommandLine(
    lost,
    nodes.map(({ node }) => node),
    isRestored
  )
  if (!isRestored) {
    return (
      `${neededVoters(loss)}: ` +
      'restart the missing nodes, each with its data directory, or repair the network to them: behind a network ' +
      `partition they may still be serving clients. Only if they are stopped and permanently lost, preview a forced recovery: ${command}`
    )
  }
  return lost.length === 0
    ? `preview the recovery from the snapshots: ${command}`
    : `start the other nodes on their snapshots with --restored, and pass any new addresses with --node. Only if they have no snapshot and are stopped, preview the recovery without them: ${command}`
}
