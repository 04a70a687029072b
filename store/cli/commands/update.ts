/**
 * `coterie update`: changes the weight, zone or tags of a running node and waits for the cluster to agree on the
 * change.
 */
import { checkMetadata, type Metadata } from '../../../membership/model/index.ts'
import { type Arguments, CLIENT_OPTIONS, type CliCommand, EXIT, UsageError } from '../base/command.ts'
import { requireStatuses, parseTarget } from '../cluster/connection.ts'
import { parseTags } from '../options/start.ts'
import { jsonLine } from '../base/text.ts'

/** Reads the changes from the command line. @throws {UsageError}; {MembershipError} MEMBERSHIP_INVALID_OPTIONS */
function parseChanges(given: Arguments): Partial<Metadata> {
  const [weight, zone, tags] = [given.integer('weight'), given.text('zone'), given.texts('tag')]
  if (weight === undefined && zone === undefined && tags.length === 0) {
    throw new UsageError(
      'expected: --weight, --zone or --tag',
      'describe the change: coterie update --weight 2 --node host:port'
    )
  }
  return checkMetadata({
    ...(weight === undefined ? {} : { weight }),
    ...(zone === undefined ? {} : { zone }),
    ...(tags.length === 0 ? {} : { tags: parseTags(tags) })
  })
}

export const updateCommand: CliCommand = {
  name: 'update',
  usage: '',
  summary: 'change the weight, zone or tags of a running node until its next restart',
  positionals: [0, 0],
  changesNodes: true,
  options: {
    ...CLIENT_OPTIONS,
    weight: {
      type: 'string',
      value: 'n',
      help: 'relative share of the data: a node of weight 2 holds twice as much as one of weight 1'
    },
    zone: {
      type: 'string',
      value: 'name',
      help: 'failure zone of the node, such as a rack or data centre; replicas are spread across zones'
    },
    tag: {
      type: 'string',
      multiple: true,
      value: 'name=value',
      help: 'custom metadata; repeatable. Replaces all existing tags of the node'
    }
  },
  async run(given, terminal) {
    const target = parseTarget(given, terminal)
    const update = parseChanges(given)
    const statuses = await requireStatuses(target, { kind: 'update', update })
    for (const { address, drain } of statuses) {
      if ((update.weight ?? 0) > 0 && drain !== undefined && drain.state !== 'none')
        terminal.error(`warning: ${address} is ${drain.state}, so the weight takes effect with coterie drain --undo`)
    }
    if (given.flag('json'))
      terminal.out(
        jsonLine({
          ok: true,
          nodes: statuses.map(({ address, storeId, epoch }) => ({ node: address, storeId, epoch }))
        })
      )
    else for (const { address, epoch } of statuses) terminal.out(`${address}: updated in epoch ${epoch}`)
    return EXIT.ok
  }
}
