/** `coterie rebalance`: pauses or resumes rebalancing, sets its rate, and prints both settings. */
import { binarySize } from '../../../membership/base/index.ts'
import { type ClusterChange, TRANSFER_RATE_LIMITS } from '../../protocol/cluster-change.ts'
import { configure, fetchState, oneNodeOf } from '../cluster-controls.ts'
import { CLIENT_OPTIONS, type CliCommand, EXIT, UsageError } from '../command.ts'
import { parseTarget } from '../connection.ts'
import { parseBytesPerSecond } from '../options/rate.ts'
import type { Warn } from '../options/values.ts'
import { jsonLine } from '../text.ts'

/** @returns bytes per second @throws {UsageError} */
export function parseRate(text: string, warn?: Warn): number {
  const bytes = parseBytesPerSecond(text, warn)
  const { min, max } = TRANSFER_RATE_LIMITS
  if (bytes >= min && bytes <= max) return bytes
  throw new UsageError(
    `--rate must be from ${binarySize(min)} to ${binarySize(max)} per second, or default, not '${text}'`,
    'use a value such as 500kB or 20MiB; to stop the transfers, run coterie rebalance pause'
  )
}

export const rebalanceCommand: CliCommand = {
  name: 'rebalance',
  usage: '[pause|resume]',
  summary: 'pause or resume rebalancing, or limit its rate',
  positionals: [0, 1],
  choices: ['pause', 'resume'],
  options: {
    ...CLIENT_OPTIONS,
    rate: {
      type: 'string',
      value: 'size',
      help: 'the most that each node sends per second, from 256KiB to 2GiB; --rate default restores its own limit'
    }
  },
  examples: ['coterie rebalance', 'coterie rebalance pause', 'coterie rebalance resume --rate 20MiB'],
  async run(given, terminal) {
    const [action] = given.positionals
    if (action !== undefined && action !== 'pause' && action !== 'resume')
      throw new UsageError(`expected pause or resume, not '${action}'`, 'a rebalance starts by itself after a change')
    const rate = given.text('rate')
    const warn: Warn = message => terminal.error(`warning: ${message}`)
    const changes: ClusterChange[] = []
    if (rate === 'default') changes.push({ kind: 'transferRate' })
    else if (rate !== undefined) changes.push({ kind: 'transferRate', bytesPerSecond: parseRate(rate, warn) })
    if (action !== undefined) changes.push({ kind: action === 'pause' ? 'pauseRebalance' : 'resumeRebalance' })
    const node = await oneNodeOf(parseTarget(given, terminal))
    for (const change of changes) await configure(node, change)
    const { isRebalancePaused: paused = false, transferRate } = (await fetchState(node)).controls
    if (given.flag('json')) terminal.out(jsonLine({ ok: true, paused, bytesPerSecond: transferRate ?? null }))
    else {
      terminal.out(paused ? 'rebalancing is paused; lost replicas are still repaired' : 'rebalancing is not paused')
      const limit = transferRate === undefined ? 'its own transferBytesPerSecondMax' : `${binarySize(transferRate)}/s`
      terminal.out(`each node sends at most ${limit}`)
    }
    return EXIT.ok
  }
}
