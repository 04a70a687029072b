/** The number of jobs in each queue, and how long the oldest has waited. */
import { html, nothing, type TemplateResult } from 'lit-html'
import type { QueueReport } from '../reports/queue-report.ts'
import { count, duration, number, UNKNOWN } from './format.ts'

function countCells(counts: QueueReport['queues'][number]['counts']): TemplateResult {
  if (counts === undefined) return html`<td class="n problem" colspan="5">unavailable</td>`
  const { waiting, delayed, running, dead, oldestAgeMs } = counts
  return html`
    ${[waiting, delayed, running].map(jobs => html`<td class="n">${number(jobs)}</td>`)}
    <td class="n ${dead > 0 ? 'problem' : ''}">${number(dead)}</td>
    <td class="n">${waiting > 0 ? duration(oldestAgeMs) : UNKNOWN}</td>`
}

export function queuesPanel({ queues, omitted }: QueueReport): TemplateResult {
  const heads = ['waiting', 'delayed', 'running', 'dead'].map(state => html`<th class="n">${state}</th>`)
  const rows = queues.map(
    ({ name, counts }) => html`<tr><td class="name key" title=${name}>${name}</td>${countCells(counts)}</tr>`
  )
  return html`
    <h2>Queues <small>jobs by state</small></h2>
    <div class="scroll" tabindex="0" role="group" aria-label="Jobs by queue">
      <table>
        <thead><tr><th>queue</th>${heads}<th class="n" title="How long the oldest waiting job has been due">oldest</th></tr></thead>
        <tbody>${rows}</tbody>
      </table>
    </div>
    ${omitted === 0 ? nothing : html`<small class="footnote">Without ${count(omitted, 'more queue')}. Run <code>coterie queue</code> to see all.</small>`}`
}
