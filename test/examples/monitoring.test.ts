/** Checks the alert rules and the Grafana dashboard in examples/deploy against promtool and a real node's metrics. */
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest'
import { parse, stringify } from 'yaml'
import { silentLog } from '../../membership/environment/system.ts'
import { startNode } from '../../store/launch/start.ts'
import { WAIT_TIMEOUT_MS } from '../../store/testing/verify/eventually.ts'
import { findProgram } from '../programs.ts'

const PROMTOOL = findProgram('promtool')
const DEPLOY = fileURLToPath(new URL('../../examples/deploy/', import.meta.url))
const read = (name: string): string => readFileSync(join(DEPLOY, name), 'utf8')

/** A PromQL expression, and the text that refers to the labels of its result. */
interface Query {
  readonly expr: string
  readonly template: string
}

const rules = (
  parse(read('alerts.yaml')) as { groups: { rules: { alert: string; expr: string; annotations: object }[] }[] }
).groups.flatMap(group => group.rules)
const dashboard = JSON.parse(read('grafana-dashboard.json')) as {
  panels: { targets?: { expr: string; legendFormat?: string }[] }[]
  templating: { list: { type: string; query: string }[] }
}
const panelQueries = [
  ...dashboard.panels.flatMap(({ targets = [] }) => targets),
  ...dashboard.templating.list
    .filter(({ type }) => type === 'query')
    .map(({ query }) => ({
      expr: query.replace(/^label_values\((.*), (\w+)\)$/, 'sum by ($2) ($1)'),
      legendFormat: ''
    }))
].map(
  ({ expr, legendFormat = '' }): Query => ({ expr: expr.replaceAll('$__rate_interval', '1m'), template: legendFormat })
)
const ruleQueries = rules.map(({ expr, annotations }): Query => ({ expr, template: JSON.stringify(annotations) }))

const folder = mkdtempSync(join(tmpdir(), 'coterie-monitoring-'))
/** The labels of each series, by metric. Prometheus itself adds `up`, `job` and `instance`. */
const series = new Map<string, Record<string, string>[]>([['up', [{}]]])
const TARGET_LABELS = ['job', 'instance']

const matches = (text: string, pattern: RegExp): string[][] => [...text.matchAll(pattern)].map(match => match.slice(1))

beforeAll(async () => {
  const options = { directory: join(folder, 'data'), found: true, partitions: 4, replicas: 1 }
  const indexes = { search: { prefix: 'docs/', open: () => ({ apply() {}, drop() {}, query() {} }) } }
  const node = await startNode({ ...options, zone: 'a' }, { log: silentLog, indexes })
  // Only a cluster with several zones or machines has a metric for them.
  const other = await startNode(
    { directory: join(folder, 'other'), seeds: [node.address], zone: 'b' },
    { log: silentLog }
  )
  const db = await node.connect()
  await db.queue('emails').add('job')
  await db.createIndex('users', { prefix: 'users/' })
  await db.close()
  let text = ''
  // The first scrape only starts to count the queues.
  await vi.waitUntil(
    async () => (text = await (await fetch(`http://${node.address}/metrics`)).text()).includes('queue="emails"'),
    WAIT_TIMEOUT_MS
  )
  await Promise.all([node.close(), other.close()])
  for (const [name, labels = ''] of matches(text, /^(\w+)(?:\{(.*)\})? /gm))
    series.set(name!, [...(series.get(name!) ?? []), Object.fromEntries(matches(labels, /(\w+)="([^"]*)"/g))])
})

afterAll(() => {
  rmSync(folder, { recursive: true })
})

/** Lists the metrics, labels and label values that a query names and the node does not have. */
function unknownNames({ expr, template }: Query): string[] {
  const unknown: string[] = []
  const labels = new Set(TARGET_LABELS)
  const grouping = /\b(?:by|on) \(([^)]*)\)/g
  // A name that is followed by a parenthesis is a function.
  const selectors = matches(
    expr.replace(grouping, ''),
    /\b(?!(?:and|or|unless)\b)([a-z]\w*)\b(?!\s*\()(?:\{([^}]*)\})?/g
  )
  for (const [name, matchers = ''] of selectors) {
    const all = series.get(name!) ?? []
    if (all.length === 0) unknown.push(name!)
    for (const label of all.flatMap(Object.keys)) labels.add(label)
    for (const [label, values] of matches(matchers, /(\w+)(?:=~|!~|!=|=)"([^"]*)"/g))
      for (const value of TARGET_LABELS.includes(label!) ? [] : values!.split('|'))
        if (!all.some(known => known[label!] === value)) unknown.push(`${name!}{${label!}="${value}"}`)
  }
  const groups = matches(expr, grouping).map(([names]) => names!.split(', '))
  const kept = matches(expr, /\bby \(([^)]*)\)/g).map(([names]) => names!.split(', '))
  const shown = matches(template, /\{\{ ?(?:\$labels\.)?(\w+) ?\}\}/g).flat()
  return [
    ...unknown,
    ...[...groups.flat(), ...shown].filter(label => !labels.has(label)),
    // An aggregation drops the labels that it does not group by.
    ...shown.filter(label => kept.some(group => !group.includes(label)))
  ]
}

test('every metric, label and label value of the alerts and the dashboard exists on a node', () => {
  expect([...ruleQueries, ...panelQueries].flatMap(unknownNames)).toEqual([])
})

test('that check finds a wrong metric, label or label value', () => {
  const expr = 'sum by (zone) (coterie_partitions{state=~"leading|led"}) / rate(coterie_nothing[5m])'
  expect(unknownNames({ expr, template: '{{state}}' })).toEqual([
    'coterie_partitions{state="led"}',
    'coterie_nothing',
    'zone',
    'state'
  ])
})

test('every alert fires in a unit test', () => {
  const tests = read('alerts.test.yaml')
  const names = rules.map(({ alert }) => alert)
  expect(names.filter(name => !tests.includes(`alertname="${name}"`))).toEqual([])
})

describe.skipIf(PROMTOOL === undefined)('promtool', () => {
  const expectSuccess = (...args: string[]): void => {
    const { status, stdout, stderr } = spawnSync(PROMTOOL!, args, { cwd: DEPLOY, encoding: 'utf8' })
    expect(status, stdout + stderr).toBe(0)
  }

  test('accepts the configuration, and passes the unit tests of the alerts', () => {
    // The full check would require the token file to exist.
    expectSuccess('check', 'config', '--syntax-only', 'prometheus.yaml')
    expectSuccess('test', 'rules', 'alerts.test.yaml')
  })

  test('parses every query of the dashboard', () => {
    const recorded = panelQueries.map(({ expr }, index) => ({ record: `panel:${index}`, expr }))
    writeFileSync(join(folder, 'panels.yaml'), stringify({ groups: [{ name: 'panels', rules: recorded }] }))
    expectSuccess('check', 'rules', join(folder, 'panels.yaml'))
  })
})
