/** Tests every feature of the client, and every HTTP route, against a cluster that has a secret. */
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { CHANNELS, createMemoryHub, createWebSocketTransport } from '../../../../../membership/index.ts'
import { HTTP_ROUTES, type HttpRoute } from '../../../../../store/server/access/authorize.ts'
import {
  backup,
  type Client,
  restore,
  type Commands,
  connect,
  createNode,
  createSecret,
  createService
} from '../../../../../store/index.ts'
import { encodeServiceMessage } from '../../../../../store/protocol/service/service-messages.ts'
import { eventually, type Permissions, SecuredCluster } from './cluster.ts'

const FORBIDDEN = { code: 'STORE_FORBIDDEN', definite: true }
const UNAUTHENTICATED = { code: 'STORE_UNAUTHENTICATED', definite: true }

const commands: Commands = { peek: store => store.get('z/private'), other: () => 1 }
const cluster = new SecuredCluster()
let root: Client
let app: Client

beforeAll(async () => {
  await cluster.form(3, {}, { commands })
  root = await cluster.nodes[0]!.connect()
  await root.batch(['z/private', 'r/1', 'a0', '!users"'].map(key => ({ type: 'put', key, value: 'hidden' })))
  app = await cluster.as('app', { read: ['r/'], write: ['a/', '!users!', '{ada}'], run: ['peek'] })
})

afterAll(async () => {
  await root.close()
  await cluster.close()
})

describe('connecting', () => {
  test('fails at once without a token, even if another seed is down', async () => {
    const closed = createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 } })
    await closed.start()
    await closed.close()
    await expect(connect([closed.address!, ...cluster.addresses], { deadlineMs: 600_000 })).rejects.toMatchObject({
      ...UNAUTHENTICATED,
      message: expect.stringContaining('requires a token')
    })
  })

  test('fails with a token of another secret, or with claims that were changed', async () => {
    const foreign = cluster.token('app', { admin: true }, createSecret())
    await expect(cluster.connect({ token: foreign })).rejects.toThrow('which this node does not have')
    const [weak, strong] = [cluster.token('app', { monitor: true }), cluster.token('app', { admin: true })]
    const token = `${strong.split('.')[0]}.${weak.split('.')[1]}`
    await expect(cluster.connect({ token })).rejects.toThrow('signature of the token is invalid')
    expect((await cluster.fetch('/status', token)).status).toBe(401)
  })

  test('takes the token from a file or a function, and reports why it cannot', async () => {
    const token = cluster.token('app', { read: ['r/'] })
    for (const source of [`file:${cluster.write('token', token)}`, async () => token])
      expect(await (await cluster.connect({ token: source })).get('r/1')).toBe('hidden')
    const failing = (): string => {
      throw new Error('the vault is sealed')
    }
    await expect(cluster.connect({ token: failing })).rejects.toThrow('the vault is sealed')
    for (const bad of ['', token.slice(0, -1), cluster.secret, `file:${cluster.secret}`, 7 as never]) {
      const error = (await cluster.connect({ token: bad }).catch((error: unknown) => error)) as Error
      expect(error).toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
      expect(error.message).not.toContain(cluster.secret)
    }
  })

  test.each([
    ['no secret', { secretFile: undefined }, 'needs the cluster secret'],
    ['another secret', { secretFile: undefined, secret: createSecret() }, 'different cluster secrets']
  ])('a node with %s cannot join', async (_name, options, reason) => {
    await expect(cluster.start({ seeds: cluster.addresses, ...options })).rejects.toMatchObject({
      code: 'MEMBERSHIP_JOIN_REFUSED',
      message: expect.stringContaining(reason)
    })
  })
})

describe('a token with prefixes', () => {
  test('reads and writes only its keys, in every encoding of a request', async () => {
    await app.put('a/1', 'x')
    expect(await app.getMany(['a/1', 'r/1'])).toEqual(['x', 'hidden'])
    const writes = (keys: string[]): { type: 'put'; key: string; value: string }[] =>
      keys.map(key => ({ type: 'put', key, value: 'changed' }))
    const others = Array.from({ length: 40 }, (_, index) => `z/${index}`)
    for (const refused of [
      () => app.get('z/private'),
      () => app.has('z/private'),
      () => app.getMany(['a/1', 'z/private']),
      () => app.put('r/1', 'changed'),
      () => app.put('r/1', 'changed', { ifVersion: 1 }),
      () => app.del('r/1'),
      () => app.batch(writes(['a/2', 'r/1'])),
      () => app.batch(writes(others), { atomic: false })
    ])
      await expect(refused()).rejects.toMatchObject(FORBIDDEN)
    expect(await root.getMany(['r/1', 'a/2', ...others])).toEqual(['hidden', ...Array<undefined>(41).fill(undefined)])
  })

  test('scans, counts and clears only within a prefix', async () => {
    await app.put('a/scan/1', 'x')
    expect(await app.keys({ prefix: 'a/scan/' }).all()).toEqual(['a/scan/1'])
    expect(await app.keys({ gte: 'a/scan/', lt: 'a0', reverse: true }).all()).toEqual(['a/scan/1'])
    for (const refused of [
      () => app.keys().all(),
      () => app.keys({ gte: 'a/', lte: 'a0' }).all(),
      () => app.count({ prefix: 'a' }),
      () => app.clear(),
      () => app.clear({ prefix: 'r/' })
    ])
      await expect(refused()).rejects.toMatchObject(FORBIDDEN)
    await app.clear({ prefix: 'a/scan/' })
    expect(await app.count({ prefix: 'a/scan/' })).toBe(0)
  })

  test('loses no key to a refused clear that a write follows', async () => {
    const reader = await cluster.as('reader', { read: [''], write: ['a/'] })
    for (const db of [app, reader]) {
      await db.put('a/tally', '7')
      // The clear starts only after the first write, but the second one claims its key at once.
      const writes = [db.put('a/first', ''), db.clear(), db.increment('a/tally')]
      expect(await Promise.allSettled(writes)).toMatchObject([{}, { reason: FORBIDDEN }, { value: 8 }])
      expect(await Promise.all([db.clear({ prefix: 'a/tally' }), db.increment('a/tally')])).toEqual([undefined, 1])
    }
  })

  test('uses a sublevel and a tag as a whole', async () => {
    const users = app.sublevel('users')
    await users.put('ada', '1')
    await users.sublevel('old').put('bob', '2')
    expect(await users.keys().all()).toEqual(['!old!bob', 'ada'])
    expect(await users.iterator({ gt: 'a', reverse: true }).all()).toEqual([['ada', '1']])
    await users.clear()
    expect(await users.count()).toBe(0)
    await expect(app.sublevel('orders').keys().all()).rejects.toMatchObject(FORBIDDEN)
    await app.put('{ada}/1', 'x')
    await app.transaction(async tx => {
      await tx.put('{ada}/count', String((await tx.keys({ prefix: '{ada}' }).all()).length))
    })
    expect(await app.get('{ada}/count')).toBe('1')
  })

  test('watches only within a prefix, whichever cursor it brings', async () => {
    const watcher = app.watch('r/', { initial: true })
    for await (const event of watcher) if (event.type === 'synced') break
    const outside = root.watch('z/', { initial: true })
    let since = ''
    for await (const event of outside) {
      if (event.type !== 'synced') continue
      since = event.cursor
      break
    }
    await root.put('z/later', 'hidden')
    for (const refused of [app.watch('z/', { since }), app.watch(''), app.watch('z/', { initial: true })]) {
      await expect(async () => {
        for await (const event of refused) expect(event).not.toHaveProperty('key')
      }).rejects.toMatchObject(FORBIDDEN)
    }
  })

  test('commits a transaction only if every key is allowed', async () => {
    const copy = (from: string, to: string): Promise<void> =>
      app.transaction(async tx => {
        await tx.put('a/log', to)
        await tx.put(to, (await tx.get(from))!)
      })
    await copy('r/1', 'a/copy')
    await expect(copy('z/private', 'a/stolen')).rejects.toMatchObject(FORBIDDEN)
    await expect(copy('a/copy', 'r/2')).rejects.toMatchObject(FORBIDDEN)
    expect(await root.get('a/log')).toBe('a/copy')
  })

  test('reads a snapshot only within a prefix', async () => {
    const snapshot = app.snapshot()
    onTestFinished(() => snapshot.close())
    expect(await app.get('r/1', { snapshot })).toBe('hidden')
    expect(await app.keys({ prefix: 'r/', snapshot }).all()).toEqual(['r/1'])
    expect(await app.sublevel('users').keys({ snapshot }).all()).not.toContain('')
    await expect(app.get('z/private', { snapshot })).rejects.toMatchObject(FORBIDDEN)
    await expect(app.keys({ snapshot }).all()).rejects.toMatchObject(FORBIDDEN)
    const monitor = await cluster.as('monitor', { monitor: true })
    await expect(monitor.get('r/1', { snapshot: monitor.snapshot() })).rejects.toMatchObject(FORBIDDEN)
  })

  test('runs built-in commands on its keys, and user commands by name', async () => {
    expect(await app.increment('a/counter')).toBe(1)
    const shared = await Promise.all(Array.from({ length: 1100 }, () => app.increment('a/hot', 2 ** 40)))
    expect(shared.at(-1)).toBe(1100 * 2 ** 40)
    expect(await app.run('peek', null, { tag: 'z/private' })).toBe('hidden')
    for (const refused of [
      () => app.increment('r/counter'),
      () => app.touch('r/1', { ttlMs: 1000 }),
      () => app.run('other', null, { tag: 'a/1' }),
      () => app.run('coterie.increment', { key: 'z/private', by: 1 }, { tag: 'a/1' })
    ])
      await expect(refused()).rejects.toMatchObject(FORBIDDEN)
  })

  test('takes the locks, elections and jobs whose names have a prefix', async () => {
    const held = await root.lock('a/lock')
    const waiting = app.lock('a/lock')
    await eventually(() => expect(cluster.nodes.some(node => node.watchStreams > 0)).toBe(true))
    await held.release()
    await (await waiting).release()
    await app.elect('a/leader', { value: 'me' })
    expect(await app.elected('a/leader')).toBe('me')
    const job = new AbortController()
    await app.oncePer('a/job', 1000, () => job.abort(), { signal: job.signal })
    for (const refused of [
      () => app.lock('r/lock'),
      () => app.elect('z'),
      () => app.elected('z'),
      () => app.oncePer('z', 1000, () => {})
    ])
      await expect(refused()).rejects.toMatchObject(FORBIDDEN)
  })

  test('is logged by name when it is refused, without the key', async () => {
    const db = await cluster.as('curious', { read: ['r/'] })
    await expect(db.get('z/the-key')).rejects.toThrow(`the token 'curious' may not read the key "z/the-key"`)
    expect(cluster.logged).toContainEqual(
      expect.objectContaining({
        level: 'warn',
        action: 'refuse',
        token: 'curious',
        request: 'read',
        permission: 'read'
      })
    )
    expect(cluster.lines.join()).not.toContain('the-key')
  })
})

test('services work between nodes, and an admin token cannot call them', async () => {
  const calls: unknown[] = []
  const options = { name: 'echo', partitions: 4, acquire: () => null, call: (message: unknown) => calls.push(message) }
  const services = await Promise.all(cluster.nodes.map(node => createService(node, options)))
  for (const key of ['a', 'b', 'c', 'd']) await services[0]!.call(key, key)
  const transport = createWebSocketTransport({ token: cluster.token('caller', { admin: true }) })
  onTestFinished(() => transport.close())
  await transport.start()
  const call = { service: 'echo', kind: 'call', call: 1, key: 'a', waitMs: 1000, message: Uint8Array.of(1) } as const
  transport.sendToAll(cluster.addresses, CHANNELS.client, encodeServiceMessage(call))
  await eventually(() => expect(cluster.logged.filter(line => line.request === 'service')).toHaveLength(3))
  expect(calls).toHaveLength(4)
  await Promise.all(services.map(service => service.close()))
})

test('a backup needs its permission, and so does every key of a restore', async () => {
  const [directory, keeper] = [`${cluster.folder}/backup`, await cluster.as('keeper', { backup: true })]
  const reader = await cluster.as('reader', { read: [''], monitor: true })
  await expect(backup(reader, `${cluster.folder}/refused`)).rejects.toMatchObject(FORBIDDEN)
  await backup(keeper, directory)
  expect(cluster.logged).toContainEqual(
    expect.objectContaining({ action: 'backup', caller: expect.stringMatching(/^keeper at /) })
  )
  await expect(restore(app, directory, { prefix: 'z/' })).rejects.toMatchObject(FORBIDDEN)
})

describe('HTTP', () => {
  const TOKENS = {
    elsewhere: { write: ['b/'], run: ['*'] },
    read: { read: ['a/'] },
    readAll: { read: [''] },
    write: { write: ['a/'] },
    monitor: { monitor: true },
    backup: { backup: true },
    admin: { admin: true }
  } satisfies Record<string, Permissions>
  type Allowed = readonly (keyof typeof TOKENS)[] | 'open'
  const MONITORS: Allowed = ['monitor', 'backup', 'admin']
  const READERS: Allowed = ['read', 'readAll', 'write', 'backup', 'admin']
  const WRITERS: Allowed = ['write', 'admin']
  const batch = (...operations: object[]): string => JSON.stringify({ operations })
  const put = { type: 'put', key: 'a/http', value: '1' }

  /** A new route needs a row here, or this file does not compile. */
  const TABLE: Record<HttpRoute, readonly (readonly [request: string, allowed: Allowed, body?: string])[]> = {
    '/healthz': [['GET /healthz', 'open']],
    '/readyz': [['GET /readyz', 'open']],
    '/status': [['GET /status', MONITORS]],
    '/overview': [['GET /overview', MONITORS]],
    '/forecast': [['GET /forecast?join=1', MONITORS]],
    '/metrics': [['GET /metrics', MONITORS]],
    '/slow': [['GET /slow', MONITORS]],
    '/hot-keys': [['GET /hot-keys', ['readAll', 'backup', 'admin']]],
    '/keys': [['GET /keys?prefix=a/', READERS]],
    '/entry': [['GET /entry?key=a/http', READERS]],
    '/changes': [
      ['HEAD /changes?prefix=a/', READERS],
      ['HEAD /changes', ['readAll', 'backup', 'admin']]
    ],
    '/kv/': [
      ['GET /kv/a%2Fhttp', READERS],
      ['HEAD /kv/a/http', READERS],
      ['PUT /kv/a/http', WRITERS, '1'],
      ['DELETE /kv/a/http', WRITERS],
      ['OPTIONS /kv/a/http', 'open']
    ],
    '/batch': [
      ['POST /batch', WRITERS, batch(put)],
      ['POST /batch', READERS, batch({ type: 'check', key: 'a/none', ifAbsent: true })],
      ['POST /batch', ['admin'], batch(put, { type: 'check', key: 'z/none', ifAbsent: true })]
    ],
    '/scan': [
      ['GET /scan?prefix=a/', READERS],
      ['GET /scan', ['readAll', 'backup', 'admin']]
    ],
    '/values': [
      ['GET /values?key=a/http', READERS],
      ['GET /values?key=a/http&%6Bey=z/private', ['readAll', 'backup', 'admin']]
    ],
    '/increment/': [['POST /increment/a%2Fcount', WRITERS]],
    '/run/': [['POST /run/other', ['elsewhere', 'admin'], '{"tag":"a/"}']],
    '/query/': [['POST /query/other', ['elsewhere', 'admin'], '{}']],
    // http/indexes.test.ts has the permissions that depend on the prefix of an index.
    '/index/': [['DELETE /index/other', ['admin']]],
    '/enqueue/': [
      ['POST /enqueue/a/jobs', WRITERS, '{"value":1}'],
      ['POST /enqueue/z', ['admin'], '{"value":1}']
    ]
  }

  test.each(Object.keys(HTTP_ROUTES))('%s admits exactly the tokens in the table', async route => {
    for (const [request, allowed, body] of TABLE[route as HttpRoute]) {
      const [method, path] = request.split(' ') as [string, string]
      for (const [name, permissions] of [['anonymous', undefined] as const, ...Object.entries(TOKENS)]) {
        const token = permissions && cluster.token(name, permissions)
        const response = await cluster.fetch(path, token, { method, ...(body === undefined ? {} : { body }) })
        await response.arrayBuffer()
        const isAllowed = allowed === 'open' || (allowed as readonly string[]).includes(name)
        const outcome = [401, 403, 500].includes(response.status) ? response.status : 'served'
        expect(outcome, `${request} as ${name}`).toBe(isAllowed ? 'served' : token === undefined ? 401 : 403)
      }
    }
  })

  test('a refusal has a code, and names the scheme', async () => {
    const response = await cluster.fetch('/status', 'nonsense')
    expect(response.headers.get('www-authenticate')).toMatch(/^Bearer/)
    expect(await response.json()).toMatchObject(UNAUTHENTICATED)
    expect(await (await cluster.fetch('/status', cluster.token('app', TOKENS.read))).json()).toMatchObject(FORBIDDEN)
  })
})

test('revoking a name ends its operations, watches and change streams on every node', async () => {
  const token = cluster.token('leaked', { write: ['a/'] })
  const db = await cluster.connect({ token })
  await db.put('a/revoked', '1')
  const watcher = db.watch('a/revoked', { initial: true })[Symbol.asyncIterator]()
  while ((await watcher.next()).value?.type !== 'synced');
  const stream = await cluster.fetch('/changes?prefix=a/', token)
  const ended = Promise.all([
    expect(watcher.next()).rejects.toMatchObject(UNAUTHENTICATED),
    expect(stream.text()).rejects.toThrow()
  ])
  await cluster.nodes[1]!.configure({ kind: 'revoke', name: 'leaked' })
  await eventually(() => expect(cluster.nodes.flatMap(node => node.status().access!.revoked)).toHaveLength(3))
  await expect(cluster.connect({ token })).rejects.toThrow("the token 'leaked' has been revoked")
  await ended
  await expect(db.put('a/revoked', '2')).rejects.toMatchObject({ code: 'STORE_UNAUTHENTICATED' })
  await expect(db.put('a/revoked', '2')).rejects.toMatchObject(UNAUTHENTICATED)
  expect((await cluster.fetch('/kv/a/revoked', token)).status).toBe(401)
  expect(await app.get('a/revoked')).toBe('1')
  await cluster.nodes[1]!.configure({ kind: 'unrevoke', name: 'leaked' })
  await eventually(() => db.put('a/revoked', '3'))
})

test('no log line, status or response contains the secret or a token', async () => {
  const token = cluster.token('ops', { admin: true })
  const responses = ['/status', '/overview', '/metrics'].map(async path => (await cluster.fetch(path, token)).text())
  const text = [...cluster.lines, ...(await Promise.all(responses)), JSON.stringify(cluster.nodes[0]!.status())].join()
  expect(text).not.toContain(cluster.secret.slice(-20))
  expect(text).not.toContain('coterie-token-')
})

test('a node that is open to other machines shows it in its status', async () => {
  // The node is treated as exposed, but listens only on loopback.
  const transport = createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 } })
  transport.access.isExposed = true
  const node = await cluster.start({ found: true, partitions: 1, secretFile: undefined }, { transport })
  onTestFinished(() => node.kill())
  expect(node.status().access).toMatchObject({ exposed: true, secretIds: [], anonymous: 'all' })
})

test.each([
  [{ secret: 'short' }, 'fewer than 32 characters'],
  [{ secret: '' }, 'it is empty'],
  [{ secretFile: `${cluster.folder}/missing` }, 'ENOENT'],
  [{ secretFile: cluster.secret }, 'not its contents'],
  [{ secret: cluster.secret, secretFile: cluster.secretFile }, 'not both'],
  [{ secret: cluster.token('app', { admin: true }) }, 'is a token'],
  [{ anonymous: 'none' }, 'needs a secret'],
  [{ secret: cluster.secret, anonymous: 'admin' }, 'anonymous must be'],
  [{ nodeCertificateName: 'node' }, 'needs mutual TLS']
])('rejects invalid options (%#)', (options, problem) => {
  expect(() => createNode({ directory: 'unused', ...(options as object) })).toThrow(
    expect.objectContaining({ code: 'STORE_INVALID_OPTIONS', message: expect.stringContaining(problem) })
  )
})

test('refuses a secret together with a transport plugin, which could not prove it', () => {
  const transport = createMemoryHub().transport('127.0.0.1:1')
  expect(() => createNode({ directory: 'unused', secret: cluster.secret }, { transport })).toThrow('configure that')
})
