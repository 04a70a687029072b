/**
 * Benchmark: the cost of access control to puts and gets.
 *
 * Two clusters of three processes run side by side, one with a secret. Its client has a token with eight prefixes, of
 * which the last matches. The clusters take short turns, so that a change in the machine's speed affects both alike.
 * `costPercent` is the median over the pairs of turns. It is noisy, so `checkNs` also times the check by itself.
 */
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { silentLog } from '../../../membership/index.ts'
import { createRealClock } from '../../../membership/environment/index.ts'
import { AccessGate } from '../../../store/access/gate.ts'
import { type Client, connect, createSecret, createToken } from '../../../store/index.ts'
import type { ClientRequest } from '../../../store/protocol/client-messages.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { median, rounded } from '../samples.ts'
import { closedLoop } from './closed-loop.ts'
import { PARTITIONS } from '../partition-count.ts'

export interface AccessCostRow {
  readonly operation: 'put' | 'get'
  readonly openOpsPerSecond: number
  readonly securedOpsPerSecond: number
  readonly costPercent: number
  /** The CPU time that a node spends on authorizing one request. */
  readonly checkNs: number
}

const PREFIXES = Array.from({ length: 8 }, (_, index) => `tenant-${index}/`)
const KEYS = 10_000
const VALUE = 'x'.repeat(100)
const CHECKS = 2_000_000

const keyOf = (index: number): string => `${PREFIXES.at(-1)!}key-${(index * 7919) % KEYS}`

function checkNs(operation: AccessCostRow['operation']): number {
  const gate = new AccessGate({ transport: {}, clock: createRealClock(), log: silentLog })
  const caller = { principal: { kind: 'token', name: 'bench', permissions: { write: PREFIXES } } } as const
  const [header, key] = [{ request: 1, cluster: 1, partition: 0 }, Buffer.from(keyOf(1))]
  const request: ClientRequest =
    operation === 'get'
      ? { kind: 'read', ...header, keys: [key] }
      : {
          kind: 'write',
          ...header,
          id: { client: 'c', number: 1, base: 0 },
          operations: [{ kind: 'put', key, value: key }]
        }
  const startedAt = performance.now()
  for (let count = 0; count < CHECKS; count++) if (gate.check(caller, request) !== undefined) throw new Error('refused')
  return Math.round(((performance.now() - startedAt) * 1e6) / CHECKS)
}

async function measure(operation: 'put' | 'get', clients: readonly Client[], turns: number): Promise<AccessCostRow> {
  let index = 0
  const turn = async (db: Client, windowMs: number): Promise<number> => {
    const run = (): Promise<unknown> => (operation === 'put' ? db.put(keyOf(index++), VALUE) : db.get(keyOf(index++)))
    return (await closedLoop(run, { concurrency: 64, warmUpMs: 50, windowMs, windows: 1 })).opsPerSecond
  }
  for (const db of clients) await turn(db, 4000)
  const rates: [number[], number[]] = [[], []]
  for (let pair = 0; pair < turns; pair++)
    for (const side of pair % 2 === 0 ? [0, 1] : [1, 0]) rates[side]!.push(await turn(clients[side]!, 300))
  const [open, secured] = rates
  return {
    operation,
    openOpsPerSecond: Math.round(median(open)),
    securedOpsPerSecond: Math.round(median(secured)),
    costPercent: rounded(100 * (1 - median(secured.map((rate, pair) => rate / open[pair]!)))),
    checkNs: checkNs(operation)
  }
}

/** Takes about a minute. */
export async function accessCostBench(turns = 20): Promise<AccessCostRow[]> {
  const folder = await mkdtemp(join(tmpdir(), 'coterie-access-'))
  const [file, secret] = [join(folder, 'secret'), createSecret()]
  await writeFile(file, secret)
  const [clusters, clients]: [ProcessCluster[], Client[]] = [[], []]
  try {
    for (const token of [undefined, createToken('bench', { secret, write: PREFIXES })]) {
      const args = ['--durability', 'os', ...(token === undefined ? [] : ['--secret-file', file])]
      const cluster = await ProcessCluster.form({ nodes: 3, partitions: PARTITIONS, args })
      clusters.push(cluster)
      clients.push(await connect(cluster.addresses, { token }))
    }
    return [await measure('put', clients, turns), await measure('get', clients, turns)]
  } finally {
    for (const resource of [...clients, ...clusters]) await resource.close()
    await rm(folder, { recursive: true })
  }
}
