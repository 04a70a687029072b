/** What a sender remembers of a full transfer equals what a replica with the same items reads (rule D6). */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { NO_BALLOT } from '../../../../../store/server/log/entries.ts'
import { type Item, packItems } from '../../../../../store/server/log/item-block.ts'
import { keyHashOf } from '../../../../../store/server/log/item-hashes.ts'
import { ReplicaData } from '../../../../../store/server/log/replica-data.ts'
import { REPLICATION_DEFAULTS } from '../../../../../store/server/node/setup/options.ts'
import { FINGERPRINT_BYTES, PAGE } from '../../../../../store/protocol/scrub-messages.ts'
import { SENT_MAX, SentItems } from '../../../../../store/server/log/sent-items.ts'
import { checksumOf } from '../../../../../store/server/storage/base/checksum.ts'

const emptyData = (): ReplicaData => new ReplicaData(1, 0, 0, [], REPLICATION_DEFAULTS)
const keyOf = (index: number): Buffer => Buffer.from(String(index).padStart(8, '0'))

function commitDeletions(data: ReplicaData, keys: readonly Uint8Array[]): void {
  const id = { client: 'c', number: data.commit + 1, base: 0 }
  data.log.propose(NO_BALLOT, { kind: 'write', id, operations: keys.map(key => ({ kind: 'del', key })) })
  data.advanceCommit(data.log.last)
}

function send(data: ReplicaData, items: readonly Item[], perChunk: number): SentItems {
  const sent = new SentItems(data)
  for (let first = 0; first <= items.length; first += perChunk) {
    const some = items.slice(first, first + perChunk)
    const checksums = some.map(({ value }) => (value.length > 3 ? checksumOf(value) : undefined))
    expect(sent.isComparable).toBe(false)
    expect(sent.add(items[first - 1]?.key ?? null, packItems(some), first + perChunk > items.length, checksums)).toBe(
      true
    )
  }
  return sent
}

/** The fingerprint as release 0.2.0 defined it. */
function fingerprintOf({ key, value, seq, expires }: Item): Buffer {
  const content = Buffer.alloc(20)
  content.writeUIntBE(seq, 0, 6)
  content.writeUIntBE(expires === undefined ? 0 : expires + 1, 6, 6)
  content.writeUInt32BE(checksumOf(value), 12)
  if (expires !== undefined) content.writeUInt32BE(checksumOf(content.subarray(0, 6)), 16)
  const fingerprint = Buffer.alloc(FINGERPRINT_BYTES)
  fingerprint.writeUInt32BE(checksumOf(key))
  fingerprint.writeUInt32BE(checksumOf(content), 4)
  return fingerprint
}

const itemsOf = (count: number, valueBytes: number): Item[] =>
  Array.from({ length: count }, (_, index) => ({
    key: keyOf(index),
    value: Buffer.alloc(index % 7 === 0 ? valueBytes : 3, index),
    seq: 1 + index * 2 ** 20,
    ...(index % 5 === 0 ? { expires: 1000 + index } : {})
  }))

test('the pages cover all items in order, and a follower can read each at once, however the chunks were cut', async () => {
  await fc.assert(
    fc.property(
      fc.nat(2500),
      fc.constantFrom(0, 200, 20_000),
      fc.integer({ min: 1, max: 3000 }),
      (count, bytes, per) => {
        const items = itemsOf(count, bytes)
        const { pages, isComparable } = send(emptyData(), items, per)
        let next = 0
        for (const { upTo, fingerprints } of pages) {
          const covered = items.slice(next).filter(({ key }) => upTo === null || Buffer.compare(key, upTo) <= 0)
          expect(Buffer.concat(covered.map(fingerprintOf)).equals(fingerprints)).toBe(true)
          expect(covered.length).toBeLessThanOrEqual(PAGE.records)
          expect(covered.reduce((sum, { value }) => sum + value.length, 0)).toBeLessThanOrEqual(PAGE.bytes + bytes)
          next += covered.length
        }
        expect([next, pages.at(-1)!.upTo, isComparable]).toEqual([count, null, true])
      }
    ),
    { numRuns: 30 }
  )
})

test('a chunk that does not continue the previous one is refused', () => {
  const sent = new SentItems(emptyData())
  const chunk = packItems(itemsOf(3, 1))
  expect([null, null, keyOf(1), keyOf(2)].map(after => sent.add(after, chunk, false))).toEqual([
    true,
    false,
    false,
    true
  ])
})

test('two copies may differ only in the keys that have changed since the first began', () => {
  const data = emptyData()
  const items = itemsOf(10, 1)
  const first = send(data, items, 4)
  commitDeletions(data, [keyOf(3)])
  expect(first.changed).toEqual(new Set([keyHashOf(keyOf(3))]))
  const without = (index: number): SentItems => send(data, items.toSpliced(index, 1), 5)
  expect([3, 4].map(index => first.agreesWith(without(index)))).toEqual([true, false])
})

test('too many changed keys, or too many pages, leave nothing to compare', () => {
  const data = emptyData()
  const sent = send(data, itemsOf(10, 1), 4)
  commitDeletions(
    data,
    Array.from({ length: SENT_MAX.changedKeys + 100 }, (_, index) => keyOf(index))
  )
  expect([sent.changed, sent.isComparable, sent.pages]).toEqual([undefined, false, []])

  const large = new SentItems(emptyData())
  const chunk = packItems([{ key: keyOf(0), value: Buffer.alloc(PAGE.bytes), seq: 1 }])
  for (let page = 0; page < SENT_MAX.pages; page++) large.add(page === 0 ? null : keyOf(0), chunk, false)
  expect(large.pages).toHaveLength(SENT_MAX.pages)
  large.add(keyOf(0), chunk, true)
  expect([large.isComparable, large.pages]).toEqual([false, []])
})
