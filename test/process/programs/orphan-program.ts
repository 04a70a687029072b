/** Closes a node under the long-lived operations of its client, and prints how each of them has ended. */
import { executionAsyncResource } from 'node:async_hooks'
import { once } from 'node:events'
import { setTimeout as delay } from 'node:timers/promises'
import { silentLog } from '../../../membership/environment/index.ts'
import { createSecret, startNode, type StoreError } from '../../../store/index.ts'

const [directory, mode] = process.argv.slice(2) as [string, 'closes' | 'forgets' | 'sleeps' | 'reads' | 'queues']
const [deadlineMs, hourMs] = [5000, 3_600_000]
const options = { directory, dev: true, partitions: 2, ...(mode === 'closes' && { secret: createSecret() }) }
let node = await startNode(options, { log: silentLog })
const db = await node.connect({ deadlineMs })
const other = mode === 'queues' ? await node.connect({ deadlineMs }) : db
await db.put('present', '', { ephemeral: true, deadlineMs: hourMs })
await db.snapshot({ deadlineMs: hourMs }).ready()
const lock = await db.lock('lock', { ttlMs: hourMs })
const watcher = await db.watch('done', { deadlineMs: hourMs }).ready()
const loading = await db.watch('', { initial: true, deadlineMs: hourMs }).ready()
const stop = new AbortController()
const { signal } = stop
const ended = Promise.allSettled([
  watcher.next(),
  db.lock('lock'),
  once(lock.signal, 'abort').then(() => signal.aborted || Promise.reject((lock.signal.reason as Error).cause)),
  db.oncePer('often', 100, () => {}, { signal }),
  db.oncePer('rarely', hourMs, () => {}, { signal }),
  db.queue('jobs').work(() => {}, { signal })
])
const listen = node.address
await node.close()
// This watch reads its first keys only now.
const loaded = Promise.allSettled([loading.next().then(() => loading.next())])

const pauses = {
  sleeps: () => delay(1.5 * deadlineMs),
  reads: async () => {
    await Promise.allSettled([db.get('key', { deadlineMs: 1.5 * deadlineMs })])
    await Promise.allSettled([
      db
        .queue('new')
        .jobs('dead', { deadlineMs: deadlineMs / 2 })
        .next()
    ])
    await db.watch('key', { deadlineMs: deadlineMs / 2 }).ready()
  },
  queues: async () => {
    // The job waits for this worker's registration of the queue, which is background work.
    void other.queue('new').work(() => {}, { signal })
    await Promise.allSettled([other.queue('new').add(1, { deadlineMs: 1.5 * deadlineMs })])
    await other.queue('new').counts({ deadlineMs: deadlineMs / 2 })
  }
}
if (mode !== 'closes' && mode !== 'forgets') {
  await Promise.allSettled([pauses[mode]()])
  node = await startNode({ ...options, listen }, { log: silentLog })
  await db.put('done', '', { deadlineMs: hourMs })
  stop.abort()
  await lock.release()
}
const outcomes = [...(await ended), ...(await loaded)].map(end =>
  end.status === 'fulfilled' ? 'done' : (end.reason as StoreError).code
)
// An operation with a deadline still keeps the process alive, also between its requests.
if (mode === 'closes') await Promise.allSettled([db.waitFor('healthy', { deadlineMs: 1.5 * deadlineMs })])
// A promise is the current resource only if async hooks are enabled.
console.log(JSON.stringify({ outcomes: [...new Set(outcomes)], hasHooks: executionAsyncResource() instanceof Promise }))
if (mode !== 'forgets') await Promise.all([db.close(), other.close()])
await node.close()
