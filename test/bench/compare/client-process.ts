/**
 * The clients of one checkout, in a process that shares neither a heap nor compiled code with another checkout.
 * The parent calls the methods of `ClientCalls` by message, one at a time. An error ends the process.
 */
import { loadRecords } from '../large/workloads.ts'
import { type LoopOptions, measure, type Measurement } from '../store/closed-loop.ts'
import { importStore } from './checkout.ts'
import { type Db, type Inputs, type Job, type LoopName, workloadOf } from './workloads.ts'

let connect: () => Promise<Db>
const clients: Db[] = []
let job: Job
let nextClient: () => Db
let loaded = 0

const calls = {
  async connect(root: string, addresses: readonly string[], token?: string): Promise<void> {
    const store = await importStore(root)
    connect = () => store.connect(addresses, { valueEncoding: 'view', ...(token && { token }) })
    clients.push(await connect())
  },
  async prepare(name: LoopName, inputs: Inputs): Promise<void> {
    while (clients.length < inputs.clients) clients.push(await connect())
    let turn = 0
    nextClient = () => clients[turn++ % inputs.clients]!
    job = await workloadOf(name).prepare(clients[0]!, inputs)
  },
  /** Sends `'edge'` when the window begins, and when it ends. */
  run: (options: LoopOptions): Promise<Measurement> =>
    measure(() => job.operation(nextClient()), { ...options, edge: () => process.send!('edge') }),
  async finish(): Promise<void> {
    await job.finish?.()
  },
  /** Each call loads new keys. */
  load: (records: number): Promise<number> => loadRecords(clients[0]!, records, (loaded += records) - records)
}

export type ClientCalls = typeof calls

process.on('disconnect', () => process.exit())
process.on('message', ([name, ...args]: [keyof ClientCalls, ...unknown[]]) => {
  void (calls[name] as (...args: unknown[]) => Promise<unknown>)(...args).then(result => process.send!({ result }))
})
