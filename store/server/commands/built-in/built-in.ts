/**
 * The commands that every node has: `increment`, `touch`, `lock`, `claim`, `queue` and `catalog`. Clients call them
 * through dedicated methods.
 */
import { captureContext } from '../../../../membership/environment/index.ts'
import {
  BUILT_IN,
  type CountWithTtl,
  type IncrementInput,
  type TouchInput
} from '../../../protocol/records/built-in-inputs.ts'
import { cannotAdd, type Count, countOf, sumOf } from '../../../protocol/records/counter.ts'
import { QUEUE_COMMAND } from '../../../protocol/queue/queue-records.ts'
import { CATALOG_COMMAND } from '../../../protocol/indexes/catalog-record.ts'
import { changeCatalog } from './catalog.ts'
import { claim } from './claim.ts'
import type { BuiltInStore, Command, Commands, CommandStore } from '../command.ts'
import type { RegisteredCommand } from '../execution.ts'
import { lock } from './lock.ts'
import { queue } from '../queue/queue.ts'

const ttlOf = ({ ttlMs }: { readonly ttlMs?: number | null }): { ttlMs?: number } => (ttlMs == null ? {} : { ttlMs })

/** Adds to an integer that is stored as text. A missing key counts as 0. Of a list, it adds the numbers that it can. */
async function increment(store: BuiltInStore, input: IncrementInput): Promise<Count | CountWithTtl> {
  const { key, by } = input
  const isList = Array.isArray(by)
  const before = countOf(await store.get(key))
  let sum: number | undefined
  for (const step of isList ? (by as number[]) : [by as number]) sum = sumOf(sum ?? before, step, input.floor) ?? sum
  // A new counter has no lifetime to keep. With `keepTtl`, its TTL is not rounded.
  const keepTtl = input.keepTtl === true && (before !== null || input.ttlMs != null)
  if (sum !== undefined) store.put(key, sum, { ...ttlOf(input), keepTtl })
  if (input.wantsTtl === true) return [before, keepTtl && before !== null ? store.ttlOf(key) : (input.ttlMs ?? 0)]
  if (isList) return before ?? 0
  if (sum === undefined) throw cannotAdd(key, by as number)
  return sum
}

/** Rewrites a value to restart its TTL. */
async function touch(store: CommandStore, input: TouchInput): Promise<boolean> {
  const value = await store.get<Uint8Array>(input.key, { valueEncoding: 'view' })
  if (value !== undefined) store.put(input.key, value, ttlOf(input))
  return value !== undefined
}

const COMMANDS: Commands = Object.freeze({
  [`${BUILT_IN}increment`]: (store, input) => increment(store as BuiltInStore, input),
  [`${BUILT_IN}touch`]: touch,
  [`${BUILT_IN}lock`]: lock,
  [`${BUILT_IN}claim`]: (store, input) => claim(store as BuiltInStore, input),
  [QUEUE_COMMAND]: (store, input) => queue(store as BuiltInStore, input)
})

/** Adds the built-in commands to the user's commands, which will run in the current async context. */
export function withBuiltIn(commands: Commands, { isDev = false } = {}): Commands {
  const inContext = captureContext()
  const registered = Object.entries(commands).map(([name, command]): [string, RegisteredCommand] => [
    name,
    Object.assign(command.bind(undefined), { inContext })
  ])
  const catalog: Command = (store, input) => changeCatalog(store as BuiltInStore, input, isDev)
  return { ...Object.fromEntries(registered), ...COMMANDS, [CATALOG_COMMAND]: catalog }
}
