/** Puts, batches, deletions, TTLs and large values, and the scans that follow writes. */
import { deepEqual, equal } from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { onEtcd, ETCD_OPERATIONS_MAX, etcdPuts } from '../etcd.ts'
import { load, putsOf } from '../load.ts'
import {
  atOnce,
  besideLevel,
  CLEAR,
  expectItems,
  GET,
  HOUR_MS,
  jobOf,
  LOOSE_BATCH,
  PUT,
  PUTS_AT_ONCE,
  type Row,
  type Rows,
  SHORT_SCAN,
  type Use,
  within
} from '../row.ts'

const BINARY = { valueEncoding: 'buffer' } as const
const LARGE = { size: 100_000, sizeMax: 8_000_000 }
const SCANS_PER_WRITE = 20

const atomicBatch = (size: number): Row => ({
  size,
  sizeMax: ETCD_OPERATIONS_MAX,
  baseline: onEtcd((s, etcd) => () => etcd.kv.txn({ success: etcdPuts(s.someKeys(), s.value) })),
  use: s => () => s.db.batch(putsOf(s.someKeys(), s.value))
})

/** Short scans, some time after `n` scattered writes. */
const scansAfterWrites =
  (restShare: number): Use =>
  async s => {
    const { run } = (await jobOf(SHORT_SCAN[1], s))!
    return {
      async arrange() {
        await load(
          s.db,
          Array.from({ length: s.n }, () => s.anyKey()),
          s.value
        )
        await s.rest(restShare)
      },
      async run() {
        for (let left = SCANS_PER_WRITE; left > 0; left--) await run()
      },
      runs: SCANS_PER_WRITE
    }
  }

/** Empties a range in steps of 50 keys, as an outbox does. Each step reads from the start, or from the last key. */
const drain =
  (continues: boolean): Use =>
  s => {
    const prefix = s.newPrefix()
    return {
      arrange: () => s.fill(prefix),
      async run() {
        let [gt, left] = [prefix, s.n]
        while (left > 0) {
          const keys = await s.db.keys({ gt, lt: within(prefix).lt, limit: 50 }).all()
          equal(keys.length, Math.min(50, left))
          await s.db.batch(
            keys.map(key => ({ type: 'del', key })),
            { atomic: false }
          )
          left -= keys.length
          if (continues) gt = keys.at(-1)!
        }
      }
    }
  }

const withLargeValue =
  (use: Use): Use =>
  async s => {
    await s.db.put('large', randomBytes(s.n), BINARY)
    return await use(s)
  }

export const WRITE_ROWS: Rows = {
  put: besideLevel(PUT[1]),
  del: { baseline: PUT, use: s => () => s.db.del(`${s.anyKey()}?`) },
  'batch-few': atomicBatch(10),
  batch: atomicBatch(100),
  'batch-loose': besideLevel(LOOSE_BATCH[1], 100),
  'batch-tag': besideLevel(s => {
    const keys = s.keysUnder(s.newPrefix({ isTagged: true }))
    return () => s.db.batch(putsOf(keys, s.value), s.durably)
  }, 100),
  'sublevel-put': {
    baseline: PUT,
    use(s) {
      const sublevel = s.own(s.db.sublevel(s.newName()))
      return () => sublevel.put(s.anyKey(), s.value)
    }
  },
  increment: { baseline: PUT, use: s => () => s.db.increment('counter') },
  'increment-hot': {
    size: 50,
    baseline: PUTS_AT_ONCE,
    use: s => async () => equal(new Set(await atOnce(s.n, () => s.db.increment('counter'))).size, s.n)
  },
  'ttl-put': { baseline: PUT, use: s => () => s.db.put(`ttl/${s.anyKey()}`, s.value, { ttlMs: HOUR_MS }) },
  'ttl-touch': {
    baseline: PUT,
    async use(s) {
      const [key] = await s.fill(s.newPrefix())
      return async () => equal(await s.db.touch(key!, { ttlMs: HOUR_MS }), true)
    }
  },
  'ttl-batch': {
    size: 100,
    baseline: LOOSE_BATCH,
    use: s => () =>
      s.db.batch(
        putsOf(
          s.someKeys().map(key => `ttl/${key}`),
          s.value
        ),
        { atomic: false, ttlMs: HOUR_MS }
      )
  },
  'large-put': {
    ...besideLevel(s => {
      const value = randomBytes(s.n)
      return () => s.db.put('large', value, { ...BINARY, ...s.durably })
    }),
    ...LARGE
  },
  'large-get': {
    ...besideLevel(
      withLargeValue(s => async () => equal((await s.db.get<string, Buffer>('large', BINARY))?.length, s.n))
    ),
    ...LARGE
  },
  'large-has': { ...LARGE, baseline: GET, use: withLargeValue(s => async () => equal(await s.db.has('large'), true)) },
  'large-touch': {
    ...LARGE,
    baseline: PUT,
    use: withLargeValue(s => async () => equal(await s.db.touch('large', { ttlMs: HOUR_MS }), true))
  },
  clear: besideLevel(CLEAR[1], 300),
  'scan-tag': besideLevel(async s => {
    const prefix = s.newPrefix({ isTagged: true })
    await s.fill(prefix, 10)
    return () => expectItems(s.db.iterator(within(prefix)).all(), 10)
  }),
  // The followers have applied the writes after the short rest, and a checkpoint has stored them after the long one.
  'scan-after-writes': {
    size: 350,
    isSlow: true,
    baseline: ['after the checkpoint', scansAfterWrites(0.5)],
    use: scansAfterWrites(0.04)
  },
  'scan-after-clear': besideLevel(async s => {
    const prefix = s.newPrefix()
    const last = (await s.fill(prefix, s.n + 1)).at(-1)!
    await s.rest()
    await s.db.clear({ gte: prefix, lt: last })
    return async () => deepEqual(await s.db.keys({ gte: prefix, limit: 1 }).all(), [last])
  }, 500),
  'scan-drain': { size: 1000, isSlow: true, baseline: ['drain with gt', drain(true)], use: drain(false) }
}
