/**
 * Commands from the user's point of view, with a real node and a real client.
 *
 * Mutations caught: commands with the same tag conflict; a failed command leaves writes behind or loses its error code;
 * a command never times out, or keeps running after its timeout; a command accesses other partitions; an invalid write
 * is applied; a retried command is applied twice.
 */
import { MemoryLevel } from 'memory-level'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { silentLog } from '../../../../../membership/environment/system.ts'
import type { Database } from '../../../../../membership/index.ts'
import {
  type Client,
  type Commands,
  type CommandStore,
  connect,
  type CoterieNode,
  startNode
} from '../../../../../store/index.ts'

let late: CommandStore | undefined
let runs = 0

const commands: Commands = {
  add: async (store, { key, by }: { key: string; by: number }) => {
    runs++
    const sum = Number((await store.get(key)) ?? 0) + by
    if (sum < 0) throw Object.assign(new Error('not below zero'), { code: 'TOO_LOW' })
    store.put(key, sum)
    return sum
  },
  /** Writes a key, then reads it back. */
  shapes: async store => {
    store.put('s', { deep: [1, 2] }, { valueEncoding: 'json' })
    store.put('{s}bytes', Uint8Array.of(1, 255))
    store.put('{s}gone', 'soon')
    store.del('{s}gone')
    return await Promise.all([
      store.get('s', { valueEncoding: 'json' }),
      store.get('{s}bytes', { valueEncoding: 'view' }),
      store.get('{s}gone'),
      store.get('{s}none')
    ])
  },
  hang: async store => {
    late = store
    store.put('h', 'too late')
    await new Promise(() => {})
  },
  /** Reads a key, lets another client write it, then writes the value that it read. */
  slowCopy: async (store, ms: number) => {
    runs++
    const value = await store.get('{c}from')
    await new Promise(resolve => {
      setTimeout(resolve, ms)
    })
    store.put('{c}to', value ?? 'nothing')
  },
  elsewhere: async (store, key: string) => await store.get(key),
  returns: (_store, kind: string) =>
    kind === 'nothing'
      ? undefined
      : kind === 'long'
        ? 'x'.repeat(64 * 1024)
        : kind === 'url'
          ? new URL('http://a.test')
          : Symbol(kind),
  echo: (_store, input: unknown) => input,
  writes: (store, [key, value]: [string, string]) => {
    store.put(key, value)
  },
  keeping: store => {
    store.put('{k}old', 'b', { keepTtl: true, ttlMs: 1 })
    store.put('{k}twice', 'a', { ttlMs: 60_000 })
    store.put('{k}twice', 'b', { keepTtl: true })
    store.del('{k}recreated')
    store.put('{k}recreated', 'b', { keepTtl: true, ttlMs: 7_200_000 })
  },
  expiring: store => {
    store.put('e', 'short', { ttlMs: 50 })
  }
}

let node: CoterieNode
let db: Client

beforeAll(async () => {
  const storage = (): Database =>
    new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as unknown as Database
  node = await startNode(
    { directory: 'memory', found: true, partitions: 8, replicas: 1, commandTimeoutMs: 300 },
    { commands, storage, log: silentLog }
  )
  db = await connect([node.address], { log: silentLog })
})

afterAll(async () => {
  await db.close()
  await node.close()
})

describe('a command', () => {
  test("runs once for each of many concurrent clients, and sees the previous run's writes", async () => {
    runs = 0
    const sums = await Promise.all(
      Array.from({ length: 300 }, () => db.run<number>('add', { key: 'n', by: 1 }, { tag: 'n' }))
    )
    expect(sums).toEqual(Array.from({ length: 300 }, (_, index) => index + 1))
    expect([await db.get('n'), runs]).toEqual(['300', 300])
  })

  test('takes and returns class instances as plain data, and keeps undefined', async () => {
    const url = new URL('http://a.test')
    expect(await db.run('echo', { url }, { tag: 'a' })).toEqual({ url: url.href })
    expect(await db.run('returns', 'url', { tag: 'a' })).toBe(url.href)
    expect(await db.run('echo', { note: undefined }, { tag: 'a' })).toStrictEqual({ note: undefined })
  })

  test('that throws has no effect, and its error reaches the client', async () => {
    const failure = db.run('add', { key: 'low', by: -1 }, { tag: 'low' })
    await expect(failure).rejects.toMatchObject({
      code: 'COMMAND_FAILED',
      definite: true,
      cause: { message: 'not below zero', code: 'TOO_LOW', name: 'Error' }
    })
    expect(await db.get('low')).toBeUndefined()
  })

  test('reads and writes values with the encodings of clients, and sees its own writes', async () => {
    expect(await db.run('shapes', null, { tag: 's' })).toEqual([
      { deep: [1, 2] },
      Buffer.of(1, 255),
      undefined,
      undefined
    ])
    expect(await db.get('s', { valueEncoding: 'json' })).toEqual({ deep: [1, 2] })
    expect(await db.get('{s}bytes', { valueEncoding: 'buffer' })).toEqual(Buffer.of(1, 255))
  })

  test('that times out fails without effect, and the next command with its tag runs', async () => {
    const [hanging, next] = [db.run('hang', null, { tag: 'h' }), db.run('add', { key: 'h', by: 2 }, { tag: 'h' })]
    await expect(hanging).rejects.toMatchObject({
      code: 'COMMAND_FAILED',
      definite: true,
      cause: { name: 'TimeoutError' }
    })
    expect([await next, await db.get('h')]).toEqual([2, '2'])
    expect(late!.signal.aborted).toBe(true)
    expect(() => {
      late!.put('h', 'much too late')
    }).toThrow(expect.objectContaining({ code: 'STORE_ABORTED' }))
  })

  test('runs again when another client writes a key that it has read', async () => {
    await db.put('{c}from', 'old')
    runs = 0
    const copying = db.run('slowCopy', 100, { tag: 'c' })
    await expect.poll(() => runs).toBe(1)
    await db.put('{c}from', 'new')
    await copying
    expect([await db.get('{c}to'), runs]).toEqual(['new', 2])
  })

  test('gets its input, and returns its result, unchanged', async () => {
    const value = { stock: new Map([[1n, new Set([new Date(5)])]]), note: undefined, zero: -0 }
    expect(await db.run('echo', value, { tag: 'e' })).toStrictEqual(value)
  })

  test('can keep the TTL of a key, also one that it has just set or removed', async () => {
    await db.batch(
      ['{k}old', '{k}recreated'].map(key => ({ type: 'put', key, value: 'a' })),
      { ttlMs: 60_000 }
    )
    await db.run('keeping', null, { tag: 'k' })
    const entries = await db.getEntries(['{k}old', '{k}twice', '{k}recreated'])
    expect(entries.map(entry => [entry?.value, entry!.ttlMs! > 1, entry!.ttlMs! > 3_600_000])).toEqual([
      ['b', true, false],
      ['b', true, false],
      ['b', true, true]
    ])
  })

  test('gives its keys a TTL and the version that is returned to the client', async () => {
    const { value, version } = await db.runEntry('expiring', null, { tag: 'e' })
    expect(value).toBeNull()
    expect(await db.getEntry('e')).toMatchObject({ value: 'short', version })
    await expect.poll(() => db.get('e'), { timeout: 5000 }).toBeUndefined()
  })
})

describe('what a command may not do', () => {
  const failing = async (command: string, input: unknown, cause: object): Promise<void> => {
    await expect(db.run(command, input, { tag: 'a' })).rejects.toMatchObject({
      code: 'COMMAND_FAILED',
      definite: true,
      cause
    })
  }

  test.each([
    [
      'read keys of other partitions',
      'elsewhere',
      'b',
      { code: 'STORE_INVALID_KEY', message: expect.stringMatching(/"b" is in another partition/) as string }
    ],
    ['write long keys', 'writes', [`{a}${'k'.repeat(4096)}`, 'v'], { code: 'STORE_INVALID_KEY' }],
    [
      'write nothing',
      'writes',
      ['a', null],
      { code: 'STORE_INVALID_VALUE', message: expect.stringMatching(/delete the key/) as string }
    ],
    ['return what cannot be sent', 'returns', 'symbol', { code: 'STORE_INVALID_VALUE' }],
    [
      'return too much',
      'returns',
      'long',
      { code: 'STORE_INVALID_VALUE', message: expect.stringMatching(/the limit is 65536/) as string }
    ]
  ])('%s', async (_, command, input, cause) => {
    await failing(command, input, cause)
  })
})

describe('bad input', () => {
  test.each([
    ['an unknown command', 'nope', null, { tag: 'a' }, 'COMMAND_UNKNOWN'],
    ['a name that every object has', 'toString', null, { tag: 'a' }, 'COMMAND_UNKNOWN'],
    ['no tag', 'add', null, {}, 'STORE_INVALID_OPTIONS'],
    ['no options', 'add', null, undefined, 'STORE_INVALID_OPTIONS'],
    ['a misspelt option', 'add', null, { tag: 'a', deadlineMS: 1 }, 'STORE_INVALID_OPTIONS'],
    ['no name', '', null, { tag: 'a' }, 'STORE_INVALID_OPTIONS'],
    ['an input that cannot be sent', 'add', { name: Symbol('s') }, { tag: 'a' }, 'STORE_INVALID_VALUE'],
    ['a long tag', 'add', null, { tag: 'a'.repeat(5000) }, 'STORE_INVALID_KEY']
  ])('%s', async (_, name, input, options, code) => {
    await expect(db.run(name, input, options as { tag: string })).rejects.toMatchObject({ code, definite: true })
  })

  test.each([
    ['a list', []],
    ['no function', { add: 'a + b' }],
    ['an empty name', { '': () => 1 }],
    ['a text', 'add']
  ])('commands that are %s are refused before the node starts', async (_, given) => {
    await expect(startNode({ directory: 'none' }, { commands: given as unknown as Commands })).rejects.toMatchObject({
      code: 'STORE_INVALID_OPTIONS'
    })
  })
})
