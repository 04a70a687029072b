/** The index remembers each partition's open block, and must not use it after any other change. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { summaryOf } from '../../../../../../store/server/log/entry-summary.ts'
import { LogIndex } from '../../../../../../store/server/storage/database/log-index.ts'
import { ballot } from '../../replication/replica-harness.ts'

const REPLICAS = [
  [0, 1],
  [0, 2],
  [1, 1]
] as const

const hex = (bytes: Uint8Array | null | undefined): string => Buffer.from(bytes ?? []).toString('hex')

const contentsOf = (index: LogIndex): unknown =>
  REPLICAS.map(([partition, dataId]) =>
    index
      .logOf(partition, dataId)
      .blocks.map(({ segment, first, last, summaries }) => [segment, first, last, hex(summaries?.block)])
  )

const steps = fc.record({
  action: fc.constantFrom('append', 'append', 'append', 'replace', 'truncate', 'drop', 'forget', 'roll', 'checkpoint'),
  replica: fc.constantFrom(REPLICAS[0], ...REPLICAS),
  back: fc.nat(2)
})

test('an index behaves like one that looks up the log for every entry', async () => {
  await fc.assert(
    fc.property(fc.array(steps, { maxLength: 40, size: 'max' }), script => {
      const [index, twin] = [new LogIndex(), new LogIndex()]
      const bounds = new Map(REPLICAS.map(replica => [replica, { dropped: 0, last: 0 }]))
      let segment = 1
      for (const [step, { action, replica, back }] of script.entries()) {
        const [partition, dataId] = replica
        const log = bounds.get(replica)!
        const kept = Math.max(log.dropped, log.last - back)
        if (action === 'append' || action === 'replace') {
          const seq = (log.last = 1 + (action === 'append' ? log.last : kept))
          // A change to another log of the partition makes the twin forget its open block.
          twin.forget(partition, 99)
          const summary = summaryOf({ seq, ballot: ballot(step, 0, 'A'), body: { kind: 'noop' } })
          for (const each of [index, twin]) each.append(partition, dataId, segment, seq).add(summary)
        } else if (action === 'truncate') {
          log.last = kept
          for (const each of [index, twin]) each.truncate(partition, dataId, segment, kept + 1)
        } else if (action === 'drop') {
          log.dropped = kept
          for (const each of [index, twin]) each.drop(partition, dataId, kept)
        } else if (action === 'forget') {
          log.dropped = log.last
          for (const each of [index, twin]) each.forget(partition, dataId)
        } else if (action === 'roll') segment++
        else {
          const [actual, expected] = [index, twin].map(each => {
            const { changes, written } = each.takeChanges(segment)
            written()
            return changes.map(change => change.map(hex))
          })
          expect(actual).toEqual(expected)
        }
        expect(contentsOf(index)).toEqual(contentsOf(twin))
      }
    }),
    { numRuns: 300 }
  )
})

test('a gap after the open block is damage', () => {
  const index = new LogIndex()
  index.append(0, 1, 1, 1)
  expect(() => index.append(0, 1, 1, 3)).toThrow('has entry 3 after entry 1')
})
