/** Queues, fenced writes and ephemeral keys work in the cluster that users test with. */
import { expect, onTestFinished, test } from 'vitest'
import { startTestCluster } from '../../../../store/testing/index.ts'

test('a job service runs on a test cluster, and closing the cluster ends its worker', async () => {
  const cluster = await startTestCluster({ nodes: 3 })
  onTestFinished(() => cluster.close())
  const { db } = cluster
  const server = await cluster.connect()
  const lock = await server.lock('orders')
  await server.put('online/server', 'yes', { ephemeral: true })
  await server.transaction(tx => tx.enqueue('invoices', 7), { lock })

  const completed = await new Promise<{ working: Promise<unknown> }>(resolve => {
    const working = db
      .queue('invoices')
      .work(async job => {
        await job.transaction(tx => tx.put('invoice', String(job.value)))
        resolve({ working })
      })
      .catch((error: unknown) => error)
  })
  expect(await db.keys().all()).toEqual(['invoice', 'online/server'])
  await server.close()
  expect(await db.iterator().all()).toEqual([['invoice', '7']])

  await db.put('online/db', 'yes', { ephemeral: true })
  await cluster.close()
  expect(await completed.working).toMatchObject({ code: 'STORE_CLOSED' })
})
