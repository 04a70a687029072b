/**
 * Transfers money between bank accounts while nodes crash and join. The total never changes, and no transfer is applied
 * twice.
 *
 * Each node runs in its own process. Ten tellers make transfers with a server-side command (see node.ts) while an
 * auditor keeps summing the accounts. Meanwhile the leader of the bank's partition is killed and restarted twice, and
 * two more nodes join.
 *
 * Run it: npm run example -- accounts
 */
import { type Client, connect, type NodeOptions, StoreError } from 'coterie'
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { Workspace } from '../base/workspace.ts'
import type { Transfer } from './node.ts'

const ACCOUNTS = 20
const BALANCE = 100
const TELLERS = 10
const KILLS = 2
/** Delay between two transfers by the same teller. */
const TELLER_DELAY_MS = 10
/** Delay between two faults. */
const FAULT_DELAY_MS = 1000

/** The extension is .ts or .js, like that of this file. */
const NODE = fileURLToPath(new URL(`./node${import.meta.url.slice(-3)}`, import.meta.url))
const workspace = new Workspace('accounts')
const processes = new Map<string, ChildProcess>()
const addresses = new Map<string, string>()

/** Starts a node, or restarts it with its previous directory and address. */
async function start(name: string, options: Partial<NodeOptions> = {}): Promise<void> {
  const listen = addresses.get(name)
  const location = { directory: join(workspace.directory, name), ...(listen === undefined ? {} : { listen }) }
  const nodeOptions = { ...location, seeds: [...addresses.values()], partitions: 16, ...options }
  const child = fork(NODE, [JSON.stringify(nodeOptions)], { stdio: ['ignore', 'ignore', 'inherit', 'ipc'] })
  processes.set(name, workspace.addProcess(child))
  const exited = once(child, 'exit').then(() => {
    throw new Error(`node ${name} exited before it joined`)
  })
  const [address] = (await Promise.race([once(child, 'message'), exited])) as [string]
  // Once the node has joined, it exits only when we kill it.
  exited.catch(() => {})
  addresses.set(name, address)
}

async function kill(name: string): Promise<void> {
  const child = processes.get(name)!
  processes.delete(name)
  const exited = once(child, 'exit')
  child.kill('SIGKILL')
  await exited
}

const bank = { tag: 'bank', deadlineMs: 30_000 }
const outcomes = { succeeded: 0, declined: 0, unknown: 0 }
/** The pid of the process that ran the last transfer. */
let leader = 0
let open = true

/** Makes random transfers until the bank closes. */
async function runTeller(db: Client): Promise<void> {
  const random = (limit: number): number => Math.floor(Math.random() * limit)
  while (open) {
    const transfer: Transfer = {
      from: random(ACCOUNTS / 2),
      to: ACCOUNTS / 2 + random(ACCOUNTS / 2),
      amount: 1 + random(BALANCE)
    }
    const randomDirection: Transfer = random(2) === 0 ? transfer : { ...transfer, from: transfer.to, to: transfer.from }
    try {
      leader = await db.run<number>('transfer', randomDirection, bank)
      outcomes.succeeded++
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      // COMMAND_FAILED means the command threw: insufficient funds. If `definite` is false, the outcome is unknown.
      if (error.code === 'COMMAND_FAILED') outcomes.declined++
      else if (error.definite) throw error
      else outcomes.unknown++
    }
    await delay(TELLER_DELAY_MS)
  }
}

interface Audit {
  readonly sum: number
  readonly transfers: number
}

/** Checks the total of all accounts until the bank closes, and returns the number of audits. */
async function audit(db: Client): Promise<number> {
  let audits = 0
  for (; open; audits++) {
    const { sum } = await db.run<Audit>('audit', ACCOUNTS, bank)
    if (sum !== ACCOUNTS * BALANCE) throw new Error(`the accounts add up to ${sum}`)
    await delay(10)
  }
  return audits
}

async function injectFaults(): Promise<void> {
  for (let round = 0; round < KILLS; round++) {
    await delay(FAULT_DELAY_MS)
    const [name] = [...processes].find(([, { pid }]) => pid === leader)!
    const before = outcomes.succeeded
    const killedAt = performance.now()
    await kill(name)
    while (outcomes.succeeded === before) await delay(1)
    console.log(`killed the leader ${name}: transfers resumed after ${Math.round(performance.now() - killedAt)} ms`)
    await start(name)
    console.log(`${name} is back`)
  }
  await Promise.all([start('d'), start('e')])
  console.log('d and e have joined')
  await delay(FAULT_DELAY_MS)
}

async function main(): Promise<void> {
  await start('a', { found: true, expect: 3, seeds: [] })
  await Promise.all([start('b'), start('c')])
  const db = await connect([...addresses.values()])
  try {
    await db.run(
      'open',
      Array.from({ length: ACCOUNTS }, () => BALANCE),
      bank
    )
    console.log(`${ACCOUNTS} accounts with ${BALANCE} each; ${TELLERS} tellers start making transfers`)
    const faults = injectFaults().finally(() => {
      open = false
    })
    const [audits] = await Promise.all([audit(db), faults, ...Array.from({ length: TELLERS }, () => runTeller(db))])
    const { sum, transfers } = await db.run<Audit>('audit', ACCOUNTS, bank)
    console.log(
      `${outcomes.succeeded} transfers succeeded, ${outcomes.declined} were declined, and ${outcomes.unknown} have an unknown outcome`
    )
    console.log(
      `the bank recorded ${transfers} transfers; the accounts total ${sum}, as they did in all ${audits} audits`
    )
    if (
      sum !== ACCOUNTS * BALANCE ||
      transfers < outcomes.succeeded ||
      transfers > outcomes.succeeded + outcomes.unknown
    )
      process.exitCode = 1
  } finally {
    open = false
    await db.close()
  }
}

await workspace.run(main)
