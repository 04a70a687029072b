/** Tests the dashboard's panel of indexes in a real browser, on a node whose index is slow and then fails. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { silentLog } from '../../membership/index.ts'
import { type IndexDefinition, startNode } from '../../store/index.ts'
import { CHROMIUM, launch } from './browser.ts'

test.skipIf(CHROMIUM === undefined)('shows the progress of a build, rejected keys, and an error as text', async () => {
  let finishBuild = (): void => {}
  const held = new Promise<void>(resolve => (finishBuild = resolve))
  let calls = 0
  const search: IndexDefinition = {
    prefix: '',
    parse: value => JSON.parse(value.toString()),
    open: () => ({
      apply(updates) {
        if (updates.some(({ changes }) => changes.some(({ value }) => value === 'poison')))
          throw new Error('<img src=x>')
        return calls++ === 0 && held
      },
      drop() {},
      query() {}
    })
  }
  const directory = await mkdtemp(join(tmpdir(), 'coterie-page-'))
  onTestFinished(() => rm(directory, { recursive: true }))
  const node = await startNode(
    { directory, dev: true, http: true, partitions: 16 },
    { indexes: { search }, log: silentLog }
  )
  onTestFinished(() => node.close())
  const db = await node.connect()
  onTestFinished(() => db.close())
  const browser = await launch()
  onTestFinished(() => browser.close())
  const page = await browser.newPage()
  await page.goto(`http://${node.address}/`)
  const shows = (selector: string) => expect.poll(async () => (await page.innerText(selector)).replace(/\s+/g, ' '))

  await shows('#indexes tbody').toMatch(/search module v1, 1 node building 0 of 16/)
  finishBuild()
  await db.put('good', '1')
  await db.put('bad', '{')
  await shows('#indexes tbody').toMatch(/current 16 of 16 0 – 1$/)
  await db.put('key', '"poison"')
  await shows('#indexes tbody').toMatch(/failed 15 of 16/)
  await shows('#health').toContain('<img src=x>')
  expect(await page.locator('#indexes .bar').isVisible()).toBe(true)
})
