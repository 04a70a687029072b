/**
 * The TypeScript types of keys, values and options in clients, sublevels and commands. The build checks this file; at
 * run time it only verifies that the calls exist.
 *
 * Mutations caught (by the compiler): types are not inferred from encodings; explicit types are ignored.
 */
import { expect, expectTypeOf, test } from 'vitest'
import {
  type Client,
  type ClientSublevel,
  type CommandStore,
  connect,
  type VersionedEntry
} from '../../../../store/index.ts'

interface User {
  readonly name: string
}

const seeds = ['127.0.0.1:1']

/** Compiled, never called. The types refuse what the calls refuse. */
export async function refusals(db: Client, store: CommandStore, last: string | undefined): Promise<void> {
  const entry = await db.getEntry('k')
  const sublevel = db.sublevel('s')
  await db.put('k', 'v', entry ? { ifVersion: entry.version } : { ifAbsent: true })
  // @ts-expect-error the version of an absent key
  await db.put('k', 'v', { ifVersion: entry?.version })
  // @ts-expect-error the same in a sublevel
  await sublevel.del('k', { ifVersion: entry?.version })
  // @ts-expect-error the same in a batch
  await db.batch([{ type: 'put', key: 'k', value: 'v', ifVersion: entry?.version }])
  // @ts-expect-error the same in a transaction
  await db.transaction(tx => tx.put('k', 'v', { ifVersion: entry?.version }))
  // @ts-expect-error no lock
  await db.put('k', 'v', { lock: undefined })
  // @ts-expect-error a lock that was not awaited
  await db.transaction(() => {}, { lock: db.lock('name') })
  // @ts-expect-error the option of another store
  await db.put('k', 'v', { NX: true })
  // @ts-expect-error an object without the encoding json
  await db.put('k', { name: 'Ada' })

  await db.put('k', 'v', { keepTtl: true, ttlMs: 5 })
  await db.put('k', 'v', { keepTtl: true, ifVersion: 5 })
  // @ts-expect-error an expired key would become permanent
  await db.put('k', 'v', { keepTtl: true })
  // @ts-expect-error no TTL
  await db.touch('k')
  // @ts-expect-error no TTL
  await sublevel.touch('k', { ttlMs: entry?.ttlMs })

  await db.put('k', 'v', { sublevel })
  // @ts-expect-error only writes have this option
  await db.get('k', { sublevel })
  // @ts-expect-error no option of a range
  await db.clear({ tag: 'ada' })
  // @ts-expect-error no option of a sublevel
  db.sublevel('s', { ttlMs: 5 })

  db.keys({ prefix: last ?? '', ...(last !== undefined && { gt: last }) })
  // @ts-expect-error an undefined bound
  db.keys({ gt: last })
  // @ts-expect-error an undefined bound
  db.values({ gt: last })
  // @ts-expect-error an undefined prefix
  db.iterator({ prefix: last })
  // @ts-expect-error an undefined bound
  await db.clear({ gte: 'a', lt: last })
  // @ts-expect-error an undefined bound
  await db.count({ lt: last })
  // @ts-expect-error an undefined bound
  await db.transaction(tx => tx.keys({ prefix: '{t}', gt: last }).all())
  // @ts-expect-error an undefined bound
  await store.getRange({ prefix: '{t}', gt: last })
}

/** Compiled, never called. */
export async function types(): Promise<void> {
  expectTypeOf(await connect(seeds)).toEqualTypeOf<Client>()
  expectTypeOf(await connect(seeds, { deadlineMs: 5 })).toEqualTypeOf<Client>()
  const json = await connect(seeds, { valueEncoding: 'json' })
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- as of JSON.parse
  expectTypeOf(json).toEqualTypeOf<Client<string, any>>()
  await json.put('ada', { name: 'Ada' })
  await json.batch([{ type: 'put', key: 'ada', value: { name: 'Ada' } }])
  const typed: Client<string, User> = json
  expectTypeOf(await typed.iterator({ prefix: 'a' }).all()).toEqualTypeOf<[string, User][]>()
  expectTypeOf(await typed.sublevel('s').keys({ prefix: 'a' }).all()).toEqualTypeOf<string[]>()
  expectTypeOf(await typed.sublevel('s').count({ prefix: 'a', limit: 5 })).toEqualTypeOf<number>()
  expectTypeOf(await typed.sublevel('s').increment('a', 2, { ttlMs: 5 })).toEqualTypeOf<number>()
  expectTypeOf(await typed.sublevel('s').touch('a', { ttlMs: 5 })).toEqualTypeOf<boolean>()
  // @ts-expect-error a count has no direction
  await typed.count({ reverse: true })
  expectTypeOf(await typed.get('ada')).toEqualTypeOf<User | undefined>()
  expectTypeOf(await connect<string, User>(seeds, { valueEncoding: 'json' })).toEqualTypeOf<Client<string, User>>()
  expectTypeOf(await connect(seeds, { keyEncoding: 'buffer', valueEncoding: 'view' })).toEqualTypeOf<
    Client<Buffer, Uint8Array>
  >()
  expectTypeOf(await connect<Buffer, Buffer>(seeds, { keyEncoding: 'buffer', valueEncoding: 'buffer' })).toEqualTypeOf<
    Client<Buffer, Buffer>
  >()
  expectTypeOf(
    await connect(seeds, { keyEncoding: 'hex', valueEncoding: 'base64', deadlineMs: 5 })
  ).toEqualTypeOf<Client>()
  const users = {
    name: 'user',
    format: 'utf8',
    encode: ({ name }: User) => name,
    decode: (name: string): User => ({ name })
  } as const
  expectTypeOf(await connect(seeds, { valueEncoding: users })).toEqualTypeOf<Client<string, User>>()
  // No type can be inferred from an encoding whose name is known only at run time.
  expectTypeOf(await connect(seeds, { valueEncoding: String('json') })).toEqualTypeOf<Client>()

  const text = await connect(seeds)
  expectTypeOf(text.sublevel('s')).toEqualTypeOf<ClientSublevel<typeof text>>()
  const sublevel = text.sublevel('s', { valueEncoding: 'json' })
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- as of JSON.parse
  expectTypeOf(sublevel).toEqualTypeOf<ClientSublevel<typeof text, string, any>>()
  await sublevel.put('ada', { name: 'Ada' })
  expectTypeOf(text.sublevel<string, User>('s', { valueEncoding: 'json' }).watch('').next()).resolves.toEqualTypeOf<
    Awaited<ReturnType<ReturnType<Client<string, User>['watch']>['next']>>
  >()
  expectTypeOf(sublevel.sublevel('t', { keyEncoding: 'buffer' }).getEntry(Buffer.from('k'))).resolves.toEqualTypeOf<
    { readonly value: string; readonly version: number; readonly ttlMs?: number } | undefined
  >()
  await text.get('a', { consistency: 'stale' })
  await text.getMany(['a'], { consistency: 'session' })
  await text.has('a', { consistency: 'stale', deadlineMs: 5 })
  await text.hasMany(['a'], { consistency: 'stale' })
  await text.put('a', 'b', { ttlMs: 5, signal: null })
  await text.del('a', { ifVersion: 5 })
  await text.batch([{ type: 'put', key: 'a', value: 'b', ttlMs: 5 }], { deadlineMs: 5 })
  await text.batch().put('a', 'b', { ttlMs: 5 }).del('b', { ifVersion: 5 }).write({ deadlineMs: 5 })
  expectTypeOf(text.iterator({ gte: 'a', deadlineMs: 5 }).next()).resolves.toEqualTypeOf<[string, string] | undefined>()
  expectTypeOf(text.keys({ gte: 'a', deadlineMs: 5 }).next()).resolves.toEqualTypeOf<string | undefined>()
  expectTypeOf(text.values({ gte: 'a', deadlineMs: 5 }).next()).resolves.toEqualTypeOf<string | undefined>()
  await text.clear({ gte: 'a', deadlineMs: 5 })

  const part = text.sublevel('s')
  await part.get('a', { consistency: 'stale' })
  await part.getMany(['a'], { consistency: 'session' })
  await part.has('a', { consistency: 'stale', deadlineMs: 5 })
  await part.hasMany(['a'], { consistency: 'stale' })
  await part.put('a', 'b', { ttlMs: 5, signal: null })
  await part.del('a', { ifVersion: 5 })
  await part.batch([{ type: 'put', key: 'a', value: 'b', ttlMs: 5 }], { deadlineMs: 5 })
  await part.batch().put('a', 'b', { ttlMs: 5 }).del('b', { ifVersion: 5 }).write({ deadlineMs: 5 })
  expectTypeOf(part.iterator({ gte: 'a', deadlineMs: 5 }).next()).resolves.toEqualTypeOf<[string, string] | undefined>()
  expectTypeOf(part.keys({ gte: 'a', deadlineMs: 5 }).next()).resolves.toEqualTypeOf<string | undefined>()
  expectTypeOf(part.values({ gte: 'a', deadlineMs: 5 }).next()).resolves.toEqualTypeOf<string | undefined>()
  await part.clear({ gte: 'a', deadlineMs: 5 })
  // @ts-expect-error a client of texts takes no objects
  await text.put('ada', { name: 'Ada' })
}

/** Compiled, never called. */
export async function entryTypes(db: Client<string, User>): Promise<void> {
  const users = db.sublevel<string, User>('users', { valueEncoding: 'json' })
  type Found = VersionedEntry<User> | undefined
  expectTypeOf(await db.getEntry('a', { consistency: 'stale' })).toEqualTypeOf<Found>()
  expectTypeOf(await db.getEntries(['a'], { consistency: 'stale' })).toEqualTypeOf<Found[]>()
  expectTypeOf(await users.getEntry('a', { consistency: 'session', deadlineMs: 5 })).toEqualTypeOf<Found>()
  expectTypeOf(await users.getEntries(['a'], { consistency: 'session', deadlineMs: 5 })).toEqualTypeOf<Found[]>()
  expectTypeOf(
    await users.getEntries<string, string>(['a'], { consistency: 'stale', valueEncoding: 'utf8' })
  ).toEqualTypeOf<(VersionedEntry<string> | undefined)[]>()
  // @ts-expect-error there is no such consistency
  await db.getEntries(['a'], { consistency: 'weak', deadlineMs: 5 })
  // @ts-expect-error there is no such consistency
  await users.getEntry('a', { consistency: 'weak', deadlineMs: 5 })

  // These calls get a `consistency` of the type `string` from a variable.
  const options = { consistency: 'stale', deadlineMs: 5 }
  expectTypeOf(await db.getEntries(['a'], options)).toEqualTypeOf<Found[]>()
  expectTypeOf(await users.getEntry('a', options)).toEqualTypeOf<Found>()
  expectTypeOf(await users.getEntries(['a'], options)).toEqualTypeOf<Found[]>()
}

/** Compiled, never called. */
export async function checkCommandTypes(store: CommandStore): Promise<void> {
  expectTypeOf(await store.get('a')).toEqualTypeOf<string | undefined>()
  expectTypeOf(await store.get('a', { valueEncoding: 'buffer' })).toEqualTypeOf<Buffer | undefined>()
  expectTypeOf(await store.getMany(['a'], { valueEncoding: 'view' })).toEqualTypeOf<(Uint8Array | undefined)[]>()
  expectTypeOf(await store.get<User>('a', { valueEncoding: 'json' })).toEqualTypeOf<User | undefined>()
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- as of JSON.parse
  expectTypeOf(await store.get('a', { valueEncoding: 'json' })).toEqualTypeOf<any>()
}

test('the calls whose types are checked exist', () => {
  expect(connect).toBeTypeOf('function')
})

/** Compiled, never called. */
export async function transactionTypes(db: Client): Promise<void> {
  const users = db.sublevel<string, User>('users', { valueEncoding: 'json' })
  const nested = users.sublevel<Buffer, number>('visits', { keyEncoding: 'buffer', valueEncoding: 'json' })
  const result = await db.transaction(async tx => {
    expectTypeOf(await tx.get('a')).toEqualTypeOf<string | undefined>()
    expectTypeOf(await tx.get('a', { sublevel: users })).toEqualTypeOf<User | undefined>()
    expectTypeOf(await tx.get<string, User>('a', { valueEncoding: 'json' })).toEqualTypeOf<User | undefined>()
    expectTypeOf(await tx.sublevel(users).getMany(['a'])).toEqualTypeOf<(User | undefined)[]>()
    expectTypeOf(await tx.iterator({ prefix: '{a}' }).all()).toEqualTypeOf<[string, string][]>()
    expectTypeOf(await tx.values({ prefix: '{a}', sublevel: users }).next()).toEqualTypeOf<User | undefined>()
    for await (const entry of tx.sublevel(nested).iterator()) expectTypeOf(entry).toEqualTypeOf<[Buffer, number]>()
    await tx.put('a', { name: 'Ada' }, { sublevel: users, ttlMs: 5 })
    // @ts-expect-error the client stores text
    await tx.put('a', { name: 'Ada' })
    // @ts-expect-error the sublevel stores users
    await tx.sublevel(users).put('a', 'Ada')
    // @ts-expect-error the sublevel stores users
    await tx.put('a', 5, { sublevel: users })
    // @ts-expect-error reads in a transaction are always consistent
    await tx.get('a', { consistency: 'stale' })
    return 5
  })
  expectTypeOf(result).toEqualTypeOf<number>()
  expectTypeOf(await users.transaction(tx => tx.get('a'), { deadlineMs: 5 })).toEqualTypeOf<User | undefined>()
  await db.batch([{ type: 'check', key: 'a', ifAbsent: true, sublevel: users }], { atomic: true })
  await users.batch().check('a', { ifVersion: 5 }).write({ atomic: true })
  // @ts-expect-error a check needs a condition
  await db.batch([{ type: 'check', key: 'a' }])
}
