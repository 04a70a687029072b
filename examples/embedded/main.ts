/**
 * Runs an HTTP service (server.ts) as three processes, each with its own node, and reports what callers see while a
 * process is killed, replaced or blocked, and during a rolling deploy.
 *
 * Run it: npm run example -- embedded
 *
 * To run only some steps, name them: kill, replace, block or deploy. With LEAVE_ON_STOP=true, the deploy gives each
 * process an empty directory.
 */
import { type Client, connect } from 'coterie'
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { freePorts } from '../hundred-nodes/ports.ts'
import { Workspace } from '../base/workspace.ts'
import { callDuring, isReady, type Outcome, PATHS, summarize } from './callers.ts'

/** The extension is .ts or .js, like that of this file. */
const SERVER = fileURLToPath(new URL(`./blockable-server${import.meta.url.slice(-3)}`, import.meta.url))
const INDEXES = [0, 1, 2]

const STEPS: Readonly<Record<string, () => Promise<void>>> = {
  async kill() {
    console.log('process 0 is killed, and restarted after 3 s')
    await stop(0, 'SIGKILL')
    await delay(3000)
    await start(0)
  },
  async replace() {
    console.log('process 0 is killed, and replaced at once with an empty directory')
    await stop(0, 'SIGKILL')
    await rm(join(workspace.directory, '0'), { recursive: true })
    await start(0)
  },
  async block() {
    console.log('process 0 blocks its event loop for 10 s')
    processes.get(0)!.send(10_000)
    await delay(10_000)
    await untilReady(0)
  },
  async deploy() {
    console.log('each process in turn gets SIGTERM, and is restarted')
    for (const index of INDEXES) {
      await stop(index, 'SIGTERM')
      if (process.env.LEAVE_ON_STOP === 'true') await rm(join(workspace.directory, String(index)), { recursive: true })
      await start(index)
    }
  }
}

const steps = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(STEPS)
if (!steps.every(step => Object.hasOwn(STEPS, step))) {
  console.error(`Unknown step. Available: ${Object.keys(STEPS).join(', ')}`)
  process.exit(2)
}

const ports = await freePorts(6)
const seeds = ports.splice(3).map(port => `127.0.0.1:${port}`)
const workspace = new Workspace('embedded')
const processes = new Map<number, ChildProcess>()
/** Aborted when a process exits by itself. */
const failed = new AbortController()

async function untilReady(index: number): Promise<void> {
  while (!(await isReady(ports[index]!))) await delay(100, undefined, { signal: failed.signal })
}

async function start(index: number): Promise<void> {
  const settings = {
    PORT: String(ports[index]),
    DIRECTORY: join(workspace.directory, String(index)),
    LISTEN: seeds[index]
  }
  const env = { ...process.env, ...settings, SEEDS: seeds.join() }
  const child = fork(SERVER, [], { env, stdio: ['ignore', 'ignore', 'inherit', 'ipc'] })
  processes.set(index, workspace.addProcess(child))
  child.on('exit', () => {
    if (processes.delete(index)) failed.abort(new Error(`process ${index} has exited by itself`))
  })
  await untilReady(index)
}

async function stop(index: number, signal: NodeJS.Signals): Promise<void> {
  const child = processes.get(index)
  if (child === undefined) return
  processes.delete(index)
  child.kill(signal)
  await once(child, 'exit')
  if (signal === 'SIGTERM' && child.exitCode !== 0) throw new Error(`process ${index} did not shut down cleanly`)
}

/** Runs a step under traffic, with a second of traffic before and after it. */
async function run(db: Client, step: () => Promise<void>): Promise<Outcome[]> {
  const outcomes = await callDuring(ports, async () => {
    await delay(1000)
    const [startMs, { epoch }] = [performance.now(), await db.refresh()]
    await step()
    await db.waitFor('healthy', { signal: failed.signal })
    const seconds = ((performance.now() - startMs) / 1000).toFixed(1)
    console.log(`  healthy after ${seconds} s; view changes: ${db.view!.epoch - epoch}`)
    await delay(1000)
  })
  console.log(`  process 0:  ${summarize(outcomes.filter(({ port }) => port === ports[0]))}`)
  console.log(`  the others: ${summarize(outcomes.filter(({ port }) => port !== ports[0]))}`)
  return outcomes
}

/** Every acknowledged visit counts exactly once. A failed request may or may not count. */
async function audit(db: Client, outcomes: readonly Outcome[]): Promise<void> {
  const acknowledged = outcomes.filter(({ failure }) => failure === undefined).length
  const counted = (await db.getMany(PATHS)).reduce((sum, visits) => sum + Number(visits ?? 0), 0)
  console.log(`${acknowledged} of ${outcomes.length} visits were acknowledged, and ${counted} were counted`)
  if (counted < acknowledged || counted > outcomes.length) process.exitCode = 1
}

async function main(): Promise<void> {
  await Promise.all(INDEXES.map(start))
  const db = await connect(seeds)
  try {
    console.log((await db.waitFor('balanced', { signal: failed.signal })).summary)
    const outcomes: Outcome[] = []
    for (const step of steps) outcomes.push(...(await run(db, STEPS[step]!)))
    await audit(db, outcomes)
  } finally {
    await db.close()
  }
}

await workspace.run(main)
