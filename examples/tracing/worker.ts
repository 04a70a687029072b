/**
 * The second process of the example: a node, and the workers of two queues.
 *
 * main.ts forks this file with the node's directory as its argument. It reports its address, then each of its spans,
 * and exits with its parent.
 */
import { startNode } from 'coterie'
import { createJsonLog } from 'coterie/membership'
import { traceCoterie } from './opentelemetry.ts'
import { startSdk } from './sdk.ts'

process.on('disconnect', () => {
  process.exit()
})
const node = await startNode({ directory: process.argv[2]!, dev: true }, { log: createJsonLog({ level: 'error' }) })
const db = await node.connect({ deadlineMs: 60_000 })
process.send!(node.address)

startSdk(span => process.send!(span))
traceCoterie()

await Promise.all([
  db.queue<string>('invoices').work(job =>
    job.transaction(async tx => {
      await tx.put(`invoice/${job.value}`, (await tx.get(`order/${job.value}`))!)
    })
  ),
  db.queue<string>('mail').work(
    async job => {
      if (job.attempt === 1) throw new RangeError('the mail server is busy')
      await db.get(`order/${job.value}`)
    },
    // The job's span shows the error.
    { onError: () => {} }
  )
])
