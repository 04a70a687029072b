/** A memtable with packed items behaves like a map of finished records. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { DatabaseChange } from '../../../../../../store/server/storage/base/batches.ts'
import {
  dataKey,
  isDataKey,
  encodeExpiring,
  encodeValue,
  expiryKey,
  type Pointer,
  stateKey
} from '../../../../../../store/server/storage/base/layout.ts'
import { writeChecksum } from '../../../../../../store/server/storage/base/checksum.ts'
import { KeyHasher } from '../../../../../../store/server/storage/database/key-hasher.ts'
import type { PackedRecord } from '../../../../../../store/server/storage/database/record-table.ts'
import { Memtable } from '../../../../../../store/server/storage/database/memtable.ts'

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')
const textOf = ([key, record]: DatabaseChange): string => `${hex(key)} ${record === null ? 'deleted' : hex(record)}`

const keys = new KeyHasher('0123456789abcdef')

function unpacked({ bytes, keyStart, keyEnd, end }: PackedRecord): DatabaseChange {
  const [key, record] = [Buffer.from(bytes.subarray(keyStart, keyEnd)), Buffer.from(bytes.subarray(keyEnd, end))]
  if (record.length === 0) return [key, null]
  return [key, isDataKey(key) ? writeChecksum(key, record) : record]
}

interface Item {
  readonly partition: number
  readonly dataId: number
  readonly key: Uint8Array
  readonly value: Uint8Array | Pointer | null
  readonly expires: number | undefined
}

class Twin {
  readonly changes = new Map<string, DatabaseChange>()
  added = 0

  set(key: Uint8Array, record: Uint8Array | null): void {
    this.added++
    this.changes.set(hex(key), [key, record])
  }

  setItem({ partition, dataId, key, value, expires }: Item, seq: number): void {
    const full = dataKey(partition, dataId, key)
    this.set(full, value === null ? null : encodeValue(full, seq, value, expires))
  }
}

const items: fc.Arbitrary<Item> = fc
  .record({
    partition: fc.constantFrom(0, 0, 0, 1023),
    dataId: fc.constantFrom(1, 1, 1, 70_000),
    key: fc.constantFrom([], [0], [0xff, 0xc3]).map(bytes => Uint8Array.from(bytes)),
    value: fc.oneof(
      fc.constant(null),
      fc.uint8Array({ maxLength: 8 }),
      fc.uint8Array({ maxLength: 300, size: 'max' }),
      fc.record({ segment: fc.nat(), offset: fc.nat(), length: fc.nat(), checksum: fc.nat() })
    ),
    expires: fc.constantFrom(undefined, undefined, 5, 2 ** 40)
  })
  .map(item => (item.value === null ? { ...item, expires: undefined } : item))

const actions = fc.constantFrom('setItem', 'setItem', 'setItem', 'setItem', 'set', 'other', 'get', 'visit', 'copyTo')

test('a memtable has the latest change to each key, and later writes do not alter what it has returned', async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(actions, items), { maxLength: 60, size: 'max' }), steps => {
      const [memtable, twin] = [new Memtable(), new Twin()]
      const returned = new Map<DatabaseChange, string>()
      const expectAll = (changes: readonly DatabaseChange[]): void => {
        expect(changes.map(textOf).sort()).toEqual([...twin.changes.values()].map(textOf).sort())
        for (const change of changes) if (!returned.has(change)) returned.set(change, textOf(change))
      }
      for (const [seq, [action, item]] of steps.entries()) {
        const { partition, dataId, key, value, expires } = item
        const full = dataKey(partition, dataId, key)
        if (action === 'setItem') {
          const lent = value instanceof Uint8Array ? value.slice() : value
          const hashed = keys.ofItem(partition, dataId, key, 0, key.length)
          if (lent === null) memtable.set(hashed, null)
          else if (lent instanceof Uint8Array) memtable.setValue(hashed, seq, expires, lent, 0, lent.length)
          else memtable.setPointer(hashed, seq, expires, lent)
          if (lent instanceof Uint8Array) lent.fill(0xee)
          twin.setItem(item, seq)
          expect(memtable.hasChangesOf(partition, dataId)).toBe(true)
        } else if (action === 'set' || action === 'other') {
          const target = action === 'set' ? full : stateKey(partition)
          const record = value === null ? null : encodeValue(target, seq, value, expires)
          memtable.set(keys.of(target), record)
          twin.set(target, record)
          // A checkpoint derives the expiry index.
          const expiring = expiryKey(partition, dataId, 5, key)
          memtable.set(keys.of(expiring), encodeExpiring(expiring, seq))
        } else if (action === 'get') {
          for (const wanted of [full, expiryKey(partition, dataId, 5, key), stateKey(partition)]) {
            const [found, expected] = [memtable.find(keys.of(wanted)), twin.changes.get(hex(wanted))]
            expect(found && textOf(unpacked(found))).toBe(expected && textOf(expected))
          }
        } else if (action === 'visit') {
          const changes: DatabaseChange[] = []
          const pauses = memtable.visit(3, {
            item: change => changes.push(unpacked(change)),
            otherRecord: ([key, record]) => changes.push([Buffer.from(key), record && Buffer.from(record)])
          })
          expect([...pauses]).toHaveLength(Math.max(0, Math.ceil(twin.changes.size / 3) - 1))
          expectAll(changes)
        } else expectAll(memtable.copyTo([]))
        expect([memtable.size, memtable.added]).toEqual([twin.changes.size, twin.added])
      }
      expectAll(memtable.copyTo([]))
      for (const [change, text] of returned) expect(textOf(change)).toBe(text)
      let bytes = 0
      for (const [key, record] of twin.changes.values()) bytes += key.length + (record?.length ?? 0)
      expect(memtable.bytes).toBeGreaterThanOrEqual(bytes)
      expect(memtable.hasChangesOf(1, 1)).toBe(false)
    }),
    { numRuns: 300 }
  )
})

test('a value that is no longer than an earlier one takes its place', () => {
  const memtable = new Memtable()
  const [key, value] = [keys.of(dataKey(0, 1, Buffer.from('key'))), new Uint8Array(100)]
  memtable.setValue(key, 1, undefined, value, 0, 100)
  const { bytes } = memtable
  for (const length of [100, 99, 0, 100]) memtable.setValue(key, 2, undefined, value, 0, length)
  expect(memtable.bytes).toBe(bytes)
})
