/** If the application's log, event listener or HTTP handler throws or rejects, nodes and clients keep running. */
import { MemoryLevel } from 'memory-level'
import { expect, test, vi } from 'vitest'
import { createWebSocketTransport, type Database, type Log } from '../../../membership/index.ts'
import { connect, createNode, type CoterieNode } from '../../../store/index.ts'

const storage = (): Database =>
  new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as unknown as Database
const nodeWith = (log: Log): CoterieNode =>
  createNode({ directory: 'memory', listen: '127.0.0.1:0', found: true, partitions: 1 }, { storage, log })

const BUGS: [string, () => unknown][] = [
  [
    'throws',
    () => {
      throw new Error('a bug')
    }
  ],
  ['rejects', () => Promise.reject(new Error('a bug'))]
]

test.each(BUGS)('a listener that %s is logged, and the other listeners run', async (_, bug) => {
  const failed = new Set<unknown>()
  await using node = nodeWith({
    debug() {},
    info() {},
    warn() {},
    error: ({ event }) => {
      failed.add(event)
    }
  })
  const heard: string[] = []
  for (const event of ['opened', 'view-change', 'ready'] as const)
    node.on(event, bug).once(event, () => heard.push(event))
  node.once('opened', () => node.membership.on('status', bug))
  await node.start()
  await expect.poll(() => heard).toEqual(['opened', 'view-change', 'ready'])
  expect(failed).toEqual(new Set(['opened', 'view-change', 'ready', 'status']))
})

test.each(BUGS)('an HTTP handler of a transport that %s answers 500', async (_, bug) => {
  const transport = createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 }, onHttpRequest: bug })
  await transport.start()
  try {
    expect((await fetch(`http://${transport.address}/`)).status).toBe(500)
  } finally {
    await transport.close()
  }
})

test.each(BUGS)('a log that %s causes one warning', async (_, bug) => {
  using warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
  const log = { debug: bug, info: bug, warn: bug, error: bug }
  await using node = nodeWith(log)
  node.on('ready', () => {
    throw new Error('is logged')
  })
  await node.start()
  // The client warns about the seed file that does not exist.
  await using db = await connect([node.address, 'file:no-such-seeds'], { log })
  await db.put('key', 'value')
  expect(await db.has('key')).toBe(true)
  expect(warn.mock.calls.map(([message]) => message)).toEqual(
    Array.from({ length: 2 }, () => 'the log threw an error, so log lines are being lost: a bug')
  )
})
