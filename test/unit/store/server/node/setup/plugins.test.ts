/**
 * Real nodes use the failure detector, broadcaster and transport that a user passes in.
 *
 * Mutations caught: the node ignores its detector, broadcaster or transport; it does not start or close the detector;
 * two nodes can share a transport.
 */
import { MemoryLevel } from 'memory-level'
import { afterEach, expect, test } from 'vitest'
import {
  type BroadcasterFactory,
  type Channel,
  CHANNELS,
  createMemoryHub,
  createSystemClock,
  createSystemRandom,
  type Database,
  type Detector,
  type DetectorFactory,
  type Member,
  type MemoryHub,
  type MemoryTransport,
  silentLog,
  unicastToAll
} from '../../../../../../membership/index.ts'
import {
  Client,
  createNode,
  type CoterieNode,
  type NodeOptions,
  type NodePlugins,
  startNode
} from '../../../../../../store/index.ts'
import { startable, wrapDetector, type StartableDetector } from '../../../../../../store/server/node/setup/detector.ts'
import { eventually, WAIT_TIMEOUT_MS } from '../../../../../../store/testing/verify/eventually.ts'
import { FIRST_LEVEL, LEVELS, levelTags } from '../../../../../../store/protocol/cluster/levels.ts'

const SIZE = 3
const storage = (): Database => new MemoryLevel({ storeEncoding: 'view' }) as unknown as Database

let nodes: CoterieNode[] = []

afterEach(async () => {
  await Promise.all(nodes.map(node => node.close()))
  nodes = []
})

async function start(options: Partial<NodeOptions>, parts: NodePlugins): Promise<CoterieNode> {
  const node = createNode(
    { directory: 'memory', membership: { preset: 'test' }, ...options },
    { storage, log: silentLog, ...parts }
  )
  nodes.push(node)
  await node.start()
  return node
}

/** Three nodes in this process, without sockets and files. */
async function formed(hub: MemoryHub, parts: NodePlugins, transportOf = hub.transport): Promise<CoterieNode[]> {
  const startOne = (index: number, options: Partial<NodeOptions>): Promise<CoterieNode> =>
    start(options, { ...parts, transport: transportOf(`node-${index}:1`) })
  const founder = await startOne(0, { found: true, expect: SIZE, partitions: 4, replicas: SIZE })
  await Promise.all([1, 2].map(index => startOne(index, { seeds: [founder.address] })))
  await members(SIZE)
  return nodes
}

/** Waits until the first two nodes know a cluster of that size. */
async function members(count: number): Promise<void> {
  await eventually(WAIT_TIMEOUT_MS, async () => {
    const counts = nodes.slice(0, 2).map(node => node.status().members)
    return counts.every(known => known === count)
      ? undefined
      : `the nodes know ${counts.join(' and ')} members instead of ${count}`
  })
}

/** A detector that reports exactly the members on a list as failed. */
class ListDetector implements Detector {
  readonly #subject: Member
  readonly #accused: ReadonlySet<string>
  nextAtMs = 0
  polls = 0

  constructor(subject: Member, accused: ReadonlySet<string>) {
    this.#subject = subject
    this.#accused = accused
  }

  get address(): string {
    return this.#subject.address
  }
  get faulty(): boolean {
    return this.#accused.has(this.address)
  }
  get failing(): boolean {
    return this.faulty
  }

  poll(now: number): number {
    this.nextAtMs = now + 50
    return this.polls++
  }

  replied(): void {}
  link(): void {}
  succeeded(): void {}
}

test('keeps a crashed member in the cluster until the custom detector reports it', async () => {
  const accused = new Set<string>()
  const detectors: ListDetector[] = []
  const detector: DetectorFactory = subject => {
    const made = new ListDetector(subject, accused)
    detectors.push(made)
    return made
  }
  const [, , third] = await formed(createMemoryHub(), { detector })
  const { address } = third!
  await third!.kill()
  const polls = (): number => Math.max(...detectors.filter(made => made.address === address).map(made => made.polls))
  // With this preset, the default detector needs 4 failures in 10 probes, at one probe per 100 ms.
  const enough = polls() + 40
  await eventually(WAIT_TIMEOUT_MS, async () => (polls() >= enough ? undefined : 'the third node is not probed'))
  expect(nodes[0]!.status().members).toBe(SIZE)
  accused.add(address)
  await members(SIZE - 1)
})

test('sends everything through a custom transport, which two nodes cannot share', async () => {
  const hub = createMemoryHub()
  const sent = new Map<Channel, number>()
  const counting = (address?: string): MemoryTransport =>
    new Proxy(hub.transport(address), {
      get(target, name) {
        const value: unknown = Reflect.get(target, name, target)
        if (typeof value !== 'function') return value
        return (...given: unknown[]): unknown => {
          if (name === 'send' || name === 'sendToAll')
            sent.set(given[1] as Channel, (sent.get(given[1] as Channel) ?? 0) + 1)
          return Reflect.apply(value, target, given)
        }
      }
    })
  await formed(hub, {}, counting)
  expect(nodes.map(({ address }) => address).sort()).toEqual(['node-0:1', 'node-1:1', 'node-2:1'])
  const client = new Client(
    { transport: hub.transport(), clock: createSystemClock(), random: createSystemRandom(), log: silentLog },
    { seeds: ['node-1:1'] }
  )
  try {
    await client.put('key', 'value')
    expect(await client.get('key')).toBe('value')
  } finally {
    await client.close()
  }
  for (const channel of [CHANNELS.membership, CHANNELS.store]) expect(sent.get(channel)).toBeGreaterThan(0)

  const transport = hub.transport('other:1')
  createNode({ directory: 'memory', found: true }, { storage, transport })
  expect(() => createNode({ directory: 'memory', found: true }, { storage, transport })).toThrow(
    expect.objectContaining({ code: 'STORE_INVALID_OPTIONS' })
  )
})

test('sends alerts and votes through a custom broadcaster', async () => {
  const receivers: number[] = []
  const broadcaster: BroadcasterFactory = (view, tuning, send) =>
    unicastToAll(view, tuning, (to, message) => {
      receivers.push(to.length)
      send(to, message)
    })
  const [, , third] = await formed(createMemoryHub(), { broadcaster })
  receivers.length = 0
  await third!.kill()
  await members(SIZE - 1)
  expect(receivers.length).toBeGreaterThan(0)
  expect(new Set(receivers)).toEqual(new Set([SIZE - 1]))
})

test('starts and closes a startable detector with the node', async () => {
  const calls: string[] = []
  const subjects: string[] = []
  const detector: StartableDetector = {
    tags: { detector: 'here' },
    start: async () => {
      calls.push('start')
    },
    close: async () => {
      calls.push('close')
    },
    detector:
      usual =>
      (subject, ...others) => {
        subjects.push(subject.address)
        return usual(subject, ...others)
      }
  }
  const first = await start({ found: true }, { detector })
  expect(calls).toEqual(['start'])
  expect(first.membership.self.metadata.tags).toEqual({ detector: 'here', ...levelTags(LEVELS, FIRST_LEVEL) })
  const second = await start({ seeds: [first.address] }, {})
  await members(2)
  expect(subjects).toContain(second.address)
  await first.close()
  expect(calls).toEqual(['start', 'close'])
})

test('a node whose detector cannot start fails with its error, and closes it', async () => {
  let closed = false
  const broken: StartableDetector = {
    start: () => Promise.reject(new Error('no such device')),
    close: async () => {
      closed = true
    },
    detector: usual => usual
  }
  await expect(
    startNode({ directory: 'memory', found: true }, { storage, log: silentLog, detector: broken })
  ).rejects.toThrow('no such device')
  expect(closed).toBe(true)
})

test('fails to start if the detector factory returns no detector, and names the plugin', async () => {
  const detector: StartableDetector = { ...startable(undefined), detector: () => (() => undefined) as never }
  await expect(start({ found: true }, { detector })).rejects.toMatchObject({
    code: 'STORE_INVALID_OPTIONS',
    message: expect.stringMatching(/^the plugin detector did not return a detector/) as string
  })
})

test('a node closes its database although its detector cannot be closed', async () => {
  let database: Database | undefined
  const detector: StartableDetector = { ...startable(undefined), close: () => Promise.reject(new Error('it hangs')) }
  const node = await start({ found: true }, { storage: () => (database = storage()), detector })
  await node.close()
  expect(database!.status).toBe('closed')
})

test('wraps the inner detector in the outer detector', async () => {
  const calls: string[] = []
  const named = (name: string): StartableDetector => ({
    tags: { [name]: 'x' },
    start: async () => {
      calls.push(`start ${name}`)
    },
    close: async () => {
      calls.push(`close ${name}`)
    },
    detector:
      usual =>
      (...given) => {
        calls.push(`make ${name}`)
        return usual(...given)
      }
  })
  const both = wrapDetector(named('outer'), named('inner'))
  await both.start()
  both.detector(() => {
    throw new Error('the usual one')
  })
  expect(() =>
    both.detector(() => {
      throw new Error('the usual one')
    })({} as Member, 0, {} as never)
  ).toThrow('the usual one')
  await both.close()
  expect(both.tags).toEqual({ outer: 'x', inner: 'x' })
  expect(calls).toEqual(['start inner', 'start outer', 'make outer', 'make inner', 'close outer', 'close inner'])
})
