/** `coterie check`: verifies all data in the cluster now, reports damage, and waits for its repair. */
import { binarySize, count, list, number } from '../../../membership/base/index.ts'
import { describeOutOfReach, OUT_OF_REACH_ADVICE, type Witness } from '../../health/reach.ts'
import { DAMAGE_ADVICE } from '../../health/scrub-status.ts'
import type { CheckProgress, CheckReport } from '../../client/scrub.ts'
import { CLIENT_OPTIONS, type CliCommand, EXIT } from '../base/command.ts'
import { findMembersOutOfReach, parseTarget, withClient } from '../cluster/connection.ts'
import { fitLine, ProgressBar } from '../base/progress-bar.ts'
import { jsonLine } from '../base/text.ts'

/** The time between progress lines if standard error is not a terminal. */
const PROGRESS_LINE_MS = 2000

function progressText({ phase, done, total, bytes, damage }: CheckProgress): string {
  const step =
    phase === 'files'
      ? `verifying files: ${number(done)} of ${count(total, 'node')}`
      : `comparing replicas: ${number(done)} of ${count(total, 'partition')}`
  return `${step}, ${binarySize(bytes)} read${damage.length === 0 ? '' : `, ${number(damage.length)} damaged`}`
}

/** One line for each reason why something was not checked. */
function uncheckedLines({ unchecked }: CheckReport): string[] {
  const byReason = new Map<string, string[]>()
  const lines: string[] = []
  for (const { node, partition, reason } of unchecked) {
    if (node !== undefined) lines.push(`not checked: the files of ${node}: ${reason}`)
    else if (byReason.has(reason)) byReason.get(reason)!.push(String(partition))
    else byReason.set(reason, [String(partition)])
  }
  for (const [reason, partitions] of byReason)
    lines.push(`not fully checked: ${count(partitions.length, 'partition')} (${list(partitions)}): ${reason}`)
  return lines
}

/** Describes a report that is not ok, like an error. */
function failureOf(
  { damage }: CheckReport,
  witness: Witness | undefined
): { code: string; message: string; next: string } {
  const open = damage.filter(({ state }) => state !== 'repaired')
  if (open.length === 0 && witness !== undefined) {
    const message = `some data could not be checked: ${describeOutOfReach(witness.outOfReach, witness.node)}`
    return { code: 'CHECK_INCOMPLETE', message, next: OUT_OF_REACH_ADVICE }
  }
  if (open.length === 0) {
    const next = 'run coterie status, start the missing nodes, and run the check again'
    return { code: 'CHECK_INCOMPLETE', message: 'some data could not be checked', next }
  }
  const state = open.some(found => found.state === 'unrepairable') ? 'unrepairable' : 'repairing'
  return {
    code: 'CHECK_FOUND_DAMAGE',
    message: `damage remains in ${count(open.length, 'place')}`,
    next: DAMAGE_ADVICE[state]
  }
}

export const checkCommand: CliCommand = {
  name: 'check',
  usage: '',
  summary: 'verify all checksums, compare all replicas and repair damage; exits with 1 if damage remains',
  positionals: [0, 0],
  options: CLIENT_OPTIONS,
  examples: ['coterie check', 'coterie check --json'],
  async run(given, terminal) {
    const target = parseTarget(given, terminal)
    const report = await withClient(target, client => {
      const bar = new ProgressBar(terminal, PROGRESS_LINE_MS)
      return client
        .check({ onProgress: progress => bar.show(columns => fitLine(progressText(progress), columns)) })
        .finally(() => bar.close())
    })
    const { ok, partitions, keys, bytes, damage } = report
    const failure = ok ? undefined : failureOf(report, await findMembersOutOfReach(target))
    if (given.flag('json')) terminal.out(jsonLine({ ...report, ...failure }))
    else {
      for (const { state, message } of damage) terminal.out(`${state}: ${message}`)
      for (const line of uncheckedLines(report)) terminal.out(line)
      const result = damage.length === 0 ? 'no damage' : `${count(damage.length, 'repair')}`
      if (ok)
        terminal.out(
          `ok: ${count(keys, 'key')} in ${count(partitions, 'partition')}, ${binarySize(bytes)} read, ${result}`
        )
    }
    if (failure === undefined) return EXIT.ok
    terminal.error(`${failure.code}: ${failure.message}`)
    terminal.error(`next: ${failure.next}`)
    return EXIT.failed
  }
}
