/**
 * Backs up a bank and an ordered counter while nodes are killed and join, and restores each backup into a cluster of
 * another shape. Backups and restores are interrupted at random points. `SEEDS_SCALE` adds seeds, and gives the
 * clusters 1,024 and 64 partitions.
 */
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { backup, type BackupProgress, type Client, restore, StoreError } from '../../../../store/index.ts'
import { startTestCluster, type TestCluster } from '../../../../store/testing/index.ts'
import { scaled, seedsToRun } from '../../../effort.ts'
import { contentsOf, fill, scratchPaths } from './scratch.ts'

const newPath = scratchPaths()
const [SOURCE_PARTITIONS, TARGET_PARTITIONS] = scaled(1) > 1 ? [1024, 64] : [32, 8]
const ACCOUNTS = 40
const BALANCE = 100
const PATIENT = { deadlineMs: 120_000 }

/** Transfers money and counts through keys until it is stopped. */
class Workload {
  /** The number of counter keys that have been acknowledged. */
  counted = 0
  transfers = 0
  #isStopped = false
  readonly #running: Promise<unknown>

  constructor(db: Client, below: (limit: number) => number) {
    const transfer = async (): Promise<void> => {
      const from = below(ACCOUNTS)
      const [payer, payee] = [`account ${from}`, `account ${(from + 1 + below(ACCOUNTS - 1)) % ACCOUNTS}`]
      await db.transaction(async tx => {
        const [paid, received] = await tx.getMany([payer, payee])
        await tx.put(payer, String(Number(paid) - 7))
        await tx.put(payee, String(Number(received) + 7))
      }, PATIENT)
      this.transfers++
    }
    const count = async (): Promise<void> => {
      await db.put(`count ${this.counted}`, '', PATIENT)
      this.counted++
    }
    this.#running = Promise.all([transfer, transfer, count].map(step => this.#repeat(step)))
  }

  async #repeat(step: () => Promise<void>): Promise<void> {
    while (!this.#isStopped) {
      await step().catch((error: unknown) => {
        if (!(error instanceof StoreError && error.code === 'OPERATION_EXPIRED')) throw error
      })
    }
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#running
  }
}

/**
 * Runs `work` until it succeeds. The first run is interrupted at a random point, and the second run has a fault.
 * @param phase the phase in which both happen
 */
async function withFaults<Result>(
  phase: BackupProgress['phase'],
  random: SeededRandom,
  fault: () => Promise<void>,
  work: (options: { signal: AbortSignal; onProgress: (progress: BackupProgress) => void }) => Promise<Result>
): Promise<Result> {
  const run = (act: (stop: AbortController) => void): Promise<Result> => {
    const [stop, at] = [new AbortController(), 0.5 * random.next()]
    const onProgress = (progress: BackupProgress): void => {
      if (progress.phase === phase && (progress.fraction ?? 0) > at) act(stop)
    }
    return work({ ...PATIENT, signal: stop.signal, onProgress })
  }
  await expect(run(stop => stop.abort())).rejects.toMatchObject({ code: 'STORE_ABORTED' })
  let faulting: Promise<void> | undefined
  const result = await run(() => void (faulting ??= fault()))
  await faulting
  return result
}

/** Kills a node, starts a new node, and restarts the first. */
async function killAndJoin(cluster: TestCluster, index: number, directory: string): Promise<void> {
  const [victim] = cluster.nodes.splice(index, 1)
  await victim!.kill()
  await Promise.all([cluster.startNode(), cluster.startNode({ directory })])
}

const directoryOf = (cluster: TestCluster, index: number): string => cluster.nodes[index]!.address.split(':')[0]!

test.each(seedsToRun(1))('each backup is one moment, and survives its restore (seed %i)', async seed => {
  const random = new SeededRandom(seed)
  const below = (limit: number): number => Math.floor(random.next() * limit)
  const source = await startTestCluster({ nodes: 5, partitions: SOURCE_PARTITIONS })
  const backups: { directory: string; counted: number }[] = []
  let highest: number
  try {
    const { db } = source
    await fill(
      db,
      Object.fromEntries(Array.from({ length: ACCOUNTS }, (_, index) => [`account ${index}`, `${BALANCE}`]))
    )
    const lock = await db.lock('leader')
    const workload = new Workload(db, below)
    for (const victim of [below(4), 0]) {
      const { counted: before, transfers } = workload
      await expect.poll(() => workload.counted > before + 10 && workload.transfers > transfers + 10).toBe(true)
      const [directory, from, { counted }] = [newPath(), backups.at(-1)?.directory, workload]
      const fault = (): Promise<void> => killAndJoin(source, victim, directoryOf(source, victim))
      await withFaults('backup', random, fault, options => backup(db, directory, { ...options, from }))
      backups.push({ directory, counted })
    }
    await workload.stop()
    const entries = await db.getEntries(await db.keys().all(), PATIENT)
    highest = Math.max(lock.token, ...entries.map(entry => entry!.version))
  } finally {
    await source.close()
  }

  for (const { directory, counted } of backups) {
    const target = await startTestCluster({ nodes: 3, partitions: TARGET_PARTITIONS })
    try {
      const { db } = target
      const victim = below(3)
      const fault = (): Promise<void> => killAndJoin(target, victim, directoryOf(target, victim))
      await withFaults('restore', random, fault, options => restore(db, directory, options))
      const contents = Object.entries(await contentsOf(db))
      const balances = contents.filter(([key]) => key.startsWith('account')).map(([, value]) => Number(value))
      expect(balances).toHaveLength(ACCOUNTS)
      expect(balances.reduce((sum, balance) => sum + balance)).toBe(ACCOUNTS * BALANCE)
      const counts = contents.flatMap(([key]) => (key.startsWith('count') ? Number(key.slice('count '.length)) : []))
      expect(counts.sort((a, b) => a - b)).toEqual(counts.map((_, index) => index))
      expect(counts.length).toBeGreaterThanOrEqual(counted)
      const entries = await db.getEntries(
        contents.map(([key]) => key),
        PATIENT
      )
      expect(Math.min(...entries.map(entry => entry!.version))).toBeGreaterThan(highest)
      expect((await db.lock('leader')).token).toBeGreaterThan(highest)
    } finally {
      await target.close()
    }
  }
})
