/**
 * `coterie upgrade`: raises the cluster's level to the highest that every member supports, and waits until it is in
 * effect on all of them.
 *
 * Interrupting the command does not stop an upgrade that has been ordered.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { duration, list } from '../../../membership/base/index.ts'
import { createSystemClock } from '../../../membership/environment/index.ts'
import type { NodeStatus } from '../../health/status.ts'
import { changeOf, planUpgrade, type UpgradePlan } from '../../health/upgrade.ts'
import { StoreError } from '../../base/errors.ts'
import { describeLevels, describeOlderNodes } from '../../protocol/cluster/levels.ts'
import { oneNodeOf } from '../cluster/cluster-controls.ts'
import { CLIENT_OPTIONS, type CliCommand, EXIT } from '../base/command.ts'
import {
  type ClusterTarget,
  fetchView,
  parseTarget,
  requireStatuses,
  respondingStatuses
} from '../cluster/connection.ts'
import { table } from '../base/table.ts'
import { jsonLine } from '../base/text.ts'

/** Interval between checks whether the level is in effect. */
const POLL_MS = 100

/** Fetches the status of every member. @throws {StoreError} if a member does not respond */
async function memberStatuses(target: ClusterTarget): Promise<NodeStatus[]> {
  const nodes = Object.values((await fetchView(target)).addresses).sort()
  const statuses = await requireStatuses({ ...target, nodes })
  const unready = statuses.find(({ state }) => state !== 'ready')
  if (unready !== undefined)
    throw new StoreError('NOT_READY', `${unready.address} is not ready: it is ${unready.state}`)
  return statuses
}

/**
 * Waits until the level is in effect on every node that responds. A node that has stopped learns it when it rejoins.
 */
async function waitForLevel(target: ClusterTarget, level: number): Promise<void> {
  const clock = createSystemClock()
  const endMs = clock.now() + target.deadlineMs
  do {
    const statuses = await respondingStatuses(target.nodes, target, Math.ceil(target.deadlineMs / 4))
    const joined = statuses.filter(({ epoch }) => epoch > 0)
    if (joined.length > 0 && joined.every(status => status.level >= level)) return
    await delay(POLL_MS)
  } while (clock.now() < endMs)
  const message = `level ${level} was ordered, but is not in effect after ${duration(target.deadlineMs)}`
  throw Object.assign(new StoreError('STORE_DEADLINE_EXCEEDED', message, { definite: false }), {
    next: `the upgrade completes by itself once a majority of the nodes is running; check with coterie status --node ${target.nodes[0]!}`
  })
}

function describePlan({ from, to, olderNodes }: UpgradePlan, missing: readonly string[], isDryRun: boolean): string[] {
  const older = olderNodes.length === 0 ? [] : [`${describeOlderNodes(olderNodes, to + 1)}.`]
  if (to === from) {
    const reason = older.length === 0 ? ', the highest that its nodes support. Nothing to do' : ''
    return [`The cluster is at level ${from}${reason}.`, ...older]
  }
  return [
    isDryRun
      ? `coterie upgrade would raise the level from ${from} to ${to}. After that, nodes cannot be rolled back.`
      : `Raised the level from ${from} to ${to}. Nodes can no longer be rolled back.`,
    ...(missing.length === 0 ? [] : [`Missing nodes can return only with the new release: ${list(missing)}.`]),
    ...older
  ]
}

export const upgradeCommand: CliCommand = {
  name: 'upgrade',
  usage: '',
  summary: "finish a rolling upgrade: raise the cluster's level, after which nodes cannot be rolled back",
  positionals: [0, 0],
  options: {
    ...CLIENT_OPTIONS,
    'dry-run': { type: 'boolean', help: 'only show the release of each node, and the level that the cluster would get' }
  },
  examples: ['coterie upgrade --dry-run', 'coterie upgrade --node 127.0.0.1:7001'],
  async run(given, terminal) {
    const target = parseTarget(given, terminal)
    const dryRun = given.flag('dry-run')
    const statuses = await memberStatuses(target)
    const plan = planUpgrade(Math.max(...statuses.map(({ level }) => level)), statuses)
    const nodes = statuses.map(({ address, version, levels }) => ({ node: address, version, levels }))
    const members = nodes.map(({ node }) => node)
    const absent = new Set(statuses.flatMap(status => status.missing.map(({ address }) => address)))
    const missing = [...absent].filter(address => !members.includes(address)).sort()
    const change = dryRun ? undefined : changeOf(plan)
    if (change !== undefined) {
      await requireStatuses(await oneNodeOf(target), { kind: 'configure', change })
      await waitForLevel({ ...target, nodes: members }, plan.to)
    }
    if (given.flag('json')) {
      terminal.out(jsonLine({ ok: true, raised: change !== undefined, ...plan, missing, nodes }))
      return EXIT.ok
    }
    const rows = nodes.map(({ node, version, levels }) => [node, version, describeLevels(levels)])
    for (const line of table(['node', 'version', 'supports'], rows, terminal.columns)) terminal.out(line)
    for (const line of ['', ...describePlan(plan, missing, dryRun)]) terminal.out(line)
    return EXIT.ok
  }
}
