/** The conveniences of the CLI: waiting, exit codes, COTERIE_NODE, counting, deleting by prefix and completion. */
import { execFileSync } from 'node:child_process'
import { MemoryLevel } from 'memory-level'
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest'
import { silentLog } from '../../../../membership/environment/system.ts'
import type { Terminal } from '../../../../store/cli/base/command.ts'
import { COMMANDS } from '../../../../store/cli/run.ts'
import { type Client, connect, type CoterieNode, type NodeOptions, startNode } from '../../../../store/index.ts'
import { WAIT_TIMEOUT_MS } from '../../../../store/testing/verify/eventually.ts'
import { runCli } from '../../../../store/testing/verify/node-process.ts'
import { POSIX } from '../../../platform.ts'
import { freeAddress } from '../../../real-io.ts'
import { runInTerminal } from './terminal.ts'

const CLUSTER = 'shop\nhealthy, 9 of 9 nodes'
const nodes: CoterieNode[] = []
let db: Client
/** An address at which nothing listens. */
let nowhere: string

async function start(options: Partial<NodeOptions>): Promise<CoterieNode> {
  const storage = () => new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as never
  const node = await startNode({ directory: 'a', partitions: 4, ...options }, { storage, log: silentLog })
  nodes.push(node)
  return node
}

const coterie = (args: string[], terminal: Partial<Terminal> = {}) =>
  runInTerminal(args, { environment: { COTERIE_NODE: nodes[0]!.address }, ...terminal })

beforeAll(async () => {
  const { address } = await start({ found: true, replicas: 1, clusterName: CLUSTER, zone: 'a\nb' })
  db = await connect([address])
  nowhere = await freeAddress()
})

beforeEach(async () => {
  await db.batch(['a/1', 'a/2', 'b/1'].map(key => ({ type: 'put', key, value: key })))
})

afterAll(async () => {
  await db.close()
  await Promise.all(nodes.map(node => node.close()))
})

test('count prints the number of keys in a range', async () => {
  expect((await coterie(['count'])).out).toEqual(['3'])
  expect((await coterie(['count', '--prefix', 'a/', '--json'])).out).toEqual(['{"count":2}'])
  expect((await coterie(['count', '--gt', 'a/1'])).out).toEqual(['2'])
})

test('get prints the remaining TTL, and reads from any replica', async () => {
  await db.put('a/1', 'soon', { ttlMs: 3_600_000 })
  expect(Number((await coterie(['get', 'a/1', '--ttl'])).out[0])).toBeGreaterThan(3000)
  expect((await coterie(['get', 'a/1'], { interactive: true })).errors[0]).toMatch(/^expires in /)
  expect((await coterie(['get', 'a/2', '--ttl'])).out).toEqual(['none'])
  expect((await coterie(['get', 'a/3', '--ttl'])).code).toBe(3)
  expect((await coterie(['get', 'a/2', '--stale', '--raw'])).out).toEqual(['a/2'])
})

describe('del --prefix', () => {
  test('asks with the number of keys, and deletes only the prefix', async () => {
    const questions: string[] = []
    const confirm = (question: string) => Promise.resolve(questions.push(question) > 0)
    expect(await coterie(['del', '--prefix', 'a/'], { confirm })).toMatchObject({ code: 0, out: ['deleted 2 keys'] })
    expect(questions).toEqual(["Delete 2 keys with the prefix 'a/'? This cannot be undone."])
    expect(await db.keys().all()).toEqual(['b/1'])
    expect((await coterie(['del', '--all', '--yes'])).code).toBe(0)
    expect(await db.count()).toBe(0)
  })

  test.each([
    ['the answer is no', ['--prefix', 'a/'], { confirm: () => Promise.resolve(false) }, 1],
    ['there is no terminal', ['--prefix', 'a/'], {}, 2],
    ['the prefix is empty', ['--prefix', '', '--yes'], {}, 2],
    ['a key is given too', ['b/1', '--prefix', 'a/', '--yes'], {}, 2],
    ['a version is given', ['--prefix', 'a/', '--yes', '--if-version', '1'], {}, 2]
  ])('deletes nothing if %s', async (_, args, terminal, code) => {
    expect((await coterie(['del', ...args], terminal)).code).toBe(code)
    expect(await db.count()).toBe(3)
  })
})

describe('COTERIE_NODE', () => {
  const environment = () => ({ COTERIE_NODE: `${nowhere},${nodes[0]!.address}` })

  test('may list several nodes, except for commands that would change them all', async () => {
    expect((await coterie(['count'], { environment: environment() })).out).toEqual(['3'])
    for (const command of [['leave'], ['drain'], ['update', '--weight', '2']]) {
      const { code, errors } = await coterie(command, { environment: environment() })
      expect([code, errors[0]]).toEqual([2, `coterie ${command[0]}: COTERIE_NODE lists several nodes`])
    }
  })

  test('gives way to --node, and is ignored by the commands that run a node', async () => {
    const terminal = { environment: { COTERIE_NODE: nowhere } }
    expect((await coterie(['count', '--node', nodes[0]!.address], terminal)).out).toEqual(['3'])
    expect(await coterie(['config', '--directory', 'data', '--found'], terminal)).toMatchObject({ code: 0, errors: [] })
  })
})

test('commands wait for a node that is not listening yet, and say so only on a terminal', async () => {
  const listen = await freeAddress()
  const commands = [
    ['put', 'a', '1'],
    ['status'],
    ['status', '--wait', 'available'],
    ['update', '--weight', '2'],
    ['export']
  ]
  const notices: string[] = []
  const terminal = { interactiveErrors: true, error: (line: string) => line.startsWith('wait') && notices.push(line) }
  const script = coterie(['count', '--node', listen])
  const typed = commands.map(args => coterie([...args, '--node', listen], terminal))
  await expect.poll(() => notices.length, { timeout: WAIT_TIMEOUT_MS }).toBe(commands.length)
  // This deadline outlasts the second after which a command gives up on a member that the user did not name.
  const late = await coterie(['status', '--node', nowhere, '--deadline', '1500ms'])
  expect([late.code, late.errors]).toEqual([1, [expect.stringContaining(`${nowhere} refuses connections`)]])

  await start({ found: true, replicas: 1, listen })
  expect(await script).toMatchObject({ code: 0, errors: [] })
  expect((await Promise.all(typed)).map(({ code }) => code)).toEqual(commands.map(() => 0))
  expect(notices).toEqual(commands.map(() => expect.stringContaining(`waiting for a node to listen at ${listen}`)))
})

test('status waits for a state, and can exit with the health', async () => {
  const { address } = await start({ found: true, expect: 2, replicas: 2 })
  const status = (...args: string[]) => coterie(['status', '--node', address, ...args])
  expect([(await status()).code, (await status('--exit-code')).code]).toEqual([0, 5])
  const late = await status('--wait', 'healthy', '--deadline', '300ms')
  expect([late.code, late.errors[0]]).toEqual([1, expect.stringContaining('STORE_DEADLINE_EXCEEDED: not healthy')])
  expect((await status('--wait', 'happy')).code).toBe(2)

  const waiting = status('--wait', 'balanced', '--exit-code')
  const agent = await start({ seeds: [address], replicas: 2, role: 'agent' })
  expect(await waiting).toMatchObject({
    code: 0,
    out: expect.arrayContaining([expect.stringMatching(/^healthy, 2 of 2/)])
  })

  const { members } = JSON.parse((await coterie(['members', '--node', address, '--json'])).out[0]!)
  expect(members).toEqual(
    expect.arrayContaining([
      expect.objectContaining({ address, role: 'voter' }),
      expect.objectContaining({ address: agent.address, role: 'agent' })
    ])
  )
})

test('a newline in a name or a key cannot forge a line of output', async () => {
  const lines = async (...args: string[]): Promise<string[]> => {
    const { stdout, stderr } = await runCli([...args, '--node', nodes[0]!.address])
    return (stdout + stderr).trimEnd().split('\n')
  }
  const [members, unknown] = await Promise.all([lines('members'), lines('run', 'a\nforged', '--tag', 'a')])
  expect(members).toHaveLength(3)
  expect(members[0]).toContain('shop\\nhealthy')
  expect(unknown).toEqual([expect.stringContaining('a\\nforged'), expect.stringMatching(/^next: /)])
})

describe.runIf(POSIX)('Bash completion', () => {
  test.each([
    ['sta', ['start', 'status']],
    ['help co', COMMANDS.map(({ name }) => name).filter(name => name.startsWith('co'))],
    ['get greeting --st', ['--stale']],
    ['status --wait ', ['available', 'healthy', 'balanced']],
    ['completion z', ['zsh']],
    ['queue de', ['delayed', 'dead', 'delete']],
    ['rebalance p', ['pause']],
    ['import da', []]
  ])('completes coterie %s', async (typed, expected) => {
    const { out } = await coterie(['completion', 'bash'])
    const call = 'COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); _coterie; echo "${COMPREPLY[*]}"'
    const printed = execFileSync('bash', ['-c', [...out, call].join('\n'), '-', 'coterie', ...typed.split(' ')])
    expect(String(printed)).toBe(`${expected.join(' ')}\n`)
  })
})
