/** Reads that show one moment: snapshots, and reads of several keys, at rest and under writes. */
import { equal } from 'node:assert/strict'
import type { Snapshot } from '../../../../store/index.ts'
import { putsOf } from '../load.ts'
import {
  type Baseline,
  expectItems,
  GET,
  GET_MANY,
  type Job,
  LOOSE_BATCH,
  type Row,
  type Rows,
  SCAN,
  SHORT_SCAN,
  type Use
} from '../row.ts'
import type { Scene } from '../scene.ts'

const takeSnapshot =
  (options: { tag?: string }): Use =>
  s =>
  async () => {
    const snapshot = s.db.snapshot(options)
    await snapshot.ready()
    await snapshot.close()
  }

const withSnapshot =
  (use: (scene: Scene, snapshot: Snapshot) => ReturnType<Use>): Use =>
  async s => {
    const snapshot = s.own(s.db.snapshot())
    await snapshot.ready()
    return await use(s, snapshot)
  }

/** Adds `n` puts that are in flight during each run. */
const besidePuts =
  (use: Use): Use =>
  async s => {
    const run = (await use(s)) as Job['run']
    return () => Promise.all([...s.someKeys().map(key => s.db.put(key, s.value)), run()])
  }

/** An atomic batch rewrites `n` keys, and a read of them runs beside it or after it. */
const readOfBatch =
  (isTagged: boolean, isConcurrent: boolean): Use =>
  async s => {
    const keys = await s.fill(s.newPrefix({ isTagged }))
    let round = 0
    return async () => {
      const writing = s.db.batch(putsOf(keys, s.value + round++))
      if (!isConcurrent) await writing
      const [values] = await Promise.all([s.db.getMany(keys), writing])
      equal(new Set(values).size, 1, 'getMany saw a part of a batch')
    }
  }

const consistentRead = (isTagged: boolean): Row => ({
  size: 10,
  baseline: ['batch, then getMany', readOfBatch(isTagged, false)],
  use: readOfBatch(isTagged, true)
})

const PUTS: Baseline = ['n puts at once', besidePuts(() => async () => {})]

export const SNAPSHOT_ROWS: Rows = {
  snapshot: { baseline: GET, use: takeSnapshot({}) },
  'snapshot-tag': { baseline: GET, use: takeSnapshot({ tag: 'tag' }) },
  'snapshot-get': {
    baseline: GET,
    use: withSnapshot((s, snapshot) => async () => equal(await s.db.get(s.anyKey(), { snapshot }), s.value))
  },
  'snapshot-getMany': {
    size: 100,
    baseline: GET_MANY,
    use: withSnapshot((s, snapshot) => () => expectItems(s.db.getMany(s.someKeys(), { snapshot }), s.n))
  },
  'snapshot-limit10': {
    baseline: SHORT_SCAN,
    use: withSnapshot(
      (s, snapshot) => () => expectItems(s.db.iterator({ gte: s.someRange(10).gte, limit: 10, snapshot }).all(), 10)
    )
  },
  'snapshot-scan': {
    size: 500,
    baseline: SCAN,
    use: withSnapshot((s, snapshot) => () => expectItems(s.db.iterator({ ...s.someRange(), snapshot }).all(), s.n))
  },
  'snapshot-under-puts': { size: 10, baseline: PUTS, use: besidePuts(takeSnapshot({})) },
  // Each run has a new snapshot, so that the nodes must keep every overwritten value.
  'snapshot-batch': {
    size: 100,
    baseline: LOOSE_BATCH,
    use: s => async () => {
      const snapshot = s.db.snapshot()
      await snapshot.ready()
      await s.db.batch(putsOf(s.someKeys(), s.value), { atomic: false })
      await snapshot.close()
    }
  },
  'snapshot-scan-overwritten': {
    size: 500,
    baseline: SCAN,
    async use(s) {
      const prefix = s.newPrefix()
      const keys = await s.fill(prefix)
      const snapshot = s.own(s.db.snapshot())
      await snapshot.ready()
      await s.db.batch(putsOf(keys, ''), { atomic: false })
      return async () =>
        equal((await s.db.values({ prefix, snapshot }).all()).filter(value => value === s.value).length, s.n)
    }
  },
  'getMany-tag': {
    size: 100,
    baseline: GET_MANY,
    async use(s) {
      const keys = await s.fill(s.newPrefix({ isTagged: true }))
      return () => expectItems(s.db.getMany(keys), s.n)
    }
  },
  'getMany-pair': { baseline: GET, use: s => () => expectItems(s.db.getMany(s.someKeys(2)), 2) },
  'consistent-tag': consistentRead(true),
  'consistent-across': consistentRead(false)
}
