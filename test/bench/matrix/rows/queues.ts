/** Job queues. */
import { equal, ok } from 'node:assert/strict'
import { EventEmitter, once } from 'node:events'
import type { Queue } from '../../../../store/index.ts'
import { atOnce, CLEAR, expectItems, GET, PUT, repeated, type Rows, SCAN, type Use } from '../row.ts'
import type { Scene } from '../scene.ts'

const withQueue =
  (use: (scene: Scene, queue: Queue<string>) => ReturnType<Use>): Use =>
  s => {
    const queue = s.db.queue<string>(s.newName())
    s.defer(() => queue.remove())
    return use(s, queue)
  }

const addJobs = (s: Scene, queue: Queue<string>): Promise<unknown> => atOnce(s.n, () => queue.add(s.value))

const withBacklog = (run: (scene: Scene, queue: Queue<string>) => Promise<unknown>): Use =>
  withQueue(async (s, queue) => {
    await addJobs(s, queue)
    await s.rest(0.5)
    return () => run(s, queue)
  })

/** Each run uses up a new backlog. */
const consuming = (run: (scene: Scene, queue: Queue<string>) => Promise<unknown>): Use =>
  withQueue((s, queue) => ({ arrange: () => addJobs(s, queue), run: () => run(s, queue) }))

export const QUEUE_ROWS: Rows = {
  'queue-add': { baseline: PUT, use: withQueue((s, queue) => () => queue.add(s.value)) },
  // From the add until an idle worker has the job.
  'queue-job': {
    baseline: PUT,
    use: withQueue((s, queue) => {
      const [jobs, stop] = [new EventEmitter(), new AbortController()]
      const working = queue.work(({ value }) => jobs.emit('job', value), { signal: stop.signal })
      s.defer(() => {
        stop.abort()
        return working
      })
      return async () => equal((await Promise.all([once(jobs, 'job'), queue.add(s.value)]))[0][0], s.value)
    })
  },
  'queue-work': {
    size: 30,
    baseline: repeated(PUT),
    use: consuming((s, queue) => {
      const stop = new AbortController()
      let left = s.n
      return queue.work(
        () => {
          if (--left === 0) stop.abort()
        },
        { signal: stop.signal }
      )
    })
  },
  'queue-counts': {
    size: 300,
    baseline: GET,
    use: withBacklog(async (s, queue) => equal((await queue.counts()).waiting, s.n))
  },
  'queue-list': { size: 300, baseline: SCAN, use: withBacklog((s, queue) => expectItems(queue.jobs('waiting'), s.n)) },
  'queue-names': {
    size: 300,
    baseline: GET,
    use: withBacklog(async (s, { name }) => ok((await s.db.queues()).includes(name)))
  },
  'queue-purge': {
    size: 300,
    baseline: CLEAR,
    use: consuming(async (s, queue) => equal(await queue.purge('waiting'), s.n))
  }
}
