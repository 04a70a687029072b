/** The list of view changes, each with the reports and votes that decided it. */
import { html, nothing, type TemplateResult } from 'lit-html'
import { repeat } from 'lit-html/directives/repeat.js'
import { describeChange } from '../../health/change-words.ts'
import type { Overview } from '../reports/overview.ts'
import type { ViewChangeEntry } from '../reports/view-change-log.ts'
import { count, latency, list, timeOfDay, truncatedList } from './format.ts'

/** Summarizes a view change, such as `20 nodes joined` or `n7 was removed`. */
export function whatChanged(change: ViewChangeEntry): string {
  const [{ learned, members }, text] = [change, describeChange(change)]
  if (text !== '') return text
  return learned === 'founded'
    ? members === 1
      ? 'this node bootstrapped the cluster'
      : `${count(members, 'node')} bootstrapped the cluster together`
    : 'this node joined'
}

export function changesPanel({ changes }: Overview): TemplateResult {
  return html`
    <h2>View changes</h2>
    <ol class="changes">${repeat(
      changes,
      change => change.epoch,
      change => html`
      <li><details>
        <summary><time>${timeOfDay(change.atMs)}</time> <span>${whatChanged(change)}</span> <small>epoch ${change.epoch}</small></summary>
        ${explanation(change)}
      </details></li>`
    )}</ol>`
}

/** Shown when this node did not take part in the decision. */
const LEARNED: Readonly<Record<string, string>> = Object.freeze({
  founded: 'This is the first view of the cluster.',
  joined: 'This node joined in this change. See the dashboard of an older member for details.',
  resumed: 'This node was restarted.'
})

function explanation({
  members,
  fast,
  votes,
  tookMs,
  reports,
  learned,
  joined,
  joinedCount,
  removed,
  removedCount
}: ViewChangeEntry): TemplateResult {
  const path =
    fast === undefined
      ? (LEARNED[learned] ?? 'This node missed the decision and fetched it from another member.')
      : `${count(votes, 'vote')}, ${fast ? 'decided in one round' : 'decided in a second round because votes were missing or conflicting'}` +
        `${tookMs === undefined ? '' : `, ${latency(tookMs)} after the first report`}.`
  return html`
    <p>${path} The view has ${count(members, 'member')}.</p>
    ${joinedCount > 1 ? html`<p>Joined: ${truncatedList(joined.slice(0, 12), joinedCount)}.</p>` : nothing}
    ${removedCount > 1 ? html`<p>Removed: ${truncatedList(removed.slice(0, 12), removedCount)}.</p>` : nothing}
    <ul>${reports.map(
      ({ subject, status, by, needed }) => html`
      <li>${subject} (${status}): ${count(by.length, 'report')} (${needed} needed) from ${list(by, 10)}</li>`
    )}</ul>`
}
