/** Samples of the messages that are encoded by hand. */
import { decodeStandInMessage, encodeStandInMessage } from '../../../membership/detection/stand-in/messages.ts'
import { CHANNELS } from '../../../membership/environment/index.ts'
import { decodeAccessFrame, encodeAccessFrame, transcript } from '../../../membership/transport/access/handshake.ts'
import { parseSecrets } from '../../../membership/transport/access/secrets.ts'
import { decodeClaims, splitToken } from '../../../membership/transport/access/tokens.ts'
import { FrameDecoder, FrameEncoder } from '../../../membership/transport/framing/frame-codec.ts'
import {
  FRAGMENT_BYTES,
  FRAGMENT_HEADER_BYTES,
  SLOTS,
  UNFRAGMENTED_BYTES_MAX,
  writeFragmentHeader
} from '../../../membership/transport/framing/fragments.ts'
import { encodeMessage } from '../../../membership/transport/index.ts'
import { decodeHello, decodeMove, encodeHello, encodeMove } from '../../../membership/transport/websocket/hello.ts'
import { partitionOf } from '../../../ring/index.ts'
import type { ReplicaSummary } from '../../../store/health/replica-summary.ts'
import { decodeCursor, encodeCursor } from '../../../store/client/watch/cursor.ts'
import { createToken } from '../../../store/index.ts'
import { BodyBytes } from '../../../store/server/log/body-bytes.ts'
import { type CallBlockItem, CallBlockWriter, decodeCallBlock } from '../../../store/server/node/calls/call-block.ts'
import type { BlockAck } from '../../../store/server/plane/blocks.ts'
import {
  appendOfRun,
  decodeBlockMessage,
  encodeBlockMessage,
  linkOf
} from '../../../store/server/peers/block-messages.ts'
import { PacketBuilder, unpack } from '../../../store/server/peers/packets.ts'
import { decodeRecords, encodeRecords } from '../../../store/protocol/backup-page.ts'
import type {
  ClaimDeferral,
  ClaimInput,
  CountWithTtl,
  IncrementInput,
  TouchInput
} from '../../../store/protocol/records/built-in-inputs.ts'
import { packResponses, type RequestFormat, unpackResponses } from '../../../store/protocol/bundles.ts'
import { decodeResponse, encodeShortResponse, type WriteRequest } from '../../../store/protocol/client-codec.ts'
import type { ClientRequest, NodeResponse, TwoPhaseMessage } from '../../../store/protocol/client-messages.ts'
import { clusterNumber } from '../../../store/protocol/cluster/cluster-number.ts'
import { decodeOutcome, encodeFailure, encodeResult } from '../../../store/protocol/command-outcome.ts'
import type { LockRefusal, TakeInput } from '../../../store/protocol/records/lock-records.ts'
import { LEVEL_6_REQUESTS } from '../../../store/protocol/level-6-requests.ts'
import { PACKED_REQUESTS } from '../../../store/protocol/packed-requests.ts'
import { ChangeReader, packEntry } from '../../../store/protocol/packed-changes.ts'
import { decodeUserValue, encodeUserValue } from '../../../store/protocol/records/user-values.ts'
import type { GroupMessage } from '../../../store/server/replication/protocol/messages.ts'
import { requestsIn } from '../store/client/fixture.ts'
import { blockOf, entriesOf } from '../store/server/log/blocks.ts'
import { ballot, computed, del, id, key, message, put, RUNS, type Sample, sample, value } from './format.ts'

const header = { request: 11, cluster: 12 }
const write: WriteRequest = { kind: 'write', ...header, partition: 13, id, operations: [put] }
const written: NodeResponse = { kind: 'written', ...header, seq: 16 }
const short = ({ request, cluster, ...body }: NodeResponse): unknown => encodeShortResponse(body, request, cluster)
const round = { generation: 23, ballot, round: 24 }
const follower = { generation: 23, ballot, incarnation: 25, commit: 26, settled: 27 }
const SECRET = 'the secret of the recorded samples'
const offer = { kind: 'offer', nonce: 'a'.repeat(32), address: 'a:1', claims: 'c' } as const
const scope = { clusterId: 'c', prefix: key, partitions: [0, 1] }

const packet = (sent: GroupMessage): Sample =>
  message(
    sent,
    () => {
      const builder = new PacketBuilder(new BodyBytes())
      builder.add(13, sent)
      return builder.build()
    },
    received => unpack(received, new BodyBytes())[0]!.message
  )

const marks = { run: 31, start: 32, mark: 33 }
const link = linkOf('c', ballot.store, 'to' as typeof ballot.store)
const blockMessageIn = (bytes: unknown): ReturnType<typeof decodeBlockMessage> =>
  decodeBlockMessage(bytes as Uint8Array, new BodyBytes().pool, 1024)
const ack: BlockAck = { kind: 'ack', number: 34, incarnation: 25, lease: 30, unsynced: true, declined: [1, 200] }

function bundle(format: RequestFormat, requests: readonly ClientRequest[], load?: symbol): unknown {
  const outgoing = requests.map(message => ({ message, stream: 0, load }))
  const bytes = outgoing.reduce((sum, request) => sum + format.bytesInBundle(request), 0)
  return format.encode(outgoing, bytes)
}

const encodeRequest = (request: ClientRequest): unknown => bundle(LEVEL_6_REQUESTS, [request])
const decodeRequest = (received: unknown): ClientRequest => requestsIn(received)[0]!

const call = (message: TwoPhaseMessage): CallBlockItem => ({
  kind: 'call',
  number: 11,
  call: { partition: 13, message, ...(message.kind === 'abort' && { relay: { to: ballot.store, waitMs: 14 } }) }
})

function callBlock(items: readonly CallBlockItem[], level = 6): unknown {
  const writer = new CallBlockWriter(level)
  for (const item of items) {
    if (item.kind === 'call') writer.addCall(item.number, item.call)
    else if (item.kind === 'response') writer.addResponse(item.number, item.response)
  }
  return writer.build(header.cluster)
}

/** A frame with a whole message, and a delta from it. */
const frame = (texts: readonly string[]): Uint8Array =>
  new FrameEncoder().encode(
    texts.map(text => ({ channel: CHANNELS.membership, bytes: encodeMessage(text) })),
    200
  )

function fragmentHeader(): unknown {
  const bytes = Buffer.alloc(FRAGMENT_HEADER_BYTES)
  writeFragmentHeader(bytes, 0, CHANNELS.bulk, { slot: 1, total: 2, offset: 3 })
  return [bytes, FRAGMENT_BYTES, UNFRAGMENTED_BYTES_MAX, SLOTS]
}

export const MESSAGES: Readonly<Record<string, Sample>> = {
  // The transport
  hello: sample({ address: 'a:1', run: 'r', connection: 'c', received: 1 }, encodeHello, decodeHello),
  move: sample({ received: 1, from: 2 }, encodeMove, decodeMove),
  channels: computed(() => CHANNELS),
  'transport frame': sample(['a probe with the number 1', 'a probe with the number 2'], frame, bytes =>
    new FrameDecoder(1000).decode(bytes).filter(item => typeof item === 'string')
  ),
  // The recorded name of a fragment.
  'transport segment': computed(fragmentHeader),
  'stand-in datagram': sample(
    { kind: 'question', token: 'ab'.repeat(16), ticket: 1, blockedMs: 2 } as const,
    datagram => encodeStandInMessage(datagram, { keys: [key], acceptsUnsigned: false }),
    bytes => decodeStandInMessage(bytes, { keys: [key], acceptsUnsigned: false })
  ),

  // Access control
  'authentication frame': sample(offer, encodeAccessFrame, decodeAccessFrame),
  'keys of a secret': computed(() => parseSecrets(SECRET)),
  'signed transcript': computed(() => transcript('dialler', offer, { kind: 'challenge', nonce: 'b', address: 'b:2' })),
  token: sample(
    'app',
    name => Buffer.from(createToken(name, { secret: SECRET, read: ['r/'], write: ['w/'], run: ['c'], monitor: true })),
    bytes => decodeClaims(splitToken(bytes.toString())!.claims)!.name
  ),

  // Between clients and nodes
  routing: computed(() => [partitionOf('key', 1024), partitionOf('a{tag}b', 1024), clusterNumber('cluster' as never)]),
  get: message({ kind: 'read', ...header, partition: 13, keys: [key] } as const, encodeRequest, decodeRequest),
  put: message(write, encodeRequest, decodeRequest),
  value: message<NodeResponse>(
    { kind: 'values', ...header, seq: 16, values: [value], versions: [17], ttlsMs: [18] },
    short,
    decodeResponse
  ),
  written: message(written, short, decodeResponse),
  'short transaction': message<ClientRequest>(
    {
      kind: 'transaction',
      ...header,
      partition: 13,
      id,
      startedAt: 14,
      rank: 15,
      steps: [
        { ...put, ifVersion: 16, ttlMs: 17, keepTtl: true },
        { ...del, session: 18 },
        { kind: 'check', key, ifVersion: 0, since: 2 ** 40 + 19 },
        { kind: 'checkRange', key, to: value, since: 20 },
        { kind: 'checkRange', key, to: null, since: 21 }
      ]
    },
    encodeRequest,
    decodeRequest
  ),
  'bundled writes': message(
    [write, { ...write, request: 18, operations: [del, { ...put, ttlMs: 17 }] }],
    (writes: readonly ClientRequest[]) => bundle(LEVEL_6_REQUESTS, writes),
    requestsIn
  ),
  'bundled requests': message<readonly ClientRequest[]>(
    [
      { kind: 'read', ...header, partition: 13, keys: [key], after: 14, keysOnly: true },
      { ...write, operations: [del, { ...put, ifVersion: 16, ttlMs: 17, keepTtl: true }] },
      { kind: 'transaction', ...header, partition: 13, id, startedAt: 14, rank: 15, steps: [{ ...put, session: 18 }] },
      { kind: 'validate', ...header, partition: 13, steps: [{ kind: 'check', key, ifVersion: 0, since: 19 }] },
      { kind: 'reserve', ...header, partition: 13, age: 14, holdMs: 15, isReadLock: true, steps: [del] },
      { kind: 'run', ...header, partition: 13, id, command: 'c', tag: key, input: value, deadlineMs: 14, resent: true }
    ],
    requests => bundle(PACKED_REQUESTS, requests),
    requestsIn
  ),
  'bundled load': message<readonly ClientRequest[]>(
    [write, { ...write, request: 18 }].map(write => ({ ...write, restore: 14 })),
    requests => bundle(PACKED_REQUESTS, requests, Symbol('load')),
    requestsIn
  ),
  'short responses of level 7': message<readonly NodeResponse[]>(
    [
      { kind: 'committed', ...header, seq: 16, partitions: [13], seqs: [17], inexact: true },
      { kind: 'done', ...header, seq: 16 },
      { kind: 'ran', ...header, seq: 16, outcome: value }
    ],
    responses => packResponses(responses.map(short)),
    received => unpackResponses(received).map(decodeResponse)
  ),
  'bundled responses': message(
    [written],
    responses => packResponses(responses.map(short)),
    received => unpackResponses(received).map(decodeResponse)
  ),
  'watched entry': sample(
    [value, null].map(value => ({ key, value, seq: 29, expired: true })),
    changes => packEntry(29, true, changes),
    bytes => {
      const reader = new ChangeReader(bytes, 0, bytes.length)
      return [reader.next(), reader.next()]
    }
  ),
  'watch cursor': sample(
    { positions: Float64Array.of(5, 6), skips: new Map([[1, 2]]) },
    place => Buffer.from(encodeCursor(scope, place)),
    bytes => decodeCursor(bytes.toString(), scope)
  ),
  'backup records': sample(
    [value, null].map(value => ({ key, value, version: 5, expires: value === null ? 0 : 6 })),
    encodeRecords,
    bytes => decodeRecords(bytes)!.map(({ encoded: _, ...item }) => item)
  ),
  'user value': sample(
    { text: 't', bytes: key, list: [1, 2.5, null, true] },
    input => encodeUserValue(input, 'a sample'),
    decodeUserValue
  ),
  'user value with a Float16Array': sample(
    Float16Array.of(0.5, -2),
    input => encodeUserValue(input, 'a sample'),
    decodeUserValue
  ),
  'command result': sample({ value: [1] }, ({ value }) => encodeResult(value), decodeOutcome),
  'command failure': sample(
    { error: { name: 'Error', message: 'm', code: 'C' } },
    ({ error }) => encodeFailure(Object.assign(new Error(), error)),
    decodeOutcome
  ),
  'built-in commands': computed(() => [
    { key, by: 1, ttlMs: 2, keepTtl: true } satisfies Required<Omit<IncrementInput, 'floor' | 'wantsTtl'>>,
    { key, ttlMs: 2 } satisfies Required<TouchInput>,
    { key: 'k', claimant: 'c', periodMs: 1, nowMs: 2 } satisfies Required<Omit<ClaimInput, 'canWait'>>,
    { act: 'take', key: 'k', holder: 'h', ttlMs: 1, value: 'v', wait: true, ticket: 2 } satisfies Required<TakeInput>,
    { ticket: 2, value: 'v' } satisfies Required<LockRefusal>
  ]),
  'increment with a floor': computed(() => [
    { key, by: [1], ttlMs: 2, keepTtl: true, floor: 3, wantsTtl: true } satisfies Required<IncrementInput>,
    [null, 2] satisfies CountWithTtl
  ]),
  'claim hints': computed(() => [
    { canWait: true } satisfies Required<Pick<ClaimInput, 'canWait'>>,
    { aheadMs: 1, retryMs: 2 } satisfies Required<ClaimDeferral>
  ]),
  'replica summary': computed(
    (): ReplicaSummary => ({
      stores: [ballot.store],
      entries: [
        { partitions: [1], forced: 2, generation: 3, members: [0], condition: 'leading', behind: [], stalled: [] }
      ]
    })
  ),

  // Between the leaders of partitions
  'call block': message<readonly CallBlockItem[]>(
    [
      call({ kind: 'prepare', attempt: 'a', home: 15, age: 16, alone: true, steps: [put, del] }),
      call({
        kind: 'prepare',
        attempt: 'a',
        home: 15,
        age: 16,
        yields: true,
        steps: [
          { ...put, ifVersion: 17, ttlMs: 18, keepTtl: true },
          { kind: 'check', key, ifVersion: 17, since: 19 },
          { kind: 'checkRange', key, to: value, since: 19 }
        ]
      }),
      call({ kind: 'finish', attempt: 'a', seq: 20, operation: 'o' }),
      call({ kind: 'abort', attempt: 'a' }),
      call({ kind: 'resolve', attempt: 'a', participant: 21, seq: 20 }),
      { kind: 'response', number: 11, response: { kind: 'done', seq: 20, inexact: true } },
      { kind: 'response', number: 11, response: { kind: 'resolved', seq: 20, aborted: true } }
    ],
    callBlock,
    received => decodeCallBlock(received).items
  ),
  'packed call block': message<readonly CallBlockItem[]>(
    [{ kind: 'response', number: 11, response: { kind: 'done', seq: 20 } }],
    items => callBlock(items, 7),
    received => decodeCallBlock(received).items
  ),
  'packed calls of one attempt': message<readonly CallBlockItem[]>(
    [
      call({ kind: 'finish', attempt: 'a', seq: 20, operation: 'o' }),
      call({ kind: 'finish', attempt: 'a', seq: 21, operation: 'o' })
    ],
    items => callBlock(items, 7),
    received => decodeCallBlock(received).items
  ),
  'call block with sessions': message<readonly CallBlockItem[]>(
    [
      call({
        kind: 'prepare',
        attempt: 'a',
        home: 15,
        age: 16,
        steps: [
          { ...put, ifVersion: 17, session: 2 ** 45 - 1 },
          { ...del, session: 18 }
        ]
      })
    ],
    callBlock,
    received => decodeCallBlock(received).items
  ),

  // Between replicas
  append: packet({
    kind: 'append',
    ...follower,
    prev: { ballot, seq: 28 },
    entries: [
      { seq: 29, ballot, body: { kind: 'write', id, operations: [put] } },
      { seq: 30, ballot, body: { kind: 'noop' } }
    ]
  }),
  appended: packet({ kind: 'appended', ...follower, seq: 28, lease: 30, unsynced: true }),
  confirm: packet({ kind: 'confirm', ...round }),
  confirmed: packet({ kind: 'confirmed', ...round, lease: 30 }),
  block: message(
    {
      ...marks,
      number: 34,
      appends: RUNS.map(run => ({
        partition: run.partition,
        message: { kind: 'append', ...follower, prev: { ballot, seq: run.first - 1 }, entries: entriesOf(run) }
      }))
    },
    () => encodeBlockMessage(link, marks, { kind: 'block', number: 34, incarnation: 25, block: blockOf(...RUNS) }),
    received => {
      const { message: sent, ...rest } = blockMessageIn(received)
      const appends = []
      while (sent.kind === 'block' && sent.block.cursor.nextRun())
        appends.push({ partition: sent.block.cursor.partition, message: appendOfRun(sent) })
      return { ...rest, number: sent.number, appends }
    }
  ),
  'block ack': message({ ...marks, message: ack }, () => encodeBlockMessage(link, marks, ack), blockMessageIn)
}
