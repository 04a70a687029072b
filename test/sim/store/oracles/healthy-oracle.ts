/**
 * The converse of attempt-oracle.ts (rule Q13), checked once the faults of the queue scenario have healed: a job that
 * always fails is buried after exactly its attempts, and due jobs start while their worker has a free slot. One job has
 * been interrupted by a crash, and a handler of another queue runs all the time.
 *
 * Owns two processes, and the record of their jobs.
 */
import type { Client, Job } from '../../../../store/client/index.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import { Actor, type Fail } from '../harness/actor.ts'
import type { StoreCluster } from '../harness/cluster.ts'

const JOBS = 16
/** The second that a suspect waits for another worker's handler (rule Q9), and a few rounds. */
const IDLE_MS_MAX = 2000
const POLL_MS = 100

type Handler = (db: Client, job: Job<number>) => Promise<unknown>

const FAILURES: readonly Handler[] = [
  () => Promise.reject(new Error('failed')),
  () => Promise.reject(new StoreError('STORE_NO_SEED', 'a wrong address')),
  () => Promise.reject(new Error('wrapped', { cause: new StoreError('PARTITION_UNAVAILABLE', 'another cluster') })),
  db => db.nodeStatus('10.9.9.9:7000', { deadlineMs: 100 }),
  db => db.get('key', { signal: AbortSignal.abort() }),
  (_, job) =>
    job.transaction(
      async tx => {
        for (let key = 0; ; key++) await tx.get(`key ${key}`)
      },
      { deadlineMs: 30 }
    )
]

export async function checkHealthyQueues(cluster: StoreCluster, fail: Fail): Promise<void> {
  const { simulation } = cluster
  const random = simulation.random.fork('healthy queues')
  const [dying, actor] = [new Actor(cluster, fail), new Actor(cluster, fail)]
  const [queue, other] = [actor.db.queue<number>('short'), actor.db.queue('long')]
  const jobs = Array.from({ length: JOBS }, (_, number) => {
    const failure = number > 0 && random.chance(0.7) ? random.pick(FAILURES) : undefined
    const attempts = number === 0 ? 2 : 1 + random.below(3)
    return { failure, attempts, runsLeft: failure === undefined ? 1 : attempts, isRunning: false }
  })
  const add = (number: number): Promise<string> => queue.add(number, { attempts: jobs[number]!.attempts, backoffMs: 0 })
  const startEndless = (db: Client, name: string, leaseMs: number): Promise<void> =>
    new Promise(started => actor.start(() => db.queue(name).work(() => new Promise(() => started()), { leaseMs })))

  await Promise.all([add(0), other.add(null)])
  await startEndless(dying.db, queue.name, 1000)
  dying.host.crash()
  await actor.sleep(1500, 1500)
  for (let number = 1; number < JOBS; number++) await add(number)
  await startEndless(actor.db, other.name, 10_000)

  const concurrency = random.pick([1, 3, 8])
  let idleSinceMs = simulation.nowMs
  const handle = async (delivery: Job<number>): Promise<void> => {
    const job = jobs[delivery.value]!
    if (--job.runsLeft < 0) fail(`Q13: job ${delivery.value} has run too often on a healthy cluster`)
    idleSinceMs = simulation.nowMs
    job.isRunning = true
    await actor.sleep(0, 50)
    try {
      await job.failure?.(actor.db, delivery)
    } finally {
      job.isRunning = false
    }
  }
  const stop = new AbortController()
  const working = queue.work(handle, { concurrency, signal: stop.signal, onError: () => {} })
  while (jobs.some(({ runsLeft }) => runsLeft > 0)) {
    await actor.sleep(POLL_MS, POLL_MS)
    const due = jobs.findIndex(({ runsLeft, isRunning }) => runsLeft > 0 && !isRunning)
    if (due < 0 || jobs.filter(({ isRunning }) => isRunning).length === concurrency) idleSinceMs = simulation.nowMs
    if (simulation.nowMs - idleSinceMs > IDLE_MS_MAX) fail(`Q13: job ${due} is due, and waits beside a free slot`)
  }
  stop.abort()
  await working
  const [{ dead }, failing] = [await queue.counts(), jobs.filter(({ failure }) => failure !== undefined).length]
  if (dead !== failing) throw new Error(`Q13: ${dead} jobs are buried, but ${failing} have used up their attempts`)
  actor.host.crash()
}
