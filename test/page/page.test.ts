/**
 * Tests the dashboard in a real browser, on a cluster that is healthy, grows and then loses nodes. Also checks that it
 * works by keyboard and on a phone, and makes no third-party requests.
 */
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Browser, Page } from 'playwright-core'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { silentLog } from '../../membership/environment/system.ts'
import type { Overview } from '../../store/http/reports/overview.ts'
import { type Client, connect, createToken } from '../../store/index.ts'
import type { NodeOptions } from '../../store/server/node/setup/options.ts'
import { type CoterieNode, startNode } from '../../store/launch/start.ts'
import { reportService, serviceStatus } from '../unit/store/health/service-reports.ts'
import { CHROMIUM, launch } from './browser.ts'

const PARTITIONS = 64
const PATIENCE = { timeout: 60_000 }
const SIZE = expect.stringMatching(/^[\d.,]+ (B|[KMGT]iB)$/) as string

describe.skipIf(CHROMIUM === undefined)('the dashboard', () => {
  let directory: string
  const nodes: CoterieNode[] = []
  let started = 0
  let db: Client<Buffer | string, Buffer | string>
  let browser: Browser
  let page: Page
  /** The browser's console errors and warnings. */
  const consoleErrors: string[] = []
  const hosts = new Set<string>()

  const start = async (options: Partial<NodeOptions> = { seeds: [nodes[0]!.address] }): Promise<CoterieNode> => {
    const index = started++
    const own = { directory: join(directory, String(index)), zone: `zone ${index}`, partitions: PARTITIONS }
    nodes.push(await startNode({ ...own, ...options }, { log: silentLog }))
    return nodes.at(-1)!
  }
  const text = async (selector: string, on = page): Promise<string> =>
    (await on.textContent(selector))!.replace(/\s+/g, ' ').trim()
  const texts = async (selector: string, on = page): Promise<string[]> =>
    (await on.locator(selector).allTextContents()).map(cell => cell.trim())
  const shows = (selector: string, on = page): ReturnType<typeof expect.poll<string>> =>
    expect.poll(() => text(selector, on), PATIENCE)
  const overviewAt = async ({ address }: CoterieNode): Promise<Overview> =>
    (await (await fetch(`http://${address}/overview`)).json()) as Overview
  /** Changes the overviews that the page receives, until `restore`. */
  const alter = async (change: (overview: Overview) => object): Promise<void> => {
    const json = change(await overviewAt(nodes[0]!))
    await page.route('**/overview', route => route.fulfill({ json }))
  }
  const restore = (): Promise<void> => page.unroute('**/overview')
  const search = async (prefix: string, on = page): Promise<void> => {
    await on.fill('#key-list input', prefix)
    await on.keyboard.press('Enter')
  }

  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), 'coterie-page-'))
    await start({ found: true })
    for (const _more of [1, 2]) await start()
    const encodings = { keyEncoding: 'buffer', valueEncoding: 'buffer' } as const
    db = await connect<Buffer | string, Buffer | string>([nodes[0]!.address], { ...encodings, log: silentLog })
    browser = await launch()
    page = await browser.newPage({ viewport: { width: 1200, height: 800 } })
    page.on('console', message => {
      if (message.type() === 'error' || message.type() === 'warning') consoleErrors.push(message.text())
    })
    page.on('pageerror', error => {
      consoleErrors.push(String(error))
    })
    page.on('request', request => {
      hosts.add(new URL(request.url()).host)
    })
    await page.goto(`http://${nodes[0]!.address}/`)
  })

  afterAll(async () => {
    await browser.close()
    await db.close()
    await Promise.all(nodes.map(node => node.close()))
    await rm(directory, { recursive: true })
  })

  test('shows that the cluster is healthy, and lists its members without scrolling', async () => {
    // Wait for the later nodes to receive their replicas.
    await shows('.health h1').toBe(`healthy, 3 of 3 nodes, ${PARTITIONS} partitions on 3 replicas`)
    await shows('.health .tolerance').toMatch(/^Fault tolerance: any 1 node/)
    expect(await page.locator('#members tbody tr').count()).toBe(3)
    const { y, height } = (await page.locator('#members').boundingBox())!
    expect(y + height).toBeLessThan(800)
  })

  test('shows the role, version, uptime, data and disk space of each member', async () => {
    const heads = await texts('#members thead th')
    const firstRow = async (): Promise<object> =>
      Object.fromEntries((await texts('#members tbody tr:first-child > *')).map((cell, at) => [heads[at]!, cell]))
    await expect.poll(firstRow, PATIENCE).toMatchObject({
      node: `${nodes[0]!.address} zone 0`,
      state: 'ready',
      role: 'voter',
      version: nodes[0]!.status().version,
      uptime: expect.stringMatching(/^[\d.]+ (s|min)$/) as string,
      replicas: String(PARTITIONS),
      data: SIZE,
      'disk free': SIZE
    })
    await page.click('#members tr.node')
    await shows('#members tr.details').toMatch(new RegExp(`store ID${nodes[0]!.storeId}.*disk used[\\d.]+ `))
    expect(await text('#ring-text')).toMatch(/ leads \d+ partitions and holds 64 replicas\.$/)
    await page.click('#members tr.node')
    await page.mouse.move(0, 0)
  })

  test("shows a partition's replicas when it is selected with the arrow keys", async () => {
    await page.focus('#ring')
    await page.keyboard.press('ArrowRight')
    await page.keyboard.press('ArrowRight')
    expect(await text('#ring-text')).toMatch(
      /^Partition 1: led by 127\.0\.0\.1:\d+, followers 127\.0\.0\.1:\d+ and 127\.0\.0\.1:\d+\.$/
    )
    await page.keyboard.press('Escape')
    await shows('#ring-text').toBe(`${PARTITIONS} partitions, each with a leader.`)
  })

  test('shows small rates with a decimal, sorts by them, and sums them in the summary', async () => {
    await alter(overview => ({
      ...overview,
      nodes: overview.nodes.map((node, index) => ({
        ...node,
        status: { ...node.status, load: { ...node.status!.load, requestsPerSecond: 0.4 * (index + 1), p99Ms: index } }
      }))
    }))
    await shows('#summary').toMatch(/2\.4 requests\/s.*p992\.0 ms/)
    await page.getByRole('button', { name: 'req/s' }).click()
    expect(await texts('#members td[data-label="req/s"]')).toEqual(['1.2', '0.8', '0.4'])
    for (const _click of [1, 2]) await page.getByRole('button', { name: 'req/s' }).click()
    await restore()
  })

  test('lists slow requests, whose keys stay text', async () => {
    const request = { node: 'a:1', agoMs: 8000, ms: 1412, kind: 'write', partition: 3, waitedFor: 'lock' }
    const requests = [
      { ...request, key: '<img src=x>\u202e' },
      { ...request, key: '/wA=', keyEncoding: 'base64' }
    ]
    await page.route('**/slow', route => route.fulfill({ json: { requests, unreachable: ['b:1'], olderNodes: [] } }))
    await shows('#slow').toContain('No response from b:1.')
    expect(await texts('#slow tbody tr:first-child td:not(.key)')).toEqual([
      '8 s ago',
      '1,412 ms',
      'lock',
      'write in 3',
      '',
      'a:1'
    ])
    expect(await texts('#slow td.key')).toEqual(['<img src=x>\\xe2\\x80\\xae', '\\xff\\x00'])
    await page.unroute('**/slow')
  })

  test('lists the hottest key and its partition, and opens the key in the browser', async () => {
    await Promise.all(Array.from({ length: 20 }, () => db.put('hot', '{"id":12345678901234567890,"tags":[]}')))
    const version = await db.putEntry('hot', '{"id":12345678901234567890,"tags":[]}', { ttlMs: 3 * 3_600_000 })
    await page.click('#hot-keys button:text-is("hot")', PATIENCE)
    await shows('#value dl').toMatch(new RegExp(`^version${version}TTL3 hsize37 Bpartition\\d+`))
    expect(await page.textContent('#value pre')).toBe('{\n  "id": 12345678901234567890,\n  "tags": []\n}')
    expect(await texts('#key-list tbody td')).toEqual(['hot', String(version), '3 h'])
    expect(await text('#hot-partitions .partition')).toBe((await texts('#value dd'))[3])
    await page.getByRole('button', { name: 'Hex' }).click()
    expect(await text('#value pre')).toMatch(/^000000 7b 22 69 64 /)
  })

  test('pages through the keys of a prefix', async () => {
    const keys = Array.from({ length: 53 }, (_, index) => `page/${100 + index}`)
    await db.batch(keys.map(key => ({ type: 'put', key, value: '' })))
    const listed = (): ReturnType<typeof expect.poll<string[]>> => expect.poll(() => texts('#key-list .name'), PATIENCE)
    await search('page/')
    await listed().toEqual(keys.slice(0, 50))
    await page.getByRole('button', { name: 'Next' }).press('Enter')
    await listed().toEqual(keys.slice(50))
    expect(await text(':focus')).toBe('Next')
    expect(await page.getByRole('button', { name: 'Next' }).isDisabled()).toBe(true)
    await page.getByRole('button', { name: 'Previous' }).click()
    await listed().toEqual(keys.slice(0, 50))
  })

  test('reaches a key and its value with a few keystrokes, and keeps the focus on Reload', async () => {
    await page.focus('#key-list .primary')
    for (const key of ['Tab', 'End', 'ArrowUp', 'Enter']) await page.keyboard.press(key)
    await shows('#value').toMatch(/^page\/148 .*The value is empty/)
    // Previous, Next, Text, Hex and Reload.
    for (let tab = 0; tab < 5; tab++) await page.keyboard.press('Tab')
    await db.put('page/148', 'changed')
    await page.keyboard.press('Enter')
    await shows('#value pre').toBe('changed')
    expect(await text(':focus')).toBe('Reload')
  })

  test('lists the keys again once the node responds', async () => {
    await page.route('**/keys?*', route => route.abort())
    await search('page/15')
    await shows('#key-list').toContain('This node is not responding.')
    await page.unroute('**/keys?*')
    await expect.poll(() => texts('#key-list .name'), PATIENCE).toEqual(['page/150', 'page/151', 'page/152'])
    expect(new Set(consoleErrors.splice(0))).toEqual(new Set([expect.stringContaining('ERR_FAILED')]))
  })

  test('shows HTML as text, binary keys with escapes, and only the start of a large value', async () => {
    const markup = '<img src=x><b>bold</b>'
    const large = Buffer.alloc(2 * 1024 * 1024, 1)
    await db.put(markup, markup)
    await db.put(Buffer.of(0xff, 0, 0x41), large)
    await search('<')
    await page.getByRole('button', { name: markup }).click(PATIENCE)
    await shows('#value pre').toBe(markup)
    expect(await page.locator('#keys-view img, #keys-view b').count()).toBe(0)
    await search('\\xff')
    await page.getByRole('button', { name: '\\xff\\x00A' }).click(PATIENCE)
    await shows('#value').toContain('Showing the first 64 KiB of 2.0 MiB.')
    const downloading = page.waitForEvent('download', PATIENCE)
    await page.getByRole('button', { name: 'Download' }).click()
    expect((await readFile(await (await downloading).path())).equals(large)).toBe(true)
    await page.click('nav a[href="#overview"]')
  })

  test('shows queues only if there are any, with their names as text', async () => {
    expect(await page.isVisible('#queues')).toBe(false)
    const name = `<img src=x onerror=alert(1)>"${'long '.repeat(19)}end`
    await db.queue(name).add('later', { delayMs: 3_600_000 })
    await expect.poll(() => texts('#queues td'), PATIENCE).toEqual([name, '0', '1', '0', '0', '–'])
    expect([await page.isVisible('#queues'), await page.locator('#queues img').count()]).toEqual([true, 0])
    await db.queue(name).schedule('<img src=x>', 'secret', { cron: '0 12 15 6 *' })
    await shows('#schedules tbody').toMatch(/<img src=x> ?0 12 15 6 \* UTC ?\d{4}-06-1\d \d\d:\d\d:00 ?–$/)
    await alter(overview => ({ ...overview, queues: { queues: [{ name: 'emails' }], omitted: 2 } }))
    await shows('#queues').toMatch(/emails ?unavailable Without 2 more queues\./)
    await restore()
  })

  test('shows services only if there are any, and their errors as text', async () => {
    expect(await page.isVisible('#services')).toBe(false)
    const error = '<img src=x onerror=alert(1)>'
    const stop = reportService(nodes[1]!, () => serviceStatus({ owned: 13, loading: 2, failing: 1, error }))
    await expect.poll(() => texts('#services td.n'), PATIENCE).toEqual(['13 of 16', '2', '1', '0'])
    expect(await text('#health')).toContain(`cannot acquire 1 of 16 partitions on ${nodes[1]!.address}: "${error}"`)
    expect(await page.locator('#health img').count()).toBe(0)
    stop()
    await expect.poll(() => page.isVisible('#services'), PATIENCE).toBe(false)
  })

  test('previews what a change would move, and drops the preview when the form is edited', async () => {
    await page.fill('#what-if input', '3')
    await page.click('#what-if button')
    await shows('#what-if form + div').toMatch(
      /^If 3 nodes join after epoch \d+: \d+ replicas would move.* at least 3 live replicas\. Fault tolerance afterwards: any 1 node, or any one zone, can fail; all nodes share one machine\.$/
    )
    await page.fill('#what-if input', '1')
    expect(await text('#what-if form + div')).toBe('')
    await page.click('#what-if button')
    await shows('#what-if form + div').toContain('replicas would move')
  })

  test('shows one rebalance for a view change, who reported the joining node, and a new preview', async () => {
    const joiner = await start()
    await shows('#rebalance').toContain(`: ${joiner.address} joined. Rebalance complete.`)
    expect(await text('#rebalance')).toMatch(/replicas to move(\d+)the minimum ?done\1 .*moved twice0/)
    await shows('#what-if form + div').toMatch(
      new RegExp(`^If 1 node joins after epoch ${joiner.status().epoch}: \\d+ replicas`)
    )
    await page.click('.changes summary')
    expect(await text('.changes details')).toMatch(
      /votes?, decided in one round.*\(join\): \d+ reports? \(\d+ needed\) from 127/
    )
  })

  test('keeps the result of a rebalance that was paused, and shows that an announcement holds the next', async () => {
    const [first, last] = [nodes[0]!, nodes[3]!]
    await first.configure({ kind: 'pauseRebalance' })
    await shows('#summary').toContain('RebalancePaused')
    await last.update({ weight: 2 })
    const complete = new RegExp(`Epoch ${last.status().epoch}: .*Rebalance complete\\..*to move(\\d+).*done\\1 `)
    await shows('#rebalance').toContain(`${last.address} changed weight. An operator has paused rebalancing.`)
    await first.configure({ kind: 'resumeRebalance' })
    await shows('#rebalance').toMatch(complete)

    await first.configure({ kind: 'announce', nodes: 5, timeoutMs: 600_000 })
    await shows('#rebalance').toContain('Rebalance complete. Waiting for the rest of an announced change.')
    expect(await text('#summary')).toContain('RebalanceAnnounced')
    await first.configure({ kind: 'endAnnouncement' })
    await shows('#rebalance').not.toContain('announced')
    expect(await text('#rebalance')).toMatch(complete)
    await last.update({ weight: 1 })
    await shows('#rebalance').toMatch(new RegExp(`Epoch ${last.status().epoch}: .*Rebalance complete`))
  })

  test('shows the same number of moving partitions in every panel, and draws their moves', async () => {
    await alter(overview => {
      const targets = [0, 1].map(partition => {
        const members = overview.holders[partition]!
        return [...members.slice(1), [0, 1, 2, 3].find(node => !members.includes(node))]
      })
      const rebalance = { ...overview.rebalance, bytesPerSecondMax: 2 ** 18 }
      return { ...overview, activity: 'moving', moving: [0, 1], targets, rebalance }
    })
    for (const panel of ['#summary', '#rebalance', '#ring-text']) await shows(panel).toContain('2 partitions moving')
    expect(await text('#rebalance')).toMatch(/rate limit\s*256 KiB\/s/)
    expect(await text('#rebalance')).not.toContain('complete')
    expect(await page.locator('#ring .flow').count()).toBeGreaterThan(0)
    await restore()
  })

  test('shows a rebalance of 100 nodes without scrolling, and lists every node on a phone', async () => {
    await alter(overview => ({
      ...overview,
      nodes: Array.from({ length: 100 }, (_, index) => ({ ...overview.nodes[0], storeId: `store ${index}` })),
      health: {
        ...overview.health,
        findings: Array.from({ length: 20 }, (_, index) => ({
          kind: 'draining',
          severity: 'note',
          nodes: [],
          message: `node ${index} is draining`
        }))
      },
      activity: 'building',
      rebalance: { ...overview.rebalance, done: 1, leftMs: 5000 }
    }))
    await shows('#members h2').toBe('Nodes 100 members')
    const bottomOf = (selector: string): Promise<number> =>
      page.evaluate(`document.querySelector('${selector}').getBoundingClientRect().bottom + scrollY`)
    const original = page.viewportSize()!
    for (const width of [1366, 1024, 375]) {
      await page.setViewportSize({ width, height: 600 })
      expect(await bottomOf('#rebalance')).toBeLessThan(600)
    }
    expect(await bottomOf('#members tr.node:last-child')).toBeLessThanOrEqual(await bottomOf('#members'))
    await page.press('#health summary', 'Enter')
    expect(await page.locator('#health li:visible').count()).toBe(20)
    await page.setViewportSize(original)
    await restore()
    await shows('#members h2').toBe('Nodes 4 members')
  })

  test('reports an unresponsive node, and recovers when it responds again', async () => {
    const { address } = nodes[0]!
    await page.route('**/overview', () => {})
    await page.getByText('This node is not responding.').waitFor(PATIENCE)
    expect(await page.title()).toBe('unreachable: coterie, 4 nodes')
    await restore()
    await page.route('**/overview', async route => {
      await route.fulfill({ status: 503, contentType: 'text/plain', body: `${address} has no room for more.` })
    })
    await page.getByText(`${address} has no room for more.`).waitFor(PATIENCE)
    await restore()
    await page.waitForSelector('.health.healthy', PATIENCE)
    expect(new Set(consoleErrors.splice(0))).toEqual(new Set([expect.stringContaining('503')]))
  })

  test('keeps working while its node restarts and is not in a cluster', async () => {
    const nothing = { epoch: 0, nodes: [], leaders: [], holders: [], hottest: [], changes: [], rebalance: undefined }
    await alter(overview => ({
      ...overview,
      ...nothing,
      health: { ...overview.health, state: 'waiting', summary: 'waiting for others' }
    }))
    await page.waitForSelector('.health.waiting', PATIENCE)
    expect(await page.isVisible('#overview-view')).toBe(false)
    await restore()
    await page.waitForSelector('#overview-view', PATIENCE)
    await shows('#members h2').toBe('Nodes 4 members')
  })

  test('warns of a node that is unprotected and listens beyond loopback', async () => {
    expect(await page.locator('.health.exposed').count()).toBe(0)
    await alter(overview => ({ ...overview, exposed: [nodes[1]!.address] }))
    await shows('.health.exposed').toContain(`${nodes[1]!.address} is unprotected`)
    await restore()
  })

  test('names a crashed node, gives advice, and shows nothing as moving during the grace period', async () => {
    const { address } = nodes[3]!
    const before = (await overviewAt(nodes[0]!)).traffic
    await nodes.pop()!.kill()
    await shows('#members tr.node').toMatch(new RegExp(`^${address} zone 3 missing For .* not been replaced yet`))
    await shows('#rebalance').toContain('Waiting: a missing node may return.')
    for (const chart of ['#rates', '#times'])
      await page.locator(`${chart} .view-mark[title$="${address} was removed"]`).waitFor({ state: 'attached' })
    await shows('.health.degraded').toContain(address)
    expect(await text('#health .next')).toMatch(/^Next: restart it with its data directory/)
    const { moving, traffic } = await overviewAt(nodes[0]!)
    expect(moving).toEqual([])
    expect(Math.max(...traffic.writes)).toBeGreaterThanOrEqual(Math.max(...before.writes))
  })

  test('previews the outage that a second crash would cause, of a node or of its zone', async () => {
    const { address } = nodes[1]!
    await page.fill('#what-if input', '0')
    await page.selectOption('#what-if [name=remove]', address)
    await page.click('#what-if button')
    await shows('#what-if form + div').toMatch(
      new RegExp(
        `^If ${address} crashes after epoch \\d+: \\d+ of 64 partitions would be unavailable.* at least 1 live replica\\. .* none; `
      )
    )
    const warning = await text('#what-if .problem')
    await page.selectOption('#what-if [name=remove]', [])
    await page.selectOption('#what-if [name=zone]', 'zone 1')
    await page.click('#what-if button')
    await shows('#what-if form + div').toMatch(/^If the zone zone 1 fails /)
    expect(await text('#what-if .problem')).toBe(warning)
  })

  test('shows how long a hold waits for a missing node', async () => {
    await nodes[0]!.configure({ kind: 'holdRepairs', durationMs: 3 * 3600_000 })
    await shows('#members tr.node').toMatch(/zone 3 missing For .* The repair of \d+ partitions starts in 3 h/)
    await shows('#health').toContain('Repairs are held for another 3 h')
    await shows('#summary').toMatch(/^Nodes3 of 41 missing.*Held/)
    await nodes[0]!.configure({ kind: 'resumeRepairs' })
    await shows('#rebalance').toContain('Waiting: a missing node may return.')
  })

  test('shows a replaced node as missing, also on a node that joined after its death', async () => {
    const later = await browser.newPage()
    await later.goto(`http://${(await start()).address}/`)
    await shows('#members tr.node:last-child', later).toMatch(/zone 3 missing For .* have replaced its replicas/)
    await shows('#summary', later).toMatch(/^Nodes4 of 41 missing and replaced/)
    await shows('#rebalance', later).toContain('Rebalance complete.')
    await later.close()
  })

  test('shows the reason behind everything that is marked red, and keeps a finished rebalance', async () => {
    await shows('#rebalance').toContain('Rebalance complete.')
    const finished = await text('#rebalance')
    const [first, second, ...killed] = nodes
    await Promise.all(killed.map(node => node.kill()))
    await page.waitForSelector('.health.unavailable', PATIENCE)
    expect(await text('#rebalance')).toBe(finished)
    // This node has built no overview before, so it cannot remember the counts.
    const { planned, done, superseded } = (await overviewAt(second!)).rebalance!
    expect(done + superseded).toBe(planned)
    nodes.splice(0, Infinity, first!, second!)
    await page.locator('#members').getByText('unreachable', { exact: true }).first().click(PATIENCE)
    await shows('.why').toMatch(/do not respond: 127.* Next: restart them/)
    await page.mouse.move(0, 0)
    const firstLeaderless = async (): Promise<string> => {
      await page.focus('#ring')
      await page.keyboard.press('Escape')
      // The banner above still changes its height. A pointer could end up on the map, whose selection replaces the button.
      await page.press('#ring-text button', 'Enter', PATIENCE)
      return text('#ring-text')
    }
    // Until the elections have ended, the button can select a partition that still has a majority.
    await expect.poll(firstLeaderless, PATIENCE).toMatch(/^Partition \d+: no leader; quorum is lost without 127/)
  })

  test('fits a phone screen, and has contacted only its own node', async () => {
    await page.setViewportSize({ width: 375, height: 700 })
    for (const view of ['keys', 'overview']) {
      await page.click(`nav a[href="#${view}"]`)
      await page.waitForSelector(`#${view}-view`, PATIENCE)
      await expect.poll(() => page.evaluate('document.documentElement.scrollWidth'), PATIENCE).toBeLessThanOrEqual(375)
    }
    expect([...hosts].filter(host => host !== '')).toEqual([nodes[0]!.address])
    expect(consoleErrors).toEqual([])
    await page.close()
  })

  test('asks for a token, keeps it for the tab, and shows what the token may not read', async () => {
    const secret = 'a secret for the tests of the dashboard 0123456789'
    const clusterName = 'production-eu-central-one'
    const node = await start({ found: true, partitions: 4, replicas: 1, secret, clusterName })
    const own = await node.connect()
    await own.put('shop/1', 'value')
    await own.close()
    const tab = await browser.newPage()
    const signIn = async (token: string): Promise<void> => {
      await tab.fill('#sign-in input', token, PATIENCE)
      await tab.keyboard.press('Enter')
    }
    await tab.goto(`http://${node.address}/`)
    await signIn('mistyped')
    await tab.waitForSelector('#sign-in .problem', PATIENCE)
    expect(await tab.getByRole('button', { name: 'Sign out' }).count()).toBe(0)

    await signIn(createToken('watcher', { secret, monitor: true }))
    await tab.waitForSelector('.health.healthy', PATIENCE)
    expect(await tab.evaluate('document.activeElement.id')).toBe('health')
    await tab.reload()
    await tab.waitForSelector('.health.healthy', PATIENCE)
    await shows('#hot-keys', tab).toContain('This token may not read key names.')
    await tab.setViewportSize({ width: 320, height: 700 })
    const signOut = (await tab.getByRole('button', { name: 'Sign out' }).boundingBox())!
    expect(signOut.x + signOut.width).toBeLessThanOrEqual(320)
    expect(await tab.evaluate('document.documentElement.scrollWidth')).toBeLessThanOrEqual(320)
    expect(await tab.evaluate('[localStorage.length, document.cookie]')).toEqual([0, ''])
    expect(await tab.innerText('#top')).toContain(`served by ${node.address}`)

    await tab.getByRole('button', { name: 'Use another token' }).click()
    await tab.getByRole('button', { name: 'Cancel' }).press('Enter')
    expect(await tab.evaluate('document.activeElement.textContent')).toBe('Use another token')
    await tab.keyboard.press('Enter')
    await signIn(createToken('shop', { secret, read: ['shop/'] }))
    await shows('#health', tab).toContain("This token may not read the cluster's status.")
    await tab.click('nav a[href="#keys"]')
    await shows('#key-list', tab).toContain('This token may not read all keys')
    await search('shop/', tab)
    await tab.getByRole('button', { name: 'shop/1' }).click(PATIENCE)
    await shows('#value pre', tab).toBe('value')

    await tab.getByRole('button', { name: 'Sign out' }).click()
    await tab.waitForSelector('#sign-in input', PATIENCE)
    expect(await tab.evaluate('sessionStorage.length')).toBe(0)
    expect(await text('main', tab)).not.toContain('shop/1')

    await signIn(createToken('shop', { secret, read: ['shop/'] }))
    await tab.getByRole('button', { name: 'shop/1' }).click(PATIENCE)
    await shows('#value pre', tab).toBe('value')
    await node.configure({ kind: 'revoke', name: 'shop' })
    await shows('#sign-in', tab).toContain('revoked')
    expect(await text('#keys-view', tab)).not.toContain('shop/1')
  })
})
