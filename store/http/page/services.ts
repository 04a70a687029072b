/** The user-defined services: the states of their partitions, and the moves of those that have data. */
import { html, nothing, type TemplateResult } from 'lit-html'
import type { ServiceDataHealth, ServiceHealth } from '../../admin/service-health.ts'
import { binarySize, count, number } from './format.ts'

/** Each node sends one partition at a time, so a large cluster has many in flight. */
const MOVES_SHOWN_MAX = 4

const countCell = (partitions: number, tone = ''): TemplateResult =>
  html`<td class="n ${partitions > 0 ? tone : ''}">${number(partitions)}</td>`

export function servicesPanel(services: readonly ServiceHealth[]): TemplateResult {
  const rows = services.map(
    ({ name, nodes, partitions, owned, loading, failing, unserved }) => html`
    <tr>
      <td class="name" title=${name}>${name} <small>${count(nodes, 'node')}</small></td>
      <td class="n">${number(owned)} <small>of ${number(partitions)}</small></td>
      ${countCell(loading)}${countCell(failing, 'problem')}${countCell(unserved, 'problem')}
    </tr>`
  )
  const heads = ['owned', 'loading', 'failing', 'unserved'].map(state => html`<th class="n">${state}</th>`)
  const unknown = services.filter(service => service.unknown > 0)
  return html`
    <h2>Services <small>partitions by state</small></h2>
    <div class="scroll" tabindex="0" role="group" aria-label="Partitions by service">
      <table><thead><tr><th>service</th>${heads}</tr></thead><tbody>${rows}</tbody></table>
    </div>
    ${unknown.map(({ name, unknown }) => html`<small class="footnote">Without ${count(unknown, 'partition')} of ${name}: some of its nodes do not respond, or run a release that does not report services.</small>`)}`
}

function describeMoves({ activity, moves, remaining, stalled, failure }: ServiceDataHealth): string {
  if (activity === 'planning') return 'Planning its moves.'
  const done = `${number(moves - remaining)} of ${count(moves, 'partition')} moved.`
  const notes = [
    activity === 'paused' && 'Rebalancing is paused.',
    stalled > 0 && `${count(stalled, 'move waits', 'moves wait')} for a store that is away.`,
    failure !== undefined && remaining > 0 && 'A move has failed, and is retried.'
  ]
  return [done, ...notes.filter(note => note !== false)].join(' ')
}

/** The latest plan of a service, for the rebalance panel. */
export function serviceRebalance({ name, data }: ServiceHealth): TemplateResult | typeof nothing {
  if (data === undefined || (data.moves === 0 && data.activity === 'idle')) return nothing
  const { activity, moves, remaining, sending } = data
  const [done, inFlight] = activity === 'planning' ? [0, 0] : [moves - remaining, Math.min(remaining, sending.length)]
  const width = (partitions: number): string => `width: ${(100 * partitions) / Math.max(1, moves)}%`
  const lines = sending
    .slice(0, MOVES_SHOWN_MAX)
    .map(
      ({ partition, from, to, state, bytes }) =>
        html`<li>Partition ${partition}, ${from} → ${to}: <span>${state}, ${binarySize(bytes)}</span></li>`
    )
  const more = sending.length - lines.length
  return html`
    <div class="service">
      <p><b>Service ${name}:</b> ${describeMoves(data)}</p>
      <div class="bar" aria-hidden="true"><i class="done" style=${width(done)}></i><i class="running" style=${width(inFlight)}></i></div>
      ${lines.length === 0 ? nothing : html`<ul>${lines}${more === 0 ? nothing : html`<li>and ${number(more)} more</li>`}</ul>`}
    </div>`
}
