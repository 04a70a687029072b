/**
 * A service with state in memory: counters, each owned by one process at a time.
 *
 * The service to copy is counters.ts. This program runs it in several processes and keeps incrementing while one
 * process joins, one hangs, one leaves and one is killed. At the end, no acknowledged increment is missing.
 *
 * Run it: npm run example -- counters
 */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import type { Reply, Request } from './node-process.ts'
import { Workspace } from '../base/workspace.ts'

const PARTITIONS = 64
const KEYS = 20
/** Delay between increments, which leaves some CPU for the nodes. */
const DELAY_MS = 5
/** Timeout for each step. */
const DEADLINE_MS = 60_000

const workspace = new Workspace('counters')
// Use this file's own extension: .js in the build, .ts when run from source.
const program = fileURLToPath(new URL(`./node-process${import.meta.url.slice(-3)}`, import.meta.url))

class NodeProcess {
  readonly name: string
  readonly child: ChildProcess
  readonly #waiting = new Map<number, (reply: Reply) => void>()
  #requests = 0

  constructor(name: string, seeds: readonly string[]) {
    this.name = name
    this.child = workspace.addProcess(fork(program, [join(workspace.directory, name), ...seeds]))
    this.child.on('message', reply => {
      this.#waiting.get((reply as Reply).id)?.(reply as Reply)
      this.#waiting.delete((reply as Reply).id)
    })
    this.child.on('exit', () => {
      for (const [id, settle] of this.#waiting) settle({ id, error: `${name} has exited`, definite: false })
    })
  }

  /** Resolves with the node's address when it has joined. */
  async started(): Promise<string> {
    const { address, error } = await new Promise<Reply>(resolve => {
      this.#waiting.set(0, resolve)
    })
    if (address === undefined) throw new Error(error)
    return address
  }

  async request(request: Omit<Request, 'id'> = {}): Promise<Reply> {
    const id = ++this.#requests
    return await new Promise(resolve => {
      this.#waiting.set(id, resolve)
      this.child.send({ id, ...request }, error => {
        if (error !== null) resolve({ id, error: error.message, definite: false })
      })
    })
  }

  get hasRequests(): boolean {
    return this.#waiting.size > 0
  }

  /** Leaving is requested with a message, because Windows cannot deliver SIGTERM gracefully. */
  async end(how: 'leave' | 'SIGKILL'): Promise<void> {
    if (this.child.exitCode !== null || this.child.signalCode !== null) return
    if (how === 'leave') this.child.send(how)
    else this.child.kill(how)
    await once(this.child, 'exit')
  }
}

const nodes: NodeProcess[] = []
/** The nodes that currently receive requests. */
let targets: readonly NodeProcess[] = []
let [acknowledged, unknown] = [0, 0]
let counting = true

async function count(): Promise<void> {
  for (let number = 0; counting; number++) {
    const { error, definite } = await targets[number % targets.length]!.request({ key: `key ${number % KEYS}`, add: 1 })
    if (error === undefined) acknowledged++
    else if (definite !== true) unknown++
    await delay(DELAY_MS)
  }
}

/** Waits until the partitions are evenly owned and increments succeed, then prints how many each process owns. */
async function waitAndReport(title: string): Promise<void> {
  for (const endMs = performance.now() + DEADLINE_MS; ;) {
    const owned = await Promise.all(targets.map(async node => (await node.request()).owned ?? 0))
    const before = acknowledged
    await delay(200)
    if (
      owned.reduce((sum, number) => sum + number, 0) === PARTITIONS &&
      Math.max(...owned) - Math.min(...owned) <= 1 &&
      acknowledged > before
    ) {
      console.log(
        `${title}: ${targets.map(({ name }, index) => `${name} owns ${owned[index]}`).join(', ')}; ${acknowledged} increments so far`
      )
      return
    }
    if (performance.now() > endMs)
      throw new Error(`${title}: not every partition has an owner after ${DEADLINE_MS} ms: ${owned.join()}`)
  }
}

async function main(): Promise<void> {
  const a = new NodeProcess('a', [])
  nodes.push(a)
  const seeds = [await a.started()]
  const [b, c] = ['b', 'c'].map(name => new NodeProcess(name, seeds)) as [NodeProcess, NodeProcess]
  nodes.push(b, c)
  await Promise.all([b.started(), c.started()])
  targets = [a, b, c]
  const counters = Promise.all([count(), count(), count()])
  await waitAndReport('three processes')

  const d = new NodeProcess('d', seeds)
  nodes.push(d)
  await d.started()
  targets = [a, b, c, d]
  await waitAndReport('d has joined')

  if (process.platform === 'win32') {
    console.log('skipping the hang: Windows has no SIGSTOP')
  } else {
    targets = [a, c, d]
    // A request to a stopped process would block its loop until the process resumes.
    while (b.hasRequests) await delay(DELAY_MS)
    b.child.kill('SIGSTOP')
    await waitAndReport('b hangs')
    b.child.kill('SIGCONT')
    targets = [a, b, c, d]
    await waitAndReport('b has resumed')
  }

  targets = [a, b, c]
  await d.end('leave')
  await waitAndReport('d has left')

  targets = [a, b]
  await c.end('SIGKILL')
  await waitAndReport('c was killed')

  counting = false
  await counters
  const totals = await Promise.all(
    Array.from({ length: KEYS }, async (_, number) => (await a.request({ key: `key ${number}` })).count!)
  )
  const total = totals.reduce((sum, one) => sum + one, 0)
  const isRight = total >= acknowledged && total <= acknowledged + unknown
  console.log(
    `\n${acknowledged} increments were acknowledged, and ${unknown} have an unknown outcome. The counters total ${total}: ${isRight ? 'none was lost' : 'WRONG'}`
  )
  if (!isRight) process.exitCode = 1
}

await workspace.run(() => main().finally(() => (counting = false)))
