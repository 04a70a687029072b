/**
 * Benchmark: atomic batches and transactions on three nodes with 256 partitions, beside etcd's transactions.
 *
 * The variants take turns, window by window, so that other load on the machine affects all of them. Each figure is the
 * median over the windows.
 */
import type { Client } from '../../../store/index.ts'
import { partitionOf } from '../../../ring/index.ts'
import { randomBelow } from '../large/records.ts'
import { CoterieSubject } from '../large/subjects.ts'
import { median, rounded } from '../samples.ts'
import { closedLoop, type LoopOptions, type LoopResult } from '../store/closed-loop.ts'
import { EtcdCluster } from './etcd-cluster.ts'
import { Driver, type DriverJob } from './driver.ts'
import { Transfers } from './transfers.ts'
import { PARTITIONS } from '../partition-count.ts'

export const TRANSACTION_PARTS = ['single', 'batch', 'transfers', 'contended'] as const
export type TransactionPart = (typeof TRANSACTION_PARTS)[number]

export interface TransactionsBenchOptions {
  readonly parts?: readonly TransactionPart[] | undefined
  readonly windows?: number | undefined
  readonly windowMs?: number | undefined
  readonly progress?: (text: string) => void
}

export interface TransactionRow {
  readonly part: TransactionPart
  readonly variant: string
  readonly concurrency: number
  readonly opsPerSecond: number
  readonly p50Ms: number
  readonly p99Ms: number
  /** The p50 of a batch over that of a put. */
  readonly latencyRatioToPut?: number
  readonly ratioToEtcd?: number
  /** Why `ratioToEtcd` is missing. */
  readonly note?: string
  readonly runsPerCommit?: number
  /** The fewest commits of any worker, over all windows and their warm-ups. */
  readonly commitsOfSlowestWorker?: number
  readonly slowestMs?: number
  readonly failed?: number
}

type Db = Client<string, Uint8Array>
type Variant = (options: LoopOptions) => Promise<LoopResult>

const KEYS = 10_000
const CONCURRENCY = 64
const ACCOUNTS = Object.freeze({ transfers: 10_000, contended: 10 })
const VALUE = Buffer.alloc(100, 7)

const anyKey = (): string => `key-${randomBelow(KEYS)}`

function batchInTwoPartitions(db: Db): Promise<void> {
  const keys = [anyKey(), anyKey()]
  while (new Set(keys.map(key => partitionOf(key, PARTITIONS))).size === 1) keys[1] = anyKey()
  return db.batch(keys.map(key => ({ type: 'put', key, value: VALUE })))
}

/** Takes about four minutes with the default options. */
export async function transactionsBench(options: TransactionsBenchOptions = {}): Promise<TransactionRow[]> {
  const { parts = TRANSACTION_PARTS, windows = 5, windowMs = 2000, progress = () => {} } = options
  const needsEtcd = parts.some(part => part in ACCOUNTS)
  const { driver, note } = needsEtcd ? await Driver.build('etcd', progress) : {}

  const measure = async (
    part: TransactionPart,
    concurrency: number,
    variants: Readonly<Record<string, Variant>>
  ): Promise<TransactionRow[]> => {
    progress(`measuring ${part}`)
    const measured = Object.entries(variants).map(([variant, run]) => ({ variant, run, results: [] as LoopResult[] }))
    for (let window = 0; window < windows; window++) {
      // Nodes defer some work for seconds, so each window follows a warm-up under the same load.
      const warmUpMs = (window === 0 ? 4 : 1) * windowMs
      for (const { run, results } of measured) results.push(await run({ concurrency, warmUpMs, windowMs, windows: 1 }))
    }
    return measured.map(({ variant, results }) => ({
      part,
      variant,
      concurrency,
      opsPerSecond: Math.round(median(results.map(result => result.opsPerSecond))),
      p50Ms: rounded(median(results.map(result => result.p50Ms))),
      p99Ms: rounded(median(results.map(result => result.p99Ms)))
    }))
  }

  const subject = await CoterieSubject.start(PARTITIONS)
  const db = subject.client
  let etcd: EtcdCluster | undefined
  const put: Variant = loop => closedLoop(() => db.put(anyKey(), VALUE), loop)

  const measurePart = async (part: TransactionPart): Promise<TransactionRow[]> => {
    if (part === 'single')
      return await measure(part, CONCURRENCY, { put, get: loop => closedLoop(() => db.get(anyKey()), loop) })
    if (part === 'batch') {
      const batch: Variant = loop => closedLoop(() => batchInTwoPartitions(db), loop)
      const [puts, batches] = await measure(part, 1, { put, 'batch of 2': batch })
      return [puts!, { ...batches!, latencyRatioToPut: rounded(batches!.p50Ms / puts!.p50Ms) }]
    }
    const transfers = new Transfers(db, ACCOUNTS[part], CONCURRENCY)
    await transfers.open()
    let [failed, etcdFailed] = [0, 0]
    const etcdJob = async (): Promise<DriverJob> => {
      etcd ??= await EtcdCluster.start()
      return { endpoint: await etcd.endpoint(), workload: 'transfer', records: ACCOUNTS[part] }
    }
    await driver?.prepare(await etcdJob())
    const throughEtcd: Variant = async loop => {
      const result = await driver!.run(await etcdJob(), loop)
      etcdFailed += Object.values(result.errors).reduce((sum, count) => sum + count, 0)
      return result
    }
    const [ours, theirs] = await measure(part, CONCURRENCY, {
      coterie: loop => closedLoop(() => transfers.transfer(), { ...loop, onError: () => failed++ }),
      ...(driver !== undefined && { etcd: throughEtcd })
    })
    const row = { ...ours!, ...(await transfers.summary()), failed }
    if (theirs === undefined) return [{ ...row, note: note! }]
    return [
      { ...row, ratioToEtcd: rounded(row.opsPerSecond / theirs.opsPerSecond) },
      { ...theirs, failed: etcdFailed }
    ]
  }

  try {
    await subject.writeBatches(KEYS, index => ({ type: 'put', key: `key-${index}`, value: VALUE }))
    const rows: TransactionRow[] = []
    for (const part of parts) rows.push(...(await measurePart(part)))
    return rows
  } finally {
    await Promise.all([subject.close(), etcd?.close()])
  }
}
