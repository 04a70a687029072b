/** A log of encoded writes with lazily built indexes behaves like a log of plain, fully indexed entries. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { BytePool } from '../../../../../store/server/log/byte-pool.ts'
import { ReplicaData } from '../../../../../store/server/log/replica-data.ts'
import { EncodedWrite, type OrdinaryChange, type OrdinaryWrite } from '../../../../../store/server/log/encoded-write.ts'
import {
  changedKeysOf,
  compacted,
  entryBytes,
  fingerprintOf,
  keysOnlyBytes,
  plainEntry
} from '../../../../../store/server/log/entries.ts'
import { keyFingerprint, operationFingerprint } from '../../../../../store/server/log/fingerprint.ts'
import { keyText } from '../../../../../store/protocol/records/key-range.ts'
import { ballot, bytes } from '../replication/replica-harness.ts'
import { appliedItems } from './applied-items.ts'

const OWN = ballot(1, 0, 'A')
const ALL = { from: new Uint8Array(0), to: null }
const shortLog = (): ReplicaData => new ReplicaData(1, 0, 0, [], { logEntriesMax: 4, logBytesMax: 200 })
const write = (key: string, value: string, client = 'c', number = 1): OrdinaryWrite => ({
  kind: 'write',
  id: { client, number, base: 0 },
  operations: [{ kind: 'put', key: bytes(key), value: bytes(value) }]
})

/** Two texts with the same fingerprint. */
function alike(fingerprint: (text: string) => number): [string, string] {
  const random = new SeededRandom(1)
  const seen = new Map<number, string>()
  while (seen.size < 1_000_000) {
    const text = random.id()
    const other = seen.get(fingerprint(text))
    if (other !== undefined) return [other, text]
    seen.set(fingerprint(text), text)
  }
  throw new Error('no two texts are alike')
}

test('encoded writes that share a pool decode to the original writes', async () => {
  const key = fc.uint8Array()
  const value = fc.nat(5000).map(length => new Uint8Array(length).fill(length))
  const change: fc.Arbitrary<OrdinaryChange> = fc.oneof(
    fc.record({ kind: fc.constant('put'), key, value }),
    fc.record({ kind: fc.constant('del'), key })
  )
  const id = fc.record({
    client: fc.oneof(fc.string(), fc.string({ unit: 'binary' })),
    number: fc.maxSafeNat(),
    base: fc.maxSafeNat()
  })
  const pool = new BytePool()
  await fc.assert(
    fc.property(
      fc.array(
        fc.record({ kind: fc.constant('write'), id, operations: fc.array(change, { minLength: 1, maxLength: 3 }) })
      ),
      bodies => {
        for (const [index, body] of bodies.map(plain => EncodedWrite.of(plain, pool)).entries()) {
          for (const ask of [plainEntry, entryBytes, keysOnlyBytes, changedKeysOf, compacted, fingerprintOf]) {
            expect(ask({ seq: 1, ballot: OWN, body })).toEqual(ask({ seq: 1, ballot: OWN, body: bodies[index]! }))
          }
        }
      }
    ),
    { numRuns: 40 }
  )
})

test('reads and retained changes show the committed state at any moment', () => {
  for (let seed = 1; seed <= 200; seed++) {
    const random = new SeededRandom(seed)
    const data = shortLog()
    /** The key of each entry, and the applied version of each key. */
    const log = ['']
    const applied = new Map<string, number>()
    const committed = (): Map<string, number> =>
      new Map(log.map((key, seq) => [key, seq] as const).slice(1, data.commit + 1))
    let held: { release: () => void; applied: Map<string, number> } | undefined
    for (let step = 0; step < 60; step++) {
      log.push(`key ${random.below(8)}`)
      data.log.propose(OWN, write(log.at(-1)!, 'value'))
      if (random.chance(0.5)) data.advanceCommit(data.log.last - random.below(2))
      if (held === undefined && random.chance(0.1)) held = { release: data.retainChanges(), applied: new Map(applied) }
      if (random.chance(0.3)) {
        for (const item of appliedItems(data.takeUnappliedWrites())) applied.set(keyText(item.key), item.seq)
        data.markApplied(data.applying)
        data.compact()
        expect(applied).toEqual(committed())
      }
      if (random.chance(0.1))
        for (const [key, seq] of committed())
          expect(data.unappliedChange(bytes(key))?.seq ?? applied.get(key)).toBe(seq)
      if (held === undefined || random.chance(0.8)) continue
      for (const { key, seq } of data.changesWithin(ALL)) held.applied.set(keyText(key), seq)
      expect(held.applied).toEqual(committed())
      held.release()
      held = undefined
    }
  }
})

test('two keys with the same fingerprint are both applied, with their latest values', () => {
  const [one, other] = alike(text => keyFingerprint(bytes(text)))
  const data = shortLog()
  for (const key of [one, other, one, one]) data.log.propose(OWN, write(key, 'value'))
  data.advanceCommit(4)
  expect(appliedItems(data.takeUnappliedWrites()).map(item => [keyText(item.key), item.seq])).toEqual([
    [one, 1],
    [other, 2],
    [one, 4]
  ])
})

test('two operations with the same fingerprint are distinguished, even after truncation or eviction', () => {
  const writes = alike(client => operationFingerprint({ client, number: 1, base: 0 })).map(client =>
    write('key', 'value', client)
  )
  const data = shortLog()
  const found = (): unknown[] => writes.map(({ id }) => data.log.findOperation(id))
  data.log.propose(OWN, writes[0]!)
  expect(found()).toEqual([1, undefined])
  data.log.propose(OWN, writes[1]!)
  expect(found()).toEqual([1, 2])
  data.truncate(2)
  data.log.propose(OWN, { kind: 'noop' })
  data.log.propose(OWN, writes[1]!)
  data.advanceCommit(1)
  data.takeUnappliedWrites()
  data.markApplied(1)
  data.evict(1)
  expect(found()).toEqual([undefined, 3])
})
