/** Rule X8 against a model that compares every read with every later change. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { ReplicaData } from '../../../../../../../store/server/log/replica-data.ts'
import { changedSinceRead } from '../../../../../../../store/server/replication/leader/guards/stale-reads.ts'
import { ballot } from '../../replica-harness.ts'

const key = fc.array(fc.constantFrom(0, 1, 2, 255), { maxLength: 3 }).map(bytes => Uint8Array.from(bytes))
/** A write with a time is not kept as bytes. */
const write = fc.record({ keys: fc.array(key, { minLength: 1, maxLength: 3 }), hasTime: fc.boolean() })
const read = fc.record({ key, to: fc.oneof(key, fc.constantFrom(null, undefined)), age: fc.nat(8) })

test('a read is stale if and only if a later entry has touched it or has left memory', async () => {
  await fc.assert(
    fc.property(
      fc.array(write, { minLength: 8 }),
      fc.array(read, { maxLength: 3 }),
      fc.nat(3),
      (writes, reads, evicted) => {
        const { log } = new ReplicaData(1, 0, 0, [], { logEntriesMax: 100, logBytesMax: 1e6 })
        for (const [number, { keys, hasTime }] of writes.entries()) {
          const operations = keys.map((key, at) =>
            at === 1 ? { kind: 'del' as const, key } : { kind: 'put' as const, key, value: key }
          )
          const id = { client: 'c', number, base: 0 }
          log.propose(ballot(1, 0, 'A'), { kind: 'write', id, operations, ...(hasTime && { time: 1 }) })
        }
        log.evict(evicted)
        const steps = reads.map(({ key, to, age }) =>
          to === undefined
            ? { kind: 'check' as const, key, ifVersion: 0, since: log.last - age }
            : { kind: 'checkRange' as const, key, to, since: log.last - age }
        )
        const expected = reads.findIndex(({ key, to, age }) => {
          const touches = (changed: Uint8Array) =>
            to === undefined
              ? Buffer.compare(changed, key) === 0
              : Buffer.compare(changed, key) >= 0 && (to === null || Buffer.compare(changed, to) < 0)
          return log.last - age < evicted || writes.slice(log.last - age).some(({ keys }) => keys.some(touches))
        })
        expect(changedSinceRead(log, steps)?.operation ?? -1).toBe(expected)
      }
    ),
    { seed: 1, numRuns: 3000 }
  )
})
