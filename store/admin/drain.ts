/**
 * Drains a node: moves all leadership and data off it while it stays a member.
 *
 * A drained node is a member with weight 0. The cluster agrees on the weight like on any other metadata change (rule
 * M13). The placement then assigns the node's replica slots to other nodes, and ordinary handovers move the data while
 * the old groups keep serving. The drain is finished when the node has no replica left, because a replica is deleted
 * only after every member of the next group has all the data (rule S5). The weight lasts until `undrain` or a restart.
 *
 * `Drain` reads the replicas but never changes them.
 */
import { count, whenAborted } from '../../membership/base/index.ts'
import { type Clock, delay } from '../../membership/environment/index.ts'
import type { Membership, ViewChange } from '../../membership/index.ts'
import { membershipChecks } from '../../membership/internal.ts'
import type { StoreId } from '../../membership/model/index.ts'
import type { Placement } from '../../ring/index.ts'
import { StoreError } from '../errors.ts'
import type { AgreedState } from '../protocol/agreed-state.ts'
import type { Replica } from '../replication/replica.ts'
import { LeaveCheck } from './leave-check.ts'
import { DAMAGE_ADVICE } from './scrub-status.ts'

/** The interval at which a drain is checked for completion. */
const POLL_MS = 50

/** The progress of a drain, as reported by `status().drain`. */
export interface DrainStatus {
  /**
   * `none`: the node is not being drained. `draining`: it has weight 0 but still has data or replica slots. `drained`:
   * it has neither.
   */
  readonly state: 'none' | 'draining' | 'drained'
  /** The number of partitions that the node leads. */
  readonly leading: number
  /** The number of replica groups that the node is a member of. */
  readonly members: number
  /** The number of replicas on the node, complete or not. */
  readonly copies: number
  /** Why the drain cannot finish; absent if it can. */
  readonly blocked?: string
}

export interface DrainComponents {
  readonly membership: Membership<AgreedState>
  readonly clock: Clock
  readonly self: StoreId
  readonly replicas: ReadonlyMap<number, Replica>
  /** True once the released replicas have been deleted too. */
  readonly isStorageEmpty: () => boolean
  /** True when the node has stopped. */
  readonly stopped: () => boolean
}

/** The options of `drain()` and `undrain()`. */
export interface DrainOptions {
  /** Stops waiting. The drain itself continues, until `undrain()` is called. */
  readonly signal?: AbortSignal | undefined
}

/**
 * Why the other nodes cannot take over all data; undefined if they can. With fewer of them than replicas, either a
 * group would have to shrink, which it never does (rule R2), or a group member is missing, and the old replicas must
 * stay until it is replaced. Nodes that an operator has announced count as if they had joined.
 */
function drainBlocker(
  { state, configuration: { members } }: Membership<AgreedState>,
  self: StoreId
): string | undefined {
  const { placement, controls } = state
  if (placement === undefined) return undefined
  const announced = Math.max(0, (controls.announcement?.nodes ?? 0) - members.length)
  const others = announced + members.filter(({ storeId, metadata }) => storeId !== self && metadata.weight > 0).length
  if (others >= placement.replicas) return undefined
  return tooFewHolders(others, placement.replicas)
}

export const tooFewHolders = (others: number, replicas: number): string =>
  `only ${count(others, 'other node')} in the cluster can take data, too few for ${count(replicas, 'replica')}; add a node, or start one that is missing`

const waitAborted = (signal: AbortSignal): StoreError =>
  new StoreError('STORE_ABORTED', 'the wait for the drain was aborted; the drain continues', {
    definite: false,
    cause: signal.reason
  })

export class Drain {
  readonly #components: DrainComponents
  /**
   * The last weight that was requested other than by a drain; undefined if it is still the weight in the configuration.
   * It has to be tracked here, because the cluster may not have agreed on the request yet.
   */
  #weight: number | undefined
  /**
   * True if the last request was to drain. A member's metadata changes all come from that member and are agreed in
   * request order, so the last request wins even if requests overlap.
   */
  #draining = false

  constructor(components: DrainComponents) {
    this.#components = components
  }

  get #placement(): Placement | undefined {
    return this.#components.membership.state.placement
  }

  status(): DrainStatus {
    const { self, replicas, membership } = this.#components
    let [leading, members, copies] = [0, 0, 0]
    for (const replica of replicas.values()) {
      if (replica.leader !== undefined) leading++
      if (replica.isMember) members++
      if (replica.data !== undefined || replica.receiver.active) copies++
    }
    const seats = this.#placement?.partitionsOf(self).length ?? 0
    const isDone = leading + members + copies + seats === 0 && this.#components.isStorageEmpty()
    // The placement does not show the weight while a change is announced.
    const isDraining = membership.configuration.members.some(
      ({ storeId, metadata }) => storeId === self && metadata.weight === 0
    )
    const state = isDraining ? (isDone ? 'drained' : 'draining') : 'none'
    const blocked = state === 'draining' ? drainBlocker(membership, self) : undefined
    return { state, leading, members, copies, ...(blocked === undefined ? {} : { blocked }) }
  }

  /**
   * Sets this store's weight to 0. Resolves when the cluster has agreed; the data moves afterwards.
   * @throws {StoreError} STORE_TOO_FEW_STORES, in which case nothing was changed
   */
  async start({ signal }: DrainOptions = {}): Promise<void> {
    const { self, membership } = this.#components
    const blocked = this.#placement?.partitionsOf(self).length === 0 ? undefined : drainBlocker(membership, self)
    if (blocked !== undefined) throw new StoreError('STORE_TOO_FEW_STORES', `this node cannot be drained: ${blocked}`)
    await this.#removeWeight(signal)
  }

  async #removeWeight(signal: AbortSignal | undefined): Promise<void> {
    if (membershipChecks.signal(signal)?.aborted === true)
      throw new StoreError('STORE_ABORTED', 'the drain was aborted before it started', { cause: signal?.reason })
    this.#weight ??= this.#components.membership.self.metadata.weight
    await this.#request(true, signal, waitAborted)
  }

  /**
   * Asks the cluster for weight 0, or for the saved weight.
   * @param signal ends the wait with `errorOf(signal)`, but not the request
   */
  #request(draining: boolean, signal: AbortSignal | undefined, errorOf: (signal: AbortSignal) => Error): Promise<void> {
    const { membership } = this.#components
    this.#draining = draining
    const agreed = membership.update({ weight: draining ? 0 : this.#weight }).catch((error: unknown) => {
      // A process that is not a member has lost all its requests, and rejoins with the last weight that was agreed.
      this.#draining = membership.self.metadata.weight === 0 && this.#weight !== 0
      throw error
    })
    return new Promise((resolve, reject) => {
      const unlisten = signal && whenAborted(signal, () => reject(errorOf(signal)))
      agreed.then(resolve, reject).finally(unlisten)
    })
  }

  /**
   * Resolves when this store has no data left.
   * @throws {StoreError} the errors of `StoreNode.drain`
   */
  async waitUntilDrained({ signal }: DrainOptions = {}): Promise<void> {
    await this.#until(({ state, blocked }) => {
      if (blocked !== undefined)
        throw new StoreError('STORE_TOO_FEW_STORES', `the drain cannot finish: ${blocked}`, { definite: false })
      this.#checkDamage()
      return state === 'drained'
    }, signal)
  }

  /** @throws {StoreError} STORE_CHANGE_REFUSED if damage keeps every partition that this store leads from moving */
  #checkDamage(): void {
    const { replicas, clock } = this.#components
    const led = [...replicas.values()].filter(({ isLeading }) => isLeading)
    if (led.length === 0 || !led.every(({ leader }) => leader!.handover.waitsFor(clock.now())?.state === 'damaged'))
      return
    const message = `the drain cannot finish, because damage keeps ${count(led.length, 'partition')} from moving: ${DAMAGE_ADVICE.unrepairable}`
    throw new StoreError('STORE_CHANGE_REFUSED', message, { definite: false })
  }

  /**
   * Drains the node before it leaves. If too few other nodes can take its replicas, moves only the leadership, and
   * waits until each of its groups has a majority without it.
   * @throws {StoreError} STORE_TOO_FEW_STORES if partitions would become unavailable without this node
   */
  async beforeLeaving(options: DrainOptions): Promise<void> {
    const { self, membership, replicas } = this.#components
    const placement = this.#placement
    if (placement === undefined || membership.configuration.members.length === 1) return
    if (drainBlocker(membership, self) === undefined) {
      await this.start(options)
      await this.waitUntilDrained(options)
      return
    }
    const check = new LeaveCheck(self, replicas)
    check.checkPlacement(placement, { definite: true })
    // A node that leaves with its replicas relies on the others staying. It cannot check that for the end of an
    // announcement, when all waiting nodes would leave together.
    if (this.#isAnnounced) {
      throw new StoreError(
        'STORE_TOO_FEW_STORES',
        'too few nodes would remain after the announced change: announce more nodes, or end the announcement'
      )
    }
    const changeView = ({ configuration }: ViewChange<AgreedState>): void => check.changeView(configuration)
    check.changeView(membership.configuration)
    membership.on('view-change', changeView)
    try {
      await this.#removeWeight(options.signal)
      const step = await this.#until(status => this.#nextStep(status, check), options.signal)
      if (step === 'drain') await this.waitUntilDrained(options)
    } finally {
      membership.off('view-change', changeView)
    }
  }

  get #isAnnounced(): boolean {
    return this.#components.membership.state.controls.announcement !== undefined
  }

  /** What a leaving node that could not be drained does next; false while it has to wait. */
  #nextStep({ blocked, leading }: DrainStatus, check: LeaveCheck): 'drain' | 'leave' | false {
    const { clock, membership } = this.#components
    // Nodes may have joined or been announced meanwhile.
    if (this.#isAnnounced || (blocked === undefined && !membership.state.controls.isRebalancePaused)) return 'drain'
    return check.isDispensable(clock.now(), this.#placement!) && leading === 0 ? 'leave' : false
  }

  /** Polls the status until `check` throws, or returns something other than false. */
  async #until<T>(check: (status: DrainStatus) => T | false, signal: AbortSignal | undefined): Promise<T> {
    const { clock, stopped } = this.#components
    for (;;) {
      if (signal?.aborted === true) throw waitAborted(signal)
      if (stopped()) throw new StoreError('STORE_CLOSED', 'the node stopped before it was drained', { definite: false })
      const status = this.status()
      if (status.state === 'none') throw new StoreError('STORE_ABORTED', 'the drain was cancelled', { definite: false })
      const result = check(status)
      if (result !== false) return result
      await delay(clock, POLL_MS)
    }
  }

  /**
   * Records a newly requested weight. During a drain, `cancel` will apply it.
   * @returns false if there is no drain, so that the caller has to apply the weight now
   */
  deferWeight(weight: number): boolean {
    this.#weight = weight
    return this.#draining
  }

  /** Restores the store's weight. Resolves when the cluster has agreed. */
  async cancel({ signal }: DrainOptions = {}): Promise<void> {
    if (this.#weight === undefined) return
    membershipChecks.signal(signal)?.throwIfAborted()
    await this.#request(false, signal, ({ reason }) => reason as Error)
  }
}
