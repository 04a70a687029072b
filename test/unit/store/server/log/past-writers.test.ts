/** A log tells from the writers of its compacted entries whether a write with an old base may be a retry (rule S9). */
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/index.ts'
import { NO_BALLOT } from '../../../../../store/server/log/entries.ts'
import { clientHash } from '../../../../../store/server/log/fingerprint.ts'
import { PastWriters } from '../../../../../store/server/log/past-writers.ts'
import { ReplicaData } from '../../../../../store/server/log/replica-data.ts'
import { seedsToRun } from '../../../../effort.ts'

const dataAfter = (index: number, logEntriesMax: number): ReplicaData =>
  new ReplicaData(1, index, index, [], { logEntriesMax, logBytesMax: Infinity })

/** Logs and applies a write. One without operations is kept as an object, and the others as bytes. */
function write(data: ReplicaData, client: string, isEmpty = false): void {
  const id = { client, number: data.commit, base: data.commit }
  const operations = isEmpty ? [] : [{ kind: 'del' as const, key: Uint8Array.of(1) }]
  data.advanceCommit(data.log.propose(NO_BALLOT, { kind: 'write', id, operations }))
  data.takeUnappliedWrites()
  data.markApplied(data.commit)
}

test.each(seedsToRun(12))('seed %i: no compacted write is missed, and no quiet client is suspected', seed => {
  const random = new SeededRandom(seed)
  const length = 8
  const clients = Array.from({ length: [3, length, 30][seed % 3]! }, (_, at) => `clïent ${at}`)
  const history: string[] = []
  let data = dataAfter(0, length)
  for (let round = 0; round < 20; round++) {
    for (let left = random.pick([1, 3, 30]); left > 0; left--) {
      history.push(random.pick(clients))
      write(data, history.at(-1)!, random.next() < 0.3)
    }
    data.evict(data.applied - random.pick([0, 12, 100]))
    data.compact()
    if (random.next() < 0.1) {
      const writers = data.log.pastWriters(data.applied)
      data = dataAfter(data.applied, length)
      data.log.adoptPastWriters(writers, data.applied)
    }
    data.invariants()
    const { log } = data
    expect(log.pastWriters()?.length ?? 0).toBeLessThanOrEqual(12 + 10 * length)
    for (let base = 0; base <= log.last; base++) {
      const suspects = clients.filter(client => log.mayHaveCompacted({ client, number: 0, base }))
      expect(history.slice(base, log.compactedIndex).filter(client => !suspects.includes(client))).toEqual([])
      const since = new Set(base < log.compactedIndex ? history.slice(base, log.compactedIndex + length / 2) : [])
      if (since.size <= length) expect(suspects.filter(client => !since.has(client))).toEqual([])
    }
  }
})

test('a full table costs at most 20 bytes per entry', () => {
  const data = dataAfter(0, 1024)
  const tables = new Set<Uint8Array | undefined>()
  while (data.commit < 10_000) {
    write(data, `client ${data.commit}`)
    data.compact()
    tables.add(data.log.pastWriters())
  }
  expect([...tables].reduce((bytes, table) => bytes + (table?.length ?? 0), 0)).toBeLessThanOrEqual(20 * data.commit)
})

const { bytes: TABLE } = PastWriters.after(5).extended(9, seq => clientHash(seq < 8 ? 'a' : 'b'), 8)

test('the format and the hash never change, because other releases read them', () => {
  expect(Buffer.from(TABLE).toString('hex')).toBe('000000000005000000000009240de134000000000007270de3fd000000000009')
})

test.each([
  ['fits', TABLE, 9, true],
  ['is missing', undefined, 9, false],
  ['ends before the log', TABLE, 10, false],
  ['ends after the applied entries', TABLE, 8, false],
  ['is cut within a row', TABLE.subarray(0, -1), 9, false],
  ['lacks its last row', TABLE.subarray(0, -10), 9, false],
  ['is out of order', Buffer.concat([TABLE, TABLE.subarray(12)]), 9, false]
])('a table that %s', (_, bytes, index, isAdopted) => {
  const { log } = dataAfter(index, 8)
  log.adoptPastWriters(bytes, index)
  expect(log.mayHaveCompacted({ client: 'quiet', number: 1, base: 5 })).toBe(!isAdopted)
})
