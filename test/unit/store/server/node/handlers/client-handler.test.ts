/**
 * Backpressure and cluster checks for client requests. Above the limit on bytes in flight, a write is rejected with a
 * definite error. Above the limit on queued responses, a read gets an error with the size of its response. A request
 * for another cluster is always refused.
 *
 * Mutations caught: no limit; bytes are not released with the response; a large write is never accepted; an oversized
 * response throws at the replica; responses are sent despite the budget; the error lacks the response size, or the size
 * is ignored on retry; the keys of reads are not counted, or are counted as writes; the disk backlog is ignored; some
 * request kind skips the cluster check; a change without a cluster is accepted; a client with an older protocol gets no
 * explanation.
 */
import { expect, test } from 'vitest'
import type { Configuration } from '../../../../../../membership/model/configuration.ts'
import { encodeMessage } from '../../../../../../membership/transport/framing/message-codec.ts'
import { nextTurn, silentLog } from '../../../../../../membership/environment/system.ts'
import type { Environment, LinkEvent, Remote } from '../../../../../../membership/environment/environment.ts'
import type { AgreedState } from '../../../../../../store/protocol/agreed-state.ts'
import { REPLICATION_DEFAULTS } from '../../../../../../store/server/node/setup/options.ts'
import {
  ClientHandler,
  type ClientHandlerComponents
} from '../../../../../../store/server/node/handlers/client-handler.ts'
import { clusterNumber } from '../../../../../../store/protocol/cluster/cluster-number.ts'
import { unpackResponses } from '../../../../../../store/protocol/bundles.ts'
import { PACKED_REQUESTS } from '../../../../../../store/protocol/packed-requests.ts'
import { decodeResponse, requestNumberOf } from '../../../../../../store/protocol/client-codec.ts'
import {
  CLIENT_PROTOCOL_VERSION,
  type ClientRequest,
  WIRE_LIMITS
} from '../../../../../../store/protocol/client-messages.ts'
import { LEVELS } from '../../../../../../store/protocol/cluster/levels.ts'
import type { ReplicaResponse } from '../../../../../../store/server/replication/protocol/effects.ts'
import { ManualClock } from '../../../client/fixture.ts'

interface Answered {
  readonly request: number
  readonly kind: string
  readonly code?: string
  readonly definite?: boolean
  readonly bytes?: number
}

interface Service {
  readonly put: (request: number, valueBytes: number) => void
  readonly get: (request: number, expects?: number, keyBytes?: number) => void
  /** Sets the node's disk backlog. */
  readonly unwritten: (bytes: number) => void
  /** Sets the bytes that the connection has queued. */
  readonly queue: (bytes: number) => void
  readonly answer: (index: number, answer?: ReplicaResponse) => void
  /** The tickets of the requests that reached the partition, in order. */
  readonly taken: readonly number[]
  readonly answers: readonly Answered[]
  /** The messages that the answers came in. */
  readonly messages: readonly unknown[]
  readonly ask: (message: object) => void
  /** Closes the client's connection. */
  readonly hangUp: () => void
  readonly stop: () => void
  /** Fails the node. */
  readonly fail: () => void
}

const cluster = clusterNumber('c1')

/** The message size limit of the test transport. */
const ANSWER_BYTES_MAX = 100_000
const VIEW = { kind: 'view', protocol: CLIENT_PROTOCOL_VERSION, release: '0.8.0' }

/** A client handler whose partition responds when the test tells it to. */
function service(bytesInFlightMax: number, answerBytesMax = 1000): Service {
  let [queued, unwrittenBytes] = [0, 0]
  let receive: (message: unknown, remote: Remote) => void = () => {}
  let linkEvent: (event: LinkEvent) => void = () => {}
  const [taken, answers, messages]: [number[], Answered[], unknown[]] = [[], [], []]
  const reply = (message: unknown, stream?: number): void => {
    if (encodeMessage(message).length > ANSWER_BYTES_MAX) throw new RangeError('too long')
    const bundled = unpackResponses(message)
    messages.push(message)
    if (bundled[0] !== message) return void answers.push(...bundled.map(decodeResponse))
    expect(stream, 'each answer has a stream of its own').toBe(requestNumberOf(message))
    answers.push(decodeResponse(message))
  }
  const remote: Remote = { address: undefined, connectionId: 1, reply, queuedBytes: () => queued }
  const transport = {
    receive: (_channel: unknown, receiver: typeof receive) => {
      receive = receiver
    },
    onLink: (listener: typeof linkEvent) => {
      linkEvent = listener
      return () => {}
    }
  } as unknown as Environment['transport']
  const environment = { transport, log: silentLog, clock: new ManualClock() }
  const log = { last: 0 }
  const replica = (): object => ({ data: { log } })
  const apply = (_partition: number, { ticket }: { ticket: number }): void => {
    log.last = taken.push(ticket)
  }
  const host = {
    replica,
    apply,
    reads: {},
    prepares: { addSource: () => {} },
    liveness: { contacts: {}, slow: { requests: { working: () => {} } } },
    cancelled: new Set(),
    tickDueAt: Infinity,
    schedule: { rate: { served: () => {} } },
    get unwrittenBytes() {
      return unwrittenBytes
    }
  }
  const change = (): never => {
    throw new Error('changed')
  }
  const admin = { status: () => 'fine', drain: change, undrain: change, update: change, force: change, leave: change }
  const components = { environment, host, commands: {}, admin } as unknown as ClientHandlerComponents
  const made = new ClientHandler(components, {
    operationsInFlightMax: 100,
    bytesInFlightMax,
    answerBytesMax,
    replication: REPLICATION_DEFAULTS,
    commandTimeoutMs: 100,
    slowRequestMs: 3_600_000
  })
  made.start()
  made.changeView(
    { epoch: 3, clusterId: 'c1', clusterName: 'test', members: [] } as unknown as Configuration,
    { placement: {}, partitions: 1, controls: { level: LEVELS.min, revoked: [] } } as unknown as AgreedState
  )
  return {
    put: (request, valueBytes) => {
      const operations = [{ kind: 'put', key: Buffer.from('k'), value: Buffer.alloc(valueBytes) }]
      receive(
        { kind: 'write', request, cluster, partition: 0, id: { client: 'c', number: request, base: 0 }, operations },
        remote
      )
    },
    get: (request, expects, keyBytes = 1) => {
      receive(
        {
          kind: 'read',
          request,
          cluster,
          partition: 0,
          keys: [Buffer.alloc(keyBytes, 'k')],
          ...(expects === undefined ? {} : { expects })
        },
        remote
      )
    },
    queue: bytes => {
      queued = bytes
    },
    unwritten: bytes => {
      unwrittenBytes = bytes
    },
    ask: message => {
      receive(message, remote)
    },
    hangUp: () => {
      linkEvent({ kind: 'closed', address: 'client#1', connectionId: 1 })
    },
    stop: () => {
      made.stop()
    },
    fail: () => {
      made.fail(new Error('the disk is gone'))
    },
    answer: (index, answer = { kind: 'written', seq: 1 }) => {
      made.data.respond(taken[index]!, answer)
    },
    taken,
    answers,
    messages
  }
}

test('accepts writes up to the byte limit, and again after some have completed', () => {
  const { put, answer, taken, answers } = service(1000)
  put(1, 600)
  put(2, 300)
  put(3, 200)
  expect(taken).toHaveLength(2)
  expect(answers).toMatchObject([{ request: 3, kind: 'error', code: 'STORE_OVERLOADED', definite: true }])
  put(4, 50)
  expect(taken, 'one that fits is taken').toHaveLength(3)
  answer(0)
  put(5, 600)
  expect(taken).toHaveLength(4)
  expect(answers.map(({ request }) => request)).toEqual([3, 1])
})

test('a write that is larger than the limit is accepted alone', () => {
  const { put, answer, taken, answers } = service(1000)
  put(1, 5000)
  put(2, 1)
  expect(taken).toHaveLength(1)
  answer(0)
  put(3, 1)
  put(4, 5000)
  expect(taken).toHaveLength(2)
  expect(answers.map(({ request, kind }) => [request, kind])).toEqual([
    [2, 'error'],
    [1, 'written'],
    [4, 'error']
  ])
})

test('applies a separate byte limit to the keys of reads', () => {
  const { put, get, answer, taken, answers } = service(1000)
  put(1, 900)
  get(2, undefined, 600)
  get(3, undefined, 600)
  expect(taken).toHaveLength(2)
  expect(answers).toMatchObject([{ request: 3, kind: 'error', code: 'STORE_OVERLOADED', definite: true }])
  get(4)
  expect(taken).toHaveLength(3)
  answer(1, values(1))
  get(5, undefined, 600)
  expect(taken).toHaveLength(4)
})

test('counts the memory of each key of a read, even an empty one', () => {
  const { ask, answer, taken, answers } = service(100_000)
  const read = (request: number, length: number): void =>
    ask({ kind: 'read', request, cluster, partition: 0, keys: Array.from({ length }, () => Buffer.alloc(0)) })
  read(1, 500)
  read(2, 500)
  expect(answers).toMatchObject([{ request: 2, kind: 'error', code: 'STORE_OVERLOADED', definite: true }])
  read(3, 50)
  expect(taken, 'one that fits is taken').toHaveLength(2)
  answer(0, values(1))
  read(4, 500)
  expect(taken).toHaveLength(3)
})

test('rejects writes, but not reads, while the disk backlog is too large', () => {
  const { put, get, unwritten, taken, answers } = service(1000)
  unwritten(1001)
  put(1, 1)
  get(2)
  expect(taken).toHaveLength(1)
  expect(answers).toMatchObject([{ request: 1, kind: 'error', code: 'STORE_OVERLOADED', definite: true }])
  unwritten(1000)
  put(3, 1)
  expect(taken).toHaveLength(2)
})

test('replaces an oversized response with an error, and keeps serving', () => {
  const { put, answer, answers } = service(1000)
  put(1, 10)
  put(2, 10)
  answer(0, { kind: 'values', values: [new Uint8Array(2 * ANSWER_BYTES_MAX)], versions: [1], seq: 1 })
  answer(1, { kind: 'values', values: [new Uint8Array(10)], versions: [1], seq: 1 })
  expect(answers).toMatchObject([
    { request: 1, kind: 'error', code: 'STORE_INVALID_VALUE', definite: true },
    { request: 2, kind: 'values' }
  ])
})

const values = (bytes: number): ReplicaResponse => ({
  kind: 'values',
  values: [new Uint8Array(bytes)],
  versions: [1],
  seq: 1
})

test('replaces a response above the budget with an error that has its size, and sends it when there is room', () => {
  const { get, answer, queue, taken, answers } = service(1000)
  get(1)
  get(2)
  answer(0, values(800))
  queue(800)
  answer(1, values(300))
  const [first, second] = answers
  expect(first).toMatchObject({ request: 1, kind: 'values' })
  expect(second).toMatchObject({ request: 2, kind: 'error', code: 'STORE_OVERLOADED', definite: true })
  const { bytes } = second!
  expect(bytes).toBeGreaterThanOrEqual(300)
  // A retry that states the expected size is rejected before anything is read.
  get(3, bytes!)
  expect(taken).toHaveLength(2)
  expect(answers.at(-1)).toMatchObject({ request: 3, code: 'STORE_OVERLOADED', definite: true, bytes })
  queue(0)
  get(4, bytes!)
  expect(taken).toHaveLength(3)
  answer(2, values(300))
  expect(answers.at(-1)).toMatchObject({ request: 4, kind: 'values' })
})

test('a retry keeps its room until it completes, fails, is cancelled or loses its connection', () => {
  const endings: Record<string, (node: Service) => void> = {
    completes: ({ answer }) => answer(0, values(300)),
    fails: ({ answer }) => answer(0, { kind: 'error', code: 'NOT_LEADER', message: '', definite: true, epoch: 3 }),
    'is cancelled': ({ ask }) => ask({ kind: 'cancel', request: 9, cluster, requests: [1] }),
    'loses its connection': ({ hangUp }) => hangUp()
  }
  for (const [name, end] of Object.entries(endings)) {
    const node = service(1000)
    node.get(1, 400)
    node.get(2, 400)
    expect(node.answers, name).toMatchObject([{ request: 2, code: 'STORE_OVERLOADED', bytes: 400 }])
    end(node)
    node.get(3, 400)
    expect(node.taken, name).toHaveLength(2)
  }
})

test('always sends write acknowledgements and errors', () => {
  const { put, get, answer, queue, answers } = service(1000, 1)
  put(1, 10)
  get(2)
  queue(10 ** 9)
  answer(0)
  answer(1, { kind: 'error', code: 'NOT_LEADER', message: '', definite: true, epoch: 3 })
  expect(answers).toMatchObject([
    { request: 1, kind: 'written' },
    { request: 2, code: 'NOT_LEADER' }
  ])
})

const key = Buffer.from('k')
const requests = {
  read: { kind: 'read', partition: 0, keys: [key] },
  write: { kind: 'write', partition: 0, id: { client: 'c', number: 1, base: 0 }, operations: [{ kind: 'del', key }] },
  scan: {
    kind: 'scan',
    partition: 0,
    scan: {
      partitions: [0],
      from: key,
      to: null,
      reverse: false,
      returns: 'entries',
      limit: 10,
      bytesMax: 1000
    }
  },
  drain: { kind: 'drain', drain: true },
  undrain: { kind: 'drain', drain: false },
  update: { kind: 'update', update: { weight: 2 } },
  leave: { kind: 'leave', leave: 'now' },
  force: {
    kind: 'force',
    force: { epoch: 3, abandoned: ['s'], survivors: [{ partition: 0, store: 't', empty: false }] }
  },
  view: VIEW,
  next: { ...VIEW, after: 1 },
  status: { kind: 'status' },
  survey: { kind: 'survey' },
  hotKeys: { kind: 'hotKeys' },
  explain: { kind: 'explain', epoch: 3 }
}

test.each(Object.entries(requests))(
  'refuses a request for another cluster, and names its own cluster: %s',
  (_name, message) => {
    const { ask, taken, answers } = service(1000)
    ask({ ...message, request: 1, cluster: clusterNumber('c2') })
    expect(taken).toEqual([])
    expect(answers).toMatchObject([{ request: 1, kind: 'error', code: 'STORE_WRONG_CLUSTER', definite: true, cluster }])
    expect((answers[0] as unknown as { message: string }).message).toContain("'test' (id c1)")
  }
)

test.each(['read', 'write', 'scan', 'drain', 'update', 'leave'] as const)(
  'rejects a request that names no cluster: %s',
  name => {
    const { ask, taken, answers } = service(1000)
    ask({ ...requests[name], request: 1, cluster: 0 })
    expect(taken).toEqual([])
    expect(answers).toMatchObject([{ request: 1, kind: 'error', code: 'STORE_INVALID_MESSAGE', definite: true }])
    expect((answers[0] as unknown as { message: string }).message).toMatch(/does not name its cluster/)
  }
)

test.each([-1, 1])('rejects a client whose protocol version differs by %i, and names both versions', difference => {
  const { ask, answers } = service(1000)
  const protocol = CLIENT_PROTOCOL_VERSION + difference
  ask({ ...VIEW, protocol, request: 1, cluster: 0 })
  const message = expect.stringMatching(`version ${CLIENT_PROTOCOL_VERSION} .* version ${protocol}`) as string
  expect(answers).toMatchObject([{ kind: 'error', code: 'STORE_NOT_SUPPORTED', message }])
})

test.each([undefined, '0.7.9', '0.7', 'latest'])('refuses a client of release %s until it hangs up', release => {
  const { ask, put, hangUp, answers, taken } = service(1000)
  ask({ kind: 'view', protocol: CLIENT_PROTOCOL_VERSION, ...(release && { release }), request: 1, cluster: 0 })
  put(2, 10)
  const message = expect.stringMatching(/clients of Coterie 0.8.0 or later: install Coterie /) as string
  expect(answers).toMatchObject(
    [1, 2].map(request => ({ request, code: 'STORE_NOT_SUPPORTED', definite: true, message }))
  )
  expect(taken).toEqual([])
  hangUp()
  put(3, 10)
  expect(taken).toHaveLength(1)
})

test.each(['0.8.0', '0.8.1', '0.9.0-rc.1', '0.10.0', '1.0.0'])('serves a client of release %s', release => {
  const { ask, put, answers, taken } = service(1000)
  ask({ ...VIEW, release, request: 1, cluster, after: 3 })
  put(2, 10)
  expect(answers).toEqual([])
  expect(taken).toHaveLength(1)
})

/** A bundle with the requests of these kinds, numbered from 1. */
function bundleOf(...kinds: ('read' | 'write')[]): object {
  const outgoing = kinds.map((kind, index) => {
    const message = { ...requests[kind], request: index + 1, cluster } as ClientRequest
    return { message, stream: 0 }
  })
  const bytes = outgoing.reduce((sum, request) => sum + PACKED_REQUESTS.bytesInBundle(request), 0)
  return PACKED_REQUESTS.encode(outgoing, bytes) as object
}

test('a request with field names gets a response with field names', () => {
  const { put, answer, messages } = service(1000)
  put(1, 10)
  answer(0, { kind: 'written', seq: 7 })
  expect(messages).toEqual([{ kind: 'written', request: 1, cluster, seq: 7 }])
})

test('the small responses of a turn share a message, and wait for no others', async () => {
  const { ask, answer, answers, messages } = service(1000, 100_000)
  ask(bundleOf('write', 'read', 'read', 'write'))
  ask([2, 5, cluster, 0, Uint8Array.of(1), Uint8Array.of(2), 'c', 2, 0])
  answer(0)
  answer(1, values(10))
  answer(2, values(10_000))
  answer(4)
  await nextTurn()
  expect(answers.map(({ request }) => request)).toEqual([3, 1, 2, 5])
  expect(messages).toHaveLength(2)
})

test('a report of a missing request does not overtake its response', () => {
  const { ask, answer, answers } = service(1000)
  ask(bundleOf('write'))
  answer(0)
  ask({ kind: 'check', request: 2, cluster, requests: [], waitMs: 1 })
  expect(answers.map(({ kind }) => kind)).toEqual(['written', 'progress'])
})

test('a client that knows no cluster may ask for the view and the status', () => {
  const { ask, answers } = service(1000)
  ask({ ...requests.status, request: 1, cluster: 0 })
  expect(answers).toMatchObject([{ request: 1, kind: 'status', cluster }])
})

test('a client that waits for the next view is forgotten when its connection closes', () => {
  for (const [leaves, answered] of [
    [false, 1],
    [true, 0]
  ] as const) {
    const { ask, hangUp, fail, answers } = service(1000)
    ask({ ...VIEW, request: 1, cluster, after: 3 })
    if (leaves) hangUp()
    fail()
    expect(answers).toHaveLength(answered)
  }
})

/** A load with a put of 101 bytes for each request number. */
const loadOf = (...requests: number[]): object => ({
  kind: 'load',
  request: requests[0] ?? 9,
  cluster,
  client: 'c',
  numbers: requests.flatMap(request => [request, 0, request, 0, 1, 1, 100, 0]),
  bytes: Buffer.alloc(101 * requests.length)
})

test('each write of a load is admitted by itself; errors are sent at once, and successes together', async () => {
  const { ask, answer, answers } = service(250)
  ask(loadOf(1, 2, 3))
  await nextTurn()
  expect(answers).toMatchObject([{ request: 3, code: 'STORE_OVERLOADED', definite: true }])
  answer(0)
  await nextTurn()
  expect(answers).toHaveLength(1)
  answer(1)
  await nextTurn()
  expect(answers.slice(1)).toMatchObject([1, 2].map(request => ({ request, kind: 'written' })))
})

test('a node that stops sends the responses that it holds', () => {
  const { ask, answer, answers, stop } = service(1000)
  ask(loadOf(1, 2))
  answer(1)
  stop()
  expect(answers).toMatchObject([{ request: 2, kind: 'written' }])
  answer(0)
  expect(answers).toHaveLength(2)
})

test.each([
  ['for another cluster', { ...loadOf(1, 2), cluster: cluster + 1 }, [1, 2], 'STORE_WRONG_CLUSTER'],
  ['of a restore that is not running', { ...loadOf(1, 2), restore: 1 }, [1, 2], 'STORE_CHANGE_REFUSED'],
  ['without writes', loadOf(), [9], 'STORE_INVALID_MESSAGE'],
  ['with too few bytes', { ...loadOf(1, 2), bytes: Buffer.alloc(201) }, [1], 'STORE_INVALID_MESSAGE']
])('a load %s is refused', async (_, load, requests, code) => {
  const { ask, answers, taken } = service(1000)
  ask(load)
  await nextTurn()
  expect(answers).toMatchObject(requests.map(request => ({ request, code, definite: true })))
  expect(taken).toEqual([])
})

test('a two-phase call is refused as a request', () => {
  const { ask, answers, taken } = service(1000)
  ask({ kind: 'twoPhase', request: 1, cluster, partition: 0, message: { kind: 'abort', attempt: 'a' } })
  expect(answers).toMatchObject([{ request: 1, code: 'STORE_INVALID_MESSAGE', definite: true }])
  expect(taken).toEqual([])
})

test('refuses a write above the size limit, whose entry might not fit into a message to the followers', () => {
  const { ask, taken, answers } = service(Infinity)
  const put = { kind: 'put', key: Buffer.alloc(0), value: Buffer.alloc(WIRE_LIMITS.valueBytesMax) }
  const write = { kind: 'write', request: 1, cluster, partition: 0, id: { client: 'c', number: 1, base: 0 } }
  ask({ ...write, operations: [put, put, { kind: 'del', key: Buffer.from('k') }] })
  expect([taken, answers]).toMatchObject([[], [{ code: 'STORE_INVALID_VALUE', definite: true }]])
  ask({ ...write, operations: [put, put] })
  expect(taken).toHaveLength(1)
})
