/** Tests the text and JSON output of `coterie scan` and `coterie watch`, including binary keys. */
import { MemoryLevel } from 'memory-level'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { Database } from '../../../../membership/environment/environment.ts'
import { silentLog } from '../../../../membership/environment/system.ts'
import { Arguments, type CliCommand, UsageError } from '../../../../store/cli/base/command.ts'
import { scanCommand, watchCommand } from '../../../../store/cli/commands/range.ts'
import { type Client, connect, type CoterieNode, startNode } from '../../../../store/index.ts'
import { fakeTerminal } from './terminal.ts'

let node: CoterieNode
let db: Client<Buffer, Buffer>

beforeAll(async () => {
  const storage = (): Database =>
    new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as unknown as Database
  node = await startNode({ directory: 'a', found: true, partitions: 8 }, { storage, log: silentLog })
  db = await connect<Buffer, Buffer>([node.address], { keyEncoding: 'buffer', valueEncoding: 'buffer' })
  await db.batch(
    ['a1', 'a2', 'b1'].map(key => ({ type: 'put', key: Buffer.from(key), value: Buffer.from(`value of ${key}`) }))
  )
  await db.put(Buffer.from([0xff]), Buffer.from([0xfe]))
})

afterAll(async () => {
  await db.close()
  await node.close()
})

interface Run {
  readonly lines: string[]
  readonly errors: string[]
  readonly code: Promise<number>
  readonly interrupt: () => void
}

function run(command: CliCommand, args: readonly string[]): Run {
  const controller = new AbortController()
  const { terminal, out: lines, errors } = fakeTerminal({ interruption: () => controller.signal })
  const code = command.run(new Arguments(command, [...args, '--node', node.address, '--deadline', '50s']), terminal)
  return {
    lines,
    errors,
    code,
    interrupt: () => {
      controller.abort()
    }
  }
}

async function lines(args: readonly string[]): Promise<string[]> {
  const { lines, code } = run(scanCommand, args)
  expect(await code).toBe(0)
  return lines
}

test('scan prints ranges as text or JSON', async () => {
  expect(await lines(['--prefix', 'a'])).toEqual(['a1\tvalue of a1', 'a2\tvalue of a2'])
  expect(await lines(['--gt', 'a1', '--lt', 'b2', '--reverse', '--keys-only'])).toEqual(['b1', 'a2'])
  expect(await lines(['--limit', '1', '--keys-only', '--json'])).toEqual(['{"key":"a1"}', '{"count":1}'])
  expect(await lines(['--gte', 'c', '--json'])).toEqual([
    '{"key":"/w==","keyEncoding":"base64","value":"/g==","valueEncoding":"base64"}',
    '{"count":1}'
  ])
  await expect(run(scanCommand, ['--prefix', 'a', '--gt', 'b']).code).rejects.toThrow(UsageError)
  await expect(run(scanCommand, ['--limit=-1']).code).rejects.toThrow(UsageError)
})

test('watch prints changes and resumes from a cursor', async () => {
  const first = run(watchCommand, ['w', '--count', '2', '--json'])
  // With --json the watch does not announce that it has started, so keep writing until it exits.
  let ended = false
  void first.code.finally(() => {
    ended = true
  })
  for (let round = 0; !ended; round++) await db.put(Buffer.from('w1'), Buffer.from(String(round)))
  expect(await first.code).toBe(0)
  const [one, two, last] = first.lines.map(line => JSON.parse(line) as Record<string, unknown>)
  expect(one).toMatchObject({ type: 'put', key: 'w1' })
  expect(Number(two!.value)).toBe(Number(one!.value) + 1)
  expect(last).toEqual({ count: 2, cursor: two!.cursor })
  const second = run(watchCommand, ['w', '--count', '1', '--since', one!.cursor as string])
  expect(await second.code).toBe(0)
  expect(second.lines).toEqual([`put\tw1\t${String(two!.value)}`])
  expect(second.errors).toEqual(['watching'])
  const third = run(watchCommand, ['quiet', '--json'])
  third.interrupt()
  expect(await third.code).toBe(0)
  expect(third.lines).toHaveLength(1)
})

test('scan escapes control characters unless --raw is set', async () => {
  await db.put(Buffer.from('t\u001b[2J'), Buffer.from('1\n2\xff', 'latin1'))
  expect(await lines(['--prefix', 't'])).toEqual(['t\\x1b[2J\t1\\n2\\xff'])
  const written: Uint8Array[] = []
  const { terminal } = fakeTerminal({ write: bytes => written.push(bytes) })
  expect(
    await scanCommand.run(new Arguments(scanCommand, ['--prefix', 't', '--raw', '--node', node.address]), terminal)
  ).toBe(0)
  expect(Buffer.concat(written).toString('latin1')).toBe('t\u001b[2J\t1\n2\xff\n')
})

test('watch prints every nth cursor, and one at the end', async () => {
  const watch = run(watchCommand, ['c', '--count', '4', '--json', '--cursor-every', '2'])
  let ended = false
  void watch.code.finally(() => {
    ended = true
  })
  for (let round = 0; !ended; round++) await db.put(Buffer.from('c1'), Buffer.from(String(round)))
  expect(await watch.code).toBe(0)
  expect(watch.lines.map(line => 'cursor' in (JSON.parse(line) as object))).toEqual([false, true, false, true, true])
})

test('watch --initial prints the current keys, and then the changes', async () => {
  await db.put(Buffer.from('i1'), Buffer.from('old'))
  const watch = run(watchCommand, ['i', '--initial', '--count', '2'])
  await expect.poll(() => watch.lines, { interval: 5 }).toContain('synced')
  await db.del(Buffer.from('i1'))
  expect([await watch.code, ...watch.lines]).toEqual([0, 'reset', 'put\ti1\told', 'synced', 'del\ti1'])
})
