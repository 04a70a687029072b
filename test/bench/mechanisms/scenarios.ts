/** The situations for which the mechanisms of mechanisms.ts exist. Each runs on a new cluster. Linux only. */
import { execFileSync } from 'node:child_process'
import { readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { type Client, connect } from '../../../store/index.ts'
import { type ClusterOptions, ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { JOINERS, untilBalanced } from '../large/growth.ts'
import { keyOf, randomValue } from '../large/records.ts'
import { untilIdle } from '../large/usage.ts'
import { loadRecords } from '../large/workloads.ts'
import { memoryOf } from '../store/process-memory.ts'
import { PARTITIONS } from '../partition-count.ts'

/** Runs with the nodes of the given CLI, and returns its figures. */
export type Scenario = (cli: string, records: number) => Promise<Record<string, number>>

const IDLE_TIMEOUT_MS = 60_000
const LARGE_BYTES = 8 * 2 ** 20
const LARGE_READS = 100
const STUCK_READS = 24
const SAMPLE_MS = 20

async function withCluster<Result>(
  options: ClusterOptions,
  use: (cluster: ProcessCluster, client: Client<string, Uint8Array>) => Promise<Result>
): Promise<Result> {
  const cluster = await ProcessCluster.form({ ...options, partitions: PARTITIONS, waitsForMissingNodes: true })
  try {
    const client = await connect<string, Uint8Array>(cluster.addresses, { valueEncoding: 'view' })
    try {
      await cluster.settled(client)
      return await use(cluster, client)
    } finally {
      await client.close()
    }
  } finally {
    await cluster.close()
  }
}

async function filesIn(directory: string, ending: string): Promise<string[]> {
  const names = await readdir(directory, { recursive: true })
  return names.filter(name => name.endsWith(ending)).map(name => join(directory, name))
}

/** Two nodes join three whose values are not in the page cache. */
export const coldMove: Scenario = (cli, records) =>
  withCluster({ nodes: 3, cli }, async (cluster, client) => {
    await loadRecords(client, records)
    const pids = cluster.addresses.map((_, index) => cluster.node(index).pid)
    await untilIdle(pids, IDLE_TIMEOUT_MS)
    for (const file of [...(await filesIn(cluster.root, '.wal')), ...(await filesIn(cluster.root, '.values'))])
      execFileSync('dd', [`if=${file}`, 'iflag=nocache', 'count=0', 'status=none'])
    const beganMs = performance.now()
    await cluster.grow(JOINERS)
    await untilBalanced(cluster, client)
    return { ms: performance.now() - beganMs }
  })

/** Returns the status of a GET, once its body has arrived. */
async function statusOf(url: string): Promise<number> {
  const response = await fetch(url)
  await response.body?.pipeTo(new WritableStream())
  return response.status
}

/** A burst of HTTP reads of a large value, and then one such read behind reads of unavailable partitions. */
export const slowReads: Scenario = cli =>
  withCluster({ nodes: 3, replicas: 1, cli }, async (cluster, client) => {
    const keys = Array.from({ length: 50 }, (_, index) => keyOf(index))
    await cluster.node(2).kill()
    const available = await Promise.any(keys.map(key => client.get(key).then(() => key)))
    await client.put(available, randomValue(LARGE_BYTES))
    const large = `http://${cluster.address(0)}/kv/${available}`

    let peakMib = 0
    const burst = Promise.all(Array.from({ length: LARGE_READS }, () => statusOf(large)))
    do peakMib = Math.max(peakMib, memoryOf(cluster.node(0).pid).resident)
    while ((await Promise.race([burst, delay(SAMPLE_MS)])) === undefined)

    const others = keys.filter(key => key !== available).map(key => `key=${key}`)
    const unavailable = `http://${cluster.address(0)}/values?${others.join('&')}`
    const stuck = Promise.all(Array.from({ length: STUCK_READS }, () => statusOf(unavailable)))
    // The stuck reads must reach the node first.
    await delay(250)
    const beganMs = performance.now()
    const status = await statusOf(large)
    const blockedMs = performance.now() - beganMs
    await stuck
    return { peakMib, blockedMs, errors: [...(await burst), status].filter(other => other !== 200).length }
  })

/** The only node of a cluster restarts with a flipped bit in a LevelDB table. */
export const flippedBit: Scenario = (cli, records) =>
  withCluster({ nodes: 1, replicas: 1, cli }, async (cluster, client) => {
    await loadRecords(client, records)
    // LevelDB writes its log to a table when it opens.
    await cluster.killAll()
    await cluster.restart(0).event('ready')
    await untilIdle([cluster.node(0).pid], IDLE_TIMEOUT_MS)
    await cluster.killAll()
    const [path] = (await filesIn(cluster.directory(0), '.ldb')).sort()
    const table = await readFile(path!)
    table[table.length >> 1]! ^= 1
    await writeFile(path!, table)

    const node = cluster.restart(0)
    try {
      await node.event('ready')
    } catch (error) {
      if (node.exited && node.errors.includes('STORE_DIRECTORY_DAMAGED')) return { readableRecords: 0 }
      throw error
    }
    let readableRecords = 0
    for await (const _ of client.values()) readableRecords++
    return { readableRecords }
  })
