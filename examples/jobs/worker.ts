/**
 * One process of the invoice service: a node, and a worker that announces itself with an ephemeral key.
 *
 * main.ts forks this file with a name and the node's options as its arguments. It reports its address once it has
 * joined, then the ID of each job that it starts, and exits with its parent.
 */
import { connect, type NodeOptions, startNode } from 'coterie'
import { createJsonLog } from 'coterie/membership'
import { setTimeout as delay } from 'node:timers/promises'

export interface Order {
  readonly customer: string
  readonly price: number
}

export interface Invoice {
  readonly worker: string
  readonly attempt: number
}

/** Stands for slow work, such as rendering a PDF. */
const RENDER_MS = 500

const [name, options] = process.argv.slice(2) as [string, string]
process.on('disconnect', () => {
  process.exit()
})
// Hide the warnings about the crashed node, which are expected here.
const node = await startNode(JSON.parse(options) as NodeOptions, { log: createJsonLog({ level: 'error' }) })
process.send!(node.address)
const db = await connect([node.address], { deadlineMs: 60_000 })

// The cluster deletes this key when the process dies. A process that was only paused has to write it again.
const announce = (): Promise<void> => db.put(`online/${name}`, node.address, { ephemeral: true })
db.on('ephemeralLost', () => void announce().catch(console.error))
await announce()

await db.queue<string>('invoices').work(
  async job => {
    process.send!(job.id)
    // This part runs at least once.
    await delay(RENDER_MS)
    // These writes commit together with the job's completion, so the customer is charged exactly once.
    await job.transaction(async tx => {
      const { customer, price } = JSON.parse((await tx.get(`order/${job.value}`))!) as Order
      const charged = Number((await tx.get(`charged/${customer}`)) ?? 0)
      await tx.put(`charged/${customer}`, String(charged + price))
      await tx.put(`invoice/${job.value}`, JSON.stringify({ worker: name, attempt: job.attempt } satisfies Invoice))
    })
  },
  { concurrency: 4 }
)
