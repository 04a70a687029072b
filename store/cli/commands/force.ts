/**
 * `coterie force`: abandons permanently lost stores so that the partitions waiting for them become available again.
 * Data that only those stores held is lost.
 *
 * Without `--accept-loss` this is a dry run. With it, exactly the printed plan is applied: the order takes effect in
 * the next configuration or not at all. It also works if the cluster has no quorum, or was started on file-system
 * snapshots.
 */
import { count, list, plainCount } from '../../../membership/base/index.ts'
import { createSystemClock } from '../../../membership/environment/index.ts'
import { isVoter, type StoreId } from '../../../membership/model/index.ts'
import { STATUS_TIMEOUT_MS } from '../../health/cluster-report.ts'
import { inquireForce, type InquiryComponents } from '../../server/admin/force-inquiry.ts'
import type { ForcePlan } from '../../server/admin/force.ts'
import { StoreError } from '../../base/errors.ts'
import { checkAddress } from '../../protocol/cluster/address.ts'
import type { ForceOrder } from '../../protocol/cluster/force-order.ts'
import { CLIENT_OPTIONS, type CliCommand, EXIT, type Terminal, UsageError } from '../base/command.ts'
import { type ClusterTarget, fetchStatuses, fetchSurveys, parseTarget, requireStatuses } from '../cluster/connection.ts'
import { jsonLine } from '../base/text.ts'

const LOST_WARNING = [
  'First make sure that these nodes are stopped and can never restart: a node that is merely partitioned from the others may still be serving clients.',
  'The cluster will permanently reject these store IDs. Add --accept-loss to proceed.'
]

const RESTORED_WARNING = [
  'First make sure that the nodes from which the file-system snapshots were taken are stopped, ' +
    'or in a network that these nodes can never reach, as in a rehearsal. Add --accept-loss to proceed.'
]

const TORN_TRANSACTIONS =
  'Transactions and atomic batches that involve these partitions may be torn: applied in some partitions and lost in others. Their locks are released, and the nodes log a warning for the cases that they detect.'

function connections(target: ClusterTarget): InquiryComponents {
  const brief = { ...target, deadlineMs: Math.min(target.deadlineMs, STATUS_TIMEOUT_MS) }
  return {
    clock: createSystemClock(),
    statuses: addresses => fetchStatuses(addresses, brief),
    surveys: addresses => fetchSurveys(addresses, target)
  }
}

function describePlan({ partitions, refused, more, order }: ForcePlan, terminal: Terminal): void {
  const { abandoned, epoch, recovery } = order
  if (abandoned.length > 0) terminal.out(`Abandoning ${abandoned.join(', ')} in epoch ${epoch}:`)
  for (const { partition, survivor, empty, position, damaged } of partitions) {
    terminal.out(
      empty
        ? `partition ${partition}: no replica is left. ALL of its data is lost; store ${survivor} starts with an empty replica`
        : `partition ${partition}: store ${survivor} continues from its replica, which ends at log index ${position}; any later writes are lost`
    )
    if (damaged === true)
      terminal.out(`partition ${partition}: this replica is DAMAGED, so some of its keys may be wrong or missing`)
  }
  for (const { partition, reason } of refused) terminal.out(`partition ${partition}: cannot be forced: ${reason}`)
  if (more > 0)
    terminal.out(`${plainCount(more, 'more partition follows', 'more partitions follow')} in the next round`)
  if (partitions.length > 0) {
    const emptied = partitions.filter(({ empty }) => empty).length
    terminal.out(
      `In total, ${count(partitions.length - emptied, 'partition')} may lose the latest writes, and ${count(emptied, 'partition')} will lose all data.`
    )
    terminal.out(TORN_TRANSACTIONS)
  }
  if (recovery === undefined) return
  const addresses = recovery.members.map(({ address }) => address).sort()
  const voters = recovery.members.filter(isVoter).map(({ address }) => address)
  const cause =
    recovery.skippedVersions === undefined ? 'has lost its quorum' : 'was restored from file-system snapshots'
  terminal.out(`The cluster ${cause}. It continues with ${list(addresses)}.`)
  if (voters.length < addresses.length || voters.length === 1)
    terminal.out(`Only ${list(voters.sort())} will vote. Add voters before you stop a node that votes.`)
}

/** The `--json` fields of a recovery from a lost quorum. */
const recoveryFields = ({ recovery }: ForceOrder): object =>
  recovery === undefined
    ? {}
    : {
        recovery: {
          restored: recovery.skippedVersions !== undefined,
          members: recovery.members.map(member => ({
            storeId: member.storeId,
            address: member.address,
            votes: isVoter(member)
          }))
        }
      }

export const forceCommand: CliCommand = {
  name: 'force',
  usage: '',
  summary: 'abandon permanently lost nodes, and any data that only they held',
  positionals: [0, 0],
  options: {
    ...CLIENT_OPTIONS,
    store: {
      type: 'string',
      multiple: true,
      value: 'id',
      help: 'store ID of a lost node, as printed by coterie status; repeatable'
    },
    lost: {
      type: 'string',
      multiple: true,
      value: 'host:port',
      help: 'last address of a lost node, instead of its store ID; repeatable'
    },
    restored: {
      type: 'boolean',
      help: 'recover nodes that were started on file-system snapshots with coterie start --restored'
    },
    'accept-loss': { type: 'boolean', help: 'apply the plan. Without this flag, only print what would be lost' }
  },
  examples: [
    'coterie force --lost 10.0.0.2:7000 --lost 10.0.0.3:7000 --node 10.0.0.1:7000',
    'coterie force --restored --node 10.0.0.1:7000 --accept-loss'
  ],
  async run(given, terminal) {
    const [addresses, isRestored] = [given.texts('lost'), given.flag('restored')]
    const named = given.texts('store') as readonly StoreId[]
    if (named.length + addresses.length === 0 && !isRestored)
      throw new UsageError(
        '--store is required: the store ID of a node to abandon. --lost takes its address instead',
        'coterie status shows which nodes are missing, and prints the exact command if a forced recovery is needed'
      )
    for (const address of addresses) checkAddress('--lost', address)
    const target = parseTarget(given, terminal)
    const inquiry = { nodes: target.nodes, stores: named, addresses, isRestored, patienceMs: target.deadlineMs }
    const acceptsLoss = given.flag('accept-loss')
    const json = given.flag('json')
    const done: ForcePlan['partitions'][number][] = []
    for (;;) {
      const plan = await inquireForce(connections(target), inquiry)
      const { partitions, refused, more, order } = plan
      const result = { ok: true, carriedOut: acceptsLoss, stores: order.abandoned, ...recoveryFields(order) }
      if (!json) describePlan(plan, terminal)
      if (acceptsLoss && refused.length > 0) {
        const { partition, reason } = refused[0]!
        const unchanged = done.length === 0 ? 'nothing was changed: ' : ''
        throw new StoreError('STORE_FORCE_REFUSED', `${unchanged}partition ${partition} cannot be forced: ${reason}`)
      }
      const isNeeded = partitions.length + refused.length > 0 || order.recovery !== undefined
      if (!acceptsLoss || !isNeeded) {
        const warning = order.abandoned.length === 0 ? RESTORED_WARNING : LOST_WARNING
        if (json) terminal.out(jsonLine({ ...result, epoch: order.epoch, partitions, refused, more }))
        else if (refused.length > 0) terminal.out('This plan cannot be applied while a partition cannot be forced.')
        else if (isNeeded) for (const line of warning) terminal.out(line)
        else if (isRestored) terminal.out('No node is waiting to be restored. Nothing to do.')
        else terminal.out('No partition is waiting for these stores. Nothing to do.')
        return EXIT.ok
      }
      await requireStatuses({ ...target, nodes: [plan.node] }, { kind: 'force', force: order })
      done.push(...partitions)
      const epoch = order.recovery?.epoch ?? order.epoch + 1
      if (!json) terminal.out(`applied in epoch ${epoch}`)
      if (more > 0) continue
      if (json) terminal.out(jsonLine({ ...result, epoch, partitions: done, refused: [], more: 0 }))
      return EXIT.ok
    }
  }
}
