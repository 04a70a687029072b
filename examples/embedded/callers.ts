/** Plays the callers of the service and their load balancer, which probes each process and never retries. */
import { setTimeout as delay } from 'node:timers/promises'

const REQUEST_INTERVAL_MS = 40
const PROBE_INTERVAL_MS = 250
const PROBE_TIMEOUT_MS = 1000
export const PATHS = Array.from({ length: 100 }, (_, index) => `/visits/page-${index}`)

export interface Outcome {
  /** Undefined if no process was ready. */
  readonly port: number | undefined
  readonly ms: number
  readonly failure: string | undefined
}

/** Returns the reason if the request fails. */
async function send(port: number, path: string, init: RequestInit): Promise<string | undefined> {
  try {
    const response = await fetch(`http://127.0.0.1:${port}${path}`, init)
    await response.arrayBuffer()
    return response.ok ? undefined : `status ${response.status}`
  } catch (error) {
    return (error as { cause?: { code?: string } }).cause?.code ?? String(error)
  }
}

export const isReady = async (port: number): Promise<boolean> =>
  (await send(port, '/ready', { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) })) === undefined

async function visit(port: number | undefined, path: string): Promise<Outcome> {
  const startMs = performance.now()
  const failure = port === undefined ? 'no process is ready' : await send(port, path, { method: 'POST' })
  return { port, ms: performance.now() - startMs, failure }
}

/** Sends requests to the ready processes in turn while `work` runs, whether or not earlier requests have returned. */
export async function callDuring(ports: readonly number[], work: () => Promise<void>): Promise<Outcome[]> {
  const ready = new Set(ports)
  const outcomes: Promise<Outcome>[] = []
  const done = new AbortController()
  const probes = ports.map(async port => {
    while (!done.signal.aborted) {
      if (await isReady(port)) ready.add(port)
      else ready.delete(port)
      await delay(PROBE_INTERVAL_MS)
    }
  })
  const timer = setInterval(() => {
    outcomes.push(visit([...ready][outcomes.length % ready.size], PATHS[outcomes.length % PATHS.length]!))
  }, REQUEST_INTERVAL_MS)
  try {
    await work()
  } finally {
    clearInterval(timer)
    done.abort()
    await Promise.all(probes)
  }
  return await Promise.all(outcomes)
}

export function summarize(outcomes: readonly Outcome[]): string {
  const failures = outcomes.flatMap(({ failure }) => failure ?? [])
  const reasons = failures.length === 0 ? '' : ` (${[...new Set(failures)].join(', ')})`
  const slow = outcomes.filter(({ ms }) => ms > 250).length
  const slowestMs = Math.round(Math.max(0, ...outcomes.map(({ ms }) => ms)))
  return `${outcomes.length} requests, ${failures.length} failed${reasons}, ${slow} over 250 ms, slowest ${slowestMs} ms`
}
