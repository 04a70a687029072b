/**
 * Runs the scrubbing of one node: in the background, for `coterie check`, before a handover, and when a replica
 * reports damage. ../../docs/internals/storage.md describes the design.
 *
 * Owns: its tasks and their timers, from the constructor to `stop`.
 */
import { setMaxListeners } from 'node:events'
import { Semaphore } from '../../../membership/base/index.ts'
import { type Environment, delay } from '../../../membership/environment/index.ts'
import { type Configuration, majorityOf, type StoreId } from '../../../membership/model/index.ts'
import type { ScrubStatus } from '../../health/scrub-status.ts'
import { StoreError } from '../../base/errors.ts'
import type { PartitionHost } from '../partitions/host.ts'
import type { ScrubListener } from '../partitions/host-options.ts'
import type { Damage, ScrubJob, ScrubJobStatus, ScrubMessage, ScrubResult } from '../../protocol/scrub-messages.ts'
import type { Leader } from '../replication/leader/leader.ts'
import type { ComparisonFindings, HandoverCheck } from '../replication/protocol/effects.ts'
import { checksumOf, damaged, isCorruption } from '../storage/base/checksum.ts'
import { diskErrorIn, diskMessage } from '../storage/base/disk-errors.ts'
import type { StorageEngine } from '../storage/engine.ts'
import type { Pace } from '../storage/leveldb/level-tables.ts'
import { Comparison, type PagePace } from './comparison.ts'
import { checkCopies } from './copy-check.ts'
import { DamageLog } from './damage-log.ts'
import { checkFiles, type FileDamage } from './file-check.ts'
import { isExpendable, isNextToStop, ReplaceableDamage } from './replacement.ts'
import { ReplicaPages } from './replica-pages.ts'
import { nextPartition, nextScrubAt } from './schedule.ts'
import { compareAfterUpgrade } from './upgrade-comparisons.ts'

/** The read rate of each background task. Followers read as much as their leader. */
const BACKGROUND_BYTES_PER_MS = 8 * 1024
/** How many partitions are compared at a time: by each job, for reported damage, for repairs, and for other moves. */
const COMPARISONS_AT_ONCE = 4
/** A job is abandoned after this long without a poll. */
const JOB_TIMEOUT_MS = 30_000
const JOBS_MAX = 8
/** How often the replacement of a segment is polled, and how many times. */
const REWRITE_POLL = Object.freeze({ ms: 100, count: 300 })
/** How often a node with damaged files checks whether it may stop. A running check gets its result before that. */
const REPLACEMENT_POLL_MS = 2000

export interface ScrubberComponents {
  readonly environment: Pick<Environment, 'clock' | 'log'>
  readonly host: PartitionHost
  readonly engine: StorageEngine
  readonly address: string
  /** Sets `DAMAGED_TAG` on this member. */
  readonly announceDamage: () => void
  readonly fail: (error: Error) => void
  /** See `Identity.checkedAt`. */
  readonly checkedAt: number | undefined
}

interface Job {
  readonly results: ScrubResult[]
  bytes: number
  isDone: boolean
  polledAt: number
}

/** Thrown by a `Pace` to end a task. */
class Cancelled extends Error {}

const skipped = (partition: number, outcome: ScrubResult['outcome'], reason: string): ScrubResult => ({
  partition,
  outcome,
  reason,
  damage: [],
  keys: 0
})

/** Leaves out members that the next group drops, as long as a majority of the current group remains (rule D6). */
function withoutSpareMembers(stores: readonly StoreId[], leader: Leader, next: readonly StoreId[]): readonly StoreId[] {
  if (!leader.handover.damaged.isEmpty) return stores
  const members = stores.filter(store => leader.group.members.includes(store))
  const spare = members
    .filter(store => store !== leader.ballot.store && !next.includes(store))
    .slice(0, Math.max(0, members.length - majorityOf(leader.group.members.length)))
  return stores.filter(store => !spare.includes(store))
}

export class Scrubber implements ScrubListener {
  readonly #components: ScrubberComponents
  readonly #intervalMs: number
  readonly #stop = new AbortController()
  readonly #tasks = new Set<Promise<void>>()
  readonly #pages: ReplicaPages
  readonly #damage: DamageLog
  readonly #jobs = new Map<number, Job>()
  /** The partitions that are being compared, or wait for that, because damage was reported. */
  readonly #reported = new Set<number>()
  readonly #reportPermits = new Semaphore(COMPARISONS_AT_ONCE)
  readonly #handoverPermits = new Semaphore(COMPARISONS_AT_ONCE)
  readonly #repairPermits = new Semaphore(COMPARISONS_AT_ONCE)
  /** The number of full comparisons that are running for handovers. They share the rate of transfers. */
  #verifying = 0
  #configuration: Configuration | undefined
  /** Describes damage to the database's files. Once it is set, nothing is read through the database any more. */
  #unreadable: string | undefined
  #partitionsChecked = 0
  #bytesRead = 0

  /** @param intervalMs 0 disables background scrubbing */
  constructor(components: ScrubberComponents, intervalMs: number) {
    const { environment, host, engine } = components
    const { clock } = environment
    this.#components = components
    this.#intervalMs = intervalMs
    setMaxListeners(0, this.#stop.signal)
    this.#damage = new DamageLog(environment)
    this.#pages = new ReplicaPages(
      {
        clock,
        host,
        inspector: engine.inspector,
        signal: this.#stop.signal,
        run: work => this.#run(work),
        isReadable: () => this.#unreadable === undefined,
        countRead: bytes => {
          this.#bytesRead += bytes
        }
      },
      Math.max(0, Math.floor(clock.wallNow())) * 1000
    )
    for (const message of engine.inspector.correctedAtOpen)
      this.#damage.add(this.#own({ kind: 'table', message, state: 'repaired' }))
  }

  /** The first call starts background scrubbing. */
  changeView(configuration: Configuration, partitions: number): void {
    const { host, environment, checkedAt = 0 } = this.#components
    const isFirst = this.#configuration === undefined
    this.#configuration = configuration
    this.#pages.changeView()
    this.#damage.forget(partition => host.replica(partition)?.isMember !== true)
    if (isFirst && checkedAt > 0) {
      const compare = (partition: number): Promise<ScrubResult | undefined> =>
        this.#compare(partition, this.#backgroundPace)
      this.#run(() =>
        compareAfterUpgrade({ clock: environment.clock, host, compare, sleep: ms => this.#sleep(ms) }, checkedAt)
      )
    }
    if (!isFirst || this.#intervalMs === 0) return
    this.#run(() => this.#comparePartitionsForever(partitions))
    this.#run(() => this.#checkFilesForever())
  }

  status(): ScrubStatus {
    const { host, address: node } = this.#components
    const marked: Damage[] = []
    for (const [partition, { state }] of host.replicas) {
      if (!state.isDamaged || !state.isMember) continue
      const message = `the replica of partition ${partition} on ${node} is damaged`
      marked.push({ kind: 'differs', partition, storeId: host.self, node, message, state: 'repairing' })
    }
    return { partitionsChecked: this.#partitionsChecked, bytesRead: this.#bytesRead, ...this.#damage.status(marked) }
  }

  /**
   * Starts a job if it is new, and returns its progress.
   * @throws {StoreError} STORE_OVERLOADED if too many jobs are running
   */
  poll({ id, task, partitions, received }: ScrubJob): ScrubJobStatus {
    const now = this.#components.environment.clock.now()
    for (const [other, { polledAt }] of this.#jobs) if (now - polledAt > JOB_TIMEOUT_MS) this.#jobs.delete(other)
    let job = this.#jobs.get(id)
    if (job === undefined) {
      if ([...this.#jobs.values()].filter(({ isDone }) => !isDone).length >= JOBS_MAX)
        throw new StoreError('STORE_OVERLOADED', `${JOBS_MAX} checks are already running on this node`)
      const started: Job = (job = { results: [], bytes: 0, isDone: false, polledAt: now })
      this.#jobs.set(id, started)
      this.#run(() => this.#runJob(started, task, partitions))
    }
    job.polledAt = now
    return { isDone: job.isDone, results: job.results.slice(received), bytes: job.bytes }
  }

  onMessage(from: StoreId, message: ScrubMessage): void {
    if (message.kind === 'read') this.#damage.forget(partition => partition === message.partition)
    this.#pages.receive(from, message)
  }

  onDamageReported(partition: number): void {
    if (this.#reported.has(partition)) return
    this.#reported.add(partition)
    this.#enqueue(this.#reportPermits, async () => {
      await this.#compare(partition, () => this.#sleep(0)).finally(() => this.#reported.delete(partition))
    })
  }

  onHandover(partition: number, check: HandoverCheck): void {
    const { ballot, stores, next, copies } = check
    const { host } = this.#components
    this.#enqueue(this.#pages.needsRepair(partition) ? this.#repairPermits : this.#handoverPermits, async () => {
      const { leader } = host.replica(partition)!
      if (leader?.ballot !== ballot) return
      const result =
        copies.size > 0
          ? await this.#verifyCopies(partition, leader, check)
          : { findings: await this.#verify(partition, leader, stores, next) }
      host.apply(partition, { kind: 'verified', ballot, ...result })
    })
  }

  /** Compares what was sent with enough followers to make a majority. */
  async #verifyCopies(
    partition: number,
    leader: Leader,
    { stores, next, copies }: HandoverCheck
  ): Promise<{ readonly findings: ComparisonFindings | undefined; readonly copiesDiffer?: boolean }> {
    const { host } = this.#components
    const needed = majorityOf(leader.group.members.length) - 1
    // Members that stay come first, because the next group needs a majority that is known to be intact.
    const witnesses = stores
      .filter(store => store !== host.self && leader.view.live.has(store) && !this.#pages.isSilent(store))
      .sort((a, b) => Number(next.includes(b)) - Number(next.includes(a)))
      .slice(0, needed)
    if (this.#unreadable !== undefined || witnesses.length < needed) return { findings: undefined }
    const check = { partition, leader, copies: [...copies.values()], witnesses }
    const verdict = await checkCopies({ host, pages: this.#pages }, check)
    if (verdict !== 'agree') return { findings: undefined, copiesDiffer: verdict === 'differ' }
    const compared = [host.self, ...witnesses]
    return { findings: { compared, damaged: [], unreadable: [], isDisputed: false, isRepairing: false } }
  }

  #enqueue(permits: Semaphore, work: () => Promise<void>): void {
    this.#run(() =>
      permits.use(async () => {
        // The caller is performing the effects of a replica, which must not get another input meanwhile.
        await this.#sleep(0)
        await work()
      })
    )
  }

  /**
   * Compares the replicas for a handover, at about the rate that transfers may use.
   * @param next the next group, if the members that it drops may be left out
   * @throws {Cancelled}
   */
  async #verify(
    partition: number,
    leader: Leader,
    stores: readonly StoreId[],
    next?: readonly StoreId[]
  ): Promise<ComparisonFindings | undefined> {
    const { host, environment } = this.#components
    if (this.#unreadable !== undefined)
      return { compared: [], damaged: [], unreadable: [host.self], isDisputed: false, isRepairing: false }
    const [{ clock }, { rate }] = [environment, host.schedule]
    let paidAt: number | undefined
    // Each page waits for the one before it, so a small partition is not delayed.
    const pace: PagePace = async (pageBytes, recentBytes) => {
      // Recent writes are free, or inserts could stay ahead of the comparison forever (rule S25).
      const bytes = pageBytes - recentBytes
      if (paidAt !== undefined) await this.#pages.awaitWorkLimit(partition, Infinity)
      await this.#sleep(Math.max(0, (paidAt ?? -Infinity) - clock.now()))
      rate.usedDisk(clock.now(), bytes)
      paidAt = clock.now() + (1000 * this.#verifying * bytes) / rate.bytes.rate
    }
    const responsive = stores.filter(store => !this.#pages.isSilent(store))
    const fewest = next === undefined ? responsive : withoutSpareMembers(responsive, leader, next)
    const isShort = fewest.length < responsive.length
    const comparison = this.#comparison(partition, leader, pace, fewest)
    if (isShort) comparison.stopAtDoubt()
    this.#verifying++
    await this.#complete(partition, comparison).finally(() => this.#verifying--)
    return comparison.findings ?? (isShort ? await this.#verify(partition, leader, stores) : undefined)
  }

  onRebuilt(partition: number): void {
    this.#damage.repaired(`the replica of partition ${partition} was rebuilt from the other replicas`)
  }

  onSegmentSalvaged(message: string): void {
    this.#damage.add(this.#own({ kind: 'segment', message, state: 'repaired' }))
  }

  classifyFailure(error: StoreError): Error {
    const { self, replicas } = this.#components.host
    const configuration = this.#configuration
    const isDamage = error.code === 'STORE_DIRECTORY_DAMAGED' && configuration !== undefined
    return isDamage && isExpendable(self, configuration, replicas.values())
      ? new ReplaceableDamage(error, self, configuration)
      : error
  }

  /** Resolves when the disk is no longer in use. */
  async stop(): Promise<void> {
    this.#stop.abort()
    await Promise.all(this.#tasks)
  }

  #run(work: () => Promise<void>): void {
    if (this.#stop.signal.aborted) return
    const task = work()
      .catch((error: unknown) => {
        if (!(error instanceof Cancelled) && !this.#stop.signal.aborted) this.#onReadError(error)
      })
      .finally(() => this.#tasks.delete(task))
    this.#tasks.add(task)
  }

  /** @throws {Cancelled} if the node stops */
  async #sleep(ms: number): Promise<void> {
    await delay(this.#components.environment.clock, ms, this.#stop.signal)
    if (this.#stop.signal.aborted) throw new Cancelled()
  }

  readonly #backgroundPace: Pace = bytes => this.#sleep(bytes / BACKGROUND_BYTES_PER_MS)

  /** After a partition that outlasts its turn, the next partitions follow without a delay until they are on time. */
  async #comparePartitionsForever(partitions: number): Promise<never> {
    const { clock } = this.#components.environment
    const intervalMs = this.#intervalMs
    let partition = nextPartition(clock.wallNow(), intervalMs, partitions)
    let dueAt = clock.now() + nextScrubAt(clock.wallNow(), intervalMs, partition / partitions) - clock.wallNow()
    for (; ; partition = (partition + 1) % partitions, dueAt += intervalMs / partitions) {
      await this.#sleep(Math.max(0, dueAt - clock.now()))
      await this.#compare(partition, this.#backgroundPace)
    }
  }

  /** Each node has its own turn, so that the nodes do not all read their files at once. */
  async #checkFilesForever(): Promise<never> {
    const { environment, host } = this.#components
    const fraction = checksumOf(Buffer.from(host.self)) / 2 ** 32
    for (;;) {
      const wallMs = environment.clock.wallNow()
      await this.#sleep(nextScrubAt(wallMs, this.#intervalMs, fraction) - wallMs)
      await this.#checkFiles(this.#backgroundPace)
    }
  }

  async #runJob(job: Job, task: ScrubJob['task'], partitions: readonly number[]): Promise<void> {
    const { clock } = this.#components.environment
    const pace: Pace = async bytes => {
      job.bytes += bytes
      if (clock.now() - job.polledAt > JOB_TIMEOUT_MS) throw new Cancelled()
      await this.#sleep(0)
    }
    const left = partitions.values()
    const compareRest = async (): Promise<void> => {
      for (const partition of left) {
        const result = await this.#compare(partition, pace)
        if (result !== undefined) job.results.push(result)
      }
    }
    if (task === 'files') job.results.push(await this.#checkFiles(pace))
    else await Promise.allSettled(Array.from({ length: COMPARISONS_AT_ONCE }, compareRest))
    job.isDone = true
  }

  /** Returns undefined if this node does not lead the partition. @throws {Cancelled} and nothing else */
  async #compare(partition: number, pace: Pace): Promise<ScrubResult | undefined> {
    const { host, address } = this.#components
    const leader = host.replica(partition)?.leader
    if (leader?.serving !== true) return undefined
    if (this.#unreadable !== undefined) return skipped(partition, 'partial', `${address} has damaged files`)
    if (leader.handover.damaged.isRebuilding || leader.handover.mustYield)
      return skipped(partition, 'repairing', 'a replica is being rebuilt')
    return await this.#complete(partition, this.#comparison(partition, leader, pace))
  }

  #comparison(partition: number, leader: Leader, pace: PagePace, stores?: readonly StoreId[]): Comparison {
    const { host } = this.#components
    const addressOf = (store: StoreId): string | undefined =>
      this.#configuration?.members.find(({ storeId }) => storeId === store)?.address
    return new Comparison({ host, pages: this.#pages, addressOf, pace }, partition, leader, stores)
  }

  /** Runs a comparison and records its result. @throws {Cancelled} and nothing else */
  async #complete(partition: number, comparison: Comparison): Promise<ScrubResult> {
    try {
      const result = await comparison.run()
      if (result.outcome === 'retry') return result
      this.#partitionsChecked++
      this.#damage.record(partition, result.damage)
      return result
    } catch (error) {
      return skipped(partition, 'retry', this.#onReadError(error))
    }
  }

  /** @throws {Cancelled} and nothing else */
  async #checkFiles(pace: Pace): Promise<ScrubResult> {
    const counted: Pace = bytes => {
      this.#bytesRead += bytes
      return pace(bytes)
    }
    let found: FileDamage[] = []
    try {
      if (this.#unreadable === undefined) found = await checkFiles(this.#components.engine, this.#rewrite, counted)
    } catch (error) {
      const reason = this.#onReadError(error)
      if (this.#unreadable === undefined) return { outcome: 'retry', reason, damage: [], keys: 0 }
    }
    const fatal = found.find(({ state }) => state === 'unrepairable')
    if (fatal !== undefined) this.#giveUpFiles(fatal.message)
    const damage = [...found.filter(({ state }) => state !== 'unrepairable').map(this.#own), ...this.#fatalDamage()]
    this.#damage.record('files', damage)
    return { outcome: 'checked', damage, keys: 0 }
  }

  readonly #own = ({ kind, message, state }: FileDamage): Damage => {
    const { host, address: node } = this.#components
    return { kind, storeId: host.self, node, message: `on ${node}, ${message}`, state }
  }

  readonly #rewrite = async (segment: number): Promise<boolean> => {
    const { engine, host } = this.#components
    engine.condemn(segment)
    await host.sync(this.#stop.signal)
    for (let polls = 0; polls < REWRITE_POLL.count && engine.hasSegment(segment); polls++)
      await this.#sleep(REWRITE_POLL.ms)
    return !engine.hasSegment(segment)
  }

  /**
   * Handles an error of a read, and returns its description. The node keeps serving, because no client needs the data.
   * @throws {Cancelled} if the error is one, or if the node is stopping
   */
  #onReadError(error: unknown): string {
    if (error instanceof Cancelled || this.#stop.signal.aborted) throw new Cancelled()
    const reason = diskMessage(error as Error)
    if (isCorruption(error) || diskErrorIn(error)?.code === 'EIO') this.#giveUpFiles(reason)
    else this.#components.environment.log.warn({ error }, 'scrubbing could not read the disk, and will try again')
    return `${this.#components.address} cannot read its disk: ${reason}`
  }

  #fatalDamage(): Damage[] {
    const { host } = this.#components
    if (this.#unreadable === undefined) return []
    const state = isExpendable(host.self, this.#configuration!, host.replicas.values()) ? 'repairing' : 'unrepairable'
    return [this.#own({ kind: 'table', message: this.#unreadable, state })]
  }

  /** Stops the node once the cluster can do without it (rule D5). */
  #giveUpFiles(what: string): void {
    if (this.#unreadable !== undefined) return
    const { host, announceDamage, fail } = this.#components
    this.#unreadable = what
    this.#damage.record('files', this.#fatalDamage())
    announceDamage()
    this.#run(async () => {
      const mayStop = (configuration: Configuration): boolean =>
        isNextToStop(host.self, configuration) && isExpendable(host.self, configuration, host.replicas.values())
      do await this.#sleep(REPLACEMENT_POLL_MS)
      while (!mayStop(this.#configuration!))
      fail(new ReplaceableDamage(damaged(what), host.self, this.#configuration!))
    })
  }
}
