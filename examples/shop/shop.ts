/**
 * The data model of a small shop. Each method changes keys in several partitions, atomically.
 *
 *     !customers!<id>         { email }
 *     !emails!<email>         the customer's id, which makes the address unique
 *     !accounts!<id>          the balance
 *     !orders!{<id>}<order>   { customer, price }. The tag keeps the orders of one customer together.
 *
 * An index of the orders serves lists and reports.
 */
import { type Client, type ClientSublevel, type Index, StoreError, type Transaction } from 'coterie'

export interface Order {
  readonly customer: string
  readonly price: number
}

/** A request that breaks a rule of the shop. It had no effect. */
export class Declined extends Error {}

/** The account that receives the payments. */
const TILL = 'till'

export class Shop {
  readonly #db: Client
  readonly #customers: ClientSublevel<Client, string, { email: string }>
  readonly #emails: ClientSublevel<Client>
  readonly #accounts: ClientSublevel<Client, string, number>
  readonly #orders: ClientSublevel<Client, string, Order>
  readonly #orderIndex: Index<Order>

  /** Every instance declares the index at its start. Only the first one has to wait for a build. */
  static async open(db: Client): Promise<Shop> {
    const orderIndex = await db.createIndex<Order>('orders', {
      prefix: '!orders!{*}',
      fields: { price: 'number' },
      by: [['price']]
    })
    return new Shop(db, orderIndex)
  }

  private constructor(db: Client, orderIndex: Index<Order>) {
    this.#db = db
    this.#customers = db.sublevel<string, { email: string }>('customers', { valueEncoding: 'json' })
    this.#emails = db.sublevel('emails')
    this.#accounts = db.sublevel<string, number>('accounts', { valueEncoding: 'json' })
    this.#orders = db.sublevel<string, Order>('orders', { valueEncoding: 'json' })
    this.#orderIndex = orderIndex
  }

  /** Nothing has to be read first, so a batch with conditions is enough. */
  async register(id: string, email: string, balance: number): Promise<void> {
    try {
      await this.#db
        .batch()
        .put(id, { email }, { sublevel: this.#customers, ifAbsent: true })
        .put(email, id, { sublevel: this.#emails, ifAbsent: true })
        .put(id, balance, { sublevel: this.#accounts })
        .write()
    } catch (error) {
      if (!(error instanceof StoreError && error.code === 'CONDITION_FAILED')) throw error
      throw new Declined(`${error.operation === 0 ? id : email} is taken`)
    }
  }

  async changeEmail(id: string, email: string): Promise<void> {
    await this.#db.transaction(async tx => {
      const [customers, emails] = [tx.sublevel(this.#customers), tx.sublevel(this.#emails)]
      const [customer, isTaken] = await Promise.all([customers.get(id), emails.has(email)])
      if (customer === undefined) throw new Declined(`${id} is not a customer`)
      if (isTaken) throw new Declined(`${email} is taken`)
      await emails.del(customer.email)
      await emails.put(email, id)
      await customers.put(id, { email })
    })
  }

  async transfer(from: string, to: string, amount: number): Promise<void> {
    await this.#accounts.transaction(accounts => move(accounts, from, to, amount))
  }

  /** Pays for an order and stores it. Calling it again with the same order does nothing. */
  async placeOrder(id: string, order: Order): Promise<void> {
    const key = `{${order.customer}}${id}`
    await this.#db.transaction(async tx => {
      if (await tx.has(key, { sublevel: this.#orders })) return
      await move(tx.sublevel(this.#accounts), order.customer, TILL, order.price)
      await tx.put(key, order, { sublevel: this.#orders })
    })
  }

  async largestOrders(customer: string, limit: number): Promise<Order[]> {
    const { entries } = await this.#orderIndex.find({ tag: customer, orderBy: '-price', limit })
    return entries.map(({ value }) => value)
  }

  /** Returns what each customer has spent, beginning with the most. */
  async sales(): Promise<{ customer: string; orders: number; spent: number }[]> {
    const groups = await this.#orderIndex.aggregate({ allTags: true, groupBy: '$tag', sum: 'price' })
    return groups
      .map(({ group, count, sum }) => ({ customer: group.$tag!, orders: count, spent: sum.price }))
      .sort((a, b) => b.spent - a.spent)
  }

  /**
   * Reads all data as of one moment, and throws if it is inconsistent.
   * @param ids all customers
   */
  async audit(ids: string[]): Promise<{ money: number; orders: number }> {
    return await this.#db.transaction(async tx => {
      const [customers, balances, ordersByCustomer] = await Promise.all([
        tx.sublevel(this.#customers).getMany(ids),
        tx.sublevel(this.#accounts).getMany([TILL, ...ids]),
        Promise.all(
          ids.map(id =>
            tx
              .sublevel(this.#orders)
              .values({ prefix: `{${id}}` })
              .all()
          )
        )
      ])
      const owners = await tx.sublevel(this.#emails).getMany(customers.map(customer => customer!.email))
      if (owners.some((owner, position) => owner !== ids[position])) throw new Error('an address has the wrong owner')
      const orders = ordersByCustomer.flat()
      if (sum(orders.map(order => order.price)) !== (balances[0] ?? 0)) throw new Error('the till is wrong')
      return { money: sum(balances), orders: orders.length }
    })
  }
}

async function move(accounts: Transaction<string, number>, from: string, to: string, amount: number): Promise<void> {
  if (from === to) throw new Declined('the accounts must differ')
  const [source = 0, target = 0] = await accounts.getMany([from, to])
  if (source < amount) throw new Declined(`${from} has too little money`)
  await accounts.put(from, source - amount)
  await accounts.put(to, target + amount)
}

const sum = (numbers: (number | undefined)[]): number => numbers.reduce<number>((all, one) => all + (one ?? 0), 0)
