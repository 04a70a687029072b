/** Each index module and declared version: its state, build, lag and invalid keys, and the longest running queries. */
import { html, type TemplateResult } from 'lit-html'
import type { IndexHealth } from '../../health/index-health.ts'
import { count, latency, number, UNKNOWN } from './format.ts'

const RUNNING_QUERIES_MAX = 3
/** Shorter queries would come and go with every refresh, and move the panels below. */
const RUNNING_MS_MIN = 1000
/** Enough to tell the versions of one index apart. */
const FINGERPRINT_DIGITS = 8

function versionOf({ kind, versions, fingerprints }: IndexHealth): string {
  if (kind === 'declared') return fingerprints.join().slice(0, FINGERPRINT_DIGITS)
  return ['module', ...versions.map(version => `v${version}`)].join(' ')
}

function row(index: IndexHealth): TemplateResult {
  const { name, state, fingerprints, nodes, partitions, lagMs, meanQueryMs, rejected } = index
  const { current, building, failed } = partitions
  const total = current + building + failed
  const share = `width: ${(100 * current) / total}%`
  return html`
    <tr>
      <td class="name" title=${[name, ...fingerprints].join(' ')}>${name} <small>${versionOf(index)}, ${count(nodes, 'node')}</small></td>
      <td class=${state === 'failed' ? 'problem' : ''}>${state}</td>
      <td class="n">
        ${number(current)} <small>of ${number(total)}</small>
        ${current === total ? '' : html`<div class="bar" aria-hidden="true"><i class="done" style=${share}></i></div>`}
      </td>
      <td class="n">${latency(lagMs)}</td>
      <td class="n">${meanQueryMs === undefined ? UNKNOWN : latency(meanQueryMs)}</td>
      <td class="n ${rejected > 0 ? 'problem' : ''}">${number(rejected)}</td>
    </tr>`
}

function runningQueries(indexes: readonly IndexHealth[]): string[] {
  return indexes
    .flatMap(({ name, running }) => running.map(query => ({ ...query, name })))
    .filter(({ ms }) => ms >= RUNNING_MS_MIN)
    .sort((a, b) => b.ms - a.ms)
    .slice(0, RUNNING_QUERIES_MAX)
    .map(({ name, node, ms, token, fields = [] }) => {
      const by = fields.length === 0 ? '' : ` by ${fields.join(', ')}`
      const caller = token === undefined ? '' : `, for the token ${token}`
      return `A query of ${name}${by} has run for ${latency(ms)} on ${node}${caller}.`
    })
}

function invalidKeyHints(indexes: readonly IndexHealth[]): string[] {
  const hints = indexes
    .filter(({ rejected }) => rejected > 0)
    .map(({ name, kind }) =>
      kind === 'declared'
        ? `“coterie index list ${name}” names its invalid keys.`
        : `The nodes' logs name keys that ${name} has left out.`
    )
  return [...new Set(hints)]
}

export function indexesPanel(indexes: readonly IndexHealth[]): TemplateResult {
  const heads = ['replicas built', 'lag', 'per query', 'invalid'].map(head => html`<th class="n">${head}</th>`)
  const footnotes = [...invalidKeyHints(indexes), ...runningQueries(indexes)]
  return html`
    <h2>Indexes</h2>
    <div class="scroll" tabindex="0" role="group" aria-label="State of each index">
      <table>
        <thead><tr><th>index</th><th>state</th>${heads}</tr></thead>
        <tbody>${indexes.map(row)}</tbody>
      </table>
    </div>
    ${footnotes.map(text => html`<small class="footnote">${text}</small>`)}`
}
