/**
 * Checks that busy, dead and stuck processes are told apart (rule M10), with real processes and default options.
 *
 * The first test is the control for the second: without stand-ins, the same load gets a member removed. Detection times
 * are measured on the observers' local clocks, because wall time on a busy machine says nothing about the detectors.
 * All other waits have long deadlines.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { describe, test, type TestContext } from 'vitest'
import { eventually, WAIT_TIMEOUT_MS, sleep } from '../../../store/testing/verify/eventually.ts'
import type {
  BlockCommand,
  MarkCommand,
  WorkerNodeArguments,
  WorkerNodeEvent,
  WorkerNodeLine
} from '../programs/worker-node.ts'

const PROGRAM = fileURLToPath(new URL('../../../dist/test/process/programs/worker-node.js', import.meta.url))
const NODES = 5
const BLOCKED_MAX_MS = 15_000
/** Detection by silence takes at least four probes, one per second. Anything faster must come from hard evidence. */
const SILENCE_VERDICT_MS = 3500

type View = WorkerNodeEvent & { event: 'view' }
/** An event with its arrival time on the test's wall clock. */
type Timed = WorkerNodeLine & { readonly atMs: number }

/** Owns the process until `kill`. */
class WorkerNode {
  readonly name: string
  readonly events: Timed[] = []
  readonly #child: ChildProcess
  #errors = ''
  #marks = 0

  constructor(options: WorkerNodeArguments) {
    if (!existsSync(PROGRAM)) throw new Error(`${PROGRAM} is missing: run npm run build first`)
    this.name = options.name
    this.#child = spawn(process.execPath, [PROGRAM, JSON.stringify(options)], { stdio: ['pipe', 'pipe', 'pipe'] })
    createInterface({ input: this.#child.stdout! }).on('line', line => {
      this.events.push({ ...(JSON.parse(line) as WorkerNodeLine), atMs: performance.now() })
    })
    this.#child.stderr!.on('data', (data: Buffer) => {
      this.#errors += data.toString()
    })
    // Ignore EPIPE after the process dies. The tests check its events instead.
    this.#child.stdin!.on('error', () => {})
  }

  get views(): View[] {
    return this.events.filter(event => event.event === 'view')
  }

  /** Waits for the first matching event. Rejects on timeout. */
  async waitForEvent(what: Partial<WorkerNodeEvent>): Promise<WorkerNodeLine> {
    const wanted = Object.entries(what)
    const like = (event: Record<string, unknown>): boolean => wanted.every(([name, value]) => event[name] === value)
    let found: WorkerNodeLine | undefined
    await eventually(WAIT_TIMEOUT_MS, () => {
      found = this.events.find(event => like({ ...event }))
      const soFar = this.events.map(event => JSON.stringify(event)).join('\n')
      return Promise.resolve(
        found === undefined
          ? `${this.name} has not told ${JSON.stringify(what)}, but\n${soFar}\n${this.#errors}`
          : undefined
      )
    })
    return found!
  }

  block(command: BlockCommand): void {
    this.#command(command)
  }

  /** Returns the process's local time. */
  async localMs(): Promise<number> {
    const mark = ++this.#marks
    this.#command({ mark })
    return (await this.waitForEvent({ event: 'mark', mark })).localMs
  }

  #command(command: BlockCommand | MarkCommand): void {
    this.#child.stdin!.write(JSON.stringify(command) + '\n')
  }

  /** Returns the event in which this node saw `name` removed. */
  sawRemoval(name: string): Timed | undefined {
    return this.events.find(event => event.event === 'view' && event.removed.includes(name))
  }

  async kill(): Promise<void> {
    if (this.#child.exitCode !== null || this.#child.signalCode !== null) return
    const closed = new Promise(resolve => {
      this.#child.once('close', resolve)
    })
    this.#child.kill('SIGKILL')
    await closed
  }
}

/** Forms a cluster whose processes are killed when the test ends. */
async function formCluster(context: TestContext, standIn: boolean): Promise<WorkerNode[]> {
  const nodes: WorkerNode[] = []
  context.onTestFinished(async () => {
    await Promise.all(nodes.map(node => node.kill()))
  })
  const launch = (seed?: string): void => {
    nodes.push(
      new WorkerNode({ name: `n${nodes.length}`, expect: NODES, standIn, ...(seed === undefined ? {} : { seed }) })
    )
  }
  launch()
  const listening = await nodes[0]!.waitForEvent({ event: 'listening' })
  while (nodes.length < NODES) launch((listening as WorkerNodeLine & { event: 'listening' }).address)
  await eventually(WAIT_TIMEOUT_MS, () =>
    Promise.resolve(
      nodes.every(node => node.views.at(-1)?.names.length === NODES) ? undefined : 'the cluster has not formed'
    )
  )
  return nodes
}

/** Returns each node's local time. */
async function clocks(nodes: readonly WorkerNode[]): Promise<number[]> {
  return await Promise.all(nodes.map(node => node.localMs()))
}

/**
 * Waits until all witnesses have seen the removal.
 * @returns the wall time at which the first one saw it, and the shortest local time that any of them took since
 * `sinceMs`
 */
async function removal(
  name: string,
  witnesses: readonly WorkerNode[],
  sinceMs: readonly number[]
): Promise<{ atMs: number; tookMs: number }> {
  await eventually(WAIT_TIMEOUT_MS, () => {
    const missing = witnesses.filter(node => node.sawRemoval(name) === undefined)
    return Promise.resolve(
      missing.length === 0 ? undefined : `${missing.map(node => node.name).join()} did not see the removal of ${name}`
    )
  })
  const seen = witnesses.map(node => node.sawRemoval(name)!)
  return {
    atMs: Math.min(...seen.map(({ atMs }) => atMs)),
    tookMs: Math.min(...seen.map(({ localMs }, index) => localMs - sinceMs[index]!))
  }
}

describe.concurrent('with the default options', () => {
  // The control for the next test.
  test('without stand-ins a member whose main thread is blocked for 3 s in every 5 s is removed', async context => {
    const nodes = await formCluster(context, false)
    const busy = nodes[NODES - 1]!
    const others = nodes.filter(node => node !== busy)
    busy.block({ blockMs: 3000, everyMs: 5000, times: 6 })
    await removal(busy.name, others, await clocks(others))
  })

  test('with stand-ins a blocked member stays and accuses no other member, but is still removed when killed', async context => {
    const { expect } = context
    const nodes = await formCluster(context, true)
    const busy = nodes[NODES - 1]!
    const others = nodes.filter(node => node !== busy)
    const views = nodes.map(node => node.views.length)
    busy.block({ blockMs: 3000, everyMs: 5000, times: 5 })
    await busy.waitForEvent({ event: 'blocked', times: 5 })
    expect(
      nodes.map(node => node.views.length),
      'no view change'
    ).toEqual(views)
    expect(
      nodes.flatMap(node => node.events).filter(event => event.event === 'status' && event.status === 'isolated')
    ).toEqual([])

    // Kill it during a block, while its stand-in is answering for it.
    busy.block({ blockMs: 3000, everyMs: 3000, times: 1 })
    await sleep(1000)
    const killedMs = await clocks(others)
    await busy.kill()
    expect((await removal(busy.name, others, killedMs)).tookMs).toBeLessThan(SILENCE_VERDICT_MS)
  })

  test('with stand-ins a member whose main thread never recovers is removed after 15 s', async context => {
    const { expect } = context
    const nodes = await formCluster(context, true)
    const stuck = nodes[NODES - 1]!
    const others = nodes.filter(node => node !== stuck)
    const stuckMs = performance.now()
    const stuckLocalMs = await clocks(others)
    stuck.block({ blockMs: 60_000, everyMs: 60_000, times: 1 })
    const { atMs, tookMs } = await removal(stuck.name, others, stuckLocalMs)
    // The stand-in measures the blocked time on the wall clock.
    expect(atMs - stuckMs).toBeGreaterThan(BLOCKED_MAX_MS)
    expect(tookMs).toBeLessThan(BLOCKED_MAX_MS + 10_000)
    for (const node of others) expect(node.views.at(-1)!.names).toEqual(others.map(({ name }) => name).sort())
  })
})
