/** The row of cluster-wide figures. Each is a count from the health, or a total of a column in the table of nodes. */
import { html, type TemplateResult } from 'lit-html'
import type { Overview } from '../reports/overview.ts'
import { binarySize, count, latency, number, rate, sum, UNKNOWN } from './format.ts'
import { rebalanceSummary } from './rebalance.ts'

type Tone = '' | 'bad' | 'warn' | 'move'

const tile = (name: string, value: string, unit: string, note: string, tone: Tone = ''): TemplateResult =>
  html`<div><dt>${name}</dt><dd><b>${value}</b> ${unit}<small class=${tone}>${note}</small></dd></div>`

function nodesTile(overview: Overview): TemplateResult {
  const [{ nodes }, dead] = [overview.health, overview.dead]
  const replaced = dead.filter(({ isReplaced }) => isReplaced).length
  const missing = dead.length - replaced
  const others = nodes.total - nodes.present - missing
  const notes = [
    missing > 0 && `${number(missing)} missing`,
    others > 0 && `${number(others)} not serving`,
    replaced > 0 && `${number(replaced)} missing and replaced`
  ].filter(note => note !== false)
  const tone = nodes.present < nodes.total ? 'bad' : ''
  return tile('Nodes', number(nodes.present), `of ${number(nodes.total)}`, notes.join(', ') || 'all live', tone)
}

function partitionsTile({ health: { partitions } }: Overview): TemplateResult {
  const { total, unavailable, underReplicated, replicas } = partitions
  const [note, tone]: [string, Tone] =
    unavailable > 0
      ? [`${number(unavailable)} unavailable`, 'bad']
      : underReplicated > 0
        ? [`${number(underReplicated)} under-replicated`, 'warn']
        : [total === 0 ? 'not placed yet' : `${count(replicas, 'replica')} each`, '']
  return tile('Partitions', number(total), '', note, tone)
}

export function summaryPanel(overview: Overview): TemplateResult {
  const statuses = overview.nodes.flatMap(({ status }) => status ?? [])
  const errors = sum(statuses, ({ load }) => load.errorsPerSecond)
  const p99Ms = Math.max(0, ...statuses.map(({ load }) => load.p99Ms))
  const free = statuses.flatMap(({ space }) => space.freeBytes ?? [])
  const { value, note, tone } = rebalanceSummary(overview)
  return html`
    ${nodesTile(overview)}
    ${partitionsTile(overview)}
    ${tile('Rebalance', value, '', note, tone)}
    ${tile(
      'Data in all replicas',
      binarySize(sum(statuses, ({ space }) => space.liveBytes)),
      '',
      free.length === 0 ? '' : `least free disk ${binarySize(Math.min(...free))}`,
      statuses.some(({ space }) => space.full) ? 'bad' : ''
    )}
    ${tile(
      'Throughput',
      rate(sum(statuses, ({ load }) => load.requestsPerSecond)),
      'requests/s',
      errors === 0 ? 'no errors' : `${rate(errors)} errors/s`,
      errors === 0 ? '' : 'bad'
    )}
    ${tile('Latency, p99', p99Ms === 0 ? UNKNOWN : latency(p99Ms), '', p99Ms === 0 ? 'no requests' : 'on the slowest node')}`
}
