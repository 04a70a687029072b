/** The dashboard's text panels: health, the current rebalance, members and view changes. */
import { html, nothing, svg, type TemplateResult } from 'lit-html'
import { repeat } from 'lit-html/directives/repeat.js'
import type { ViewChangeEntry } from '../view-change-log.ts'
import type { NodeOverview } from '../node-overview.ts'
import type { Overview } from '../overview.ts'
import type { RebalanceOverview } from '../rebalance-overview.ts'
import type { Finding, Health } from '../../admin/cluster-health.ts'
import { binarySize, count, duration, latency, list, number, rate, timeOfDay, truncatedList } from './format.ts'

const HEALTH_SIGNS: Readonly<Record<Overview['health']['state'], string>> = Object.freeze({
  healthy: '✓',
  degraded: '!',
  unavailable: '✕',
  waiting: '…',
  unknown: '?'
})

/** Shows the cluster's health, with any problems and advice. */
export function healthPanel({ clusterName, health }: Overview): TemplateResult {
  const { state, summary, findings } = health
  const others = findings.filter(({ message }) => !summary.includes(message))
  const next = findings.find(({ message, next }) => summary.includes(message) && next !== undefined)?.next
  return html`
    <div class="health ${state}">
      <span class="sign" aria-hidden="true">${HEALTH_SIGNS[state]}</span>
      <div>
        <h1>${summary}</h1>
        ${next === undefined ? nothing : html`<p class="next">Next: ${next}</p>`}
        ${
          others.length === 0
            ? nothing
            : html`<ul>${others.map(
                ({ severity, message, next }) => html`
          <li class=${severity}>${message}.${next === undefined ? nothing : html`<span class="next"> Next: ${next}</span>`}</li>`
              )}</ul>`
        }
      </div>
      <span class="cluster">${clusterName}</span>
    </div>`
}

/** Describes each reason why handovers can stall. */
const STALL_REASONS: Readonly<Record<string, string>> = Object.freeze({
  majority: 'a partition has lost quorum',
  space: 'a node that should receive a replica is nearly out of disk space',
  place: 'a node is at its limit of concurrent transfers',
  rate: 'a node is at its transfer rate limit',
  silent: 'a node that should receive a replica is not responding',
  copying: 'no data is arriving',
  grace: 'waiting for a missing node to return'
})

function bar(parts: readonly { readonly kind: string; readonly share: number }[]): TemplateResult {
  let at = 0
  return html`<svg class="bar" viewBox="0 0 1000 12" preserveAspectRatio="none" aria-hidden="true">${parts.map(
    ({ kind, share }) => {
      const x = at
      at += share * 1000
      return svg`<rect class=${kind} x=${x} width=${share * 1000} height="12"></rect>`
    }
  )}</svg>`
}

export function rebalancePanel({ rebalance, changes, moving }: Overview): TemplateResult {
  if (rebalance === undefined) {
    const text =
      changes.length === 0
        ? 'This node has not joined a cluster yet.'
        : moving.length > 0
          ? `${count(moving.length, 'partition')} moving.`
          : 'The latest view change moved no data. The next rebalance will appear here.'
    return html`<h2>Rebalance</h2><p class="quiet">${text}</p>`
  }
  const {
    epoch,
    planned,
    lowerBound,
    done,
    superseded,
    duplicates,
    bytes: moved,
    underWay,
    bytesPerSecond,
    leftMs,
    standsStill
  } = rebalance
  const change = changes.find(change => change.epoch === epoch)
  const finished = done + superseded
  const waiting = Math.max(0, planned - finished - underWay)
  const isOver = finished >= planned && moving.length === 0
  return html`
    <h2>One view change, one rebalance</h2>
    <p>${change === undefined ? `Epoch ${epoch}` : `Epoch ${epoch}: ${whatChanged(change)}`}. ${isOver ? 'Rebalance complete.' : moving.length > 0 ? `${count(moving.length, 'partition')} moving.` : `${count(planned - finished, 'replica')} left to move.`}</p>
    ${bar([
      { kind: 'done', share: finished / planned },
      { kind: 'running', share: Math.min(1 - finished / planned, underWay / planned) }
    ])}
    <dl class="figures">
      ${figure('replicas to move', number(planned), lowerBound === planned ? 'the minimum possible' : `minimum ${number(lowerBound)}`)}
      ${figure('done', number(done), superseded === 0 ? '' : `${number(superseded)} no longer needed`)}
      ${figure('in flight', number(Math.min(underWay, planned - finished)), waiting === 0 ? '' : `${number(waiting)} waiting`)}
      ${figure('moved twice', number(duplicates), '')}
      ${figure('transferred', binarySize(moved), isOver || bytesPerSecond === 0 ? '' : `${binarySize(bytesPerSecond)}/s`)}
      ${isOver || leftMs === undefined ? nothing : figure('time left', `about ${duration(leftMs)}`, '')}
    </dl>
    ${standsStill === undefined ? nothing : standstill(standsStill)}`
}

function standstill({ reason, stores, forMs }: NonNullable<RebalanceOverview['standsStill']>): TemplateResult {
  return html`<p class="problem">No progress for ${duration(forMs)}: ${STALL_REASONS[reason] ?? reason}${stores.length === 0 ? '' : ` (${list(stores)})`}.</p>`
}

const figure = (name: string, value: string, note: string): TemplateResult =>
  html`<div><dt>${name}</dt><dd>${value}${note === '' ? nothing : html`<small>${note}</small>`}</dd></div>`

/** Summarizes a view change, such as `20 nodes joined` or `n7 was removed`. */
function whatChanged({
  joined,
  joinedCount,
  removed,
  removedCount,
  updated,
  members,
  learned
}: ViewChangeEntry): string {
  const parts = [
    joinedCount === 0 ? '' : joinedCount === 1 ? `${joined[0]!} joined` : `${joinedCount} nodes joined`,
    removedCount === 0 ? '' : removedCount === 1 ? `${removed[0]!} was removed` : `${removedCount} nodes were removed`,
    updated.length === 0 ? '' : `${list(updated, 3)} changed`
  ].filter(part => part !== '')
  if (parts.length > 0) return parts.join(', ')
  return learned === 'founded'
    ? members === 1
      ? 'this node bootstrapped the cluster'
      : `${count(members, 'node')} bootstrapped the cluster together`
    : `this node joined a cluster of ${count(members, 'member')}`
}

export function changesPanel({ changes }: Overview): TemplateResult {
  return html`
    <h2>View changes</h2>
    <ol class="changes">${changes.map(
      change => html`
      <li><details>
        <summary><time>${timeOfDay(change.atMs)}</time> <b>${change.epoch}</b> ${whatChanged(change)} <small>${count(change.members, 'member')}</small></summary>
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
    <p>${path}</p>
    ${joinedCount > 1 ? html`<p>Joined: ${truncatedList(joined.slice(0, 12), joinedCount)}.</p>` : nothing}
    ${removedCount > 1 ? html`<p>Removed: ${truncatedList(removed.slice(0, 12), removedCount)}.</p>` : nothing}
    <ul>${reports.map(
      ({ subject, status, by, needed }) => html`
      <li>${subject} (${status}): ${count(by.length, 'report')} (${needed} needed) from ${list(by, 10)}</li>`
    )}</ul>`
}

/** Summarizes a member's state in a word or two, and whether it needs attention. */
function stateOf({ status }: NodeOverview): { readonly text: string; readonly isBad: boolean } {
  if (status === undefined) return { text: 'unreachable', isBad: true }
  if (status.state === 'failed') return { text: 'stopped', isBad: true }
  if (status.membership === 'isolated') return { text: 'isolated', isBad: true }
  if (status.space.full) return { text: 'disk full', isBad: true }
  if (status.slow) return { text: 'slow', isBad: true }
  if (status.draining) return { text: 'draining', isBad: false }
  if (status.catchingUp) return { text: 'catching up', isBad: false }
  return { text: status.state, isBad: false }
}

/** Returns the problems that mention a member or, if there are none, the cluster's most severe problem. */
function reasonsOf(address: string, { findings }: Health): readonly Finding[] {
  const problems = findings.filter(({ severity }) => severity === 'problem')
  const own = problems.filter(({ nodes }) => nodes.includes(address))
  return own.length > 0 ? own : problems.slice(0, 1)
}

const why = (text: string, reasons: readonly Finding[]): TemplateResult => html`
  <details class="why"><summary>${text}</summary>${reasons.map(
    ({ message, next }) => html`
    <p>${message}.${next === undefined ? nothing : html`<span class="next"> Next: ${next}</span>`}</p>`
  )}</details>`

const bytesIfKnown = (value: number | undefined): string => (value === undefined ? '' : binarySize(value))

/** Requests per second over the last two complete windows. */
function rateOf({ status }: NodeOverview): number {
  const recent = status?.operations?.recent
  if (recent === undefined) return 0
  const sum = (values: readonly number[]): number => values.slice(-3, -1).reduce((total, value) => total + value, 0)
  return ((sum(recent.reads) + sum(recent.writes)) * 1000) / (2 * recent.windowMs)
}

/** @param choose called with a member's index on hover, and with undefined when the pointer leaves */
export function membersPanel(
  { nodes, health }: Overview,
  colorOf: (index: number) => string,
  chosen: number | undefined,
  choose: (index: number | undefined) => void
): TemplateResult {
  const rows = nodes
    .map((node, index) => ({ node, index, state: stateOf(node), requests: rateOf(node) }))
    // Members that need attention come first.
    .sort((a, b) => Number(b.state.isBad) - Number(a.state.isBad) || a.index - b.index)
  const most = Math.max(1, ...nodes.map(({ copies }) => copies))
  const zones = new Set(nodes.map(({ zone }) => zone)).size > 1
  return html`
    <h2>${count(nodes.length, 'member')}</h2>
    <div class="scroll" tabindex="0"><table>
      <thead><tr><th>address</th>${zones ? html`<th>zone</th>` : nothing}<th>state</th><th class="n minor">weight</th><th>replicas</th><th class="n">leads</th>
        <th class="n minor">live data</th><th class="n minor">disk used</th><th class="n minor">disk free</th>
        <th class="n">requests/s</th><th class="n">handovers left</th></tr></thead>
      <tbody>${repeat(
        rows,
        ({ node }) => node.storeId,
        ({ node, index, state, requests }) => html`
        <tr class="${index === chosen ? 'chosen' : ''} ${state.isBad ? 'bad' : ''}" @pointerenter=${() => {
          choose(index)
        }} @pointerleave=${() => {
          choose(undefined)
        }}>
          <td><svg class="dot" viewBox="0 0 10 10" aria-hidden="true">${svg`<circle cx="5" cy="5" r="5" fill=${colorOf(index)}></circle>`}</svg>${node.address}</td>
          ${zones ? html`<td>${node.zone}</td>` : nothing}
          <td>${state.isBad ? why(state.text, reasonsOf(node.address, health)) : state.text}</td><td class="n minor">${node.weight}</td>
          <td>${bar([{ kind: 'done', share: node.copies / most }])}<span class="n">${node.copies}</span></td>
          <td class="n">${node.leads}</td><td class="n minor">${bytesIfKnown(node.status?.space.liveBytes)}</td>
          <td class="n minor">${bytesIfKnown(node.status?.space.usedBytes)}</td><td class="n minor">${bytesIfKnown(node.status?.space.freeBytes)}</td>
          <td class="n">${rate(requests)}</td><td class="n">${node.status?.handoversLeft || ''}</td>
        </tr>`
      )}</tbody>
    </table></div>`
}
