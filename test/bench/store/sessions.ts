/**
 * Benchmark: many clients with one ephemeral key each, on three nodes, while the leader of the sessions' partition is
 * killed, closed or paused. At the end the clients are killed too.
 *
 * The clients have their own connections, and run in other processes (sessions-process.ts).
 */
import { type ChildProcess, fork } from 'node:child_process'
import { setTimeout as delay } from 'node:timers/promises'
import { INTERNALS } from '../../../store/client/internals.ts'
import { readRecord, writeRecords } from '../../../store/client/requests/records.ts'
import { type Client, connect } from '../../../store/index.ts'
import { leaseKey } from '../../../store/protocol/records/ephemeral-records.ts'
import { eventually } from '../../../store/testing/verify/eventually.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { UsageError } from '../../program.ts'
import { PARTITIONS } from '../partition-count.ts'

interface SessionsRow {
  readonly clients: number
  readonly scenario: string
  /** The log entries of the sessions' partition before the leader change. */
  readonly entriesPerSecond: number
  /** The keys that were missing while their clients were alive. */
  readonly lostKeys: number
  /** From the death of all clients until their last key is gone. */
  readonly deletedAfterMs: number
}

const SIGNALS = Object.freeze({ kill: 'SIGKILL', close: 'SIGTERM', pause: 'SIGSTOP' } as const)
const CLIENTS_PER_PROCESS = 2500
const UNDISTURBED_MS = 4000
/** More than a failover and two leases. */
const OBSERVED_MS = 30_000
const TIMEOUT_MS = 120_000
/** A key of the sessions' partition that no session has. */
const PROBE = leaseKey(0)

const announced = (child: ChildProcess): Promise<unknown> =>
  new Promise((resolve, reject) => {
    child.once('message', resolve)
    child.once('exit', code => reject(new Error(`a process of clients exited with code ${code}`)))
  })

async function entryRate(db: Client): Promise<number> {
  const logIndex = (): Promise<number> => writeRecords(db[INTERNALS]().runner, [{ kind: 'del', key: PROBE }])
  const [first, startedAt] = [await logIndex(), performance.now()]
  await delay(UNDISTURBED_MS)
  return Math.round((1000 * ((await logIndex()) - first)) / (performance.now() - startedAt))
}

async function leaderOfSessions(db: Client): Promise<string> {
  const { runner } = db[INTERNALS]()
  await readRecord(runner, PROBE)
  return runner.router.leader(runner.router.partitionOf(PROBE))!
}

async function measure(clients: number, scenario: string, signal: NodeJS.Signals): Promise<SessionsRow> {
  const cluster = await ProcessCluster.form({ nodes: 3, partitions: PARTITIONS, waitsForMissingNodes: true })
  const children: ChildProcess[] = []
  const db = await connect(cluster.addresses, { deadlineMs: TIMEOUT_MS })
  try {
    await cluster.settled(db)
    for (let from = 0; from < clients; from += CLIENTS_PER_PROCESS) {
      const range = [from, Math.min(clients, from + CLIENTS_PER_PROCESS)].map(String)
      children.push(fork(new URL('./sessions-process.js', import.meta.url), [...range, ...cluster.addresses]))
    }
    await Promise.all(children.map(announced))
    const entriesPerSecond = await entryRate(db)
    cluster.node(cluster.addresses.indexOf(await leaderOfSessions(db))).signal(signal)
    await delay(OBSERVED_MS)
    const lostKeys = clients - (await db.count())
    for (const child of children) child.kill('SIGKILL')
    const diedAt = performance.now()
    await eventually(TIMEOUT_MS, async () => ((await db.count({ limit: 1 })) === 0 ? undefined : 'keys are left'))
    return { clients, scenario, entriesPerSecond, lostKeys, deletedAfterMs: Math.round(performance.now() - diedAt) }
  } finally {
    for (const child of children) child.kill('SIGKILL')
    await db.close()
    await cluster.close()
  }
}

export async function sessionsBench(clients: number | undefined, only: string | undefined): Promise<SessionsRow[]> {
  const chosen = Object.entries(SIGNALS).filter(([scenario]) => (only ?? scenario) === scenario)
  if (chosen.length === 0) throw new UsageError(`--only must be one of ${Object.keys(SIGNALS).join(', ')}, not ${only}`)
  const rows: SessionsRow[] = []
  for (const count of clients === undefined ? [1000, 5000] : [clients])
    for (const [scenario, signal] of chosen) rows.push(await measure(count, scenario, signal))
  return rows
}
