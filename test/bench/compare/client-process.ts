/**
 * The client of one checkout, in a process of its own, so that it shares neither a heap nor compiled code with another.
 * The parent calls the methods of `ClientCalls` by message, one at a time. An error ends the process.
 */
import type { Client } from '../../../store/index.ts'
import { loadRecords } from '../large/workloads.ts'
import { type LoopOptions, measure, type Measurement } from '../store/closed-loop.ts'
import { importStore } from './checkout.ts'
import { type Job, type LoopName, WORKLOADS } from './workloads.ts'

let db: Client<string, Uint8Array>
let job: Job
let loaded = 0

const calls = {
  async connect(root: string, addresses: readonly string[], token?: string): Promise<void> {
    db = await (await importStore(root)).connect(addresses, { valueEncoding: 'view', ...(token && { token }) })
  },
  async prepare(name: LoopName): Promise<void> {
    job = await WORKLOADS[name].prepare(db)
  },
  /** Sends `'edge'` when the window begins, and when it ends. */
  run: (options: LoopOptions): Promise<Measurement> =>
    measure(job.operation, { ...options, edge: () => process.send!('edge') }),
  async finish(): Promise<void> {
    await job.finish?.()
  },
  /** Each call loads new keys. */
  load: (records: number): Promise<number> => loadRecords(db, records, (loaded += records) - records)
}

export type ClientCalls = typeof calls

process.on('disconnect', () => process.exit())
process.on('message', ([name, ...args]: [keyof ClientCalls, ...unknown[]]) => {
  void (calls[name] as (...args: unknown[]) => Promise<unknown>)(...args).then(result => process.send!({ result }))
})
