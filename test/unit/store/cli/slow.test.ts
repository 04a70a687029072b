/** `coterie slow`, `/slow` and the log of a real node. A busy machine may add slow requests of its own. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { ListedRequest, SlowReport } from '../../../../store/health/slow-report.ts'
import type { Command } from '../../../../store/index.ts'
import { SecuredCluster } from '../server/access/cluster.ts'
import { runInTerminal } from './terminal.ts'

const TAG = 'ada\u001b[2J\n<b>'
const VALUE = 'a private value'

const cluster = new SecuredCluster()

/** Blocks the event loop after a read, and never uses the store again. */
const crunch: Command = async store => {
  await store.get(`{${TAG}}/a`)
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 200)
  return VALUE
}

beforeAll(async () => {
  await cluster.form(1, { slowRequestMs: 40, commandTimeoutMs: 60_000 }, { commands: { crunch } })
  const db = await cluster.as('billing', { run: ['crunch'] })
  await db.run('crunch', VALUE, { tag: TAG })
})
afterAll(() => cluster.close())

const slow = (token: string, ...flags: string[]): ReturnType<typeof runInTerminal> =>
  runInTerminal(['slow', '--node', cluster.addresses[0]!, '--token', token, ...flags])

const crunchIn = ({ requests }: SlowReport): ListedRequest => requests.find(({ command }) => command === 'crunch')!

test.each([
  [[''], TAG],
  [[`{${TAG}}`], TAG],
  [['{bob}', 'ada'], undefined]
])('a blocking command is blamed itself, and a reader of %j sees the tag %j', async (read, tag) => {
  const token = cluster.token('ops', { monitor: true, read })
  const { out } = await slow(token, '--json')
  const response = await (await cluster.fetch('/slow', token)).text()
  for (const json of [out.join(), response]) {
    const request = crunchIn(JSON.parse(json) as SlowReport)
    expect(request).toMatchObject({ kind: 'command', token: 'billing', waitedFor: 'command' })
    expect(request.tag).toBe(tag)
    expect(json).not.toContain(VALUE)
  }
})

test('the table escapes a tag', async () => {
  const { code, out } = await slow(cluster.token('ops', { admin: true }))
  expect(code).toBe(0)
  expect(out[0]).toMatch(/^when +took +waited for +request +token +node +key$/)
  expect(out.find(line => line.includes('crunch'))).toMatch(
    / ago +[\d,]+ ms +command +command crunch in \d +billing +\S+ +\{ada\\x1b\[2J\\n<b>\}$/
  )
})

test('the log names the token, but neither the tag nor a value', () => {
  const line = cluster.lines.find(line => line.includes('crunch'))!
  expect(JSON.parse(line)).toMatchObject({ message: 'a request was slow', token: 'billing', waitedFor: 'command' })
  expect(line).not.toMatch(/ada|private/)
})

test('the node that serves an HTTP request names its token', async () => {
  const token = cluster.token('web', { run: ['crunch'] })
  expect(
    (await cluster.fetch('/run/crunch', token, { method: 'POST', body: JSON.stringify({ tag: TAG }) })).status
  ).toBe(200)
  const { out } = await slow(cluster.token('ops', { monitor: true }), '--json')
  const { requests } = JSON.parse(out.join()) as SlowReport
  expect(requests.filter(({ token }) => token === 'web')).toMatchObject([{ command: 'crunch', waitedFor: 'http' }])
})

test('it needs the permission to monitor', async () => {
  const { code, errors } = await slow(cluster.token('app', { read: [''] }))
  expect([code, errors[0]]).toEqual([1, expect.stringContaining('STORE_FORBIDDEN')])
})
