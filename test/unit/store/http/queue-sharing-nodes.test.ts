/** Real nodes share one count of the queues. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { silentLog } from '../../../../membership/environment/index.ts'
import { askForQueueCount } from '../../../../store/http/reports/queue-sharing.ts'
import { HttpServer } from '../../../../store/http/server.ts'
import { startNode } from '../../../../store/launch/start.ts'
import { WAIT_TIMEOUT_MS } from '../../../../store/testing/verify/eventually.ts'

test('every node with HTTP shows the figures, and only one is asked for them', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'coterie-queue-sharing-'))
  const start = (name: string, options: object) =>
    startNode({ directory: join(folder, name), partitions: 4, ...options }, { log: silentLog })
  const first = await start('first', { found: true, http: false })
  const others = await Promise.all(['a', 'b'].map(name => start(name, { seeds: [first.address] })))
  onTestFinished(async () => {
    vi.restoreAllMocks()
    await Promise.all([first, ...others].map(node => node.close()))
    rmSync(folder, { recursive: true })
  })
  const db = await first.connect()
  await db.waitFor('healthy', { deadlineMs: WAIT_TIMEOUT_MS })
  await db.queue('émails').add('job')
  // A node that does not count responds with its status, which must not list all its past rebalances.
  expect(await askForQueueCount(db as never, first.address)).toHaveProperty('rebalancesSince')
  await db.close()
  const asked = vi.spyOn(HttpServer.prototype, 'queueCount')
  const scrape = async ({ address }: { address: string }) => await (await fetch(`http://${address}/metrics`)).text()
  for (const node of others) {
    await expect
      .poll(() => scrape(node), { timeout: WAIT_TIMEOUT_MS })
      .toContain('\ncoterie_queue_jobs{queue="émails",state="waiting"} 1\n')
  }
  expect(new Set(asked.mock.contexts).size).toBe(1)
})
