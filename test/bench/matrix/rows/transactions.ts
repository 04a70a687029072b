/** Transactions and locks. */
import { equal, ok } from 'node:assert/strict'
import { ETCD_OPERATIONS_MAX, etcdPuts, onEtcd } from '../etcd.ts'
import { atOnce, type Baseline, expectItems, GET_MANY, PUT, repeated, type Row, type Rows } from '../row.ts'

/** Reads `n` keys in one call, and then writes them. */
const REWRITE: Row = {
  sizeMax: ETCD_OPERATIONS_MAX,
  use: s => () =>
    s.db.transaction(async tx => {
      const keys = s.someKeys()
      await expectItems(tx.getMany(keys), s.n)
      for (const key of keys) await tx.put(key, s.value)
    }),
  baseline: onEtcd(async (s, { kv }) => {
    const puts = etcdPuts(s.keysUnder(s.newPrefix()), s.value)
    await kv.txn({ success: puts })
    return async () => {
      const { responses } = await kv.txn({
        success: puts.map(({ request_put: { key } }) => ({ request_range: { key } }))
      })
      const compare = responses.map(({ response_range: { kvs } }) => {
        const { key, mod_revision } = kvs[0]!
        return { key, mod_revision, target: 'Mod', result: 'Equal' } as const
      })
      ok((await kv.txn({ compare, success: puts })).succeeded)
    }
  })
}

const LOCK: Baseline = ['lock', s => async () => (await s.db.lock('lock')).release()]

export const TRANSACTION_ROWS: Rows = {
  'tx-1': REWRITE,
  'tx-10': { ...REWRITE, size: 10 },
  'tx-100': { ...REWRITE, size: 100 },
  'tx-read': {
    size: 10,
    baseline: GET_MANY,
    use: s => () =>
      expectItems(
        s.db.transaction(tx => tx.getMany(s.someKeys())),
        s.n
      )
  },
  'tx-steps': {
    size: 100,
    sizeMax: 5000,
    baseline: ['tx-100', REWRITE.use],
    use: s => () =>
      s.db.transaction(async tx => {
        for (const key of s.someKeys()) {
          equal(await tx.get(key), s.value)
          await tx.put(key, s.value)
        }
      })
  },
  lock: { use: LOCK[1], baseline: onEtcd((s, etcd) => async () => (await etcd.lock(s.newName()).acquire()).release()) },
  'lock-contended': {
    size: 10,
    baseline: repeated(LOCK),
    use: s => () => {
      let holders = 0
      return atOnce(s.n, async () => {
        const lock = await s.db.lock('lock')
        equal(++holders, 1)
        await Promise.resolve()
        holders--
        await lock.release()
      })
    }
  },
  'lock-fenced-put': {
    baseline: PUT,
    async use(s) {
      const lock = await s.db.lock(s.newName())
      s.defer(() => lock.release())
      return () => s.db.put(s.anyKey(), s.value, { lock })
    }
  }
}
