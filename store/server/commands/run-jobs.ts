/**
 * The jobs that one run of a command adds (rule Q22 of ../../docs/internals/queues.md). Their records are in other
 * partitions, so they become the steps of a transaction that the command's own writes join.
 *
 * Owns nothing.
 */
import { asBuffer } from '../../../membership/base/index.ts'
import { partitionOf } from '../../../ring/index.ts'
import { StoreError } from '../../base/errors.ts'
import { type Operation, operationBytes, type TransactionStep, WIRE_LIMITS } from '../../protocol/client-messages.ts'
import { COMMAND_JOBS_LEVEL, featureRefusal } from '../../protocol/cluster/levels.ts'
import { Enqueuing, type JobTransaction } from '../../protocol/queue/enqueuing.ts'
import { type JobOptions, newJob, queueName, reportDuplicate } from '../../protocol/queue/job-options.ts'
import { type ReportedState, reportedState } from '../../protocol/queue/queue-duplicates.ts'
import { type JobRecord, PATHS, shardOfJob, shardPrefix, SHARDS } from '../../protocol/queue/queue-records.ts'
import { SEAL_PATH, unsealWrites } from '../../protocol/queue/queue-removal.ts'
import { keyText } from '../../protocol/records/key-range.ts'
import type { Inboxes, ShardAddress } from './inboxes.ts'
import { COMMAND_OPTIONS, type CommandRun, type CommandScope } from './run.ts'

interface RunJobsComponents {
  readonly inboxes: Inboxes
  readonly run: Pick<CommandRun, 'addBytes'>
  readonly scope: CommandScope
  readonly level: number
  /** Makes requests to a shard. If they fail, the run ends without a result, and the client retries the command. */
  readonly atShard: <Result>(requests: () => Promise<Result>) => Promise<Result>
}

/** A call of `enqueue`. */
export interface AddedJob {
  readonly id: string
  /** Looks for an existing job with the ID, and writes the job. Undefined for a generated ID, whose job is written already. */
  readonly place?: () => Promise<void>
}

interface ReadRecord {
  readonly key: Buffer
  readonly value: Buffer | undefined
  readonly version: number
}

export const SILENT_SHARD = 'the shard of its job does not respond'

export class RunJobs implements JobTransaction {
  readonly level: number
  readonly #components: RunJobsComponents
  readonly #reads = new Map<string, ReadRecord>()
  readonly #writes = new Map<string, Operation>()
  /** The jobs in the order of their calls, by their IDs in the inboxes. */
  readonly #written: { readonly queue: string; readonly prefix: string; readonly id: string }[] = []
  /** The queues whose names its steps write, with the epoch. */
  readonly #named = new Map<string, number>()
  readonly #queues = new Set<string>()
  #calls = 0
  #bytes = 0
  #lastPlaced: Promise<unknown> = Promise.resolve()

  constructor(components: RunJobsComponents) {
    this.#components = components
    this.level = components.level
  }

  /** @throws {StoreError} as `CommandStore.enqueue` */
  add(target: unknown, value: unknown, options: JobOptions | undefined): AddedJob {
    const refusal = featureRefusal({ level: this.level }, COMMAND_JOBS_LEVEL, 'store.enqueue')
    if (refusal !== undefined) throw new StoreError(refusal.code, refusal.message)
    const queue = queueName(target)
    COMMAND_OPTIONS.enqueue.check(options)
    if (++this.#calls > WIRE_LIMITS.commandJobsMax)
      throw new StoreError('STORE_INVALID_VALUE', `a command adds at most ${WIRE_LIMITS.commandJobsMax} jobs`)
    const job = newJob(value, options, this.level, () => this.#newId(queue))
    this.#queues.add(queue)
    const enqueuing = new Enqueuing(this, queue, job)
    const write = (id: string): void => {
      enqueuing.write(id)
      this.#written.push({ queue, prefix: enqueuing.prefix, id })
    }
    if (job.isUnique) {
      write(job.id)
      return { id: job.id }
    }
    const { onDuplicate } = options!
    const find = async (): Promise<ReportedState | undefined> => {
      const place = await enqueuing.place(onDuplicate !== undefined)
      if ('state' in place) return place.state
      write(place.id)
      return undefined
    }
    const place = async (): Promise<void> => {
      // Each call must see the earlier ones, even if the command did not await them.
      const found = this.#lastPlaced.then(find)
      this.#lastPlaced = found
      const state = await found
      if (state !== undefined) await reportDuplicate(queue, { id: job.id, state }, { onDuplicate })
    }
    return { id: job.id, place }
  }

  /** An ID determines its shard, so a generated one can avoid those that are silent. */
  #newId(queue: string): string {
    const { inboxes } = this.#components
    for (let draws = 1; ; draws++) {
      const id = inboxes.environment.random.id()
      if (draws === SHARDS || !inboxes.isSilent(this.#shardOf(shardPrefix(queue, shardOfJob(id))))) return id
    }
  }

  wallNow(): number {
    return this.#components.inboxes.environment.clock.wallNow()
  }

  async read(prefix: string, keys: readonly Buffer[]): Promise<(Buffer | undefined)[]> {
    const missing = keys.filter(key => !this.#writes.has(keyText(key)) && !this.#reads.has(keyText(key)))
    for (const key of missing) this.#count(key, key.length)
    if (missing.length > 0)
      for (const record of await this.#fetch(prefix, missing)) this.#reads.set(keyText(record.key), record)
    return keys.map(key => {
      const write = this.#writes.get(keyText(key))
      if (write === undefined) return this.#reads.get(keyText(key))!.value
      return write.kind === 'put' ? asBuffer(write.value) : undefined
    })
  }

  async #fetch(prefix: string, keys: readonly Buffer[]): Promise<ReadRecord[]> {
    const shard = this.#shardOf(prefix)
    const { leaders } = this.#components.inboxes
    const { values, versions } = await this.#ask(shard, () => leaders.read(shard.partition, keys))
    return keys.map((key, index) => {
      const value = values[index]
      return { key, value: value == null ? undefined : asBuffer(value), version: versions[index]! }
    })
  }

  #ask<Result>(shard: ShardAddress, requests: () => Promise<Result>): Promise<Result> {
    const { inboxes, atShard } = this.#components
    return atShard(async () => {
      if (inboxes.isSilent(shard)) throw new StoreError('NOT_READY', SILENT_SHARD)
      try {
        return await requests()
      } catch (error) {
        this.stalled()
        throw error
      }
    })
  }

  write(operations: readonly Operation[]): void {
    for (const operation of operations) {
      this.#count(operation.key, operationBytes(operation))
      this.#writes.set(keyText(operation.key), operation)
    }
  }

  /**
   * Has the shard bring the job's record up to date. If that changes it, the commit fails its check, and the command
   * runs again.
   */
  async currentState(prefix: string, id: string, job: JobRecord): Promise<ReportedState | undefined> {
    const key = Buffer.from(prefix + PATHS.job(id))
    if (this.#writes.has(keyText(key))) return reportedState(job)
    const shard = this.#shardOf(prefix)
    await this.#ask(shard, () =>
      this.#components.inboxes.refresh(shard, id, job.state === 'running' ? 'leases' : 'delays')
    )
    const { value } = (await this.#fetch(prefix, [key]))[0]!
    return value && reportedState(JSON.parse(value.toString()) as JobRecord)
  }

  /** Checks a record that the commit writes or checks against the limits. */
  #count({ length }: Uint8Array, bytes: number): void {
    const { scope, run } = this.#components
    const { commandJobBytesMax } = WIRE_LIMITS
    if (length > scope.keyBytesMax) {
      const message = `the queue's name and the job's ID make a key of ${length} bytes, and the limit is ${scope.keyBytesMax}`
      throw new StoreError('STORE_INVALID_KEY', message)
    }
    if ((this.#bytes += bytes) > commandJobBytesMax)
      throw new StoreError('STORE_INVALID_VALUE', `the jobs of a command have at most ${commandJobBytesMax} bytes`)
    run.addBytes(bytes)
  }

  #shardOf(prefix: string): ShardAddress {
    return { prefix, partition: partitionOf(Buffer.from(prefix), this.#components.scope.partitions) }
  }

  /** Called if the command has failed. Its error may still rest on what it has read. Returns false if that is nothing. */
  discardWrites(): boolean {
    this.#writes.clear()
    this.#written.length = 0
    return this.#reads.size > 0
  }

  /** True if a job is for a shard that does not respond. */
  get needsSilentShard(): boolean {
    return this.#written.some(({ prefix }) => this.#components.inboxes.isSilent(this.#shardOf(prefix)))
  }

  /** True if its steps write the name of a queue, which the commands of all tags contend for. */
  get writesNames(): boolean {
    return this.#written.some(({ queue }) => !this.#components.inboxes.isListed(queue))
  }

  /** Called if a shard has not responded in time. Its node may lead other shards too. */
  stalled(): void {
    for (const queue of this.#queues)
      for (let shard = 0; shard < SHARDS; shard++)
        this.#components.inboxes.suspect(this.#shardOf(shardPrefix(queue, shard)))
  }

  /** The checks and writes to commit. A job that has prevented an add must still be there. */
  steps(): TransactionStep[] {
    const { inboxes } = this.#components
    const steps: TransactionStep[] = []
    for (const { key, version } of this.#reads.values()) steps.push({ kind: 'check', key, ifVersion: version })
    for (const operation of this.#writes.values()) steps.push(operation)
    this.#named.clear()
    for (const [prefix, queue] of new Map(this.#written.map(({ prefix, queue }) => [prefix, queue]))) {
      if (inboxes.isListed(queue)) steps.push({ kind: 'check', key: Buffer.from(prefix + SEAL_PATH), ifVersion: 0 })
      else {
        steps.push(...unsealWrites(prefix))
        this.#named.set(queue, inboxes.epoch())
      }
    }
    return steps
  }

  /** Called if the latest `steps` have failed a check. */
  conflicted(): void {
    for (const { queue } of this.#written) this.#components.inboxes.doubt(queue)
  }

  /** Called if they have committed. Resolves when a later `add` can no longer overtake the jobs. */
  async committed(): Promise<void> {
    const { inboxes } = this.#components
    for (const [queue, epoch] of this.#named) inboxes.named(queue, epoch)
    await Promise.all(this.#written.map(({ prefix, id }) => inboxes.list(this.#shardOf(prefix), id)))
  }
}
