/** The user-defined services, and the states of their partitions. */
import { html, type TemplateResult } from 'lit-html'
import type { ServiceHealth } from '../../health/service-health.ts'
import { count, number } from './format.ts'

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
