/** A log knows exactly whether it has compacted a change after a position (rule S37). */
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/index.ts'
import {
  type EntryBody,
  isKeyless,
  NO_BALLOT,
  withoutKeys,
  withoutValues
} from '../../../../../store/server/log/entries.ts'
import { ReplicaData } from '../../../../../store/server/log/replica-data.ts'
import type { DurableState } from '../../../../../store/server/log/store-writes.ts'
import { decodeState, encodeRecord, stateKey, stateRecord } from '../../../../../store/server/storage/base/layout.ts'
import { seedsToRun } from '../../../../effort.ts'

const id = { client: 'client', number: 1, base: 0 }
const deletion = (keyBytes: number) => ({ kind: 'del', key: new Uint8Array(keyBytes) }) as const
const group = { generation: 1, members: [], base: 1, previous: { ballot: NO_BALLOT, seq: 0 }, epoch: 1 }
const KEYLESS: readonly EntryBody[] = [
  { kind: 'noop' },
  { kind: 'noop', time: 1 },
  { kind: 'stop', next: group },
  { kind: 'write', id, operations: [], outcome: Uint8Array.of(1) },
  { kind: 'write', id, operations: [], time: 1, swept: 1 }
]
const CHANGES: readonly EntryBody[] = [
  { kind: 'write', id, operations: [deletion(0)] },
  { kind: 'write', id, operations: [deletion(1)], time: 1, swept: 1 },
  { kind: 'write', id, operations: [deletion(600)], time: 1 }
]

const dataAfter = (index: number): ReplicaData =>
  new ReplicaData(1, index, index, [], { logEntriesMax: 8, logBytesMax: Infinity })

test.each(seedsToRun(8))('seed %i: the log agrees with its history, however it got its entries', seed => {
  const random = new SeededRandom(seed)
  const history: EntryBody[] = []
  let data = dataAfter(0)
  for (let round = 0; round < 40; round++) {
    const changeShare = random.pick([0, 0, 0.2, 1])
    for (let left = random.pick([1, 3, 30]); left > 0; left--) {
      const body = random.pick(random.next() < changeShare ? CHANGES : KEYLESS)
      const seq = history.push(body)
      if (random.next() < 0.3) data.installDelta([withoutValues({ seq, ballot: NO_BALLOT, body })])
      else data.markInstalled(data.log.propose(NO_BALLOT, body))
    }
    const bytes = data.log.bytesBetween(data.log.compactedIndex, data.log.last)
    data.beginInstall()()
    data.evict(data.applied - random.pick([0, 12, 100]))
    expect(data.log.bytesBetween(data.log.compactedIndex, data.log.last)).toBe(bytes)
    data.compact()
    if (random.next() < 0.2) {
      const keyless = data.log.keylessUpTo(data.applied)
      data = dataAfter(data.applied)
      data.log.adoptKeyless(keyless)
    }
    data.invariants()
    const { log } = data
    const lastChange = history.slice(0, log.compactedIndex).findLastIndex(body => CHANGES.includes(body)) + 1
    const positions = [...history.keys()]
    expect(positions.filter(seq => log.hasCompactedChangesAfter(seq))).toEqual(positions.slice(0, lastChange))
  }
})

test('a hint that an older release has left behind is ignored', () => {
  const { log } = dataAfter(20)
  log.adoptKeyless({ from: 5, to: 19 })
  expect(log.hasCompactedChangesAfter(19)).toBe(true)
})

test('an entry that has lost its keys counts as a change, unless it had none', () => {
  const stripped = (body: EntryBody): EntryBody => withoutKeys(withoutValues({ seq: 1, ballot: NO_BALLOT, body })).body
  expect([...KEYLESS, ...CHANGES].filter(body => isKeyless(stripped(body)))).toEqual(KEYLESS)
})

test('the state record keeps the hint under its name on disk', () => {
  const keyless = { from: 5, to: 20 }
  const positions = { compactedIndex: 20, time: 0, applied: 30 }
  const state: DurableState = {
    group: undefined,
    promised: NO_BALLOT,
    dataId: 1,
    nextDataId: 2,
    slot: undefined,
    ...positions,
    keyless
  }
  expect(stateRecord(state)).toMatchObject({ keyless })
  expect(decodeState(stateKey(0), encodeRecord(stateKey(0), stateRecord(state)))).toEqual(state)
})
