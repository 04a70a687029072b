/**
 * Service discovery with membership alone: the member list is the upstream list of nginx (Rapid, ATC '18, §7).
 *
 * The code to copy is balancer.ts. This program starts 25 backends in five processes, sends requests through nginx, and
 * kills one process. Its five backends cause one reload, or two if a member notices late, and no request fails.
 *
 * Run it: npm run example -- nginx. It needs nginx 1.19.5 or later, and does not run on Windows.
 */
import { createWebSocketTransport, Membership, silentLog } from 'coterie/membership'
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { get, type IncomingMessage } from 'node:http'
import { text } from 'node:stream/consumers'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { freePorts } from '../hundred-nodes/ports.ts'
import { Workspace } from '../base/workspace.ts'
import { backendsOf, Balancer } from './balancer.ts'

const MACHINES = 5
const BACKENDS_PER_MACHINE = 5
const BACKENDS = MACHINES * BACKENDS_PER_MACHINE
/** Delay between requests, which leaves some CPU for the members. */
const DELAY_MS = 10
/** Timeout for each step. */
const DEADLINE_MS = 60_000

const workspace = new Workspace('nginx')
// Use this file's own extension: .js in the build, .ts when run from source.
const program = fileURLToPath(new URL(`./machine${import.meta.url.slice(-3)}`, import.meta.url))
const transport = createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 } })
// The load balancer is a member too. It has no tag `http`, so it is not a backend.
const membership = new Membership({ environment: { transport, log: silentLog } }, { clusterName: 'web', found: true })

interface Answer {
  readonly backend: string
  /** The length of the upstream list that nginx used. */
  readonly listed: number
}

/** Uses a new connection, because a reload closes idle ones. */
async function request(port: number): Promise<Answer | Error> {
  try {
    const [response] = (await once(get({ host: '127.0.0.1', port, agent: false }), 'response')) as [IncomingMessage]
    const backend = await text(response)
    if (response.statusCode !== 200) return new Error(`status ${response.statusCode}`)
    return { backend, listed: Number(response.headers['x-backends']) }
  } catch (error) {
    return error as Error
  }
}

/** Sends requests until nginx lists `count` backends and each of them has answered. Returns the requests' outcomes. */
async function requestUntil(port: number, count: number): Promise<(Answer | Error)[]> {
  const outcomes: (Answer | Error)[] = []
  const answered = new Set<string>()
  for (const endMs = performance.now() + DEADLINE_MS; answered.size < count; await delay(DELAY_MS)) {
    const outcome = await request(port)
    outcomes.push(outcome)
    if (!(outcome instanceof Error) && outcome.listed === count) answered.add(outcome.backend)
    if (performance.now() > endMs) throw new Error(`nginx does not serve ${count} backends`, { cause: outcome })
  }
  return outcomes
}

async function main(): Promise<void> {
  await transport.start()
  await membership.start()
  const machines = Array.from({ length: MACHINES }, (_, index) =>
    workspace.addProcess(fork(program, [transport.address!, `machine-${index}`, String(BACKENDS_PER_MACHINE)]))
  )
  const signal = AbortSignal.timeout(DEADLINE_MS)
  while (backendsOf(membership).length < BACKENDS) await once(membership, 'view-change', { signal })

  const [port] = (await freePorts(1)) as [number]
  const balancer = new Balancer(membership, workspace.directory, port)
  const nginx = workspace.addProcess(balancer.start(), 'SIGTERM')
  try {
    await once(nginx, 'spawn')
  } catch (error) {
    console.error(`This example needs nginx, such as Debian's package nginx-light (${(error as Error).message})`)
    process.exitCode = 2
    return
  }
  await requestUntil(port, BACKENDS)
  balancer.follow(nginx)
  console.log(`nginx at http://127.0.0.1:${port}/ serves ${BACKENDS} backends`)

  machines[0]!.kill('SIGKILL')
  console.log(`killed ${BACKENDS_PER_MACHINE} backends`)
  const left = BACKENDS - BACKENDS_PER_MACHINE
  const outcomes = await requestUntil(port, left)
  const failures = outcomes.filter(outcome => outcome instanceof Error)
  console.log(`nginx serves ${left} backends after ${balancer.reloads} reload${balancer.reloads === 1 ? '' : 's'}`)
  console.log(`${failures.length} of ${outcomes.length} requests failed`)
  if (failures.length > 0) throw failures[0]!
}

try {
  await workspace.run(main)
} finally {
  await membership.close()
  await transport.close()
}
