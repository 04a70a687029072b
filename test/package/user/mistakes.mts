// Tests the types: each mistake must be an error, and each correct call must compile. This file is not run.
import type { AbstractPutOptions } from 'abstract-level'
import { type Commands, type CommandStore, type NodeStatus, startNode } from 'coterie'
import { type Client, type ClientBatchOperation, connect, CoterieLevel } from 'coterie/client'
import type { Database, StorageFactory } from 'coterie/membership'
import { checkStorage, createTestWorld } from 'coterie/testing'
import { Level } from 'level'
import { MemoryLevel } from 'memory-level'

type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false
/** `exactly<T>()(value)` compiles only if the value has the type `T`, and so not for `any`. */
declare function exactly<T>(): <Actual>(value: Actual, ...proof: Same<T, Actual> extends true ? [] : [never]) => void

interface User {
  name: string
  role: 'admin' | 'guest'
}
const ada: User = { name: 'Ada', role: 'admin' }
const seeds = ['127.0.0.1:7000']
const json = { valueEncoding: 'json' }
const ttl = { ttlMs: 1000 }

const db = await connect<string, User>(seeds, json)
const text = await connect(seeds)
const users = text.sublevel<string, User>('users', json)
const counts = text.sublevel<number, number>('counts', { keyEncoding: 'json', valueEncoding: 'json' })

// Writes with options
await db.put('a', { name: 'Ada', role: 'admin' }, { ifAbsent: true })
await db.put('a', 'text', { valueEncoding: 'utf8' })
await db.put(Buffer.of(1), ada, { keyEncoding: 'buffer' })
await db.put<string, number>('a', 1, ttl)
await text.put('a', ada, json)
declare const declared: AbstractPutOptions<string, Buffer>
await text.put('a', Buffer.of(1), declared)
export const generic = <K, V>(client: Client<K, V>, key: K, value: V): Promise<void> => client.put(key, value, ttl)
// @ts-expect-error the value
await db.put('a', 42, ttl)
// @ts-expect-error a missing property
await db.put('a', { name: 'Ada' }, { ifAbsent: true })
// @ts-expect-error the key
await db.put(42, ada, ttl)
// @ts-expect-error the key encoding does not change the type of the value
await db.put(Buffer.of(1), 42, { keyEncoding: 'buffer' })
// @ts-expect-error a misspelt option
await db.put('a', ada, { ttl: 1000 })
// @ts-expect-error the value
await db.putEntry('a', 42, { ifVersion: 1 })
// @ts-expect-error the key
await db.del(42, { ifVersion: 1 })
// @ts-expect-error the key
await db.delEntry(42, { ifVersion: 1 })

// Reads with options
exactly<User | undefined>()(await db.get('a', { consistency: 'stale' }))
exactly<number | undefined>()(await db.get<string, number>('a', {}))
export const inferred: User | undefined = await text.get('a', json)
// @ts-expect-error the result
export const wrong: number | undefined = await db.get('a', { consistency: 'stale' })
// @ts-expect-error the key
await db.get(42, { consistency: 'stale' })
// @ts-expect-error the keys
await db.getMany([42], { deadlineMs: 1 })
// @ts-expect-error the key
await db.has(42, { deadlineMs: 1 })

// Sublevels
await users.put('a', ada, ttl)
await users.put('a', 'text', { valueEncoding: 'utf8' })
exactly<User | undefined>()(await users.get('a', { consistency: 'session' }))
// @ts-expect-error the value
await users.put('a', 42, ttl)
// @ts-expect-error the key
await counts.del('a', { ifVersion: 1 })
// @ts-expect-error the value
await users.batch([{ type: 'put', key: 'a', value: 42 }], { atomic: true })
// @ts-expect-error the value, in a nested sublevel
await users.sublevel('names').put('a', ada, ttl)

// Batches
await db.batch(
  [
    { type: 'put', key: 'a', value: { name: 'Ada', role: 'guest' }, ttlMs: 1 },
    { type: 'check', key: 'b', ifAbsent: true }
  ],
  { atomic: true }
)
await db.batch(
  [ada].map(user => ({ type: 'put', key: user.name, value: user })),
  { atomic: false }
)
await db.batch([ada].map(user => ({ type: 'put', key: user.name, value: user })))
await db.batch([{ type: 'put', key: 'a', value: 'text' }], { valueEncoding: 'utf8' })
await db.batch([{ type: 'put', key: 'a', value: 'text', valueEncoding: 'utf8' }], {})
await text.batch<string, unknown>(
  [
    { type: 'put', key: 'a', value: 1, sublevel: users },
    { type: 'put', key: 'a', value: 'b' }
  ],
  {}
)
await db.batch([])
declare const operations: ClientBatchOperation<Client, string, unknown>[]
await text.batch(operations, { atomic: true })
await text.batch([
  { type: 'put', key: 'a', value: 'text' },
  { type: 'put', key: 'a', value: { name: 'Ada', role: 'admin' }, sublevel: users },
  { type: 'put', key: 1, value: 2, sublevel: counts },
  { type: 'del', key: 1, sublevel: counts }
])
await text.batch(
  [
    ...[ada].map(user => ({ type: 'put' as const, key: 'a', value: user, sublevel: users })),
    { type: 'del', key: 1, sublevel: counts }
  ],
  {}
)
await text.batch(
  [ada].flatMap(user => [
    { type: 'put', key: 'a', value: user, sublevel: users },
    { type: 'del', key: 'b' }
  ]),
  {}
)
// @ts-expect-error the value
await db.batch([{ type: 'put', key: 'a', value: 42 }], { atomic: true })
// @ts-expect-error the key
await db.batchEntries([{ type: 'del', key: 42 }], { atomic: true })
// @ts-expect-error the value has the type of the client, not of the sublevel
await text.batch([{ type: 'put', key: 'a', value: 'text', sublevel: users }])
await text.batch(
  [
    // @ts-expect-error the value belongs in the other sublevel
    { type: 'put', key: 'a', value: 2, sublevel: users },
    { type: 'del', key: 1, sublevel: counts }
  ],
  {}
)

text
  .batch()
  .put('a', ada, { sublevel: users })
  .del(1, { sublevel: counts })
  .check(1, { sublevel: counts, ifAbsent: true })
// @ts-expect-error the value
db.batch().put('a', 42, ttl)
// @ts-expect-error the value
text.batch().put('a', 'text', { sublevel: users })
// @ts-expect-error the key
db.batch().check(42, { ifAbsent: true })

// Transactions
await text.transaction(async tx => {
  exactly<User | undefined>()(await tx.get('a', { sublevel: users }))
  exactly<User | undefined>()(await tx.sublevel(users).get('a'))
  await tx.put('a', ada, { sublevel: users, ttlMs: 1 })
  await tx.put('a', ada, json)
  await tx.del(1, { sublevel: counts })
  // @ts-expect-error the value
  await tx.put('a', 42, ttl)
  // @ts-expect-error the value
  await tx.put('a', 'text', { sublevel: users })
  // @ts-expect-error the value
  await tx.sublevel(users).put('a', 42, ttl)
  // @ts-expect-error the key
  await tx.get('a', { sublevel: counts })
})

// Watches
for await (const event of db.watch('')) {
  if (event.type === 'put') exactly<User>()(event.value)
  else exactly<'deleted' | 'expired'>()(event.reason)
}
for await (const event of users.watch('', { initial: true })) {
  if (event.type === 'put') exactly<User>()(event.value)
  // @ts-expect-error a reset has no key
  else console.log(event.key)
}

// Commands
const commands = {
  transfer: async (_store: CommandStore, input: { from: string; amount: number }) => ({ left: input.amount }),
  reset: (store: CommandStore) => store.del('{bank}total')
} satisfies Commands
const tag = { tag: 'bank' }
const bank = await connect<string, string, typeof commands>(seeds)
exactly<{ left: number }>()(await bank.run('transfer', { from: 'ada', amount: 1 }, tag))
exactly<{ left: number }>()((await bank.runEntry('transfer', { from: 'ada', amount: 1 }, tag)).value)
exactly<null>()(await bank.run('reset', null, tag))
exactly<unknown>()(await text.run('anything', 1, tag))
exactly<number>()(await text.run<number>('anything', 1, tag))
export const byContext: number = await text.run('anything', 1, tag)
export const untyped: Client = bank
// @ts-expect-error the name
await bank.run('transfr', { from: 'ada', amount: 1 }, tag)
// @ts-expect-error the input
await bank.run('transfer', { from: 'ada', amount: '1' }, tag)
// @ts-expect-error the name
await new CoterieLevel<string, string, typeof commands>('127.0.0.1:7000').run('transfr', null, tag)

// Nodes
exactly<NodeStatus>()(await db.nodeStatus(seeds[0]!))
const node = await startNode({ directory: 'data' }, { commands, storage: directory => new Level(directory) })
exactly<Client>()(await node.connect())
export const viaReturnType: Awaited<ReturnType<typeof node.connect>> = text
// @ts-expect-error the name
await (await node.connect<string, string, typeof commands>()).run('transfr', null, tag)
const storage: StorageFactory = () => new MemoryLevel({ storeEncoding: 'view' })
export const database: Database = storage('data')
await checkStorage(directory => new Level<Uint8Array, Uint8Array>(directory, { keyEncoding: 'view' }))
await createTestWorld(1).startNode('a', {}, { commands, storage })
// @ts-expect-error not a database
await startNode({ directory: 'data' }, { storage: () => new Map() })
