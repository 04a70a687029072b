/**
 * A well-formed replica message with any content never stops a store. Its writes can be stored, and the replica's
 * invariants hold. The content is not checked for truth, because Byzantine faults are out of scope.
 *
 * Mutations caught: numbers too large for the disk are accepted; a generation that starts before the commit index is
 * adopted; a group that does not follow its predecessor is accepted; entries with decreasing ballots, or above their
 * leader's, are accepted.
 */
import * as fc from 'fast-check'
import { describe, expect } from 'vitest'
import type { StoreId } from '../../../../../membership/model/configuration.ts'
import { BodyBytes } from '../../../../../store/server/log/body-bytes.ts'
import {
  type EntryChange,
  type Entry,
  type EntryBody,
  type Group,
  NO_BALLOT
} from '../../../../../store/server/log/entries.ts'
import { encodeBody } from '../../../../../store/server/log/entry-codec.ts'
import { type Item, packItems, unpackItems } from '../../../../../store/server/log/item-block.ts'
import { decodeGroupMessage } from '../../../../../store/server/replication/protocol/messages.ts'
import type { GroupMessage } from '../../../../../store/server/replication/protocol/messages.ts'
import { entryOf, readSummaries, storedForm, SummaryWriter } from '../../../../../store/server/log/entry-summary.ts'
import { Journal } from '../../../../../store/server/storage/wal/journal.ts'
import { rebalanceStatsKey } from '../../../../../store/server/storage/base/layout.ts'
import { ifExtended } from '../../../../extended.ts'
import { ballot as ballotOf, of, type ReplicaNet } from './replica-harness.ts'
import { createNet, test } from './routes.ts'
import { commit, memoryDatabase, opened } from '../storage/store-harness.ts'

/** The highest number that fits into 6 bytes less two bits. */
const LAST = 2 ** 46 - 1

/** Numbers near the values in use, and at the limits. */
const extreme = fc.constantFrom(
  2 ** 31,
  2 ** 32,
  LAST,
  2 ** 46,
  2 ** 47,
  2 ** 48 - 1,
  2 ** 48,
  Number.MAX_SAFE_INTEGER - 1,
  Number.MAX_SAFE_INTEGER
)
const number = fc.oneof({ weight: 4, arbitrary: fc.nat(9) }, extreme)
const small = fc.nat(9)
const store = fc.constantFrom('', 'A', 'B', 'C', 'D').map(id => id as StoreId)
const ballot = fc.record({
  epoch: fc.oneof({ weight: 5, arbitrary: fc.nat(3) }, number),
  attempt: fc.oneof({ weight: 5, arbitrary: fc.nat(2) }, fc.constant(2 ** 32)),
  store
})
const position = fc.record({ ballot, seq: number })
const bytes = fc.constantFrom('', 'x', 'y').map(text => Uint8Array.from(Buffer.from(text)))
const group = fc.record({
  generation: number,
  members: fc.uniqueArray(store, { minLength: 1 }),
  base: number,
  previous: position,
  epoch: number,
  forced: fc.option(number, { nil: undefined })
})
const change: fc.Arbitrary<EntryChange> = fc.oneof(
  fc.record({ kind: fc.constant('del' as const), key: bytes }),
  fc.record({ kind: fc.constant('put' as const), key: bytes, value: bytes }),
  fc.record({ kind: fc.constant('put' as const), key: bytes, value: bytes, expires: number })
)
const id = fc.record({ client: fc.constantFrom('c', 'd'), number: small, base: small })
const body: fc.Arbitrary<EntryBody> = fc.oneof(
  fc.constant<EntryBody>({ kind: 'noop' }),
  fc.record({ kind: fc.constant('noop' as const), time: number }),
  fc.record({ kind: fc.constant('stop' as const), next: group }) as fc.Arbitrary<EntryBody>,
  fc.record({ kind: fc.constant('write' as const), id, operations: fc.array(change, { maxLength: 2 }) }),
  fc.record({
    kind: fc.constant('write' as const),
    id,
    operations: fc.array(change, { maxLength: 2 }),
    time: number,
    swept: number
  }),
  fc.record({
    kind: fc.constant('write' as const),
    id,
    operations: fc.constant(null),
    changed: fc.record({ keys: fc.array(bytes, { maxLength: 2 }), bytes: small })
  })
)
/** Entries from some number on, without a gap. */
const entriesFrom = (first: number): fc.Arbitrary<Entry[]> =>
  fc
    .array(fc.record({ ballot, body }), { maxLength: 4 })
    .map(entries => entries.map((entry, index) => ({ seq: first + index, ...entry })))
const item = fc.record({ key: bytes, value: bytes, seq: number, expires: fc.option(number, { nil: undefined }) })

/** Usually the block itself, sometimes with a changed byte or truncated. */
const spoiled = (blocks: fc.Arbitrary<Uint8Array>): fc.Arbitrary<Uint8Array> =>
  fc.oneof(
    { weight: 3, arbitrary: blocks },
    fc
      .tuple(blocks, fc.nat(), fc.oneof(fc.nat(3), fc.nat(255)))
      .map(([block, at, junk]) => block.map((byte, index) => (index === at % block.length ? junk : byte))),
    fc.tuple(blocks, fc.nat()).map(([block, at]) => block.subarray(0, at % (block.length + 1)))
  )

/**
 * Dedup records. They keep their segment location if `flaw` is 'located', and their values if it is 'whole'. Both are
 * invalid.
 */
function stubsOf(entries: readonly Entry[], flaw?: 'located' | 'whole'): Uint8Array {
  const writer = new SummaryWriter()
  for (const entry of entries) {
    const encoded = Buffer.from(encodeBody(entry.body))
    const body = flaw === 'whole' ? encoded : (storedForm(entry, encoded).summary ?? ordinaryStub(encoded))
    writer.add({
      ballot: entry.ballot,
      offset: 0,
      length: flaw === 'located' ? encoded.length : 0,
      lacksOutcome: false,
      body
    })
  }
  return writer.block
}

function ordinaryStub(encoded: Buffer): Uint8Array {
  const writer = new SummaryWriter()
  writer.addOrdinary(NO_BALLOT, 0, encoded, 0, encoded.length)
  return readSummaries(writer.block, 1)[0]!.body
}

const itemBlock = spoiled(fc.array(item, { maxLength: 2 }).map(items => packItems(items as Item[])))
const retryBlock = (entries: fc.Arbitrary<readonly Entry[]>): fc.Arbitrary<Uint8Array> =>
  spoiled(
    fc.oneof(
      { weight: 6, arbitrary: entries.map(entries => stubsOf(entries)) },
      entries.map(entries => stubsOf(entries, 'whole')),
      entries.map(entries => stubsOf(entries, 'located'))
    )
  )
const said = { generation: fc.oneof({ weight: 5, arbitrary: fc.nat(2) }, number), ballot }

const kinds: Record<GroupMessage['kind'], fc.Arbitrary<object>> = {
  groupUpdate: fc.record({ group }),
  groupRequest: fc.record({ generation: fc.oneof(number, fc.constant(-1)) }),
  release: fc.record({ generation: said.generation, releaseId: number }),
  refused: fc.record({ generation: said.generation, promised: ballot }),
  transferLeader: fc.record({ generation: said.generation, seen: ballot, releaseId: number }),
  prepare: fc.record(said),
  lagging: fc.record(said),
  damaged: fc.record(said),
  leading: fc.record(said),
  promise: fc.record({
    ...said,
    last: position,
    hasBase: fc.boolean(),
    commit: number,
    lease: number,
    leases: fc.array(fc.record({ holder: store, ms: fc.nat(60_000) }), { maxLength: 2 })
  }),
  append: position.chain(prev =>
    fc.record({
      ...said,
      incarnation: small,
      prev: fc.constant(prev),
      entries: entriesFrom(prev.seq + 1),
      commit: number,
      settled: number
    })
  ),
  appended: fc.record({ ...said, incarnation: small, seq: number, commit: number, settled: number, lease: number }),
  mismatch: fc.record({ ...said, incarnation: small, prev: number, commit: number }),
  confirm: fc.record({ ...said, round: number }),
  confirmed: fc.record({ ...said, round: number, lease: number }),
  transferStart: group.chain(group =>
    fc.record({
      ...said,
      generation: fc.constant(group.generation),
      group: fc.constant(group),
      round: number,
      transfer: number,
      placementEpoch: number,
      digest: fc.constantFrom('', 'placement ABC')
    })
  ),
  transferDue: fc.record(said),
  transferAck: fc.record({
    ...said,
    deferred: fc.constantFrom(true, undefined),
    round: number,
    position: fc.oneof(number, fc.constant(-1)),
    known: fc.option(position, { nil: undefined }),
    complete: fc.boolean(),
    scanned: fc.boolean(),
    cursor: fc.option(bytes)
  }),
  chunk: fc.tuple(number, fc.nat(3)).chain(([compactedIndex, length]) =>
    fc.record({
      ...said,
      round: number,
      after: fc.option(bytes),
      items: itemBlock,
      done: fc.boolean(),
      coversUpTo: number,
      coversBallot: fc.option(ballot, { nil: undefined }),
      start: fc.constant(compactedIndex + length),
      compactedIndex: fc.constant(compactedIndex),
      time: number,
      retries: retryBlock(entriesFrom(compactedIndex + 1).map(entries => entries.slice(0, length)))
    })
  ),
  delta: number.chain(from =>
    fc.record({
      ...said,
      round: number,
      from: fc.constant(from),
      entries: entriesFrom(from + 1),
      items: fc.array(item, { maxLength: 2 }),
      removed: fc.array(bytes, { maxLength: 2 })
    })
  ),
  catchUp: number.chain(from => fc.record({ ...said, from: fc.constant(from), entries: entriesFrom(from + 1) }))
}

const message = fc.oneof(...Object.entries(kinds).map(([kind, rest]) => rest.map(fields => ({ kind, ...fields }))))
const step = fc.oneof(
  { weight: 6, arbitrary: fc.record({ to: fc.constantFrom('A', 'B', 'C', 'D'), from: store, message }) },
  fc.constantFrom('turn', 'tick')
)

/** Checks that the disk can perform these effects. */
function checkWrites(net: ReplicaNet): void {
  const wal = {
    end: { segment: 1, offset: 0 },
    hasUnsynced: false,
    append: () => {},
    sync: () => Promise.resolve()
  }
  const journal = new Journal({ wal, valueBytesMin: 1, segmentBytes: () => Infinity, backpressure: () => undefined })
  for (const { persists } of net.stores.values())
    for (const { writes } of persists) journal.add(7, writes, new BodyBytes())
  for (const epoch of net.counted.splice(0)) rebalanceStatsKey(epoch)
}

/** A leads ABC, and D is receiving a full transfer to replace C. Every store has some data. */
function cluster(): ReplicaNet {
  const net = createNet('ABC', { logBytesMax: 300 })
  net.view(1, 'ABCD', 'ABC')
  net.settle()
  net.write('A', 'x', '1')
  net.write('A', 'y', '1')
  net.settle()
  net.store('D').slow = true
  net.view(2, 'ABCD', 'ABD')
  net.settle()
  net.write('A', 'x', '2')
  net.turn()
  return net
}

const byKey = (block: Uint8Array): Map<string, unknown> =>
  new Map(unpackItems(Buffer.from(block)).map(({ key, ...rest }) => [Buffer.from(key).toString('hex'), rest]))

describe('a message', () => {
  test('that is well-formed never stops a store', async () => {
    await fc.assert(
      fc.property(fc.array(step, { minLength: 1, maxLength: 12 }), steps => {
        const net = cluster()
        for (const step of steps) {
          checkWrites(net)
          if (step === 'turn') net.turn()
          else if (step === 'tick') net.tick(200)
          else {
            let valid: GroupMessage
            try {
              valid = decodeGroupMessage(structuredClone(step.message))
            } catch (error) {
              expect(error).toMatchObject({ code: 'STORE_INVALID_MESSAGE' })
              continue
            }
            net.receive(step.from, step.to, valid)
          }
        }
        checkWrites(net)
      }),
      { numRuns: ifExtended(500, 100) }
    )
  }, 60_000)

  test('that completes a full transfer without any entry is a fault, and replaces no log that overlaps it', () => {
    const net = cluster()
    const { data } = net.replica('C')
    const start = data!.log.last
    expect(data!.commit).toBeLessThan(start)
    const empty = new Uint8Array(0)
    net.receive('A', 'C', {
      kind: 'chunk',
      generation: 0,
      ballot: net.replica('A').leader!.ballot,
      round: 0,
      after: null,
      items: empty,
      done: true,
      coversUpTo: 0,
      start,
      compactedIndex: start,
      time: 0,
      retries: empty
    })
    expect(net.faults).toEqual([`C: a snapshot at ${start} came without its last entry`])
    expect(net.replica('C').data).toBe(data)
  })

  test('with arbitrary items and dedup records is rejected, reported as a fault, or leaves data that a real disk can store and read', async () => {
    const leader = ballotOf(1, 0, 'A')
    const logged = fc
      .array(fc.record({ ballot: fc.oneof({ weight: 5, arbitrary: fc.constant(leader) }, ballot), body }), {
        maxLength: 3
      })
      .map(entries => entries.map((entry, index) => ({ seq: 6 + index, ...entry })))
    const blocks = logged.chain(entries =>
      fc.record({ start: fc.constant(5 + entries.length), items: itemBlock, retries: retryBlock(fc.constant(entries)) })
    )
    const outcomes = { refused: 0, faults: 0, stored: 0 }
    await fc.assert(
      fc.property(blocks, async ({ start, items, retries }) => {
        const net = createNet('A')
        net.view(1, 'AD', 'A')
        net.settle()
        net.write('A', 'x', '1')
        net.pass(100)
        net.dropValues('A')
        net.lost = of('chunk')
        net.view(2, 'AD', 'AD')
        net.settle()
        const { message } = net.sent.find(of('chunk'))!
        let valid: GroupMessage
        try {
          valid = decodeGroupMessage({
            ...message,
            items,
            retries,
            start,
            compactedIndex: 5,
            coversUpTo: start,
            done: true
          })
        } catch (error) {
          expect(error).toMatchObject({ code: 'STORE_INVALID_MESSAGE' })
          outcomes.refused++
          return
        }
        net.receive('A', 'D', valid)
        const { data } = net.replica('D')
        if (net.faults.length > 0) {
          expect([data, net.replica('D').receiver.active]).toEqual([undefined, false])
          outcomes.faults++
          return
        }
        const database = memoryDatabase()
        const { engine } = await opened(database)
        for (const { writes } of net.store('D').persists) await commit(engine, 0, writes)
        const { reader } = (await opened(database)).engine
        const chunk = await reader.chunk(0, data!.id, {
          after: null,
          bytesMax: 1_000_000,
          retries: { from: 6, to: start }
        })
        expect(readSummaries(chunk.retries.block, 6).map(entryOf)).toEqual(readSummaries(retries, 6).map(entryOf))
        expect(byKey(chunk.items)).toEqual(byKey(items))
        // A store may forward whatever it has accepted.
        net.sync('D')
        const entries = net.storedLog('D')
        expect(() =>
          decodeGroupMessage({
            kind: 'delta',
            generation: 0,
            ballot: leader,
            round: 1,
            from: 5,
            entries,
            items: [],
            removed: []
          })
        ).not.toThrow()
        outcomes.stored++
      }),
      { numRuns: ifExtended(500, 100) }
    )
    for (const count of Object.values(outcomes)) expect(count, JSON.stringify(outcomes)).toBeGreaterThan(10)
  })

  const told = { generation: 1, ballot: ballotOf(2, 1, 'A') }
  const entry = (seq: number, ballot = told.ballot): Entry => ({ seq, ballot, body: { kind: 'noop' } })
  const before = ballotOf(1, 1, 'B')
  const append = {
    kind: 'append',
    ...told,
    incarnation: 1,
    prev: { ballot: before, seq: 4 },
    entries: [entry(5, before), entry(6)],
    commit: 4,
    settled: 0
  }
  const next: Group = {
    generation: 2,
    members: ['A' as StoreId],
    base: 7,
    previous: { ballot: told.ballot, seq: 6 },
    epoch: 3
  }

  test('with a generation that starts before the commit index is a fault, and changes nothing', () => {
    const net = cluster()
    const { group, data } = net.replica('A')
    const base = data!.commit - 1
    net.receive('C', 'A', {
      kind: 'groupUpdate',
      group: { ...next, generation: 9, base, previous: { ballot: told.ballot, seq: base - 1 } }
    })
    expect(net.replica('A').group).toBe(group)
    expect(net.faults).toEqual([`A: generation 9 starts at ${base}, before the commit index ${base + 1}`])
  })

  test.each<[string, object, object]>([
    [
      'an entry beyond all numbers',
      append,
      { prev: { ballot: told.ballot, seq: LAST - 1 }, entries: [entry(LAST), entry(LAST + 1)] }
    ],
    ['a ballot that falls', append, { entries: [entry(5), entry(6, before)] }],
    ['a ballot below that of the entry before', append, { entries: [entry(5, ballotOf(1, 1, 'A'))] }],
    ['a ballot above that of the leader', append, { entries: [entry(5), entry(6, ballotOf(2, 1, 'B'))] }],
    [
      'a group that begins later than after the one before',
      { kind: 'groupUpdate', group: next },
      { group: { ...next, base: 8 } }
    ],
    [
      'a first group that begins later than at the beginning',
      { kind: 'groupUpdate', group: { ...next, generation: 0, base: 0 } },
      {
        group: { ...next, generation: 0 }
      }
    ],
    [
      'a transfer of an epoch beyond all numbers',
      {
        kind: 'transferStart',
        ...told,
        generation: 2,
        round: 1,
        group: next,
        transfer: LAST,
        placementEpoch: 3,
        digest: ''
      },
      { transfer: LAST + 1 }
    ],
    [
      'a version beyond all numbers',
      {
        kind: 'delta',
        ...told,
        round: 1,
        from: 0,
        entries: [],
        items: [{ key: new Uint8Array(1), value: new Uint8Array(0), seq: LAST }],
        removed: []
      },
      { items: [{ key: new Uint8Array(1), value: new Uint8Array(0), seq: LAST + 1 }] }
    ]
  ])('with %s is refused', (_, valid, change) => {
    expect(decodeGroupMessage(valid)).toMatchObject(valid)
    expect(() => decodeGroupMessage({ ...valid, ...change })).toThrow(
      expect.objectContaining({ code: 'STORE_INVALID_MESSAGE' }) as Error
    )
  })
})
