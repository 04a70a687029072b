/**
 * Seeds that are DNS names, files and functions: how they resolve, how failures are reported, and how nodes and clients
 * use them.
 *
 * The tests query no name server. They resolve names with their own functions, and `localhost` through the hosts file.
 *
 * Mutations caught: a failed seed hides the others; addresses are forgotten when a later lookup fails; a pending lookup
 * is repeated; a client or joiner resolves its seeds only once; an invalid line hides the rest of a file; a restart
 * forgets the known members.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, describe, expect, onTestFinished, test } from 'vitest'
import { systemLookup } from '../../../../membership/environment/host-lookups.ts'
import { SEEDS_TIMEOUT_MS, SeedList, type Seeds } from '../../../../membership/environment/seeds.ts'
import type { HostLookup } from '../../../../membership/environment/environment.ts'
import {
  createMemoryHub,
  createSystemClock,
  createSystemRandom,
  Membership,
  silentLog
} from '../../../../membership/index.ts'
import { Client, connect, type CoterieNode, startNode } from '../../../../store/index.ts'
import { FakeCluster, Fixture, ManualClock } from '../../store/client/fixture.ts'

const directory = mkdtempSync(join(tmpdir(), 'coterie-seeds-'))
afterAll(() => {
  rmSync(directory, { recursive: true, force: true })
})

const clock = createSystemClock()

const fileOf = (name: string, content: string | Buffer): string => {
  const path = join(directory, name)
  writeFileSync(path, content)
  return `file:${path}`
}

const failLookup = (host: string): Promise<never> =>
  Promise.reject(Object.assign(new Error(`getaddrinfo ENOTFOUND ${host}`), { code: 'ENOTFOUND' }))
const names =
  (known: Readonly<Record<string, readonly string[]>>): HostLookup =>
  async host =>
    known[host] ?? (await failLookup(host))

describe('SeedList', () => {
  test('resolves a name to all its IPv4 and IPv6 addresses', async () => {
    const lookup = names({ 'coterie.svc': ['10.0.0.1', '10.0.0.2', 'fd00::3'] })
    const list = new SeedList(['dns:coterie.svc:7000', '10.0.0.2:7000', '10.0.0.9:7001'], { clock, lookup })
    expect(list.isFixed).toBe(false)
    expect(await list.read()).toEqual({
      addresses: ['10.0.0.1:7000', '10.0.0.2:7000', '[fd00::3]:7000', '10.0.0.9:7001'],
      problems: []
    })
  })

  test('reports a failed seed, still uses the others, and keeps its last addresses', async () => {
    const known: Record<string, string[]> = { good: ['10.0.0.1'] }
    const list = new SeedList(['dns:bad:7000', 'dns:good:7000'], { clock, lookup: names(known) })
    const { addresses, problems } = await list.read()
    expect(addresses).toEqual(['10.0.0.1:7000'])
    expect(problems).toEqual([expect.stringMatching(/^the seed dns:bad:7000: .*ENOTFOUND/)])
    known['bad'] = ['10.0.0.7']
    delete known['good']
    const later = await list.read()
    expect(later.addresses).toEqual(['10.0.0.7:7000', '10.0.0.1:7000'])
    expect(later.problems).toEqual([expect.stringContaining('dns:good:7000')])
  })

  test('waits a limited time for a slow lookup, and does not repeat it while it is pending', async () => {
    const manual = new ManualClock()
    let lookups = 0
    let answer: (addresses: string[]) => void = () => {}
    const lookup = async (host: string): Promise<readonly string[]> => {
      if (host === 'good') return ['10.0.0.1']
      lookups++
      return await new Promise(resolve => {
        answer = resolve
      })
    }
    const list = new SeedList(['dns:slow:7000', 'dns:good:7000'], { clock: manual, lookup })
    for (let round = 0; round < 2; round++) {
      const reading = list.read()
      await Promise.resolve()
      await new Promise(resolve => {
        setImmediate(resolve)
      })
      await manual.advance(SEEDS_TIMEOUT_MS)
      const { addresses, problems } = await reading
      expect(addresses).toEqual(['10.0.0.1:7000'])
      expect(problems).toEqual([expect.stringContaining('the seed dns:slow:7000: no response for')])
    }
    expect(lookups).toBe(1)
    answer(['10.0.0.5'])
    await new Promise(resolve => {
      setImmediate(resolve)
    })
    const reading = list.read()
    await new Promise(resolve => {
      setImmediate(resolve)
    })
    answer(['10.0.0.5'])
    expect((await reading).addresses).toEqual(['10.0.0.5:7000', '10.0.0.1:7000'])
    expect(lookups).toBe(2)
  })

  test.each([
    ['comments, blank lines, spaces', '# the cluster\n\n  10.0.0.1:7000  # first\n\t10.0.0.2:7000\n\n'],
    ['Windows', '\uFEFF10.0.0.1:7000\r\n# more\r\n10.0.0.2:7000\r\n'],
    ['classic Mac OS', '10.0.0.1:7000\r10.0.0.2:7000'],
    ['one line with commas', '10.0.0.1:7000, 10.0.0.2:7000'],
    ['UTF-16 from Notepad', Buffer.from('\uFEFF10.0.0.1:7000\r\n10.0.0.2:7000\r\n', 'utf16le')]
  ])('reads a hand-edited file: %s', async (name, content) => {
    const list = new SeedList([fileOf(name.replaceAll(' ', '-'), content)], { clock })
    expect(await list.read()).toEqual({ addresses: ['10.0.0.1:7000', '10.0.0.2:7000'], problems: [] })
  })

  test('rereads a file, and reports invalid lines and missing files without losing other seeds', async () => {
    const seed = fileOf('changing', '10.0.0.1:7000\n10.0.0.2\nfile:/etc/other\ndns:inside:7000\n')
    const missing = `file:${join(directory, 'missing')}`
    const list = new SeedList([seed, missing], { clock, lookup: names({ inside: ['10.0.0.4'] }) })
    const { addresses, problems } = await list.read()
    expect(addresses).toEqual(['10.0.0.1:7000', '10.0.0.4:7000'])
    expect(problems).toHaveLength(3)
    expect([...problems].sort().join('\n')).toMatch(/cannot refer to another file[^]*'10\.0\.0\.2'[^]*missing: ENOENT/)
    fileOf('changing', '10.0.0.8:7000')
    expect((await list.read()).addresses).toEqual(['10.0.0.8:7000'])
    fileOf('changing', '')
    expect((await list.read()).addresses, 'while the file is being written').toEqual(['10.0.0.8:7000'])
  })

  test.each<[string, Seeds, readonly string[], string | undefined]>([
    ['a list', () => ['10.0.0.1:7000'], ['10.0.0.1:7000'], undefined],
    ['a promise, with names', async () => ['dns:one:7000'], ['10.0.0.1:7000'], undefined],
    ['an empty list', () => [], [], undefined],
    [
      'an error',
      () => {
        throw new Error('no token')
      },
      [],
      'no token'
    ],
    ['a string', () => 'a:1' as never, [], 'did not return a list'],
    ['an entry that cannot be printed', () => [Object.create(null)] as never, [], 'not an object'],
    ['a rejection that cannot be printed', () => Promise.reject(Object.create(null) as Error), [], 'an object'],
    ['an invalid entry', () => [7, 'b:2'] as never, ['b:2'], 'a seed must be']
  ])('handles a function whose result is %s', async (_name, seeds, addresses, problem) => {
    const found = await new SeedList(seeds, { clock, lookup: names({ one: ['10.0.0.1'] }) }).read()
    expect(found.addresses).toEqual(addresses)
    expect(found.problems).toEqual(problem === undefined ? [] : [expect.stringContaining(problem)])
  })

  test('resolves localhost with the system resolver', async () => {
    expect((await systemLookup('localhost')).some(address => address === '127.0.0.1' || address === '::1')).toBe(true)
  })
})

describe('membership', () => {
  test('joins through a name that does not resolve at first, and warns only once', async () => {
    const hub = createMemoryHub()
    const warnings: string[] = []
    const log = {
      ...silentLog,
      warn: (_fields: unknown, message: string) => {
        warnings.push(message)
      }
    }
    let lookups = 0
    const lookup = async (host: string): Promise<readonly string[]> =>
      ++lookups < 3 ? await failLookup(host) : ['10.0.0.1', '10.0.0.2']
    const start = async (address: string, options: object): Promise<Membership> => {
      const transport = hub.transport(address)
      await transport.start()
      const membership = new Membership(
        { environment: { clock, random: createSystemRandom(), log, transport, lookup } },
        { clusterName: 's', preset: 'test', ...options }
      )
      onTestFinished(() => transport.close())
      onTestFinished(() => membership.close())
      await membership.start()
      return membership
    }
    await start('10.0.0.1:7000', { found: true })
    const joined = await start('10.0.0.2:7000', { seeds: ['dns:coterie.svc:7000'] })
    expect(joined.configuration.members).toHaveLength(2)
    expect(lookups).toBe(3)
    expect(warnings.filter(text => text.includes('dns:coterie.svc:7000'))).toHaveLength(1)
  })

  test.each([
    [2, 20_000, 'founded'],
    [Infinity, 100, expect.stringMatching(/^MEMBERSHIP_JOIN_TIMEOUT: No cluster was bootstrapped.*dns:coterie.svc/)]
  ])('bootstraps only once its seeds can be looked up (%d failures)', async (failures, joinTimeoutMs, outcome) => {
    const transport = createMemoryHub().transport('10.0.0.1:7000')
    await transport.start()
    let lookups = 0
    const lookup = async (host: string): Promise<readonly string[]> =>
      ++lookups <= failures ? await failLookup(host) : ['10.0.0.1']
    const membership = new Membership(
      { environment: { clock, random: createSystemRandom(), log: silentLog, transport, lookup } },
      { clusterName: 's', preset: 'test', joinTimeoutMs, found: true, seeds: ['dns:coterie.svc:7000'] }
    )
    onTestFinished(() => transport.close())
    onTestFinished(() => membership.close())
    const result = await membership.start().then(
      () => (lookups > failures ? 'founded' : 'founded too early'),
      (error: Error & { code: string }) => `${error.code}: ${error.message}`
    )
    expect(result).toEqual(outcome)
  })

  test('reports the problems with its seeds when the join times out', async () => {
    const transport = createMemoryHub().transport('10.0.0.2:7000')
    await transport.start()
    const membership = new Membership(
      { environment: { clock, random: createSystemRandom(), log: silentLog, transport, lookup: failLookup } },
      { clusterName: 's', preset: 'test', joinTimeoutMs: 300, seeds: ['dns:coterie.svc:7000'] }
    )
    onTestFinished(() => transport.close())
    onTestFinished(() => membership.close())
    await expect(membership.start()).rejects.toMatchObject({
      code: 'MEMBERSHIP_JOIN_TIMEOUT',
      message: expect.stringContaining('dns:coterie.svc:7000: the name was not found')
    })
  })
})

describe('a client', () => {
  test('resolves its seeds until it finds a node, and again when it loses a node', async () => {
    const cluster = new FakeCluster(['a', 'b', 'c'])
    const lists = [[], ['a:1'], ['z:1']]
    let calls = 0
    const fixture = new Fixture(cluster, { seeds: () => lists[Math.min(calls++, 2)]! } as never)
    const opened = fixture.client.open()
    expect(await fixture.take()).toEqual([])
    await fixture.clock.advance(300)
    fixture.answer(await fixture.one('view'), { kind: 'view', view: cluster.view() })
    await opened
    await fixture.clock.advance(20_000)
    const before = calls
    fixture.transport.link('closed', 'a:1')
    await fixture.turn()
    expect(calls).toBe(before + 1)
    await fixture.client.close()
  })

  test('fails with the reason if its seeds yield no address', async () => {
    await expect(
      connect(
        () => {
          throw new Error('no token')
        },
        { deadlineMs: 300 }
      )
    ).rejects.toMatchObject({ code: 'STORE_NO_SEED', message: expect.stringContaining('no token') })
    await expect(connect(['dns:nowhere'])).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
    expect(() => new Client({} as never, { seeds: [] })).toThrow('name at least one node')
  })
})

test('nodes and clients find each other through a name, a file and a function, even if a node is its own seed', async () => {
  const nodes: CoterieNode[] = []
  const warnings: string[] = []
  const log = {
    ...silentLog,
    warn: (_fields: unknown, message: string) => {
      warnings.push(message)
    }
  }
  const start = async (name: string, options: object): Promise<CoterieNode> => {
    const node = await startNode(
      {
        directory: join(directory, name),
        listen: '127.0.0.1:0',
        partitions: 16,
        membership: { preset: 'test' },
        ...options
      },
      { log }
    )
    nodes.push(node)
    return node
  }
  try {
    const first = await start('a', { found: true })
    const port = first.address.split(':')[1]!
    const second = await start('b', { seeds: [`dns:localhost:${port}`] })
    const list = fileOf('members', nodes.map(({ address }) => address).join('\r\n'))
    const third = await start('c', { seeds: [list] })
    expect(third.status().members).toBe(3)
    await second.close()
    // The name resolves to the node itself, so it finds the other nodes through its stored configuration.
    const again = await start('b', {
      listen: second.address,
      seeds: () => [`dns:localhost:${second.address.split(':')[1]!}`]
    })
    expect(again.status().clusterId).toBe(first.status().clusterId)
    const db = await connect([`dns:localhost:${port}`, list])
    await db.put('k', 'v')
    expect(await db.get('k')).toBe('v')
    await db.close()
    expect(warnings.filter(text => text.includes('closed a connection'))).toEqual([])
  } finally {
    await Promise.all(nodes.map(node => node.close()))
  }
})
