/** Tests the dashboard buttons of `npm start -- --keep`: adding, stopping and restarting nodes, and access control. */
import { request } from 'node:http'
import type { Browser, Page } from 'playwright-core'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { Cluster } from '../../examples/hundred-nodes/cluster.ts'
import type * as Hosting from '../../examples/hundred-nodes/hosts.ts'
import { Journal } from '../../examples/hundred-nodes/journal.ts'
import { parseOptions } from '../../examples/hundred-nodes/options.ts'
import { DashboardProxy } from '../../examples/hundred-nodes/dashboard-proxy.ts'
import { openClient } from '../../examples/hundred-nodes/phases.ts'
import { Play } from '../../examples/hundred-nodes/play.ts'
import { Progress } from '../../examples/hundred-nodes/progress.ts'
import { Traffic } from '../../examples/hundred-nodes/traffic.ts'
import type { Client } from '../../store/index.ts'
import { CHROMIUM, launch } from './browser.ts'

const PATIENCE = { timeout: 60_000 }

/** Child processes cannot run the TypeScript sources, so the nodes come from the build. */
const BUILT = new URL('../../dist/examples/hundred-nodes/hosts.js', import.meta.url).href

describe('the interactive dashboard', () => {
  const abort = new AbortController()
  let printed = ''
  let cluster: Cluster
  let port: DashboardProxy
  let client: Client
  let traffic: Traffic

  beforeAll(async () => {
    const options = parseOptions(['--nodes', '6', '--zones', '3', '--join', '0', '--crash', '0', '--partitions', '16'])!
    const progress = new Progress({
      write: text => {
        printed += text
      }
    })
    const { Hosts } = (await import(BUILT)) as typeof Hosting
    const hosts = new Hosts(() => {}, { processes: 2, verbose: false })
    cluster = await Cluster.prepare({ hosts, signal: abort.signal }, options)
    await (await cluster.prepareToGrow(options.nodes))()
    const context = { cluster, options, progress, journal: new Journal(), signal: abort.signal }
    client = await openClient(context)
    traffic = new Traffic({ ...context, client }, 'play', { probers: 2, writers: 0, readers: 2, pauseMs: 50 })
    await traffic.start()
    const play = new Play({ cluster, progress }, 2)
    play.begin(traffic)
    port = await DashboardProxy.open(cluster, play)
  })

  afterAll(async () => {
    abort.abort()
    await client.close()
    await traffic.stop()
    await port.close()
    await cluster.close()
  })

  /** Presses the "add" button and returns the HTTP status. */
  const press = (headers: Record<string, string>, method = 'POST'): Promise<number> =>
    new Promise((resolve, reject) => {
      request(`${port.url}controls/add`, { method, headers }, answer => {
        resolve(answer.resume().statusCode!)
      })
        .on('error', reject)
        .end()
    })

  test.each([
    ['a form, which cannot send custom headers', {}],
    ['another origin', { 'coterie-write': '1', origin: 'http://other.example' }],
    ['an opaque origin', { 'coterie-write': '1', origin: 'null' }],
    ['a rebound host name', { 'coterie-write': '1', host: 'other.example' }]
  ])('rejects a request from %s', async (_who, headers) => {
    expect(await press(headers)).toBe(403)
    expect(cluster.live).toHaveLength(6)
  })

  test('does not proxy writes', async () => {
    const answer = await fetch(`${port.url}kv/key`, { method: 'PUT', headers: { 'coterie-write': '1' }, body: 'value' })
    expect(answer.status).toBe(405)
  })

  describe.skipIf(CHROMIUM === undefined)('in a browser', () => {
    let browser: Browser
    let page: Page

    beforeAll(async () => {
      browser = await launch()
      page = await browser.newPage()
      await page.goto(port.url)
    })
    afterAll(async () => {
      await browser.close()
    })

    test('adds nodes on a click', async () => {
      await page.click('#controls button')
      await page.locator('#controls').getByText('2 nodes joined.').waitFor(PATIENCE)
      expect(cluster.live).toHaveLength(8)
      expect(cluster.racks).toEqual(['rack-1', 'rack-2', 'rack-3', 'rack-4'])
    })

    test('stops and restarts a rack with keyboard shortcuts while traffic continues', async () => {
      await page.keyboard.press('s')
      await page.getByText(/Stopped rack-1\. The other 6 nodes agreed on its removal/).waitFor(PATIENCE)
      await page.keyboard.press('r')
      await page.locator('#controls').getByText('2 nodes rejoined with their data.').waitFor(PATIENCE)
      await page.waitForSelector('.health.healthy', PATIENCE)
      await page.getByText('8 members').first().waitFor(PATIENCE)
      expect(cluster.stopped).toEqual([])
      expect(printed).toMatch(/rejoined with their data/)
      expect(traffic.violations).toBe(0)
    })
  })
})
