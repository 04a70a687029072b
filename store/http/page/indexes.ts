/** The indexes: their states, how far they are built, their lag, and the keys that they have left out. */
import { html, type TemplateResult } from 'lit-html'
import type { IndexHealth } from '../../health/index-health.ts'
import { count, latency, number } from './format.ts'

function row({ name, state, versions, nodes, partitions, lagMs, rejected }: IndexHealth): TemplateResult {
  const { current, building, failed } = partitions
  const total = current + building + failed
  const share = `width: ${(100 * current) / total}%`
  return html`
    <tr>
      <td class="name" title=${name}>${name} <small>${versions.map(version => `v${version}, `)}${count(nodes, 'node')}</small></td>
      <td class=${state === 'failed' ? 'problem' : ''}>${state}</td>
      <td class="n">
        ${number(current)} <small>of ${number(total)}</small>
        ${current === total ? '' : html`<div class="bar" aria-hidden="true"><i class="done" style=${share}></i></div>`}
      </td>
      <td class="n">${latency(lagMs)}</td>
      <td class="n ${rejected > 0 ? 'problem' : ''}">${number(rejected)}</td>
    </tr>`
}

export const indexesPanel = (indexes: readonly IndexHealth[]): TemplateResult => html`
  <h2>Indexes</h2>
  <div class="scroll" tabindex="0" role="group" aria-label="State of each index">
    <table>
      <thead><tr><th>index</th><th>state</th><th class="n">replicas built</th><th class="n">lag</th><th class="n">rejected</th></tr></thead>
      <tbody>${indexes.map(row)}</tbody>
    </table>
  </div>`
