/**
 * Gathers what `coterie force` needs from the nodes, and plans the forced recovery: it finds the nodes that respond,
 * makes sure that no lost node is among them, and surveys them. The caller provides the connections.
 */
import { list } from '../../../membership/base/index.ts'
import { type Clock, delay } from '../../../membership/environment/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import { StoreError } from '../../base/errors.ts'
import { type ForcePlan, planForce } from './force.ts'
import type { NodeReport, StatusReport } from '../../health/member-states.ts'
import { awaitedAddresses, findQuorumLoss, findUnidentified, isRunning } from '../../health/quorum-loss.ts'
import type { Survey } from '../../health/survey.ts'

export interface InquiryComponents {
  readonly clock: Pick<Clock, 'now' | 'setTimer'>
  /** Requests the status of nodes, concurrently and with a short timeout. */
  readonly statuses: (addresses: readonly string[]) => Promise<readonly NodeReport[]>
  /** @throws {StoreError} if a node does not respond */
  readonly surveys: (addresses: readonly string[]) => Promise<readonly Survey[]>
}

export interface Inquiry {
  /** The nodes to start from. */
  readonly nodes: readonly string[]
  /** The lost nodes that the operator has named by store ID, and by address. */
  readonly stores: readonly StoreId[]
  readonly addresses: readonly string[]
  /** True if the operator says that the nodes were started on file-system snapshots. */
  readonly isRestored: boolean
  /** How long to wait for the cluster to reach a state in which it can be forced. */
  readonly patienceMs: number
}

const RETRY_MS = 250

const refuse = (message: string): never => {
  throw new StoreError('STORE_FORCE_REFUSED', message)
}

/** @throws {StoreError} STORE_FORCE_REFUSED; STORE_NO_SEED if none of the nodes responds */
export async function inquireForce(components: InquiryComponents, inquiry: Inquiry): Promise<ForcePlan> {
  const { clock } = components
  const endsAt = clock.now() + inquiry.patienceMs
  for (;;) {
    const result = await planOnce(components, inquiry).catch((error: unknown) => {
      // The nodes may be starting.
      if (error instanceof StoreError && error.code === 'STORE_NO_SEED' && clock.now() < endsAt) return error.message
      throw error
    })
    const isFinal = typeof result !== 'string' && !result.refused.some(({ isTransient }) => isTransient)
    if (isFinal || clock.now() >= endsAt) return typeof result === 'string' ? refuse(result) : result
    await delay(clock, RETRY_MS)
  }
}

/** Returns the plan, or the reason why there is none yet. */
async function planOnce(components: InquiryComponents, inquiry: Inquiry): Promise<ForcePlan | string> {
  const reports = await findNodes(components, inquiry)
  const running = reports.filter(isRunning)
  const members = running.filter(({ status }) => status.epoch > 0 && status.awaitsQuorum === undefined)
  for (const { node, status } of running) {
    if (!inquiry.stores.includes(status.storeId as StoreId)) continue
    const where = members.some(member => member.node === node) ? 'is in the cluster, at' : 'responds at'
    refuse(`store ${status.storeId} ${where} ${node}: it is not lost`)
  }
  const unidentified = findUnidentified(reports)
  if (unidentified !== undefined)
    refuse(`a node responds at ${unidentified.node}, so it may not be lost: ${unidentified.error.message}`)
  const loss = findQuorumLoss(reports)
  if (loss !== undefined && loss.isRestored !== inquiry.isRestored) {
    refuse(
      loss.isRestored
        ? 'nodes were started with --restored, so all partitions must be recovered: add --restored to this command'
        : 'no node was started with --restored: restart the nodes on their snapshots with that flag'
    )
  }
  const surveyed = loss?.survivors.map(({ node }) => node) ?? (await membersOf(components, members, running))
  if (typeof surveyed === 'string') return surveyed
  const surveys = await components.surveys(surveyed)
  if (surveys.some(({ awaitsQuorum }) => (awaitsQuorum === undefined) !== (loss === undefined)))
    return 'the cluster is changing: try again'
  const held = running.find(({ status }) => status.awaitsQuorum?.restored === true)
  if (loss === undefined && inquiry.isRestored && held !== undefined)
    refuse(`the cluster is running without ${held.node}: start that node with an empty directory instead`)
  const named = inquiry.addresses.flatMap(address => storesAt(address, surveys, running))
  return planForce(surveys, [...new Set([...inquiry.stores, ...named])].sort())
}

/** Queries the given nodes, and then every node that a node without a quorum or with missing members knows of. */
async function findNodes({ statuses }: InquiryComponents, { nodes, addresses }: Inquiry): Promise<NodeReport[]> {
  const reports: NodeReport[] = [...(await statuses(nodes))]
  if (!reports.some(isRunning)) {
    // A refused token or an incompatible version needs other advice than a node that is down.
    for (const report of reports)
      if ('error' in report && report.error instanceof StoreError && report.error.code !== 'STORE_DEADLINE_EXCEEDED')
        throw report.error
    const reasons = reports.map(report => ('error' in report ? report.error.message : `${report.node} has stopped`))
    throw new StoreError('STORE_NO_SEED', `no node responds: ${reasons.join('; ')}`)
  }
  for (;;) {
    const running = reports.filter(isRunning).map(({ status }) => status)
    const queried = new Set([...reports.map(({ node }) => node), ...running.map(({ address }) => address)])
    const known = running.flatMap(status => [
      ...awaitedAddresses(status),
      ...status.missing.map(({ address }) => address)
    ])
    const others = [...new Set([...known, ...addresses])].filter(address => !queried.has(address))
    if (others.length === 0) return reports
    reports.push(...(await statuses(others)))
  }
}

/** Returns the addresses of all members of a cluster that has a quorum, or the reason why they cannot be surveyed. */
async function membersOf(
  { statuses, surveys }: InquiryComponents,
  members: readonly StatusReport[],
  running: readonly StatusReport[]
): Promise<string[] | string> {
  const [newest] = members.toSorted((a, b) => b.status.epoch - a.status.epoch)
  if (newest === undefined) {
    return running.some(({ status }) => status.awaitsQuorum !== undefined)
      ? 'a majority of the voters is running, so the cluster recovers by itself once they reach each other'
      : `${list(running.map(({ node }) => node))} must be part of a cluster that has stored data`
  }
  const [survey] = await surveys([newest.node])
  const addresses = Object.values(survey!.members).sort()
  const absent = (await statuses(addresses)).filter(
    report => !isRunning(report) || report.status.configurationId !== survey!.configurationId
  )
  if (absent.length === 0) return addresses
  return `${newest.node} has a quorum or has not noticed its loss yet, and is waiting for ${list(absent.map(({ node }) => node))}: try again in a few seconds`
}

/** The stores that were last seen at an address and are not running. @throws {StoreError} STORE_FORCE_REFUSED */
function storesAt(address: string, surveys: readonly Survey[], running: readonly StatusReport[]): StoreId[] {
  const known = surveys
    .flatMap(({ members, departed }) => [...Object.entries(members), ...Object.entries(departed ?? {})])
    .flatMap(([store, lastAddress]) => (lastAddress === address ? [store as StoreId] : []))
  if (known.length === 0) refuse(`no member knows a node at ${address}: name it by its store ID instead`)
  const responding = new Set([...surveys, ...running.map(({ status }) => status)].map(({ storeId }) => storeId))
  const lost = known.filter(store => !responding.has(store))
  return lost.length > 0 ? lost : refuse(`the node at ${address} responds: it is not lost`)
}
