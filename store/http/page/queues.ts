/** The number of jobs in each queue, how long the oldest has waited, and the schedules. */
import { html, nothing, type TemplateResult } from 'lit-html'
import type { QueueReport } from '../reports/queue-report.ts'
import { count, duration, number, timeOfDay, UNKNOWN } from './format.ts'

function countCells(counts: QueueReport['queues'][number]['counts']): TemplateResult {
  if (counts === undefined) return html`<td class="n problem" colspan="5">unavailable</td>`
  const { waiting, delayed, running, dead, oldestAgeMs } = counts
  return html`
    ${[waiting, delayed, running].map(jobs => html`<td class="n">${number(jobs)}</td>`)}
    <td class="n ${dead > 0 ? 'problem' : ''}">${number(dead)}</td>
    <td class="n">${waiting > 0 || oldestAgeMs > 0 ? duration(oldestAgeMs) : UNKNOWN}</td>`
}

/** In the browser's time zone, like the other times on the page. */
const dateAndTime = (ms: number): string => `${new Date(ms).toLocaleDateString('en-CA')} ${timeOfDay(ms)}`

function schedulesTable({ listed, omitted }: NonNullable<QueueReport['schedules']>): TemplateResult {
  const heads = ['queue', 'schedule', 'cron', 'next run', 'last run'].map(name => html`<th>${name}</th>`)
  const rows = listed.map(
    ({ queue, id, cron, timeZone, nextRunAt, lastRunAt }) => html`<tr>
      ${[queue, id].map(name => html`<td class="name key" title=${name}>${name}</td>`)}
      <td><code>${cron}</code> <small>${timeZone}</small></td>
      <td>${dateAndTime(nextRunAt)}</td>
      <td>${lastRunAt === undefined ? UNKNOWN : dateAndTime(lastRunAt)}</td>
    </tr>`
  )
  return html`
    <h2>Schedules <small>runs in your local time</small></h2>
    <div id="schedules" class="scroll" tabindex="0" role="group" aria-label="Schedules">
      <table>
        <thead><tr>${heads}</tr></thead>
        <tbody>${rows}</tbody>
      </table>
    </div>
    ${omitted === 0 ? nothing : html`<small class="footnote">Without ${count(omitted, 'more schedule')}. Run <code>coterie queue schedules</code> to see all.</small>`}`
}

export function queuesPanel({ queues, omitted, schedules }: QueueReport): TemplateResult {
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
    ${omitted === 0 ? nothing : html`<small class="footnote">Without ${count(omitted, 'more queue')}. Run <code>coterie queue</code> to see all.</small>`}
    ${schedules === undefined ? nothing : schedulesTable(schedules)}`
}
