/**
 * A node's side of the queues to which its commands add jobs. It does for them what a client does for its transactions
 * (../../client/queue/producer.ts): it sees to it that a queue is listed, and has the shards take the jobs from their
 * inboxes (rules Q6 and Q12 of ../../docs/internals/queues.md).
 *
 * Each shard has at most one command in flight, and the jobs that commit meanwhile share the next one.
 *
 * A command that waits for a shard holds up the others of its tag. So after such a wait has failed, the shards of the
 * queue count as *silent* until they respond to a read. Commands do not wait for a silent shard.
 *
 * Owns the jobs that wait for their shards.
 */
import { delay, type Environment } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'
import { PATHS, QUEUE_COMMAND, QUEUE_LIMITS, type QueueInput } from '../../protocol/queue/queue-records.ts'
import { type RemovalInput, SEAL_PATH } from '../../protocol/queue/queue-removal.ts'
import type { LeaderLink } from '../peers/leader-link.ts'

export interface ShardAddress {
  readonly prefix: string
  readonly partition: number
}

interface CommittedJob {
  readonly id: string
  readonly resolve: () => void
}

/** The most queues and shards about which the node remembers anything. */
const KNOWN_MAX = 10_000
/** Listing is tried this often, which outlasts a failover. */
const LISTING = Object.freeze({ tries: 8, pauseMs: 250 })
/** How long the records of a shard count as up to date. */
const REFRESH_MS = 1000

export class Inboxes {
  readonly leaders: Pick<LeaderLink, 'read' | 'run'>
  readonly environment: Pick<Environment, 'clock' | 'random' | 'log'>
  readonly epoch: () => number
  /**
   * By queue, the epoch in which its name was last written. It is then listed, unless its shards have been sealed since.
   * A restore replaces the names of queues, and begins a new epoch.
   */
  readonly #listed = new Map<string, number>()
  /** By partition, true while a read is in flight. */
  readonly #silent = new Map<number, boolean>()
  /** By prefix and kind, when a shard was last refreshed. */
  readonly #refreshedAt = new Map<string, number>()
  /** By prefix. Invariant: a shard is here exactly while `#drain` runs for it. */
  readonly #committed = new Map<string, CommittedJob[]>()

  readonly #stopping = new AbortController()

  constructor(environment: Inboxes['environment'], leaders: Inboxes['leaders'], epoch: () => number) {
    this.environment = environment
    this.leaders = leaders
    this.epoch = epoch
  }

  /** True if a transaction that adds jobs to the queue need only check that their shards have no seal. */
  isListed(queue: string): boolean {
    return this.#listed.get(queue) === this.epoch()
  }

  /** Called when a transaction has written the name of a queue. @param epoch when it began */
  named(queue: string, epoch: number): void {
    if (this.#listed.size >= KNOWN_MAX) this.#listed.clear()
    this.#listed.set(queue, epoch)
  }

  /** Called when a transaction has failed a check, which may be that of a seal. */
  doubt(queue: string): void {
    this.#listed.delete(queue)
  }

  suspect({ prefix, partition }: ShardAddress): void {
    if (this.#silent.get(partition) === true) return
    this.#silent.set(partition, true)
    const probe = async (): Promise<void> => {
      // The caller may be handling an input of a replica.
      await Promise.resolve()
      if (await this.#succeeds(partition, this.leaders.read(partition, [Buffer.from(prefix + SEAL_PATH)])))
        this.#silent.delete(partition)
      else this.#silent.set(partition, false)
    }
    void probe()
  }

  /** Also asks a silent shard again. */
  isSilent(shard: ShardAddress): boolean {
    if (!this.#silent.has(shard.partition)) return false
    this.suspect(shard)
    return true
  }

  async #succeeds(partition: number, request: Promise<unknown>): Promise<boolean> {
    try {
      await request
      return true
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      this.environment.log.debug({ error, partition }, 'the shard of a queue has not served this node')
      return false
    }
  }

  /**
   * Has a shard end its expired leases, or promote its due jobs, unless it has just done so.
   * @throws {StoreError} as `LeaderLink.run`
   */
  async refresh(shard: ShardAddress, id: string, what: 'leases' | 'delays'): Promise<void> {
    const now = this.environment.clock.now()
    const name = shard.prefix + what
    if (now - (this.#refreshedAt.get(name) ?? -Infinity) < REFRESH_MS) return
    await this.#run(shard, [PATHS.job(id)], what === 'leases' ? { removal: { kind: 'expire' } } : { inbox: [id] })
    if (this.#refreshedAt.size >= KNOWN_MAX) this.#refreshedAt.clear()
    this.#refreshedAt.set(name, now)
  }

  /** Resolves when a committed job is in its shard's lists, or is left for a worker to find. */
  list(shard: ShardAddress, id: string): Promise<void> {
    return new Promise(resolve => {
      const jobs = this.#committed.get(shard.prefix)
      if (jobs === undefined) void this.#drain(shard, [{ id, resolve }])
      else jobs.push({ id, resolve })
    })
  }

  stop(): void {
    this.#stopping.abort()
  }

  async #listNow(shard: ShardAddress, inbox: readonly string[]): Promise<boolean> {
    const { signal } = this.#stopping
    for (let tries = 0; tries < LISTING.tries && !signal.aborted; tries++) {
      if (await this.#succeeds(shard.partition, this.#run(shard, inbox.map(PATHS.inbox), { inbox }))) return true
      await delay(this.environment.clock, LISTING.pauseMs, signal)
    }
    return false
  }

  async #drain(shard: ShardAddress, jobs: CommittedJob[]): Promise<void> {
    this.#committed.set(shard.prefix, jobs)
    do {
      // The caller may be handling an input of a replica, and may have more jobs.
      await Promise.resolve()
      const batch = jobs.splice(0, QUEUE_LIMITS.batchMax)
      const inbox = batch.map(({ id }) => id)
      // After a failure, the others would each meet it in turn.
      if (!(await this.#listNow(shard, inbox))) for (const job of jobs.splice(0)) batch.push(job)
      for (const { resolve } of batch) resolve()
    } while (jobs.length > 0)
    this.#committed.delete(shard.prefix)
  }

  /**
   * Runs a shard's command once no transaction locks these records. It would otherwise run twice.
   * @throws {StoreError} as `LeaderLink.run`
   */
  async #run(
    { prefix, partition }: ShardAddress,
    paths: readonly string[],
    input: QueueInput | RemovalInput
  ): Promise<void> {
    const keys = paths.map(path => Buffer.from(prefix + path))
    const { seq } = await this.leaders.read(partition, keys)
    await this.leaders.run(partition, seq, { command: QUEUE_COMMAND, tag: Buffer.from(prefix), input })
  }
}
