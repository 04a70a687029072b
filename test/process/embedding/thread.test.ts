/** What only a node in a worker thread does. embedded.test.ts has the rest. */
import { execFile, execFileSync } from 'node:child_process'
import { type EventEmitter, once } from 'node:events'
import { existsSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { inspect, promisify } from 'node:util'
import { expect, test } from 'vitest'
import { createWebSocketTransport, MembershipError, type ViewChange } from '../../../membership/index.ts'
import {
  type AgreedState,
  createSecret,
  createService,
  type Rebalance,
  startNode,
  startNodeInThread,
  StoreError
} from '../../../store/index.ts'
import { extendedTest } from '../../extended.ts'
import { POSIX } from '../../platform.ts'
import { NOTICES_MAX } from '../../../store/thread/notice-window.ts'
import { until } from '../../real-io.ts'
import { CLUSTER, STRANGER } from '../../unit/membership/transport/tls/certificates.ts'
import { ROOT } from '../../unit/repository.ts'
import { embedded } from '../harness/embedded.ts'

const built = (path: string) => join(ROOT, 'dist', path)
const specifier = (path: string) => JSON.stringify(pathToFileURL(built(path)))
const run = (...args: string[]) => promisify(execFile)(process.execPath, args, { timeout: 200_000 })
const script = (body: string) => [
  '--input-type=module',
  '-e',
  `import * as coterie from ${specifier('store/index.js')}\n${body}`
]
const setUp = () => embedded(startNodeInThread)

test('refuses functions and unusable modules, and says what to do', async () => {
  const { start, write } = setUp()
  const tls = { ...CLUSTER, checkServerIdentity() {} }
  const starts = `await (await import(${specifier('store/index.js')})).startNodeInThread({})`
  const cases: [options: object, plugins: object, message: RegExp][] = [
    [{ seeds: () => [] }, {}, /functions cannot .* export seeds from a module/],
    [{ secret: createSecret }, {}, /functions cannot .* export secret from a module/],
    [{ membership: { joinTimeoutMs() {} } }, {}, /functions cannot/],
    [{}, { storage() {} }, /export storage from a module/],
    [{}, { commands: { hello() {} } }, /export commands from a module/],
    [{}, { tls: () => CLUSTER }, /export tls from a module/],
    [{ commands: { hello() {} } }, {}, /export commands from a module/],
    [{}, { tls }, /tls must be plain data/],
    [{}, { modul: '/plugins.js' }, /did you mean 'module'/],
    [{}, { module: './plugins.js' }, /must be a URL or an absolute path, as in .*URL\('\.\/plugins\.js'/],
    [{}, { module: `${write('there.mjs', '')}.missing` }, /cannot be loaded: Cannot find module/],
    [{}, { module: write('throws.mjs', 'throw null') }, /cannot be loaded: null/],
    [{}, { module: write('none.mjs', 'export function hello() {}') }, /exports none of/],
    [{}, { module: write('typo.mjs', 'export const comands = {}') }, /did you mean 'commands'/],
    [{}, { module: write('wrong.mjs', 'export default { storage: 1 }') }, /the plugin storage must be/],
    [{}, { module: write('again.mjs', starts) }, /cannot be called in a node's thread/],
    [{ seeds: [] }, { module: write('both.mjs', 'export const seeds = () => []') }, /both an argument and an export/]
  ]
  for (const [options, plugins, message] of cases)
    await expect(start('a', options, plugins)).rejects.toMatchObject({
      code: 'STORE_INVALID_OPTIONS',
      message: expect.stringMatching(message)
    })
})

test('reads options through getters and proxies, as startNode does', async () => {
  const { keep, optionsOf } = setUp()
  const secret = createSecret()
  const options = Object.assign(
    Object.create({
      get secret() {
        return secret
      }
    }),
    optionsOf('a', { tags: new Proxy({ name: 'a' }, {}) })
  )
  const node = keep(await startNodeInThread(new Proxy(options, {})))
  expect((await node.status()).access).toMatchObject({ anonymous: 'none' })
})

test('a module that exits fails the start, and one that hangs can be aborted', async () => {
  const { start, write } = setUp()
  await expect(start('a', {}, { module: write('exit.mjs', 'process.exit(0)') })).rejects.toMatchObject({
    code: 'STORE_FAILED'
  })
  const plugins = { module: write('hang.mjs', 'await new Promise(() => {})'), signal: AbortSignal.timeout(500) }
  await expect(start('a', {}, plugins)).rejects.toMatchObject({ name: 'TimeoutError' })
})

test("runs the module's storage and commands in the thread, and logs their errors in the host", async () => {
  const { start, write, keep, lines, optionsOf } = setUp()
  const module = write(
    'plugins.mjs',
    `import { isMainThread } from 'node:worker_threads'
    export { sqliteStorage as storage } from ${specifier('store/engines/sqlite.js')}
    let isDue = false
    const stray = () => { if (isDue) throw new RangeError('stray'); setTimeout(stray, 5) }
    export const commands = { where() { stray(); return isMainThread }, fail() { isDue = true } }`
  )
  const node = await start('a', {}, { module: pathToFileURL(module) })
  const db = keep(await node.connect())
  expect(await db.run('where', null, { tag: 'tag' })).toBe(false)
  await db.run('fail', null, { tag: 'tag' })
  await until(() => lines.some(({ fields }) => fields['error'] instanceof RangeError))
  expect(lines.map(({ level }) => level)).toContain('info')
  expect(await node.status()).toMatchObject({ state: 'ready', address: node.address, storeId: node.storeId })
  await expect(createService(node as never, {} as never)).rejects.toThrow(/cannot run on a node in another thread/)
  await node.close()
  await expect(startNode(optionsOf('a'))).rejects.toMatchObject({ code: 'STORE_DIRECTORY_INVALID' })
})

test('with a transport from the module, a client brings its own', async () => {
  const { start, write, keep } = setUp()
  const module = write(
    'plugins.mjs',
    `import { createWebSocketTransport } from ${specifier('membership/index.js')}
    export const transport = createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 } })`
  )
  const node = await start('a', {}, { module })
  await expect(node.connect()).rejects.toMatchObject({ code: 'STORE_NOT_SUPPORTED' })
  await keep(await node.connect({ transport: createWebSocketTransport({}) })).put('key', 'value')
  await expect.poll(node.readiness).toMatchObject({ ok: true })
})

extendedTest("clients follow the rotation of the module's secret and certificate", async () => {
  const { start, write, keep } = setUp()
  const credentials = [CLUSTER, STRANGER].map(pair => ({ tls: { ...pair, ca: pair.cert }, secret: createSecret() }))
  const module = write(
    'plugins.cjs',
    `const all = ${JSON.stringify(credentials)}
    module.exports = { tls: () => all[0].tls, secret: () => all[0].secret, commands: { rotate() { all[0] = all[1] } } }`
  )
  const node = await start('a', {}, { module })
  const before = (await node.status()).access!.secretIds
  // The rotation may end this connection before the response.
  await Promise.allSettled([keep(await node.connect()).run('rotate', null, { tag: 'tag' })])
  await expect.poll(async () => (await node.status()).access!.secretIds).not.toEqual(before)
  await expect.poll(async () => keep(await node.connect()).status).toBe('open')
})

extendedTest('emits the same events as a node on the main thread, and ends when an operator removes it', async () => {
  const { start, keep, optionsOf, log } = setUp()
  const first = keep(await startNode(optionsOf('a'), { log }))
  const node = await start('b', { seeds: [first.address] })
  const events = [first, node].map(async (source: EventEmitter) => {
    const firstOfThree = <Event extends Pick<Rebalance, 'configuration'>>(name: string) =>
      new Promise<Event>(resolve =>
        source.on(name, (event: Event) => event.configuration.members.length === 3 && resolve(event))
      )
    const [{ reason: _, state, ...change }, rebalance] = await Promise.all([
      firstOfThree<ViewChange<AgreedState>>('view-change'),
      firstOfThree<Rebalance>('rebalance')
    ])
    return { change, rebalance, seats: state.placement!.partitionsOf(node.storeId) }
  })
  await start('c', { seeds: [first.address] })
  expect(await events[1]).toEqual(await events[0])
  await node.waitFor('balanced')
  await Promise.all([once(node, 'left'), run(built('store/cli/main.js'), 'leave', '--node', node.address)])
  await expect.poll(() => node.readiness()).toEqual({ ok: false, reason: 'The node is closed.' })
})

test('refuses a change with the same error as a node on the main thread', async () => {
  const { start, keep, optionsOf, log } = setUp()
  const nodes = [keep(await startNode(optionsOf('a'), { log })), await start('b')]
  const signal = AbortSignal.abort(new Error('enough'))
  const order = { epoch: 1000, abandoned: ['lost'], survivors: [] }
  const calls: [method: 'drain' | 'undrain' | 'update' | 'configure' | 'upgrade' | 'force', ...unknown[]][] = [
    ['drain'],
    ['drain', 'now'],
    ['undrain', { singal: signal }],
    ['update'],
    ['update', { weight() {} }],
    ['update', { tags: { 'coterie.mine': '' } }],
    ['update', { weight: 2 }, { signal: 1 }],
    ['configure', { kind: 'replicas', replicas: Symbol('five') }],
    ['configure', { kind: 'transferRate', bytesPerSecnod: 1 }],
    ['configure', { kind: 'upgrade', level: 1000 }],
    ['upgrade', { dryRun: 'yes' }],
    ['upgrade', { signal }],
    ['force', null],
    ['force', order]
  ]
  async function applicationHandler(node: object, method: string, args: unknown[]): Promise<void> {
    await Reflect.get(node, method).apply(node, args)
  }
  for (const [method, ...args] of calls) {
    const [expected, actual] = await Promise.all(
      nodes.map(async node => {
        const error = await applicationHandler(node, method, args).catch(error => error)
        expect(error?.stack, inspect([method, args])).toEqual(expect.stringContaining('applicationHandler'))
        return {
          ...error,
          class: error.constructor,
          message: error.message.replace(node.address, ''),
          cause: error.cause
        }
      })
    )
    expect(actual).toEqual(expected)
  }
})

test('a change may have taken effect if the thread crashes during the call, but not if it has crashed before', async () => {
  const { start, write } = setUp()
  const module = write(
    'exit.mjs',
    `const ignore = () => {}
    const crash = ({ action }) => action === 'revoke' && process.exit(1)
    export const log = { debug: ignore, info: crash, warn: crash, error: ignore }`
  )
  const node = await start('a', {}, { module, log: undefined })
  for (const definite of [false, true]) {
    const error = await node.configure({ kind: 'revoke', name: 'shop' }).catch((error: unknown) => error)
    expect(error).toBeInstanceOf(MembershipError)
    expect(error).toMatchObject({ code: 'MEMBERSHIP_CLOSED', definite, cause: { code: 'STORE_FAILED' } })
  }
  await expect(node.survey()).rejects.toMatchObject({ code: 'STORE_FAILED' })
})

extendedTest('serves its cluster while the host is blocked, and then reports the view changes with a gap', async () => {
  const { start, optionsOf } = setUp()
  const node = await start('a')
  const changes: ViewChange<AgreedState>[] = []
  node.on('view-change', change => changes.push(change))
  const updates = NOTICES_MAX.events + 5
  const options = JSON.stringify(optionsOf('b', { seeds: [node.address], role: 'agent', weight: 0 }))
  execFileSync(
    process.execPath,
    script(`const node = await coterie.startNode(${options})
      for (let n = 0; n < ${updates}; n++) await node.update({ tags: { n: String(n) } })
      await (await node.connect()).put('key', 'value')
      await node.leave({ drain: false })
      process.exit()`),
    { timeout: 200_000 }
  )
  await until(() => changes.at(-1)?.configuration.members.length === 1)
  expect(changes.length).toBeLessThanOrEqual(NOTICES_MAX.events + 1)
  expect(changes.filter(({ gap }) => gap)).toEqual([changes.at(-1)])
  const previous = changes.at(-2)!.configuration
  const removed = previous.members.filter(({ role }) => role === 'agent')
  expect(changes.at(-1)).toMatchObject({ cut: undefined, previous, joined: [], removed })
})

// The concurrent tests spend most of their time waiting for a deadline.
extendedTest.concurrent('close ends a thread that is stuck', async ({ expect, onTestFinished }) => {
  const { start, write, keep } = embedded(startNodeInThread, onTestFinished)
  const mark = write('mark', '')
  const module = write(
    'stuck.mjs',
    `import { rmSync } from 'node:fs'
    const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 600_000)
    export const commands = { stick() { setTimeout(() => block(rmSync(${JSON.stringify(mark)}))) } }`
  )
  const node = await start('a', {}, { module })
  const call = Promise.allSettled([keep(await node.connect()).run('stick', null, { tag: 'tag' })])
  await until(() => !existsSync(mark))
  const [[error], readiness] = await Promise.all([once(node, 'failed'), node.readiness(), node.close(), call])
  expect([error.message, readiness.ok]).toEqual([expect.stringContaining('did not respond'), false])
  expect(await (await start('a')).status()).toMatchObject({ state: 'ready' })
})

extendedTest.concurrent.for<[string, RegExp]>([
  ['throw new Error("a bug")', /a bug/],
  ['Promise.reject(new Error("a bug"))', /a bug/],
  ['process.exit(0)', /exited with code 0/],
  ['for (let n = 0, list; n < 1e8; n++) globalThis.list = list = { list }', /out of memory/]
])(
  'after %s, the node has failed, and its directory opens with every write',
  async ([ending, message], { expect, onTestFinished }) => {
    const { directory } = embedded(startNodeInThread, onTestFinished).optionsOf('a')
    const { stdout } = await run(
      '--max-old-space-size=96',
      built('test/process/programs/thread-program.js'),
      directory,
      ending
    )
    expect(JSON.parse(stdout)).toEqual({
      code: 'STORE_FAILED',
      message: expect.stringMatching(message),
      state: 'failed',
      ok: false,
      codes: Array(3).fill('STORE_FAILED'),
      lost: 0
    })
  }
)

test.runIf(POSIX)('a node that fails inside a healthy thread reports that, and can be closed', async () => {
  const { start, optionsOf } = setUp()
  const node = await start('a')
  const failed = once(node, 'failed')
  rmSync(optionsOf('a').directory, { recursive: true, maxRetries: 10 })
  expect((await failed)[0]).toBeInstanceOf(StoreError)
  expect(await node.status()).toMatchObject({ state: 'failed' })
  await expect(node.connect()).rejects.toMatchObject({ code: 'STORE_FAILED' })
  await node.close()
  expect(await node.status()).toMatchObject({ state: 'closed' })
})

test('runs from --eval, and prints nothing by default', async () => {
  const options = JSON.stringify(setUp().optionsOf('a'))
  expect(await run(...script(`await (await coterie.startNodeInThread(${options})).close()`))).toEqual({
    stdout: '',
    stderr: ''
  })
})
