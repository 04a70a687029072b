/**
 * Reads and changes the agreed state of a restore (../protocol/cluster/restore-state.ts) through any member of the
 * cluster.
 */
import { RECORDS } from '../client/calls/call.ts'
import type { ClientInternals } from '../client/internals.ts'
import { newestView, viewSince } from '../client/recent-views.ts'
import { readState } from '../client/routing/router.ts'
import { hasTrait } from '../base/error-traits.ts'
import type { AgreedState } from '../protocol/agreed-state.ts'
import type { ClusterChange, Controls } from '../protocol/cluster/cluster-change.ts'
import type { RestoreChange, RestoreState } from '../protocol/cluster/restore-state.ts'
import { inParallel, repeatIfExpired, type BackupWorkOptions } from './work.ts'

/** How long to wait for one member before the change is sent to the next. Changes are idempotent. */
const MEMBER_TIMEOUT_MS = 3000
/** The number of partitions that are flushed at once. */
const FLUSH_WORKERS = 256
/** Differs from the digest of every catalog. */
const UNKNOWN_DIGEST = 'restored'

export class RestoreControl {
  readonly #client: ClientInternals
  readonly #options: BackupWorkOptions
  /** Selects the member that gets the next change. */
  #member = 0

  constructor(client: ClientInternals, options: BackupWorkOptions) {
    this.#client = client
    this.#options = options
  }

  /** @throws {StoreError} the errors of `newestView` */
  async state(): Promise<AgreedState> {
    return readState(await newestView(this.#client, this.#options))
  }

  /**
   * Has the cluster agree on a change, and returns the state of the restore after it.
   * @throws {StoreError} STORE_CHANGE_REFUSED; STORE_DEADLINE_EXCEEDED; STORE_ABORTED; STORE_CLOSED
   */
  async change(configure: RestoreChange): Promise<RestoreState> {
    return (await this.#configure(configure)).restore!
  }

  /** @throws as `change` */
  async revoke(name: string): Promise<void> {
    await this.#configure({ kind: 'revoke', name })
  }

  /**
   * Makes every node read the catalog of declared indexes once the restore has ended, even if this process ends first.
   * @throws as `change`
   */
  async announceCatalog(): Promise<void> {
    await this.#configure({ kind: 'catalog', digest: UNKNOWN_DIGEST })
  }

  async #configure(change: ClusterChange): Promise<Controls> {
    const epoch = await this.#send(change, this.#client.clock.now() + this.#options.deadlineMs)
    return readState(await viewSince(this.#client, epoch, this.#options)).controls
  }

  /**
   * Commits an empty write of the restore in every partition. Each leader then knows of the restore, and has committed
   * all writes that it accepted before.
   * @returns the highest log index
   */
  async flush(epoch: number): Promise<number> {
    const { runner } = this.#client
    const { deadlineMs, signal } = this.#options
    const payload = { kind: 'write', operations: [], restore: epoch } as const
    const partitions = Array.from({ length: runner.router.partitions }, (_, partition) => partition)
    let highest = 0
    await inParallel(partitions, FLUSH_WORKERS, signal, async (partition, signal) => {
      const options = { deadlineMs, signal, ...RECORDS }
      const response = await repeatIfExpired(() => runner.perform(payload, partition, 0, options))
      highest = Math.max(highest, response.seq)
    })
    return highest
  }

  /** Returns an epoch in which the change is in effect. */
  async #send(change: ClusterChange, deadline: number): Promise<number> {
    const { runner, clock } = this.#client
    const { deadlineMs, signal } = this.#options
    for (; ; this.#member++) {
      const { members, seeds } = runner.router
      // Behind a tunnel, only a seed responds.
      const nodes = [...new Set([members[0]!, ...seeds, ...members])]
      const address = nodes[this.#member % nodes.length]!
      const options = { deadlineMs: Math.min(deadlineMs, MEMBER_TIMEOUT_MS), signal }
      try {
        const status = await runner.ask(address, { kind: 'configure', change }, options)
        return (status as { readonly epoch: number }).epoch
      } catch (error) {
        if (!hasTrait(error, 'oneNode') || clock.now() > deadline) throw error
      }
      await runner.refresh(deadlineMs)
    }
  }
}
