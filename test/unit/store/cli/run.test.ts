/** Tests what `coterie run` does with integers that a JavaScript number cannot hold. */
import { MemoryLevel } from 'memory-level'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { silentLog } from '../../../../membership/environment/system.ts'
import { type CoterieNode, startNode } from '../../../../store/index.ts'
import { runInTerminal } from './terminal.ts'

let node: CoterieNode

beforeAll(async () => {
  const storage = () => new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as never
  const commands = {
    echo: (_: unknown, input: unknown) => Promise.resolve(JSON.parse(JSON.stringify(input)) as unknown),
    next: (_: unknown, input: string) => Promise.resolve(BigInt(input) + 1n)
  }
  node = await startNode(
    { directory: 'a', partitions: 1, found: true, replicas: 1 },
    { storage, log: silentLog, commands }
  )
})

afterAll(() => node.close())

const coterieRun = (command: string, input: string) =>
  runInTerminal(['run', command, '--stdin', '--tag', 'a', '--node', node.address], {
    input: () => Promise.resolve(Buffer.from(input))
  })

test.each([
  ['{"id":9007199254740993}', '9007199254740993'],
  ['["\\\\",-9007199254740993]', '-9007199254740993']
])('refuses %s, which it would round', async (input, integer) => {
  const { code, out, errors } = await coterieRun('echo', input)
  expect([code, out]).toEqual([2, []])
  expect(errors.join()).toContain(`the integer ${integer} would be rounded`)
})

test.each(['9007199254740991', '1e+300', '0.30000000000000004', '"\\"9007199254740993"'])('accepts %s', async input => {
  expect(await coterieRun('echo', input)).toEqual({ code: 0, out: [input], errors: [] })
})

test('keeps every digit of a string in the input, and of a bigint in the result', async () => {
  expect(await coterieRun('next', '"9007199254740994"')).toEqual({ code: 0, out: ['"9007199254740995"'], errors: [] })
})
