/**
 * The commands of simulated nodes: one moves money between the accounts of one partition (simulated-bank.ts), one
 * competes with transactions for their keys (transaction-workload.ts), and one reads a range (overdue.test.ts).
 *
 * Pure.
 */
import type { Commands, CommandStore } from '../../../../store/server/commands/command.ts'

export const ACCOUNTS = 4
export const SUM = 400
export const account = (number: number): string => `{bank}account ${number}`

export interface Transfer {
  readonly teller: string
  readonly from: number
  readonly to: number
  readonly amount: number
}

/** The result of a transfer: the number of transfers that this teller has made. */
async function transfer(store: CommandStore, { teller, from, to, amount }: Transfer): Promise<number> {
  const found = await store.getMany(Array.from({ length: ACCOUNTS }, (_, number) => account(number)))
  const balances = found.map(value => Number(value ?? SUM / ACCOUNTS))
  if (balances.reduce((sum, balance) => sum + balance, 0) !== SUM)
    throw new Error(`the balances are ${balances.join(', ')}`)
  const made = Number((await store.get(`{bank}made by ${teller}`)) ?? 0) + 1
  // This read goes to the disk, and other commands may change the balances meanwhile.
  await store.get(`{bank}no key of ${teller} ${made}`)
  if (balances[from]! < amount) throw Object.assign(new Error('not enough money'), { code: 'POOR' })
  store.put(account(from), balances[from]! - amount)
  store.put(account(to), balances[to]! + amount)
  store.put(`{bank}made by ${teller}`, made)
  return made
}

export interface Swap {
  readonly key: string
  readonly value?: string
}

/** Returns the value of a key, and replaces it if the input has a value. */
async function swap(store: CommandStore, { key, value }: Swap): Promise<string | null> {
  const previous = await store.get(key)
  if (value !== undefined) store.put(key, value)
  return previous ?? null
}

/** Returns the keys of a range. */
async function list(store: CommandStore, range: { prefix: string; limit?: number }): Promise<string[]> {
  return (await store.getRange(range)).map(([key]) => key)
}

/** The commands of every simulated node. */
export const BANK_COMMANDS: Commands = Object.freeze({ transfer, swap, list })
