/** The dashboard's entry point: polls the node while the tab is visible, and passes the results to the panels. */
import { html, nothing } from 'lit-html'
import type { SlowReport } from '../../health/slow-report.ts'
import type { HotKeyList } from '../reports/hot-keys.ts'
import type { Overview } from '../reports/overview.ts'
import { getJson, poll, RequestError, session } from './api.ts'
import { changesPanel } from './changes.ts'
import { showControls } from './controls.ts'
import { render } from './focus.ts'
import { count, timeOfDay } from './format.ts'
import { banner, type DashboardTab, healthPanel, navigationBar } from './health.ts'
import { hotKeysPanel, hotPartitionsPanel } from './hot-spots.ts'
import { KeyBrowser } from './key-browser.ts'
import { measured } from './measured.ts'
import { MemberTable } from './members.ts'
import { PlacementPanel } from './placement.ts'
import { indexesPanel } from './indexes.ts'
import { queuesPanel } from './queues.ts'
import { rebalancePanel } from './rebalance.ts'
import { servicesPanel } from './services.ts'
import { askForToken, failureNotice } from './sign-in.ts'
import { slowRequestsPanel } from './slow-requests.ts'
import { summaryPanel } from './summary.ts'
import { TrafficCharts } from './traffic.ts'
import { WhatIfPanel } from './what-if.ts'

const OVERVIEW_POLL_MS = 1000
const HOT_KEYS_POLL_MS = 3000
const SLOW_POLL_MS = 3000
const KEYS_POLL_MS = 3000

const element = (id: string): HTMLElement => document.getElementById(id)!

let overview: Overview | undefined

const placement: PlacementPanel = new PlacementPanel(storeId => members.reveal(storeId))
const members = new MemberTable(element('members'), placement.select)
const charts = new TrafficCharts(element('rates'), element('times'))
const whatIf = new WhatIfPanel(element('what-if'))
const keys = new KeyBrowser(element('keys-view'))

const currentView = (): DashboardTab => (location.hash === '#keys' ? 'keys' : 'overview')

function showView(): void {
  const view = currentView()
  render(navigationBar(overview, view), element('top'))
  // A node that has not joined knows no figures of the cluster, although it may hold data.
  element('overview-view').hidden = view !== 'overview' || overview === undefined || overview.epoch === 0
  element('keys-view').hidden = view !== 'keys'
  if (view === 'keys') keys.start()
}

const nameOf = (known: Overview | undefined): string =>
  known === undefined || known.nodes.length === 0
    ? 'Coterie'
    : `${known.clusterName}, ${count(known.nodes.length, 'node')}`

function show(next: Overview): void {
  overview = next
  document.title = `${next.health.state === 'healthy' ? '' : `${next.health.state}: `}${nameOf(next)}`
  element('overview-view').classList.remove('stale')
  showView()
  render(healthPanel(next), element('health'))
  render(summaryPanel(next), element('summary'))
  members.show(next)
  placement.show(next)
  charts.show(next.traffic, next.changes)
  whatIf.show(next)
  render(rebalancePanel(next), element('rebalance'))
  render(hotPartitionsPanel(next, placement.select), element('hot-partitions'))
  render(changesPanel(next), element('changes'))
  const { indexes, services } = next.health
  element('indexes').hidden = indexes === undefined
  render(indexes && indexesPanel(indexes), element('indexes'))
  element('services').hidden = services === undefined
  render(services && servicesPanel(services), element('services'))
  element('queues').hidden = (next.queues?.queues.length ?? 0) === 0
  render(next.queues && queuesPanel(next.queues), element('queues'))
}

function showError(message: string): void {
  document.title = `unreachable: ${nameOf(overview)}`
  element('overview-view').classList.add('stale')
  const age = overview === undefined ? nothing : html`<p>Showing the state at ${timeOfDay(overview.atMs)}.</p>`
  render(banner('unknown', html`<h1>${message}</h1>${age}`), element('health'))
}

/** Removes the cluster's data, which the user may no longer see. */
function showDenial(error: RequestError): void {
  overview = undefined
  document.title = nameOf(overview)
  showView()
  render(banner('unknown', failureNotice(error, "the cluster's status")), element('health'))
}

async function refreshOverview(): Promise<unknown> {
  const result = await getJson<Overview>('overview')
  if (result instanceof RequestError) {
    const advice = ' The dashboard will resume when it is back. Every other node serves the same dashboard.'
    if (result.isDenied) showDenial(result)
    else showError(result.message + (result.status === 0 ? advice : ''))
    return result
  }
  try {
    // Even the serving node timed out querying itself, so this overview says nothing about the cluster.
    if (result.health.state === 'unknown' && overview !== undefined) showError('No node responded in time.')
    else measured('update', () => show(result))
  } catch (error) {
    console.error(error)
    showError('Cannot display the response from this node, which may have been upgraded. Reload the page.')
  }
  return result
}

function showHotKeys(result: HotKeyList | RequestError | undefined): void {
  const panel = hotKeysPanel(result, key => {
    location.hash = 'keys'
    keys.reveal(key)
  })
  render(panel, element('hot-keys'))
}

function showSlowRequests(result: SlowReport | RequestError | undefined): void {
  render(slowRequestsPanel(result), element('slow'))
}

/** Empties the panels that name keys, which another token may not be allowed to read. */
function forgetKeys(): void {
  showHotKeys(undefined)
  showSlowRequests(undefined)
}

async function refreshPanel<Result>(
  path: string,
  showResult: (result: Result | RequestError) => void
): Promise<unknown> {
  // A node that has not joined has no cluster to query.
  if (currentView() !== 'overview' || overview?.epoch === 0) return undefined
  const result = await getJson<Result>(path, { isOptional: true })
  showResult(result)
  return result
}

addEventListener('hashchange', showView)
session.addEventListener('refusal', () => {
  askForToken()
  forgetKeys()
  showView()
})
session.addEventListener('token', () => {
  forgetKeys()
  showView()
})
showView()
forgetKeys()
poll(OVERVIEW_POLL_MS, refreshOverview)
poll(HOT_KEYS_POLL_MS, () => refreshPanel<HotKeyList>('hot-keys', showHotKeys))
poll(SLOW_POLL_MS, () => refreshPanel<SlowReport>('slow', showSlowRequests))
poll(KEYS_POLL_MS, () => keys.refresh(overview === undefined))
showControls()
