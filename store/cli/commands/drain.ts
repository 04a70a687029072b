/**
 * `coterie drain`: moves all data off the given nodes and waits for that to finish, or cancels a drain.
 *
 * Interrupting the command does not stop the drain.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { plainCount } from '../../../membership/base/index.ts'
import { StoreError } from '../../base/errors.ts'
import { servicesAwaited } from '../../health/service-drain.ts'
import type { NodeStatus } from '../../health/status.ts'
import { announceDrains, checkDrains } from '../cluster/cluster-controls.ts'
import { CLIENT_OPTIONS, codeOf, type CliCommand, EXIT } from '../base/command.ts'
import { fetchView, parseTarget, requireStatuses } from '../cluster/connection.ts'
import { changePrinter } from '../base/progress-bar.ts'
import { StallWatch } from '../cluster/stall-watch.ts'
import { jsonLine } from '../base/text.ts'

/** Interval between progress checks. */
const POLL_MS = 500

const progressOf = ({ address, drain }: NodeStatus): string =>
  `${address}: ${drain!.state}; still leads ${plainCount(drain!.leading, 'partition')} and holds ` +
  `${plainCount(drain!.copies, 'replica')}${servicesAwaited(drain!.services)}`

export const drainCommand: CliCommand = {
  name: 'drain',
  usage: '',
  summary: 'move all data off nodes so that they can be stopped without affecting reads or writes',
  positionals: [0, 0],
  changesNodes: true,
  options: {
    ...CLIENT_OPTIONS,
    undo: { type: 'boolean', help: 'cancel the drain and let the node hold data again' },
    'no-wait': { type: 'boolean', help: 'return without waiting for the drain to finish' }
  },
  async run(given, terminal) {
    const target = parseTarget(given, terminal)
    const json = given.flag('json')
    const notices = json ? undefined : terminal
    if (!given.flag('undo')) {
      // A command that is bound to fail starts no drain. With --no-wait, the caller may still add nodes.
      if (target.nodes.length > 1 && !given.flag('no-wait')) await checkDrains(await requireStatuses(target), target)
      await announceDrains(target, notices)
    }
    let statuses = await requireStatuses(target, { kind: 'drain', drain: !given.flag('undo') }).catch(
      async (error: unknown) => {
        // A node counts only its own drain, so it would advise too many replicas.
        if (codeOf(error) === 'STORE_TOO_FEW_STORES') await checkDrains(await requireStatuses(target), target)
        throw error
      }
    )
    const printProgress = changePrinter(notices)
    let stalls: StallWatch | undefined
    while (!given.flag('undo') && !given.flag('no-wait') && statuses.some(({ drain }) => drain!.state !== 'drained')) {
      for (const { address, drain } of statuses) {
        if (drain!.blocked !== undefined)
          throw new StoreError('STORE_TOO_FEW_STORES', `${address} cannot be drained: ${drain!.blocked}`, {
            definite: false
          })
        if (drain!.state === 'none')
          throw new StoreError('STORE_ABORTED', `the drain of ${address} was cancelled by another client`, {
            definite: false
          })
      }
      printProgress(statuses.map(progressOf))
      stalls ??= new StallWatch(await fetchView(target), notices)
      stalls.check(statuses)
      await stalls.queryMembers(target)
      await delay(POLL_MS)
      statuses = await requireStatuses(target)
    }
    if (json)
      terminal.out(
        jsonLine({
          ok: true,
          nodes: statuses.map(({ address, storeId, drain }) => ({ node: address, storeId, ...drain }))
        })
      )
    else for (const status of statuses) terminal.out(progressOf(status))
    return EXIT.ok
  }
}
