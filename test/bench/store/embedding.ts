/**
 * What a node costs its host. Three applications run side by side in one cluster: with a node in a worker thread, with
 * a node on the main thread, and with only a client. The delays include the sampling interval of 5 ms.
 */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { freePorts } from '../../../examples/hundred-nodes/ports.ts'
import { type Client, connect } from '../../../store/index.ts'
import { PARTITIONS } from '../partition-count.ts'
import type { HostKind, HostReport } from './embedding-host.ts'

const KINDS: readonly HostKind[] = ['worker thread', 'main thread', 'client only']
const STEADY_MS = 10_000
const BATCH_RECORDS = 1000

async function load(db: Client, records: number): Promise<void> {
  for (let first = 0; first < records; first += BATCH_RECORDS) {
    const keys = Array.from({ length: Math.min(BATCH_RECORDS, records - first) }, (_, index) => `${first + index}`)
    await Promise.all(keys.map(key => db.put(key, key.padEnd(1000, 'v'))))
  }
}

export async function embeddingBench(records = 50_000): Promise<object[]> {
  const directory = await mkdtemp(join(tmpdir(), 'embedding-'))
  const addresses = (await freePorts(4)).map(port => `127.0.0.1:${port}`)
  const seeds = addresses.slice(0, 3)
  const children: ChildProcess[] = []
  const exited = new AbortController()
  const answerOf = async (child: ChildProcess): Promise<unknown> =>
    (await once(child, 'message', { signal: exited.signal }))[0]
  const start = async (kind: HostKind, index: number): Promise<ChildProcess> => {
    const options = {
      directory: join(directory, `${index}`),
      listen: addresses[index],
      seeds,
      expect: 3,
      partitions: PARTITIONS
    }
    const child = fork(new URL('./embedding-host.js', import.meta.url), [kind, JSON.stringify(options)])
    children.push(child.on('exit', () => child.killed || exited.abort(new Error(`the host '${kind}' has exited`))))
    await answerOf(child)
    return child
  }
  const kill = async (child: ChildProcess): Promise<unknown> => child.kill('SIGKILL') && (await once(child, 'exit'))
  let db: Client | undefined
  try {
    const [peer, ...hosts] = await Promise.all([start('main thread', 2), ...KINDS.slice(0, 2).map(start)])
    hosts.push(await start('client only', 0))
    const client = (db = await connect(seeds))
    const phases = {
      'warm-up': () => delay(STEADY_MS),
      steady: () => delay(STEADY_MS),
      load: () => load(client, records),
      'a peer restarts': () => kill(peer).then(() => start('main thread', 2)),
      'a fourth node joins': () => start('main thread', 3)
    }
    const rows: object[] = []
    for (const [phase, run] of Object.entries(phases)) {
      await run()
      await client.waitFor('balanced')
      for (const host of hosts) host.send('report')
      const reports = (await Promise.all(hosts.map(answerOf))) as HostReport[]
      if (phase !== 'warm-up') rows.push(...reports.map((report, index) => ({ phase, host: KINDS[index], ...report })))
    }
    return rows
  } finally {
    await db?.close()
    await Promise.all(children.map(kill))
  }
}
