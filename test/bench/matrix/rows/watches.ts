/** Watches: their start, the delivery of a change, and catching up. */
import { equal, ok } from 'node:assert/strict'
import { once } from 'node:events'
import { connectToEtcd, etcdPuts, onEtcd } from '../etcd.ts'
import { atOnce, type Row, type Rows, SCAN, type Use } from '../row.ts'
import { LOG } from '../systems.ts'

/** One put beside `n` watchers, until it has reached all of them or, if the others watch other prefixes, the first. */
function delivery({ hasOwnClients = false, reachesAll = true }): Row {
  const prefixOf = (index: number): string => `watched/${reachesAll ? 0 : index}/`
  const key = `${prefixOf(0)}key`
  return {
    size: 10,
    sizeMax: 200,
    async use(s) {
      const { coterie, cluster } = s.systems
      const watchers = await atOnce(s.n, async index => {
        const db = hasOwnClients ? s.own(await coterie.connect(cluster.addresses, { log: LOG })) : s.db
        const watcher = await db.watch(prefixOf(index)).ready()
        s.defer(() => watcher.return())
        return watcher
      })
      const reached = reachesAll ? watchers : watchers.slice(0, 1)
      return () =>
        Promise.all([
          s.db.put(key, s.value),
          ...reached.map(async watcher => equal((await watcher.next()).value?.type, 'put'))
        ])
    },
    baseline: onEtcd(async (s, etcd) => {
      const watchers = await atOnce(s.n, async index => {
        const watcher = await (hasOwnClients ? s.own(connectToEtcd(s)) : etcd).watch().prefix(prefixOf(index)).create()
        s.defer(() => watcher.cancel())
        return watcher
      })
      const reached = reachesAll ? watchers : watchers.slice(0, 1)
      return () => Promise.all([etcd.put(key).value(s.value).exec(), ...reached.map(watcher => once(watcher, 'put'))])
    })
  }
}

/** Resumes a watch that has missed `n` puts. */
const catchUp =
  (readsCursors: boolean): Use =>
  async s => {
    const prefix = s.newPrefix()
    const earlier = await s.db.watch(prefix).ready()
    const since = earlier.cursor!
    await earlier.return()
    await s.fill(prefix)
    return async () => {
      let left = s.n
      for await (const event of s.db.watch(prefix, { since })) {
        equal(event.type, 'put')
        if (readsCursors) ok(event.cursor)
        if (--left === 0) break
      }
    }
  }

const CATCH_UP_ON_ETCD = onEtcd(async (s, etcd) => {
  const prefix = s.newPrefix()
  const { header } = await etcd.put('revision').value('')
  const puts = etcdPuts(s.keysUnder(prefix), s.value)
  while (puts.length > 0) await etcd.kv.txn({ success: puts.splice(0, 100) })
  return async () => {
    const watcher = etcd.watch().prefix(prefix).startRevision(header.revision).watcher()
    let left = s.n
    await new Promise<void>((resolve, reject) => {
      watcher.on('error', reject).on('put', () => {
        if (--left === 0) resolve()
      })
    })
    await watcher.cancel()
  }
})

export const WATCH_ROWS: Rows = {
  'watch-start': {
    use: s => async () => (await s.db.watch('watched/').ready()).return(),
    baseline: onEtcd((_, etcd) => async () => (await etcd.watch().prefix('watched/').create()).cancel())
  },
  'watch-fanout': delivery({}),
  'watch-clients': delivery({ hasOwnClients: true }),
  'watch-others': delivery({ reachesAll: false }),
  'watch-catch-up': { size: 300, use: catchUp(false), baseline: CATCH_UP_ON_ETCD },
  'watch-cursors': { size: 300, use: catchUp(true), baseline: ['watch-catch-up', catchUp(false)] },
  'watch-initial': {
    size: 100,
    baseline: SCAN,
    async use(s) {
      const prefix = s.newPrefix()
      await s.fill(prefix)
      return async () => {
        let puts = 0
        for await (const { type } of s.db.watch(prefix, { initial: true })) {
          if (type === 'synced') break
          if (type === 'put') puts++
        }
        equal(puts, s.n)
      }
    }
  }
}
