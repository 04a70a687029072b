/** `coterie rebalance`: pauses or resumes rebalancing, sets its rate, holds repairs, and forgets absent stores. */
import { binarySize } from '../../../membership/base/index.ts'
import { createSystemClock } from '../../../membership/environment/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import { nameOf, storeToForget } from '../../health/absent-stores.ts'
import { describeHold, HoldTimer } from '../../health/repair-hold.ts'
import type { NodeStatus, RepairHoldStatus } from '../../health/status.ts'
import { decodeAgreedState } from '../../protocol/agreed-state.ts'
import { type ClusterChange, TRANSFER_RATE_LIMITS } from '../../protocol/cluster/cluster-change.ts'
import { HOLD_LIMITS, type RepairHold } from '../../protocol/cluster/repair-controls.ts'
import { configure, fetchState, oneNodeOf } from '../cluster/cluster-controls.ts'
import { type Arguments, CLIENT_OPTIONS, type CliCommand, EXIT, UsageError } from '../base/command.ts'
import { type ClusterTarget, fetchView, parseTarget } from '../cluster/connection.ts'
import { parseBytesPerSecond } from '../options/rate.ts'
import { jsonLine } from '../base/text.ts'

/** @returns bytes per second @throws {UsageError} */
export function parseRate(text: string): number {
  const bytes = parseBytesPerSecond(text)
  const { min, max } = TRANSFER_RATE_LIMITS
  if (bytes >= min && bytes <= max) return bytes
  throw new UsageError(
    `--rate must be from ${binarySize(min)} to ${binarySize(max)} per second, or default, not '${text}'`,
    'use a value such as 500kB or 20MiB; to stop the transfers, run coterie rebalance pause'
  )
}

const ACTIONS = ['pause', 'resume', 'hold', 'forget']

/** @throws {UsageError} */
function holdOf(given: Arguments): ClusterChange {
  const durationMs = given.time('for')
  if (given.flag('end') === (durationMs !== undefined))
    throw new UsageError('hold takes either --for or --end', 'for example: coterie rebalance hold --for 2h')
  if (durationMs === undefined) return { kind: 'resumeRepairs' }
  if (durationMs < HOLD_LIMITS.durationMsMin || durationMs > HOLD_LIMITS.durationMsMax)
    throw new UsageError('--for must be from 1s to 7d', 'for example: --for 2h')
  return { kind: 'holdRepairs', durationMs: Math.round(durationMs) }
}

/** The changes that the arguments ask for, other than `forget`. @throws {UsageError} */
function changesOf(given: Arguments): ClusterChange[] {
  const [action, ...names] = given.positionals
  if (action !== undefined && !ACTIONS.includes(action)) {
    const next = 'a rebalance starts by itself after a change'
    throw new UsageError(`expected pause, resume, hold or forget, not '${action}'`, next)
  }
  if (action === 'forget' && names.length === 0)
    throw new UsageError('forget needs the address or store ID of a missing node', 'coterie status lists them')
  if (action !== 'forget' && names.length > 0) {
    const example = action === 'hold' ? 'hold --for 2h' : action!
    throw new UsageError(
      `${action!} takes no argument, but '${names[0]!}' was given`,
      `run coterie rebalance ${example}`
    )
  }
  if (action !== 'hold' && (given.text('for') !== undefined || given.flag('end')))
    throw new UsageError('--for and --end apply only to hold', 'for example: coterie rebalance hold --for 2h')
  const rate = given.text('rate')
  const changes: ClusterChange[] = []
  if (rate === 'default') changes.push({ kind: 'transferRate' })
  else if (rate !== undefined) changes.push({ kind: 'transferRate', bytesPerSecond: parseRate(rate) })
  if (action === 'pause') changes.push({ kind: 'pauseRebalance' })
  if (action === 'resume') changes.push({ kind: 'resumeRebalance' })
  if (action === 'hold') changes.push(holdOf(given))
  return changes
}

/**
 * Forgets nothing unless every name is valid. The node gets store IDs, because a resent request would no longer find the
 * address.
 */
async function forget(node: ClusterTarget, names: readonly string[]): Promise<{ storeId: string; address?: string }[]> {
  const view = await fetchView(node)
  const { ownership } = decodeAgreedState(view.state)
  // Without ownership, the change is refused with the reason.
  const stores = new Set(names.map(name => (ownership ? storeToForget(name, ownership, view.addresses) : name)))
  for (const store of stores) await configure(node, { kind: 'forget', store })
  return [...stores].map(storeId => {
    const address = ownership?.addresses.get(storeId as StoreId)
    return { storeId, ...(address !== undefined && { address }) }
  })
}

function holdNow(latest: RepairHold | undefined): RepairHoldStatus | undefined {
  const [clock, timer] = [createSystemClock(), new HoldTimer()]
  timer.changeView(clock, latest)
  return timer.status(clock.now())
}

export const rebalanceCommand: CliCommand = {
  name: 'rebalance',
  usage: '[pause|resume|hold|forget <node>...]',
  summary: 'pause, resume or slow down rebalancing, hold repairs, or forget a missing node',
  positionals: [0, Infinity],
  choices: ACTIONS,
  options: {
    ...CLIENT_OPTIONS,
    rate: {
      type: 'string',
      value: 'size',
      help: 'the most that each node sends per second, from 256KiB to 2GiB; --rate default restores its own limit'
    },
    for: {
      type: 'string',
      value: 'duration',
      time: 'seconds',
      help: 'with hold: do not rebuild the replicas of missing nodes for this long, from 1s to 7d'
    },
    end: { type: 'boolean', help: 'with hold: end the hold now' }
  },
  examples: [
    'coterie rebalance',
    'coterie rebalance pause',
    'coterie rebalance resume --rate 20MiB',
    'coterie rebalance hold --for 2h',
    'coterie rebalance forget 10.0.0.3:7000'
  ],
  async run(given, terminal) {
    const changes = changesOf(given)
    const [action, ...names] = given.positionals
    const node = await oneNodeOf(parseTarget(given, terminal))
    const forgotten = action === 'forget' ? await forget(node, names) : undefined
    let status: NodeStatus | undefined
    for (const change of changes) status = await configure(node, change)
    const { isRebalancePaused: paused = false, transferRate, repairHold: latest } = (await fetchState(node)).controls
    // Without a change, the token may lack the permission for a status, so this machine's clock has to do.
    const repairHold = status === undefined ? holdNow(latest) : status.repairHold
    if (given.flag('json')) {
      terminal.out(jsonLine({ ok: true, paused, bytesPerSecond: transferRate ?? null, repairHold, forgotten }))
      return EXIT.ok
    }
    for (const store of forgotten ?? []) terminal.out(`${nameOf(store)} is forgotten, and owns no slots`)
    if (repairHold !== undefined) terminal.out(`repairs are held ${describeHold(repairHold)}`)
    else if (action === 'hold') terminal.out('repairs are not held')
    const repairs = repairHold === undefined ? '; lost replicas are still repaired' : ''
    terminal.out(paused ? `rebalancing is paused${repairs}` : 'rebalancing is not paused')
    const limit = transferRate === undefined ? 'its own transferBytesPerSecondMax' : `${binarySize(transferRate)}/s`
    terminal.out(`each node sends at most ${limit}`)
    return EXIT.ok
  }
}
