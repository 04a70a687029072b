/** `coterie announce`: holds back joins and drains until a planned change is complete, so that they move data once. */
import { plainCount } from '../../../membership/base/index.ts'
import { announcedChange } from '../../health/findings.ts'
import { ANNOUNCEMENT_LIMITS } from '../../protocol/cluster/announcement.ts'
import type { ClusterChange } from '../../protocol/cluster/cluster-change.ts'
import { configure, fetchState, oneNodeOf } from '../cluster/cluster-controls.ts'
import { type Arguments, CLIENT_OPTIONS, type CliCommand, EXIT, UsageError } from '../base/command.ts'
import { parseTarget } from '../cluster/connection.ts'
import { jsonLine } from '../base/text.ts'

const TIMEOUT_MS = 600_000

/** @throws {UsageError} */
function changeOf(given: Arguments): ClusterChange {
  const [nodes, leaving, timeoutMs] = [given.integer('nodes'), given.integer('leaving'), given.time('timeout')]
  if (given.flag('end')) {
    if ((nodes ?? leaving ?? timeoutMs) === undefined) return { kind: 'endAnnouncement' }
    throw new UsageError('--end takes no other option of an announcement', 'run coterie announce --end')
  }
  if (nodes === undefined && leaving === undefined)
    throw new UsageError('expected: --nodes, --leaving or --end', 'for example: coterie announce --nodes 9')
  if ((nodes ?? 1) < 1 || (leaving ?? 1) < 1)
    throw new UsageError('--nodes and --leaving must be at least 1', 'leave out an option that does not apply')
  const { timeoutMsMin, timeoutMsMax } = ANNOUNCEMENT_LIMITS
  if (timeoutMs !== undefined && (timeoutMs < timeoutMsMin || timeoutMs > timeoutMsMax))
    throw new UsageError('--timeout must be from 1s to 24h', 'for example: --timeout 15m')
  const conditions = { ...(nodes === undefined ? {} : { nodes }), ...(leaving === undefined ? {} : { leaving }) }
  return { kind: 'announce', ...conditions, timeoutMs: timeoutMs ?? TIMEOUT_MS }
}

export const announceCommand: CliCommand = {
  name: 'announce',
  usage: '',
  summary: 'announce that nodes will join or leave, so that all of them cause one rebalance',
  positionals: [0, 0],
  options: {
    ...CLIENT_OPTIONS,
    nodes: {
      type: 'string',
      value: 'n',
      help: 'delay the rebalance until the cluster has n nodes, including those that are about to leave'
    },
    leaving: { type: 'string', value: 'n', help: 'delay the rebalance until n nodes are draining or drained' },
    timeout: {
      type: 'string',
      value: 'duration',
      time: 'seconds',
      help: 'rebalance after this time at the latest, with the nodes that are there (1s to 24h, default 10m)'
    },
    end: { type: 'boolean', help: 'stop waiting, and rebalance now' }
  },
  examples: ['coterie announce --nodes 9', 'coterie announce --nodes 7 --leaving 2', 'coterie announce --end'],
  async run(given, terminal) {
    const change = changeOf(given)
    const node = await oneNodeOf(parseTarget(given, terminal))
    const wasAnnounced = (await fetchState(node)).controls.announcement !== undefined
    const status = await configure(node, change)
    const { announcement = null, epoch, members } = status
    if (given.flag('json')) terminal.out(jsonLine({ ok: true, announcement, epoch, members }))
    else if (announcement !== null) terminal.out(announcedChange([status])[0]!.message)
    else {
      if (change.kind === 'announce')
        terminal.out(`Nothing to wait for: the cluster already has ${plainCount(members, 'node')}`)
      if (wasAnnounced) terminal.out('The announcement has ended, and the changes that it held back take effect')
      else if (change.kind !== 'announce') terminal.out('No change is announced')
    }
    return EXIT.ok
  }
}
