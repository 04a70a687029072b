/**
 * Packets carry the messages between replicas unchanged, and invalid packets are rejected.
 *
 * Mutations caught: entries are numbered from the previous index; the previous ballot is sent as the leader's; a write
 * without its values is accepted; the bytes of a rejected packet are retained; a large message is reordered with other
 * messages of its partition.
 */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { CHANNELS } from '../../../../../membership/environment/environment.ts'
import { decodeMessage, encodeMessage } from '../../../../../membership/transport/framing/message-codec.ts'
import type { StoreId } from '../../../../../membership/model/configuration.ts'
import { BodyBytes } from '../../../../../store/server/log/body-bytes.ts'
import { decodeBody, encodeBody } from '../../../../../store/server/log/entry-codec.ts'
import type { Ballot } from '../../../../../store/protocol/records/log-position.ts'
import { compareBallots, type Entry, type EntryBody, plainEntry } from '../../../../../store/server/log/entries.ts'
import { packItems, unpackItems } from '../../../../../store/server/log/item-block.ts'
import type { GroupMessage } from '../../../../../store/server/replication/protocol/messages.ts'
import { archiveDedupRecords } from '../../../../../store/server/log/entry-summary.ts'
import { type PartitionMessage, type Packet, PacketBuilder, unpack } from '../../../../../store/server/peers/packets.ts'
import { PeerOutbox } from '../../../../../store/server/peers/outbox.ts'
import { retryRecordsOf } from '../replication/replica-harness.ts'

/** Includes the boundaries at which a varint grows, and numbers beyond 32 bits. */
const number = fc.oneof(
  fc.nat(1_000_000),
  fc.tuple(fc.integer({ min: 0, max: 45 }), fc.nat(1)).map(([bits, less]) => 2 ** bits - less)
)
const bytes = (minLength: number): fc.Arbitrary<Uint8Array> => fc.uint8Array({ minLength, maxLength: 20 })
const ballot: fc.Arbitrary<Ballot> = fc.record({
  epoch: fc.integer({ min: 1, max: 3 }),
  attempt: number,
  store: fc.constantFrom('a', 'b').map(id => id as StoreId)
})
const body: fc.Arbitrary<EntryBody> = fc.oneof(
  fc.constant<EntryBody>({ kind: 'noop' }),
  fc.record({
    kind: fc.constant('write' as const),
    id: fc.record({ client: fc.string({ maxLength: 8 }), number, base: fc.integer({ min: -1, max: 5 }) }),
    operations: fc.array(
      fc.oneof(
        fc.record({
          kind: fc.constant('put' as const),
          key: bytes(1),
          value: fc.oneof(
            bytes(0),
            fc.integer({ min: 4000, max: 4100 }).map(length => new Uint8Array(length).fill(length))
          )
        }),
        fc.record({ kind: fc.constant('del' as const), key: bytes(1) })
      ),
      { maxLength: 4 }
    )
  }),
  ballot.map(
    (previous): EntryBody => ({
      kind: 'stop',
      next: { generation: 1, members: ['a' as StoreId], base: 7, previous: { ballot: previous, seq: 6 }, epoch: 2 }
    })
  )
)
const append: fc.Arbitrary<GroupMessage> = fc
  .record({
    generation: number,
    ballot,
    incarnation: number,
    prev: fc.record({ ballot, seq: number }),
    bodies: fc.array(fc.tuple(ballot, body), { maxLength: 4 }),
    commit: number,
    settled: number
  })
  .map(({ bodies, prev, ballot, ...rest }) => {
    // Ballots never decrease along a log, and the leader's ballot is the highest.
    const [before, ...ballots] = [prev.ballot, ballot, ...bodies.map(([own]) => own)].sort(compareBallots)
    const entries = bodies.map(
      ([, body], index): Entry => ({ seq: prev.seq + 1 + index, ballot: ballots[index]!, body })
    )
    return { kind: 'append', prev: { ...prev, ballot: before! }, ballot: ballots.at(-1)!, ...rest, entries }
  })
const appended: fc.Arbitrary<GroupMessage> = fc.oneof(
  fc.record({
    kind: fc.constant('appended' as const),
    generation: number,
    ballot,
    incarnation: number,
    seq: number,
    commit: number,
    settled: number
  }),
  fc.record({
    kind: fc.constant('appended' as const),
    generation: number,
    ballot,
    incarnation: number,
    seq: number,
    commit: number,
    settled: number,
    lease: number
  }),
  fc.record({
    kind: fc.constant('appended' as const),
    generation: number,
    ballot,
    incarnation: number,
    seq: number,
    commit: number,
    settled: number,
    unsynced: fc.constant(true as const)
  })
)
const other: fc.Arbitrary<GroupMessage> = fc.oneof(
  fc.record({ kind: fc.constant('confirm' as const), generation: number, ballot, round: number }),
  fc.record({
    kind: fc.constant('confirmed' as const),
    generation: number,
    ballot,
    round: number,
    lease: fc.option(fc.maxSafeNat(), { nil: undefined })
  }),
  fc.record({ kind: fc.constant('prepare' as const), generation: number, ballot }),
  fc.record({ kind: fc.constant('release' as const), generation: number, releaseId: fc.integer({ min: 1, max: 9 }) })
)
const items = fc.array(
  fc.record(
    { key: bytes(1), value: bytes(0), seq: number, expires: number },
    { requiredKeys: ['key', 'value', 'seq'] }
  ),
  { maxLength: 3 }
)
const retries = fc.array(fc.tuple(ballot, body), { maxLength: 3 }).map(bodies => {
  const ballots = bodies.map(([own]) => own).sort(compareBallots)
  return retryRecordsOf(bodies.map(([, body], index) => ({ seq: index + 1, ballot: ballots[index]!, body }))).block
})
const chunk = fc.record({
  kind: fc.constant('chunk' as const),
  generation: number,
  ballot,
  round: number,
  after: fc.option(bytes(1).map(key => Buffer.from(key))),
  done: fc.boolean(),
  coversUpTo: number,
  start: number,
  compactedIndex: number,
  time: number,
  items: items.map(packItems),
  retries
})
const addressed = fc.record({
  partition: fc.integer({ min: 0, max: 65_535 }),
  message: fc.oneof(append, appended, other, chunk)
})

/** Encodes and decodes a value, as a transport does. */
const roundTrip = (value: unknown): unknown => decodeMessage(encodeMessage(value))

function packed(messages: readonly PartitionMessage[]): unknown {
  const builder = new PacketBuilder(new BodyBytes())
  for (const { partition, message } of messages) builder.add(partition, message)
  return roundTrip(builder.build())
}

const unpacked = (packet: unknown): PartitionMessage[] =>
  unpack(packet, new BodyBytes()).map(({ partition, message }) => ({
    partition,
    message: message.kind === 'append' ? { ...message, entries: message.entries.map(plainEntry) } : message
  }))

/** The columns of a packet whose numbers take one byte each. */
const columns = (numbers: number[], writes: Uint8Array = new Uint8Array(0)): Uint8Array =>
  Uint8Array.of(0, 0, 0, writes.length, ...writes, ...numbers)
/** The numbers of an append with one entry, up to the length of its write. */
const APPEND = [1, 1, 0, 0, 1, 1, 1, 4, 0, 0, 4, 1, 0]
const WRITE = encodeBody({
  kind: 'write',
  id: { client: 'c', number: 1, base: 0 },
  operations: [{ kind: 'del', key: Uint8Array.of(7) }]
})
const RELEASE = { kind: 'release', generation: 0, releaseId: 1 }

describe('packets', () => {
  test('unpacking returns the packed messages', async () => {
    await fc.assert(
      fc.property(fc.array(addressed, { maxLength: 8 }), messages => {
        expect(unpacked(packed(messages))).toEqual(messages)
      }),
      { numRuns: 500 }
    )
  })

  test('a corrupted packet is rejected, or contains valid messages', async () => {
    const anything = fc.oneof(fc.nat(255), fc.anything())
    await fc.assert(
      fc.property(fc.array(addressed, { minLength: 1, maxLength: 4 }), fc.nat(), anything, (messages, where, junk) => {
        const packet = packed(messages) as [Uint8Array, ...unknown[]]
        if (typeof junk === 'number') packet[0][where % packet[0].length] = junk
        else packet[where % packet.length] = junk
        let out: PartitionMessage[]
        try {
          out = unpack(packet, new BodyBytes())
        } catch (error) {
          expect((error as { code?: string }).code).toBe('STORE_INVALID_MESSAGE')
          return
        }
        // An accepted packet must survive another round trip unchanged.
        expect(packed(unpack(packed(out), new BodyBytes()))).toEqual(packed(out))
      }),
      { numRuns: 500 }
    )
  })

  test('an item block arrives unchanged, and is rejected if it is truncated within an item', async () => {
    await fc.assert(
      fc.property(items, chunk, fc.nat(), (items, message, where) => {
        const block = new Uint8Array(packItems(items))
        expect(unpackItems(block)).toEqual(items)
        const length = where % (block.length + 1)
        const cut = (): unknown =>
          unpacked(packed([{ partition: 0, message: { ...message, items: block.subarray(0, length) } }]))
        if (length === 0 || items.some((_, index) => packItems(items.slice(0, index + 1)).length === length))
          expect(cut).not.toThrow()
        else expect(cut).toThrow(expect.objectContaining({ code: 'STORE_INVALID_MESSAGE' }) as Error)
      }),
      { numRuns: 300 }
    )
  })

  test('corrupted or truncated retry records are rejected, or form a valid log', async () => {
    await fc.assert(
      fc.property(retries, fc.nat(), fc.nat(255), fc.boolean(), (block, where, junk, cut) => {
        const at = where % (block.length + 1)
        try {
          archiveDedupRecords(
            cut ? block.subarray(0, at) : block.map((byte, index) => (index === at ? junk : byte)),
            0,
            0
          ).invariants()
        } catch (error) {
          expect(error).toMatchObject({ code: 'STORE_INVALID_MESSAGE' })
        }
      }),
      { numRuns: 1000 }
    )
  })

  test('a packet has the documented format', () => {
    const own = { epoch: 1, attempt: 1, store: 'a' }
    const entry = { seq: 5, ballot: own, body: decodeBody(WRITE) }
    expect(unpacked([columns([...APPEND, WRITE.length, 0x81, 1, 0], WRITE), 'a', RELEASE])).toEqual([
      {
        partition: 1,
        message: {
          kind: 'append',
          generation: 0,
          ballot: own,
          incarnation: 1,
          commit: 4,
          settled: 0,
          prev: { ballot: own, seq: 4 },
          entries: [entry]
        }
      },
      { partition: 129, message: RELEASE }
    ])
  })

  test('a received write shares no memory with its packet', () => {
    const packet: Packet = [columns([...APPEND, WRITE.length], WRITE), 'a']
    const [received] = unpack(packet, new BodyBytes())
    packet[0].fill(0)
    expect(received!.message.kind === 'append' && plainEntry(received!.message.entries[0]!).body).toEqual(
      decodeBody(WRITE)
    )
  })

  test.each<[string, unknown, string]>([
    ['null', null, 'the columns are missing'],
    ['an object', {}, 'the columns are missing'],
    ['an attachment that is not a message', [columns([1, 0]), 7], 'a message must be an object'],
    ['an unknown kind', [columns([1, 6])], 'the kind of a message'],
    ['a partition beyond the last', [columns([0x80, 0x80, 4, 0]), RELEASE], 'a partition'],
    ['a ballot that is not in the table', [columns([1, 3, 0, 1, 1])], 'a ballot'],
    ['a ballot without its store', [columns([1, 3, 0, 0, 1, 1, 1])], 'an attachment is missing'],
    ['a number that no disk can hold', [columns([1, 3, 0, 0, 1, 1, ...Buffer.alloc(6, 0x80), 16]), 'a'], 'a round'],
    ['an unterminated number', [columns([...Buffer.alloc(200, 0x80), 0, 0]), RELEASE], 'too long'],
    ['an entry without its bytes', [columns([...APPEND, 0]), 'a', { kind: 'noop' }], 'an entry'],
    ['a ballot without its entry', [columns(APPEND), 'a'], 'truncated'],
    [
      'a column of writes that is one byte short',
      [columns([...APPEND, WRITE.length], WRITE.subarray(0, -1)), 'a'],
      'the length of a write'
    ],
    ['a write whose length is too small', [columns([...APPEND, WRITE.length - 1], WRITE), 'a'], 'cut off'],
    ['writes beyond the end', [Uint8Array.of(0xff, 0, 0, 0)], 'the writes are truncated'],
    ['a surplus write', [columns([1, 0], WRITE), RELEASE], 'belongs to no message'],
    ['a surplus attachment', [columns([1, 0]), RELEASE, RELEASE], 'belongs to no message'],
    [
      'a write without its values',
      [
        columns([...APPEND, 0]),
        'a',
        encodeBody({ kind: 'write', id: { client: 'c', number: 1, base: 0 }, operations: null })
      ],
      'lack values'
    ]
  ])('rejects %s', (_, packet, reason) => {
    expect(() => unpack(packet, new BodyBytes())).toThrow(reason)
    expect(() => unpack(packet, new BodyBytes())).toThrow(
      expect.objectContaining({ code: 'STORE_INVALID_MESSAGE' }) as Error
    )
  })

  test('retains nothing of a rejected packet', () => {
    const bodies = new BodyBytes()
    const body = encodeBody({ kind: 'noop' })
    const packet = [columns([...APPEND, 0]), 'a', body]
    unpack(packet, bodies)
    expect(bodies.size).toBe(1)
    expect(() => unpack([...packet, 7], bodies)).toThrow(
      expect.objectContaining({ code: 'STORE_INVALID_MESSAGE' }) as Error
    )
    expect(bodies.size).toBe(0)
  })
})

describe('PeerOutbox', () => {
  const prepare: GroupMessage = {
    kind: 'prepare',
    generation: 0,
    ballot: { epoch: 1, attempt: 1, store: 'a' as StoreId }
  }
  const append = (bytes: number): GroupMessage => ({
    kind: 'append',
    generation: 0,
    ballot: prepare.ballot,
    incarnation: 1,
    prev: { ballot: prepare.ballot, seq: 0 },
    entries: [
      {
        seq: 1,
        ballot: prepare.ballot,
        body: {
          kind: 'write',
          id: { client: 'c', number: 1, base: 0 },
          operations: [{ kind: 'put', key: new Uint8Array(1), value: new Uint8Array(bytes) }]
        }
      }
    ],
    commit: 0,
    settled: 0
  })

  test('sends one packet per peer and turn, splits large packets, and sends data transfers alone', () => {
    const sent: [string, number, number][] = []
    const outbox = new PeerOutbox(new BodyBytes(), {
      send: (to, channel, packet) => {
        sent.push([to, channel, unpacked(packet).length])
      },
      isBusy: () => false
    })
    outbox.add('x', 1, prepare)
    outbox.add('y', 1, prepare)
    outbox.add('x', 2, prepare)
    outbox.add('x', 3, { kind: 'catchUp', generation: 0, ballot: prepare.ballot, from: 0, entries: [] })
    expect(sent.map(([to, , count]) => [to, count])).toEqual([['x', 1]])
    outbox.flush()
    outbox.flush()
    expect(sent.slice(1).map(([to, , count]) => [to, count])).toEqual([
      ['x', 2],
      ['y', 1]
    ])
    for (let index = 0; index < 5; index++) outbox.add('x', index, append(30_000))
    outbox.flush()
    expect(sent.slice(3).map(([, , count]) => count)).toEqual([2, 2, 1])
    expect(new Set(sent.map(([, channel]) => channel)).size).toBe(2)
  })

  test("sends a large message on its partition's stream, so that only that partition waits for it", () => {
    let sent: string[] = []
    const busy = new Set<string>()
    const outbox = new PeerOutbox(new BodyBytes(), {
      send: (to, channel, packet, stream) => {
        if (stream !== 0 && channel === CHANNELS.store) busy.add(`${to} ${stream}`)
        sent.push(
          `${to} ${stream}: ${unpacked(packet)
            .map(({ partition }) => partition)
            .join(' ')}`
        )
      },
      isBusy: (to, channel, stream) => channel === CHANNELS.store && busy.has(`${to} ${stream}`)
    })
    const turn = (act: () => void): string[] => {
      sent = []
      act()
      outbox.flush()
      return sent
    }
    // Earlier messages of the partition go first, and other partitions are not delayed.
    expect(
      turn(() => {
        outbox.add('x', 1, prepare)
        outbox.add('x', 1, append(600_000))
        outbox.add('x', 2, prepare)
        outbox.add('x', 1, prepare)
        outbox.add('y', 1, prepare)
      })
    ).toEqual(['x 0: 1', 'x 2: 1', 'x 2: 1', 'x 0: 2', 'y 0: 1'])
    expect(
      turn(() => {
        outbox.add('x', 1, prepare)
        outbox.add('x', 2, prepare)
        outbox.add('x', 2, append(600_000))
      })
    ).toEqual(['x 2: 1', 'x 0: 2', 'x 3: 2'])
    busy.delete('x 2')
    expect(
      turn(() => {
        for (const partition of [1, 2, 3]) outbox.add('x', partition, prepare)
      })
    ).toEqual(['x 3: 2', 'x 0: 1 3'])
    busy.clear()
    expect(
      turn(() => {
        for (const partition of [1, 2, 3]) outbox.add('x', partition, prepare)
      })
    ).toEqual(['x 0: 1 2 3'])
  })
})
