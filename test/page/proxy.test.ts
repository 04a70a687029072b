/** Uses a node from a real browser, both cross-origin and through nginx with the configuration from the manual. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Browser, Page } from 'playwright-core'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { silentLog } from '../../membership/environment/system.ts'
import { type CoterieNode, startNode } from '../../store/launch/start.ts'
import { findProgram } from '../programs.ts'
import { CHROMIUM, launch } from './browser.ts'

const NGINX = findProgram('nginx')

async function blankSite(): Promise<{ server: Server; port: number }> {
  const server = createServer((_request, response) => {
    response.writeHead(200, { 'content-type': 'text/html' }).end('<title>app</title>')
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return { server, port: (server.address() as AddressInfo).port }
}

/** Runs in the page: watches a prefix, writes a key conditionally, and reads it back. */
const useKeys = (page: Page, base: string, key: string): Promise<unknown> =>
  page.evaluate(`(async (base, key) => {
  const source = new EventSource(base + 'changes?prefix=' + key)
  await new Promise((resolve, reject) => { source.onopen = resolve; source.onerror = () => reject(new Error('refused')) })
  const event = new Promise(resolve => { source.onmessage = resolve })
  const put = await fetch(base + 'kv/' + key, { method: 'PUT', headers: { 'coterie-write': '1', 'if-none-match': '*' }, body: 'value' })
  const got = await fetch(base + 'kv/' + key)
  const change = JSON.parse((await event).data)
  source.close()
  return [put.status, await got.text(), change.key, got.headers.get('etag') === '"' + change.version + '"']
})(${JSON.stringify(base)}, ${JSON.stringify(key)})`)

describe.skipIf(CHROMIUM === undefined)('a browser', () => {
  let directory: string
  let site: Awaited<ReturnType<typeof blankSite>>
  let node: CoterieNode
  let browser: Browser
  let page: Page
  let nginx: ChildProcess | undefined

  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), 'coterie-proxy-'))
    site = await blankSite()
    const allowedOrigins = [`http://localhost:${site.port}`, 'http://listed.test']
    node = await startNode(
      { directory: join(directory, 'data'), found: true, partitions: 4, replicas: 1, allowedOrigins },
      { log: silentLog }
    )
    // These host names are not secure contexts, so requests from them have no Sec-Fetch headers.
    browser = await launch('--no-proxy-server', '--host-resolver-rules=MAP *.test 127.0.0.1')
    page = await browser.newPage()
  })

  afterAll(async () => {
    await browser.close()
    if (nginx?.kill() === true) await once(nginx, 'exit')
    site.server.close()
    await node.close()
    await rm(directory, { recursive: true })
  })

  test('reads, writes and watches keys from an allowed origin only', async () => {
    await page.goto(`http://localhost:${site.port}/`)
    expect(await useKeys(page, `http://${node.address}/`, 'cors')).toEqual([204, 'value', 'cors', true])
    await page.goto(`http://other.test:${site.port}/`)
    await expect(useKeys(page, `http://${node.address}/`, 'foreign')).rejects.toThrow('refused')
  })

  test.skipIf(NGINX === undefined)('loads the dashboard and uses keys through nginx, under a path prefix', async () => {
    const manual = await readFile(new URL('../../store/docs/reference/http.md', import.meta.url), 'utf8')
    const location = /```nginx\n([^`]+)```/.exec(manual)![1]!.replace('127.0.0.1:7000', node.address)
    const { server, port } = await blankSite()
    await once(server.close(), 'close')
    await writeFile(
      join(directory, 'nginx.conf'),
      `
      daemon off; master_process off; pid nginx.pid; events {}
      http {
        access_log off;
        ${['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(name => `${name}_temp_path ${name};`).join(' ')}
        server {
          listen 127.0.0.1:${port};
          ${location}
          location /forwarded/ { proxy_pass http://${node.address}/; proxy_set_header Host $host; }
        }
      }`
    )
    nginx = spawn(NGINX!, ['-p', directory, '-c', 'nginx.conf', '-e', 'stderr'], {
      stdio: ['ignore', 'ignore', 'inherit']
    })
    await expect.poll(async () => (await fetch(`http://127.0.0.1:${port}/coterie/healthz`)).status).toBe(200)
    for (const url of [
      `http://listed.test:${port}/forwarded/`,
      `http://proxy.test:${port}/coterie`,
      `http://127.0.0.1:${port}/coterie/`
    ]) {
      await page.goto(url)
      await page.waitForSelector('.health.healthy', { timeout: 60_000 })
      expect(await page.evaluate('getComputedStyle(document.querySelector("main")).display'), url).toBe('grid')
    }
    expect(await useKeys(page, '', 'a//b')).toEqual([204, 'value', 'a//b', true])
    expect((await page.goto(`http://unlisted.test:${port}/forwarded/`))!.status()).toBe(403)
  })
})
