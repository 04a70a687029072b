/** The slowest recent requests, and what each waited for. */
import { html, type TemplateResult } from 'lit-html'
import type { ListedRequest, SlowReport } from '../../health/slow-report.ts'
import { NO_SLOW_REQUESTS, SLOW_COLUMNS, slowCells, slowNotes } from '../../health/slow-words.ts'
import { displayKey } from '../data/byte-text.ts'
import { RequestError } from './api.ts'
import { failureNotice } from './sign-in.ts'

const TOOK_COLUMN = SLOW_COLUMNS.indexOf('took')

const alignment = (column: number): string => (column === TOOK_COLUMN ? 'n' : '')

const display = (key: string, keyEncoding?: 'base64'): string =>
  displayKey({ key, ...(keyEncoding && { keyEncoding }) })

function keyText({ queue, key, keyEncoding, tag, tagEncoding }: ListedRequest): string {
  if (queue !== undefined) return `queue ${display(queue)}`
  if (tag !== undefined) return `{${display(tag, tagEncoding)}}`
  return key === undefined ? '' : display(key, keyEncoding)
}

function row(request: ListedRequest): TemplateResult {
  const cells = slowCells(request).map((text, column) => html`<td class=${alignment(column)}>${text}</td>`)
  const key = keyText(request)
  return html`<tr>${cells}<td class="name key" title=${key}>${key}</td></tr>`
}

export function slowRequestsPanel(result: SlowReport | RequestError | undefined): TemplateResult {
  const heading = html`<h2>Slow requests <small>the slowest recent ones for each cause</small></h2>`
  if (result === undefined) return heading
  if (result instanceof RequestError) return html`${heading}${failureNotice(result, 'slow requests')}`
  const heads = [...SLOW_COLUMNS, 'key'].map((name, column) => html`<th class=${alignment(column)}>${name}</th>`)
  const table = html`
    <div class="scroll" tabindex="0" role="group" aria-label="Each slow request">
      <table><thead><tr>${heads}</tr></thead><tbody>${result.requests.map(row)}</tbody></table>
    </div>`
  return html`
    ${heading}
    ${result.requests.length === 0 ? html`<p class="quiet">${NO_SLOW_REQUESTS}</p>` : table}
    ${slowNotes(result).map(text => html`<small class="footnote">${text}</small>`)}`
}
