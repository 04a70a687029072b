/**
 * Benchmark: the overhead of a node's HTTP server and metrics. Two three-node clusters run side by side, one with
 * `--http off`, and take short turns so that background noise affects them equally.
 *
 * `withOverWithout` is the median ratio of adjacent turns. On a busy machine, compare the CPU times instead. The last
 * row is a node's CPU time for one `/metrics` request.
 */
import { connect } from '../../../store/index.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { median, rounded } from '../samples.ts'
import { closedLoop } from './closed-loop.ts'
import { cpuTimeMs } from './cpu-time.ts'
import { PARTITIONS } from '../partition-count.ts'

export type HttpCostRow =
  | {
      readonly operation: 'put' | 'get'
      readonly turns: number
      readonly opsPerSecondWith: number
      readonly opsPerSecondWithout: number
      readonly withOverWithout: number
      /** CPU time per operation, summed over a cluster's nodes. */
      readonly nodesCpuUsWith: number
      readonly nodesCpuUsWithout: number
    }
  | { readonly operation: '/metrics'; readonly bytes: number; readonly nodeCpuMs?: number }

const KEYS = 10_000
const CONCURRENCY = 64
const TURN = Object.freeze({ concurrency: CONCURRENCY, warmUpMs: 50, windowMs: 200, windows: 1 })
const METRICS_REQUESTS = 50

interface Spent {
  ms: number
  operations: number
}

const nodesCpuMs = (cluster: ProcessCluster): number =>
  cluster.addresses.reduce((sum, _, index) => sum + (cpuTimeMs(cluster.node(index).pid) ?? NaN), 0)

async function metricsRow(cluster: ProcessCluster): Promise<HttpCostRow> {
  const { pid } = cluster.node(0)
  const ask = async (): Promise<number> =>
    (await (await fetch(`http://${cluster.address(0)}/metrics`)).arrayBuffer()).byteLength
  const bytes = await ask()
  const before = cpuTimeMs(pid)
  for (let answer = 0; answer < METRICS_REQUESTS; answer++) await ask()
  const after = cpuTimeMs(pid)
  return {
    operation: '/metrics',
    bytes,
    ...(before === undefined || after === undefined ? {} : { nodeCpuMs: rounded((after - before) / METRICS_REQUESTS) })
  }
}

/** @param turns the turns per cluster and operation. The default takes about a minute. */
export async function httpCostBench(turns = 50): Promise<HttpCostRow[]> {
  const clusters: ProcessCluster[] = []
  try {
    for (const http of ['on', 'off'])
      clusters.push(await ProcessCluster.form({ nodes: 3, partitions: PARTITIONS, args: ['--http', http] }))
    const clients = await Promise.all(
      clusters.map(cluster => connect<string, Uint8Array>(cluster.addresses, { valueEncoding: 'view' }))
    )
    const value = new Uint8Array(100).fill(7)
    const rows: HttpCostRow[] = []
    for (const operation of ['put', 'get'] as const) {
      const rates: [number[], number[]] = [[], []]
      const spent: [Spent, Spent] = [
        { ms: 0, operations: 0 },
        { ms: 0, operations: 0 }
      ]
      // Negative turns warm up the JIT.
      for (let turn = -Math.ceil(turns / 5); turn < turns; turn++) {
        // Alternate which cluster goes first.
        for (const side of turn % 2 === 0 ? ([0, 1] as const) : ([1, 0] as const)) {
          let key = 0
          const next = (): string => `key-${key++ % KEYS}`
          const client = clients[side]!
          const before = nodesCpuMs(clusters[side]!)
          const { opsPerSecond } = await closedLoop(
            operation === 'put' ? () => client.put(next(), value) : () => client.get(next()),
            TURN
          )
          if (turn < 0) continue
          rates[side].push(opsPerSecond)
          spent[side].ms += nodesCpuMs(clusters[side]!) - before
          spent[side].operations += key
        }
      }
      const [on, off] = rates
      rows.push({
        operation,
        turns,
        opsPerSecondWith: Math.round(median(on)),
        opsPerSecondWithout: Math.round(median(off)),
        withOverWithout: rounded(median(on.map((rate, turn) => rate / off[turn]!))),
        nodesCpuUsWith: rounded((spent[0].ms * 1000) / spent[0].operations),
        nodesCpuUsWithout: rounded((spent[1].ms * 1000) / spent[1].operations)
      })
    }
    rows.push(await metricsRow(clusters[0]!))
    await Promise.all(clients.map(client => client.close()))
    return rows
  } finally {
    await Promise.all(clusters.map(cluster => cluster.close()))
  }
}
