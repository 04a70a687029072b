/**
 * Runs a shop (shop.ts) while nodes crash and join. Customers compete for email addresses, place orders and send each
 * other money, all in transactions across partitions. An auditor keeps checking that the data is consistent.
 *
 * Run it: npm run example -- shop
 */
import { connect, type CoterieNode, createNode, type NodeOptions, StoreError } from 'coterie'
import { silentLog } from 'coterie/membership'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { Workspace } from '../base/workspace.ts'
import { Declined, Shop } from './shop.ts'

const CUSTOMERS = Array.from({ length: 12 }, (_, index) => `customer-${index}`)
const BALANCE = 1000
const SHOPPERS = 4
/** Delay between two requests of a shopper, and between two audits. */
const REQUEST_DELAY_MS = 20
/** The number of requests that must succeed between two faults. */
const REQUESTS_PER_STEP = 20

const workspace = new Workspace('shop')
const nodes = new Map<string, CoterieNode>()
const addresses = (): string[] => [...nodes.values()].map(({ address }) => address)

async function start(name: string, options: Partial<NodeOptions> = {}): Promise<void> {
  const defaults = { directory: join(workspace.directory, name), seeds: addresses(), partitions: 16 }
  const node = workspace.addNode(createNode({ ...defaults, ...options }, { log: silentLog }))
  await node.start()
  nodes.set(name, node)
}

const random = (limit: number): number => Math.floor(Math.random() * limit)
const anyCustomer = (): string => CUSTOMERS[random(CUSTOMERS.length)]!
const counts = { succeeded: 0, declined: 0, unknown: 0, audits: 0 }
let isOpen = true
let orders = 0

function randomRequest(shop: Shop): Promise<void> {
  const kind = random(3)
  if (kind === 0) return shop.changeEmail(anyCustomer(), `user-${random(2 * CUSTOMERS.length)}@example.com`)
  if (kind === 1) return shop.transfer(anyCustomer(), anyCustomer(), 1 + random(200))
  return shop.placeOrder(`order-${++orders}`, { customer: anyCustomer(), price: 1 + random(50) })
}

async function runShopper(shop: Shop): Promise<void> {
  while (isOpen) {
    try {
      await randomRequest(shop)
      counts.succeeded++
    } catch (error) {
      if (error instanceof Declined) counts.declined++
      // The request was applied completely or not at all, but the client cannot tell which.
      else if (error instanceof StoreError && !error.definite) counts.unknown++
      else throw error
    }
    await delay(REQUEST_DELAY_MS)
  }
}

async function runAuditor(shop: Shop): Promise<void> {
  for (; isOpen; counts.audits++) {
    const { money } = await shop.audit(CUSTOMERS)
    if (money !== CUSTOMERS.length * BALANCE) throw new Error(`the accounts add up to ${money}`)
    await delay(10 * REQUEST_DELAY_MS)
  }
}

async function injectFaults(): Promise<void> {
  const step = async (what: string): Promise<void> => {
    const target = counts.succeeded + REQUESTS_PER_STEP
    while (isOpen && counts.succeeded < target) await delay(REQUEST_DELAY_MS)
    console.log(`${what}: ${counts.succeeded} requests have succeeded`)
  }
  await step('three nodes')
  for (const name of ['a', 'b']) {
    const node = nodes.get(name)!
    nodes.delete(name)
    await node.kill()
    await step(`${name} has crashed`)
    await start(name, { listen: node.address })
    await step(`${name} is back`)
  }
  await Promise.all([start('d'), start('e')])
  await step('d and e have joined')
}

async function main(): Promise<void> {
  await start('a', { found: true, expect: 3 })
  await Promise.all([start('b'), start('c')])
  const db = await connect(addresses(), { deadlineMs: 60_000 })
  try {
    const shop = await Shop.open(db)
    for (const [index, id] of CUSTOMERS.entries()) await shop.register(id, `user-${index}@example.com`, BALANCE)
    await shop.register('impostor', 'user-0@example.com', BALANCE).catch((error: unknown) => {
      if (!(error instanceof Declined)) throw error
      console.log(`declined a second registration: ${error.message}`)
    })
    const tasks = [injectFaults(), runAuditor(shop), ...Array.from({ length: SHOPPERS }, () => runShopper(shop))]
    // The shop closes after the last fault, or as soon as a task fails.
    await Promise.allSettled(tasks.map(task => task.finally(() => (isOpen = false))))
    await Promise.all(tasks)
    const { money, orders: placed } = await shop.audit(CUSTOMERS)
    const sales = await shop.sales()
    const indexed = sales.reduce((sum, { orders }) => sum + orders, 0)
    if (indexed !== placed) throw new Error(`the index has ${indexed} of ${placed} orders`)
    const { customer, spent } = sales[0]!
    const prices = (await shop.largestOrders(customer, 3)).map(({ price }) => price)
    console.log(`${customer} has spent the most, ${spent}, and the largest of these orders cost ${prices.join(', ')}`)
    console.log(
      `${counts.succeeded} requests succeeded, ${counts.declined} were declined, and ${counts.unknown} have an unknown outcome`
    )
    console.log(
      `${placed} orders are paid and indexed; the accounts total ${money}, as they did in all ${counts.audits} audits`
    )
  } finally {
    await db.close()
  }
}

await workspace.run(main)
