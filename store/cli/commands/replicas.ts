/**
 * `coterie replicas`: prints or changes the number of replicas of each partition, and waits for the rebalance.
 *
 * Interrupting the command does not stop the rebalance.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { count } from '../../../membership/base/index.ts'
import { type PlacementTable, REPLICAS_MAX } from '../../../ring/index.ts'
import { STATUS_TIMEOUT_MS } from '../../admin/cluster-report.ts'
import { countUnsettled } from '../../admin/status.ts'
import { StoreError } from '../../errors.ts'
import { decodeAgreedState } from '../../protocol/agreed-state.ts'
import type { ClusterView } from '../../protocol/client-messages.ts'
import { oneNodeOf } from '../cluster-controls.ts'
import { CLIENT_OPTIONS, type CliCommand, EXIT, UsageError } from '../command.ts'
import { type ClusterTarget, fetchStatuses, parseTarget, requireStatuses, withClient } from '../connection.ts'
import { StallWatch } from '../stall-watch.ts'
import { jsonLine } from '../text.ts'

/** Interval between progress checks. */
const POLL_MS = 500

/** @throws {UsageError} */
export function parseReplicas(name: string, text: string): number {
  const replicas = /^\d+$/.test(text) ? Number(text) : 0
  if (replicas >= 1 && replicas <= REPLICAS_MAX) return replicas
  throw new UsageError(
    `${name} must be an integer from 1 to ${REPLICAS_MAX}, not '${text}'`,
    '3 replicas survive the loss of one node, and 5 the loss of two'
  )
}

/** Warns if too few nodes can hold data for the number of replicas in a placement. */
export function shortageWarning(placement: PlacementTable): string | undefined {
  const nodes = placement.stores.filter(store => placement.weightOf(store) > 0).length
  if (nodes >= placement.replicas) return undefined
  return `warning: only ${count(nodes, 'node')} can hold data, too few for ${placement.replicas} replicas; the remaining replicas are created when more nodes join`
}

async function fetchPlacement(target: ClusterTarget): Promise<{ view: ClusterView; placement: PlacementTable }> {
  const view = await withClient(target, async client => client.view!)
  const { placement } = decodeAgreedState(view.state)
  if (placement === undefined) throw new StoreError('NOT_READY', 'no partitions are assigned yet')
  return { view, placement }
}

/**
 * Resolves when every partition has the replicas of the placement of `epoch` or of a later placement.
 * @throws {StoreError} STORE_CHANGE_REFUSED if damage prevents that
 */
async function untilSettled(
  target: ClusterTarget,
  epoch: number,
  stalls: StallWatch,
  report: (left: number) => void
): Promise<void> {
  for (let reported = 0; ; await delay(POLL_MS)) {
    const { view, placement } = await fetchPlacement(target)
    const results = await fetchStatuses(Object.values(view.addresses), { ...target, deadlineMs: STATUS_TIMEOUT_MS })
    const statuses = results.flatMap(result =>
      'status' in result && result.status.epoch >= epoch ? [result.status] : []
    )
    const left = statuses.length === 0 ? placement.partitions : countUnsettled(statuses)
    if (left <= 0) return
    stalls.check(statuses)
    if (left !== reported) report((reported = left))
  }
}

export const replicasCommand: CliCommand = {
  name: 'replicas',
  usage: '[n]',
  summary: 'print or change the number of replicas of each partition',
  positionals: [0, 1],
  options: {
    ...CLIENT_OPTIONS,
    'no-wait': { type: 'boolean', help: 'return once the cluster has agreed, without waiting for the rebalance' }
  },
  examples: ['coterie replicas', 'coterie plan --replicas 5', 'coterie replicas 5'],
  async run(given, terminal) {
    const [text] = given.positionals
    const wanted = text === undefined ? undefined : parseReplicas('the number of replicas', text)
    const json = given.flag('json')
    let target = parseTarget(given, terminal)
    const before = await fetchPlacement(target)
    let { placement } = before
    if (wanted !== undefined) {
      target = await oneNodeOf(target)
      await requireStatuses(target, { configure: { kind: 'replicas', replicas: wanted } })
      ;({ placement } = await fetchPlacement(target))
      const warning = shortageWarning(placement)
      if (warning !== undefined) terminal.error(warning)
      if (!given.flag('no-wait')) {
        const members = { ...target, nodes: [...target.nodes, ...Object.values(before.view.addresses)] }
        await untilSettled(members, placement.epoch, new StallWatch(before.view, json ? undefined : terminal), left => {
          if (!json) terminal.error(`${count(left, 'partition')} left to rebalance`)
        })
      }
    }
    const { replicas, epoch } = placement
    const previous = before.placement.replicas
    if (json) terminal.out(jsonLine({ ok: true, replicas, previous, epoch }))
    else {
      const change = previous === replicas ? '' : ` (changed from ${previous} in epoch ${epoch})`
      terminal.out(`${count(replicas, 'replica')} of each partition${change}`)
    }
    return EXIT.ok
  }
}
