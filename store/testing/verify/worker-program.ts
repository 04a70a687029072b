/**
 * A worker process of `coterie verify --churn`. It works on a queue, makes fenced writes and keeps an ephemeral key,
 * and prints each `WorkerEvent` as a line of JSON. It ignores the signals of its jobs and locks, as a careless program
 * would. It runs until it is killed, or exits with an unexpected error.
 *
 * Arguments: its number, the random seed, and the addresses of nodes.
 */
import { SeededRandom } from '../../../membership/environment/index.ts'
import { connect } from '../../client/connect.ts'
import { isTransient } from '../../client/base/outages.ts'
import { StoreError } from '../../base/errors.ts'
import { machineNow, sleep } from './eventually.ts'
import { EFFECTS, PRESENT, QUEUE, type WorkerEvent } from './worker-history.ts'

/** The lease of the jobs and the TTL of the lock. Most pauses are longer. */
const LEASE_MS = 1500
const HANDLER_MS_MAX = 600
/** The share of attempts that throw. */
const FAILURE_RATE = 0.1
const WRITES_PER_GRANT = 10
const THINK_MS = 50

const [number, seed, ...addresses] = process.argv.slice(2)
const random = new SeededRandom(Number(seed)).fork(`worker ${number}`)

function report(event: WorkerEvent): void {
  console.log(JSON.stringify(event))
}

/** Reports a write that a fence has refused, ignores the errors that faults explain, and throws all others. */
function tolerate(error: unknown): void {
  if (!(error instanceof StoreError)) throw error
  if (error.code === 'LOCK_LOST' || error.code === 'JOB_LOST') report({ event: 'refused' })
  else if (error.code !== 'TRANSACTION_CONFLICT' && !isTransient(error)) throw error
}

async function untilDone<T>(step: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await step()
    } catch (error) {
      tolerate(error)
    }
    await sleep(THINK_MS)
  }
}

// See NOHUP_ENV in node-process.ts.
process.on('SIGHUP', () => {})
const db = await untilDone(() => connect(addresses))

async function work(): Promise<void> {
  const planned = new Error('a planned failure')
  await db.queue(QUEUE).work(
    async job => {
      report({ event: 'delivered', id: job.id, attempt: job.attempt, at: machineNow() })
      await sleep(HANDLER_MS_MAX * random.next())
      if (random.next() < FAILURE_RATE) throw planned
      const key = EFFECTS + job.id
      await job.transaction(async tx => await tx.put(key, String(Number((await tx.get(key)) ?? 0) + 1)))
    },
    { concurrency: 4, leaseMs: LEASE_MS, onError: error => error === planned || tolerate(error) }
  )
}

async function holdLock(): Promise<void> {
  const lock = await db.lock('fence', { ttlMs: LEASE_MS })
  const { token } = lock
  report({ event: 'granted', token, at: machineNow() })
  try {
    for (let write = 0; write < WRITES_PER_GRANT; write++) {
      const startedAt = machineNow()
      const version = await db.putEntry('fenced', String(token), { lock })
      report({ event: 'wrote', token, startedAt, version })
      await sleep(THINK_MS * random.next())
    }
  } finally {
    await lock.release()
  }
}

async function writeFenced(): Promise<never> {
  for (;;) await untilDone(holdLock)
}

/** Writes a new key after each loss. */
async function stayPresent(): Promise<never> {
  for (let serial = 0; ; serial++) {
    const key = `${PRESENT}${number}/${serial}`
    const lost = new Promise(resolve => db.once('ephemeralLost', resolve))
    await untilDone(() => db.put(key, '', { ephemeral: true }))
    report({ event: 'announced', key })
    await lost
    report({ event: 'lost', key })
  }
}

await Promise.all([work(), writeFenced(), stayPresent()])
