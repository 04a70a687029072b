/** `coterie slow`: lists the slowest recent requests of all members, and what they waited for. */
import { STATUS_TIMEOUT_MS } from '../../health/cluster-report.ts'
import { type ListedRequest, listedRequest, reportSlowRequests, SLOW_REQUESTS_QUERY } from '../../health/slow-report.ts'
import { NO_SLOW_REQUESTS, SLOW_COLUMNS, slowCells, slowNotes } from '../../health/slow-words.ts'
import { CLIENT_OPTIONS, type CliCommand, EXIT } from '../base/command.ts'
import { table } from '../base/table.ts'
import { jsonLine, printableLine } from '../base/text.ts'
import { fetchView, parseTarget, withRunner } from '../cluster/connection.ts'

/** One long key must not widen the whole table. */
const KEY_BYTES_MAX = 60

function shortened(text: string, encoding: BufferEncoding = 'utf8'): string {
  const bytes = Buffer.from(text, encoding)
  return printableLine(bytes.subarray(0, KEY_BYTES_MAX)) + (bytes.length > KEY_BYTES_MAX ? '…' : '')
}

function keyCell({ queue, key, keyEncoding, tag, tagEncoding }: ListedRequest): string {
  if (queue !== undefined) return `queue ${shortened(queue)}`
  if (tag !== undefined) return `{${shortened(tag, tagEncoding)}}`
  return key === undefined ? '' : shortened(key, keyEncoding)
}

export const slowCommand: CliCommand = {
  name: 'slow',
  usage: '',
  summary: 'list the slowest recent requests, and what each waited for',
  positionals: [0, 0],
  options: CLIENT_OPTIONS,
  async run(given, terminal) {
    const target = parseTarget(given, terminal)
    const members = Object.values((await fetchView(target)).addresses)
    const brief = { ...target, deadlineMs: Math.min(target.deadlineMs, STATUS_TIMEOUT_MS) }
    const collected = await withRunner(members, brief, runner =>
      reportSlowRequests(members, node => runner.ask(node, SLOW_REQUESTS_QUERY))
    )
    const report = { ...collected, requests: collected.requests.map(listedRequest) }
    if (given.flag('json')) {
      terminal.out(jsonLine(report))
      return EXIT.ok
    }
    const rows = report.requests.map(request => [...slowCells(request), keyCell(request)])
    const lines = rows.length === 0 ? [NO_SLOW_REQUESTS] : table([...SLOW_COLUMNS, 'key'], rows, terminal.columns)
    for (const line of [...lines, ...slowNotes(report)]) terminal.out(line)
    return EXIT.ok
  }
}
