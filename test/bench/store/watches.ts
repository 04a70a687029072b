/**
 * Benchmark: the cost of watchers of all keys.
 *
 * `watchers` compares three node processes with etcd: the time to start the watchers, the servers' idle CPU, and the
 * throughput of 1 KB puts. Both systems are used through their Node.js clients. `nodes` shows how the cost grows with
 * the size of a cluster, whose nodes all run in this process.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { TestCluster } from '../../../store/testing/test-cluster.ts'
import { UsageError } from '../../program.ts'
import { keyOf, randomBelow, randomValue } from '../large/records.ts'
import { CoterieSubject } from '../large/subjects.ts'
import { sum, untilIdle } from '../large/usage.ts'
import { EtcdCluster } from '../peers/etcd-cluster.ts'
import { killOnExit, isInstalled } from '../peers/server.ts'
import { median, ratio, rounded } from '../samples.ts'
import { closedLoop } from './closed-loop.ts'
import { cpuTimeMs } from './cpu-time.ts'
import type { Progress } from './watchers-process.ts'
import { LARGE_PARTITIONS } from '../partition-count.ts'

export const WATCH_PARTS = ['watchers', 'nodes'] as const

export interface WatchesOptions {
  readonly parts?: readonly (typeof WATCH_PARTS)[number][] | undefined
  /** The cluster sizes of the part `nodes`. */
  readonly sizes?: readonly number[] | undefined
  /** The length of each measurement. Idle CPU needs a multiple of the heartbeat interval of 5 s. */
  readonly windowMs?: number | undefined
}

const WATCHERS = 100
const WATCHERS_OF_LARGE_CLUSTERS = 10
const PUT_CONCURRENCY = 4
const KEYS = 100_000
const WATCHERS_PROCESS = fileURLToPath(import.meta.url).replace(/watches(\.\w+)$/, 'watchers-process$1')

interface System {
  readonly name: 'coterie' | 'etcd'
  readonly address: string
  readonly pids: readonly number[]
  readonly put: (key: string, value: Buffer) => Promise<unknown>
}

async function idleCores(pids: readonly number[], windowMs: number): Promise<number> {
  await untilIdle(pids, windowMs)
  const usedMs = (): number => sum(pids.map(pid => cpuTimeMs(pid)!))
  const beforeMs = usedMs()
  await delay(windowMs)
  return rounded((usedMs() - beforeMs) / windowMs)
}

async function measureWatchers({ name, address, pids, put }: System, windowMs: number) {
  let puts = 0
  const runPuts = () =>
    closedLoop(() => put(keyOf(randomBelow(KEYS)), randomValue()).then(() => puts++), {
      concurrency: PUT_CONCURRENCY,
      warmUpMs: windowMs / 2,
      windowMs: windowMs / 3,
      windows: 3
    })
  const idleCoresWithout = await idleCores(pids, windowMs)
  const child = fork(WATCHERS_PROCESS, [name, address, String(WATCHERS)], { serialization: 'advanced' })
  killOnExit(child)
  const exited = once(child, 'exit')
  const report = async <Message>(): Promise<Message> => {
    const failed = exited.then(() => Promise.reject(new Error('the watchers have exited')))
    return ((await Promise.race([once(child, 'message'), failed])) as [Message])[0]
  }
  let measured: { startMs: number; idleCores: number; putsPerSecond: number; p99Ms: number; deliveryLagMs: number }
  try {
    const startMs = rounded(await report<number>())
    const cores = await idleCores(pids, windowMs)
    const { opsPerSecond, p99Ms } = await runPuts()
    const endedAt = process.hrtime.bigint()
    const progress = (): Promise<Progress> => {
      child.send('progress')
      return report()
    }
    await eventually(WAIT_TIMEOUT_MS, async () => {
      const { events } = await progress()
      return events === puts * WATCHERS ? undefined : `the watchers have ${events} of ${puts * WATCHERS} events`
    })
    const deliveryLagMs = rounded(Number((await progress()).lastEventAt - endedAt) / 1e6)
    measured = { startMs, idleCores: cores, putsPerSecond: opsPerSecond, p99Ms, deliveryLagMs }
  } finally {
    child.kill()
    await exited
  }
  const putsPerSecondWithout = (await runPuts()).opsPerSecond
  return { table: 'watchers', system: name, watchers: WATCHERS, ...measured, idleCoresWithout, putsPerSecondWithout }
}

async function compareWithEtcd(windowMs: number): Promise<object[]> {
  if (process.platform !== 'linux') throw new UsageError('watches needs Linux: it reads CPU times from /proc')
  const subject = await CoterieSubject.start()
  const { cluster, pids, client } = subject
  const coterie = await measureWatchers(
    { name: 'coterie', address: cluster.addresses[0]!, pids, put: (key, value) => client.put(key, value) },
    windowMs
  ).finally(() => subject.close())
  if (!isInstalled('etcd')) return [{ ...coterie, note: 'no ratio to etcd: it is not installed' }]
  const servers = await EtcdCluster.start()
  const put = (key: string, value: Buffer): Promise<unknown> => servers.leader.put(key).value(value).exec()
  const etcd = await measureWatchers(
    { name: 'etcd', address: servers.leaderUrl, pids: servers.pids, put },
    windowMs
  ).finally(() => servers.close())
  return [{ ...coterie, putsOverEtcd: ratio(coterie.putsPerSecond, etcd.putsPerSecond) }, etcd]
}

async function measureSize(cluster: TestCluster, nodes: number, windowMs: number): Promise<object> {
  // One process runs all nodes, so their failure detectors must be patient.
  const membership = { preset: 'wan' } as const
  await Promise.all([
    cluster.startNode({ found: true, expect: nodes, partitions: LARGE_PARTITIONS, membership }),
    ...Array.from({ length: nodes - 1 }, () => cluster.startNode({ seeds: ['node-1:7000'], membership }))
  ])
  const db = await cluster.connect({ deadlineMs: WAIT_TIMEOUT_MS })
  const cpuMsPerPut = async (): Promise<number> => {
    let puts = 0
    const before = process.cpuUsage()
    const put = () => db.put(keyOf(randomBelow(KEYS)), 'value').then(() => puts++)
    await closedLoop(put, { concurrency: PUT_CONCURRENCY, warmUpMs: 0, windowMs, windows: 1 })
    const { user, system } = process.cpuUsage(before)
    return rounded((user + system) / 1000 / puts)
  }
  // The first watch waits until every partition has a leader, and the first puts warm up the JIT compiler.
  await (await db.watch('').ready()).return()
  await cpuMsPerPut()
  const cpuMsPerPutWithout = await cpuMsPerPut()
  const startMs: number[] = []
  for (let count = 0; count < WATCHERS_OF_LARGE_CLUSTERS; count++) {
    const startedAt = performance.now()
    const watch = await db.watch('').ready()
    startMs.push(performance.now() - startedAt)
    const consume = async (): Promise<void> => {
      while ((await watch.next()).done !== true);
    }
    consume().catch((error: unknown) => {
      if (db.status === 'open') throw error
    })
  }
  return {
    table: 'nodes',
    nodes,
    partitions: LARGE_PARTITIONS,
    watchers: WATCHERS_OF_LARGE_CLUSTERS,
    streamsPerWatcher: sum(cluster.nodes.map(node => node.watchStreams)) / WATCHERS_OF_LARGE_CLUSTERS,
    startMsPerWatcher: rounded(median(startMs)),
    cpuMsPerPut: await cpuMsPerPut(),
    cpuMsPerPutWithout
  }
}

export async function watchesBench(options: WatchesOptions = {}): Promise<object[]> {
  const { parts = WATCH_PARTS, sizes = [3, 30, 100], windowMs = 10_000 } = options
  const rows = parts.includes('watchers') ? await compareWithEtcd(windowMs) : []
  for (const nodes of parts.includes('nodes') ? sizes : []) {
    const cluster = new TestCluster(undefined)
    rows.push(await measureSize(cluster, nodes, windowMs).finally(() => cluster.close()))
  }
  return rows
}
