/**
 * `db.check()`: has every node verify its files, then has the leaders compare the replicas of every partition, and
 * waits for the repairs that follow.
 *
 * The nodes do the work in jobs, which this file starts and polls. A partition that was not compared completely, or is
 * being repaired, is requested again in the next pass.
 */
import { unawaited } from '../../membership/base/index.ts'
import { type Clock, delay, type Random } from '../../membership/environment/index.ts'
import { fromApplication } from '../base/caller-stack.ts'
import { hasTrait } from '../base/error-traits.ts'
import { StoreError } from '../base/errors.ts'
import { decodeAgreedState } from '../protocol/agreed-state.ts'
import type { Damage, ScrubJob, ScrubJobStatus, ScrubResult } from '../protocol/scrub-messages.ts'
import type { Runner } from './calls/runner.ts'

/** The progress of `db.check()`. */
export interface CheckProgress {
  /** The nodes verify their own files first, and then compare their replicas. */
  readonly phase: 'files' | 'replicas'
  /** The number of nodes or partitions that are finished in this phase. */
  readonly done: number
  /** The number of nodes or partitions in this phase. */
  readonly total: number
  /** The bytes read so far, counting one replica of each partition. */
  readonly bytes: number
  /** The damage found so far. */
  readonly damage: readonly Damage[]
}

/** The options of `db.check()`. */
export interface ClusterCheckOptions {
  /** Called a few times per second. */
  readonly onProgress?: ((progress: CheckProgress) => void) | undefined
  /**
   * How long to wait for a node that does not respond, or for a partition that cannot be compared, in milliseconds. It
   * does not limit the whole check.
   * @default the client's `deadlineMs`
   */
  readonly deadlineMs?: number | undefined
  /** Cancels the check. Repairs that have started continue. */
  readonly signal?: AbortSignal | undefined
}

/** The result of `db.check()`. */
export interface CheckReport {
  /** True if everything was checked, and all damage has been repaired. */
  readonly ok: boolean
  /** The number of partitions in the cluster. */
  readonly partitions: number
  /** The number of keys that were read, including the cluster's own records. */
  readonly keys: number
  /** The bytes that were read, counting one replica of each partition. */
  readonly bytes: number
  /** All damage that was found, whether or not it has been repaired. */
  readonly damage: readonly Damage[]
  /** The nodes and partitions that could not be checked completely. */
  readonly unchecked: readonly { readonly node?: string; readonly partition?: number; readonly reason: string }[]
}

const POLL_MS = Object.freeze({ first: 10, max: 250 })
const PASS_DELAY_MS = 250
/** How long to wait without progress for a damaged node to be replaced. That may include the grace period. */
const REPLACEMENT_MS_MAX = 90_000
/** How long to wait without progress for replicas to be rebuilt. */
const REBUILD_MS_MAX = 600_000

interface CheckComponents {
  readonly runner: Runner
  readonly clock: Clock
  readonly random: Random
}

export class ClusterCheck {
  readonly #components: CheckComponents
  readonly #options: ClusterCheckOptions & { readonly deadlineMs: number }
  /** By store and partition. */
  readonly #damage = new Map<string, Damage>()
  /** The latest result of each partition. */
  readonly #results = new Map<number, ScrubResult>()
  /** The nodes whose files were not verified, with the reason. */
  readonly #unverified = new Map<string, string>()
  #progress: Pick<CheckProgress, 'phase' | 'done' | 'total'> = { phase: 'files', done: 0, total: 0 }
  #bytes = 0
  #hasSilentNodes = false

  constructor(components: CheckComponents, options: ClusterCheckOptions & { readonly deadlineMs: number }) {
    this.#components = components
    this.#options = { ...options, onProgress: options.onProgress && unawaited('onProgress', options.onProgress) }
  }

  async run(): Promise<CheckReport> {
    const view = await this.#components.runner.refresh(this.#options.deadlineMs)
    const { placement, partitions } = decodeAgreedState(view.state)
    if (placement === undefined) throw new StoreError('NOT_READY', 'the cluster has not reached its expected size yet')
    await this.#verifyFiles(Object.values(view.addresses))
    await this.#compareReplicas(partitions)
    const unchecked: CheckReport['unchecked'][number][] = [...this.#unverified].map(([node, reason]) => ({
      node,
      reason
    }))
    const unled = `it has no leader${this.#hasSilentNodes ? ' that responds to this client' : ''}`
    for (let partition = 0; partition < partitions; partition++) {
      const result = this.#results.get(partition)
      if (result?.outcome !== 'checked') unchecked.push({ partition, reason: result?.reason ?? unled })
    }
    const damage = [...this.#damage.values()].map(found =>
      this.#isReplaced(found) && unchecked.length === 0 ? { ...found, state: 'repaired' as const } : found
    )
    const keys = [...this.#results.values()].reduce((sum, result) => sum + result.keys, 0)
    const ok = unchecked.length === 0 && damage.every(({ state }) => state === 'repaired')
    return { ok, partitions, keys, bytes: this.#bytes, damage, unchecked }
  }

  get #addresses(): Readonly<Record<string, string>> {
    return this.#components.runner.router.view!.addresses
  }

  /** True for damaged files whose store has left the cluster. */
  #isReplaced({ kind, storeId }: Damage): boolean {
    return kind === 'table' && !Object.hasOwn(this.#addresses, storeId!)
  }

  async #verifyFiles(nodes: readonly string[]): Promise<void> {
    this.#progress = { phase: 'files', done: 0, total: nodes.length }
    await Promise.all(
      nodes.map(async node => {
        this.#unverified.set(node, 'it restarted during the check')
        const failure = await this.#runJob(node, 'files', [], ({ outcome, reason, damage }) => {
          for (const found of damage) this.#damage.set(`${node} ${found.message}`, found)
          if (outcome === 'checked') this.#unverified.delete(node)
          else this.#unverified.set(node, reason!)
        })
        if (failure !== undefined) this.#unverified.set(node, failure)
        this.#advance()
      })
    )
  }

  async #compareReplicas(partitions: number): Promise<void> {
    const { runner, clock } = this.#components
    const { deadlineMs, signal } = this.#options
    const pending = new Set(Array.from({ length: partitions }, (_, partition) => partition))
    const replacing = [...this.#damage.values()].filter(({ kind, state }) => kind === 'table' && state === 'repairing')
    this.#progress = { phase: 'replicas', done: 0, total: partitions }
    let progressAt = clock.now()
    const onResult = (result: ScrubResult): void => {
      this.#record(result)
      // The groups of a node that is being replaced become complete again.
      const isFinal = result.outcome === 'checked' || (result.outcome === 'partial' && replacing.length === 0)
      if (!isFinal || !pending.delete(result.partition!)) return
      progressAt = clock.now()
      this.#advance()
    }
    for (;;) {
      const wanted = [...pending]
      // A node that fails here leaves its partitions pending.
      await Promise.all(Object.values(this.#addresses).map(node => this.#runJob(node, 'replicas', wanted, onResult)))
      const isRebuilding = [...pending].some(partition => this.#results.get(partition)?.outcome === 'repairing')
      const repairMs = isRebuilding ? REBUILD_MS_MAX : replacing.length > 0 ? REPLACEMENT_MS_MAX : 0
      if (pending.size === 0 || clock.now() - progressAt >= Math.max(deadlineMs, repairMs)) return
      await delay(clock, PASS_DELAY_MS, signal)
      await runner.refresh(deadlineMs)
    }
  }

  #record(result: ScrubResult): void {
    const partition = result.partition!
    this.#results.set(partition, result)
    if (result.outcome === 'checked' || result.outcome === 'partial') {
      for (const [name, found] of this.#damage) {
        if (found.partition !== partition) continue
        if (found.state === 'unrepairable') this.#damage.delete(name)
        else if (result.outcome === 'checked') this.#damage.set(name, { ...found, state: 'repaired' })
      }
    }
    for (const found of result.damage) {
      const name = `${found.storeId} ${partition}`
      const known = this.#damage.get(name)
      // The first description is the most precise.
      this.#damage.set(name, { ...(known ?? found), state: found.state })
    }
  }

  #advance(): void {
    this.#progress = { ...this.#progress, done: this.#progress.done + 1 }
  }

  /** Runs a job on a node to its end. Returns the reason if the node did not finish it. */
  async #runJob(
    address: string,
    task: ScrubJob['task'],
    partitions: readonly number[],
    onResult: (result: ScrubResult) => void
  ): Promise<string | undefined> {
    const { runner, clock, random } = this.#components
    const { deadlineMs, signal, onProgress } = this.#options
    const id = Math.floor(random.next() * 2 ** 48)
    let [received, bytes] = [0, 0]
    for (let pollMs: number = POLL_MS.first; ; pollMs = Math.min(2 * pollMs, POLL_MS.max)) {
      let status: ScrubJobStatus
      try {
        const job = { id, task, partitions, received }
        status = (await runner.ask(address, { kind: 'scrub', job }, { deadlineMs, signal })) as ScrubJobStatus
      } catch (error) {
        if (!(error instanceof StoreError) || !isNodeError(error)) throw error
        this.#hasSilentNodes ||= error.code === 'STORE_DEADLINE_EXCEEDED'
        return error.message
      }
      for (const result of status.results) onResult(result)
      received += status.results.length
      this.#bytes += Math.max(0, status.bytes - bytes)
      bytes = status.bytes
      try {
        onProgress?.({ ...this.#progress, bytes: this.#bytes, damage: [...this.#damage.values()] })
      } catch (error) {
        throw fromApplication(error)
      }
      if (status.isDone) return undefined
      await delay(clock, pollMs, signal)
    }
  }
}

/** True if the error concerns a single node, which may also be too old to scrub. Any other error ends the check. */
const isNodeError = (error: StoreError): boolean => hasTrait(error, 'oneNode') || error.code === 'STORE_NOT_SUPPORTED'
