/**
 * An invoice service on three processes (worker.ts), one of which is killed with SIGKILL while it holds jobs. No job is
 * lost, and no customer is charged twice.
 *
 * Each order is stored in the same transaction as its job. A watch of the workers' ephemeral keys shows who is online.
 *
 * Run it: npm run example -- jobs
 */
import { type Client, connect, type NodeOptions } from 'coterie'
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { Workspace } from '../base/workspace.ts'
import type { Invoice, Order } from './worker.ts'

const ORDERS = 60
const CUSTOMERS = 20

/** The extension is .ts or .js, like that of this file. */
const WORKER = fileURLToPath(new URL(`./worker${import.meta.url.slice(-3)}`, import.meta.url))
const workspace = new Workspace('jobs')
const processes = new Map<string, ChildProcess>()
const addresses: string[] = []
const { promise: failure, reject: fail } = Promise.withResolvers<never>()

async function start(name: string, options: Partial<NodeOptions> = {}): Promise<void> {
  const nodeOptions = { directory: join(workspace.directory, name), seeds: addresses, partitions: 16, ...options }
  const child = fork(WORKER, [name, JSON.stringify(nodeOptions)], { stdio: ['ignore', 'ignore', 'inherit', 'ipc'] })
  processes.set(name, workspace.addProcess(child))
  child.on('exit', () => {
    if (processes.delete(name)) fail(new Error(`${name} has exited by itself`))
  })
  const [address] = (await once(child, 'message')) as [string]
  addresses.push(address)
}

async function kill(name: string): Promise<void> {
  const child = processes.get(name)!
  processes.delete(name)
  const exited = once(child, 'exit')
  child.kill('SIGKILL')
  await exited
}

async function killFirstToStartJob(): Promise<void> {
  const starts = [...processes].map(async ([name, child]) => {
    const [id] = (await once(child, 'message')) as [string]
    return { name, id }
  })
  const { name, id } = await Promise.race(starts)
  await kill(name)
  console.log(`killed ${name} while it was working on order ${id}`)
}

/** An order never exists without its job, nor a job without its order. */
async function placeOrder(db: Client, id: string, order: Order): Promise<void> {
  await db.transaction(async tx => {
    await tx.put(`order/${id}`, JSON.stringify(order))
    await tx.enqueue('invoices', id, { id })
  })
}

const sum = (numbers: readonly number[]): number => numbers.reduce((total, number) => total + number, 0)

/** A lost job would leave an order without an invoice, and a repeated effect would charge too much. */
async function audit(db: Client): Promise<void> {
  const read = <T>(prefix: string): Promise<T[]> => db.values<string, T>({ prefix, valueEncoding: 'json' }).all()
  const [orders, invoices] = [await read<Order>('order/'), await read<Invoice>('invoice/')]
  const [ordered, charged] = [sum(orders.map(({ price }) => price)), sum(await read<number>('charged/'))]
  const repeated = invoices.filter(({ attempt }) => attempt > 1)
  console.log(`${orders.length} orders have ${invoices.length} invoices; ${repeated.length} jobs were delivered again`)
  console.log(`the customers ordered for ${ordered} and were charged ${charged}`)
  if (invoices.length !== orders.length || charged !== ordered) process.exitCode = 1
}

async function main(): Promise<void> {
  await start('a', { found: true, expect: 3 })
  await Promise.all([start('b'), start('c')])
  const db = await connect(addresses, { deadlineMs: 60_000 })
  try {
    const presence = db.watch('online/', { initial: true })
    const online = new Set<string>()
    /** Prints who comes and goes, until `count` workers are online. */
    const untilOnline = async (count: number): Promise<void> => {
      while (online.size !== count) {
        const event = (await presence.next()).value!
        if (event.type !== 'put' && event.type !== 'del') continue
        if (event.type === 'put') online.add(event.key)
        else online.delete(event.key)
        console.log(`${event.key} has ${event.type === 'put' ? 'appeared' : 'vanished'}`)
      }
    }
    await untilOnline(3)

    const crash = killFirstToStartJob()
    console.log(`placing ${ORDERS} orders`)
    const orders = Array.from({ length: ORDERS }, (_, index) =>
      placeOrder(db, String(index), {
        customer: `customer-${index % CUSTOMERS}`,
        price: Math.ceil(Math.random() * 100)
      })
    )
    await Promise.all([...orders, crash])
    await untilOnline(2)

    for (;;) {
      const { waiting, delayed, running } = await db.queue('invoices').counts()
      if (waiting + delayed + running === 0) break
      await delay(100)
    }
    await audit(db)
  } finally {
    await db.close()
  }
}

await workspace.run(() => Promise.race([main(), failure]))
