/** An application for embedding.ts. It makes requests, and reports its event-loop delay whenever it gets a message. */
import { monitorEventLoopDelay } from 'node:perf_hooks'
import { connect, type NodeOptions, startNode, startNodeInThread } from '../../../store/index.ts'

export type HostKind = 'worker thread' | 'main thread' | 'client only'

export interface HostReport {
  readonly p99Ms: number
  readonly maxMs: number
  readonly rssMiB: number
  readonly errors: number
}

const REQUEST_INTERVAL_MS = 25

process.on('disconnect', () => process.exit())
const kind = process.argv[2] as HostKind
const options = JSON.parse(process.argv[3]!) as NodeOptions
const node = await { 'worker thread': startNodeInThread, 'main thread': startNode, 'client only': undefined }[kind]?.(
  options
)
const db = await (node?.connect() ?? connect(options.seeds!))
await db.waitFor('available')

let [requests, errors] = [0, 0]
setInterval(() => {
  const key = `${kind}/${requests++ % 999}`
  const request = requests % 2 === 0 ? db.put(key, 'value') : db.get(key)
  request.catch(() => errors++)
}, REQUEST_INTERVAL_MS)

const delays = monitorEventLoopDelay({ resolution: 5 })
delays.enable()
process.on('message', () => {
  const rssMiB = Math.round(process.memoryUsage.rss() / 2 ** 20)
  process.send!({ p99Ms: delays.percentile(99) / 1e6, maxMs: delays.max / 1e6, rssMiB, errors } satisfies HostReport)
  delays.reset()
  errors = 0
})
process.send!('started')
