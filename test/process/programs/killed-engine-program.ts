/**
 * Writes to a storage engine with segment files until killed-writer.test.ts kills it. Segments are small, so the
 * collector is always running.
 *
 * Its arguments are the directory and the cluster level. On startup it checks that the data matches its log entries. It
 * prints `opened SEQ`, and then `written SEQ` after each synced entry.
 */
import { writeSync } from 'node:fs'
import { createSystemClock, createSystemRandom, silentLog } from '../../../membership/environment/system.ts'
import { BodyBytes } from '../../../store/server/log/body-bytes.ts'
import type { DurableState } from '../../../store/server/log/store-writes.ts'
import { NO_BALLOT } from '../../../store/server/log/entries.ts'
import { decodeBody, encodeBody } from '../../../store/server/log/entry-codec.ts'
import { BLOCK_LEVEL } from '../../../store/protocol/cluster/levels.ts'
import { levelStorage } from '../../../store/launch/start.ts'
import { openStore } from '../../../store/server/storage/directory/open.ts'
import { SegmentFiles } from '../../../store/server/storage/leveldb/segment-files.ts'

const [directory = '', levelText] = process.argv.slice(2)
const level = Number(levelText)
const COPY = 1
/** Every key is written again within this many entries, which is also the length of the log. */
const PERIOD = 300
/** The engine's clock runs this many times too fast, since its background work starts once a second. */
const SPEED = 200

/** Most keys are overwritten soon. The others outlive their segments, and are moved. */
const keyOf = (seq: number): Buffer => Buffer.from(seq % 3 === 0 ? `cold ${seq % PERIOD}` : `hot ${seq % 5}`)
const valueOf = (seq: number): Buffer => Buffer.alloc(1 + ((seq * 7919) % 20_000), `${seq} `)
const print = (line: string): void => {
  writeSync(1, `${line}\n`)
}

const system = createSystemClock()
const clock = {
  now: () => SPEED * system.now(),
  wallNow: () => system.wallNow(),
  setTimer: (ms: number, done: () => void) => system.setTimer(ms / SPEED, done)
}
const segmentFiles = { open: (path: string) => new SegmentFiles(path), isPreferred: true }
const { engine, partitions } = await openStore(
  { database: levelStorage(directory), segmentFiles, clock, random: createSystemRandom(), log: silentLog },
  { directory, clusterName: 'test', durability: 'sync', bootId: undefined, logDiskBytes: 64 * 1024 }
)

const last = partitions.get(0)?.state.applied ?? 0
const latest = new Map<string, number>()
for (let seq = Math.max(0, last - PERIOD) + 1; seq <= last; seq++) latest.set(keyOf(seq).toString(), seq)
for (const seq of latest.values()) {
  const [found] = await engine.reader.fetchFirst({ partition: 0, dataId: COPY, keys: [keyOf(seq)] })
  if (found?.seq !== seq || !valueOf(seq).equals(found.value))
    throw new Error(`${keyOf(seq).toString()} lacks the value of entry ${seq}`)
}
print(`opened ${last}`)

engine.changeLevel(level)
engine.start({
  dropValues() {},
  failed(error) {
    throw error
  }
})
for (let seq = last + 1; ; seq++) {
  const bodies = new BodyBytes()
  // As in a real replica, the applied value is a view of the entry's bytes.
  const encoded = encodeBody({
    kind: 'write',
    id: { client: 'c', number: seq, base: 0 },
    operations: [{ kind: 'put', key: keyOf(seq), value: valueOf(seq) }]
  })
  const body = decodeBody(encoded)
  bodies.received(body, encoded)
  const value = encoded.subarray(encoded.length - valueOf(seq).length)
  const floor = Math.max(0, seq - PERIOD)
  const state: DurableState = {
    group: undefined,
    promised: NO_BALLOT,
    dataId: COPY,
    nextDataId: COPY + 1,
    compactedIndex: floor,
    time: 0,
    applied: seq,
    slot: undefined
  }
  engine.journal.add(
    0,
    [
      { kind: 'state', state },
      { kind: 'entry', dataId: COPY, entry: { seq, ballot: NO_BALLOT, body } },
      level >= BLOCK_LEVEL
        ? { kind: 'apply', dataId: COPY, first: seq, bodies: [body], changes: 1 }
        : { kind: 'item', dataId: COPY, key: keyOf(seq), value, seq },
      { kind: 'dropEntries', dataId: COPY, to: floor }
    ],
    bodies
  )
  await engine.journal.commit(true)
  engine.stateWritten(0, state)
  print(`written ${seq}`)
  engine.tick(clock.now())
}
