/**
 * libuv's thread pool, which the nodes share with the application and with every thread of the process.
 *
 * Owns: this thread's monitor, and the count of the nodes' requests. Worker threads inherit the count.
 */
import { randomFill } from 'node:crypto'
import { getEnvironmentData, setEnvironmentData } from 'node:worker_threads'
import { createRealClock, type Log } from '../../../../membership/environment/index.ts'
import { PoolMonitor, type PoolCall } from './pool-monitor.ts'

const OWN_REQUESTS = 'coterie.poolRequests'
const DEFAULT_THREADS = 4

const WARNING =
  "writes to the log are waiting for libuv's thread pool, not for the disk. Other work in this process, such as " +
  'password hashing, compression or file access, occupies its threads. Limit that work, or start the process with ' +
  `a larger UV_THREADPOOL_SIZE (the default is ${DEFAULT_THREADS})`

/** Gives later threads a new count. A thread that has crashed never subtracts the requests that it had in flight. */
export function recountInNewThreads(): Int32Array {
  const ownRequests = new Int32Array(new (globalThis.SharedArrayBuffer ?? ArrayBuffer)(4))
  setEnvironmentData(OWN_REQUESTS, ownRequests)
  return ownRequests
}

function createMonitor(): PoolMonitor {
  const ownRequests = (getEnvironmentData(OWN_REQUESTS) as Int32Array | undefined) ?? recountInNewThreads()
  const configured = Number.parseInt(process.env['UV_THREADPOOL_SIZE'] ?? String(DEFAULT_THREADS), 10)
  return new PoolMonitor({
    clock: createRealClock({ unref: true }),
    // A file operation could wait for the disk, or go to io_uring.
    probe: done => randomFill(new Uint8Array(1), done),
    ownRequests,
    // A larger size has no effect if the application has set it after the pool had started.
    threads: configured >= 1 ? Math.min(configured, DEFAULT_THREADS) : 1
  })
}

export const threadPool: PoolMonitor = /* @__PURE__ */ createMonitor()

/** Returns the function with which one node writes its log. It warns once if the pool delays a write. */
export const watchLogWrites = (log: Log): PoolCall => threadPool.watch(() => log.warn({}, WARNING))
