/**
 * The ownership of a service with data: an instance serves the partitions whose home is its store, while it has a claim
 * and a lease (rules T10 and T11 in store/docs/internals/homes.md).
 *
 * The ownership driver announces the instance and renews its lease, as for any service, but assigns it nothing. The
 * keeper (keeper.ts) follows the table of homes. Partitions leave through departures.ts, and arrive and are dropped
 * through local-data.ts. Every event ends in `#advance`, which lets each of them act on the current table.
 *
 * Owns these components, and the timer that wakes them.
 */
import {
  type Address,
  inMicrotask,
  IoTimer,
  LogThrottle,
  type Remote,
  unlessAborted
} from '../../../membership/environment/index.ts'
import type { Membership } from '../../../membership/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import type { StoreError } from '../../base/errors.ts'
import type { AnyClient } from '../../client/client.ts'
import type { AgreedState } from '../../protocol/agreed-state.ts'
import { homeOf } from '../../protocol/cluster-change.ts'
import type { MoveMessage } from '../../protocol/move-messages.ts'
import type { OwnershipMessage } from '../../protocol/ownership-messages.ts'
import type { ServiceDataStatus } from '../../protocol/service-status.ts'
import { instancesOf } from '../assignment.ts'
import type { ResolvedServiceOptions } from '../options.ts'
import type { Ownership } from '../ownership.ts'
import { describeInterruption, OwnershipDriver, type OwnershipDriverComponents } from '../ownership-driver.ts'
import { tokenOf } from '../ownership-protocol.ts'
import type { HomesContext } from './context.ts'
import { Departures } from './departures.ts'
import { type GivenUpHome, giveUpHome } from './give-up.ts'
import { Keeper } from './keeper.ts'
import { LocalData, type RunningCode } from './local-data.ts'
import type { Nodes } from './plan.ts'
import { absenceOf, tableStatus } from './report.ts'
import { type History, type HomeTable, isClaimed, partitionsAt, rebuilt, recordOf } from './table.ts'
import { TableStore } from './table-store.ts'
import { userSignal } from './user-code.ts'

/** What a service with data needs from its node. */
export interface DataNode {
  readonly membership: Membership<AgreedState>
  readonly client: AnyClient
  readonly running: RunningCode
  /** Counts bytes against the node's rate limit, and returns how long to wait before sending them. */
  readonly reserveBytes: (bytes: number) => number
}

/** `stopped` if the lease or the claim was lost, and `releasing` if the partition is given up in order. */
type Activity = 'serving' | 'releasing' | 'stopped'

/** The streams of moves, which are numbered like their moves, must not delay calls. */
const STREAM_FIRST = 2 ** 30
const STREAMS = 2 ** 20

export class HomeOwnership implements Ownership {
  readonly #components: OwnershipDriverComponents
  readonly #node: DataNode
  readonly #options: ResolvedServiceOptions<unknown>
  readonly #driver: OwnershipDriver
  readonly #store: TableStore
  readonly #keeper: Keeper
  readonly #departures: Departures
  readonly #local: LocalData
  readonly #timer: IoTimer
  #phase: 'open' | 'closing' | 'ended' = 'open'
  #nodes: Nodes = { epoch: 0, weights: new Map(), instances: new Map() }
  /** The partitions whose home is this store, according to the latest table. */
  #partitions: readonly number[] = []
  /** The partitions whose user code is running. */
  readonly #active = new Map<number, Activity>()
  readonly #tokens = new Map<number, number>()
  /** Whether the latest `#advance` found a lease. */
  #hadLease = false
  /** Checks of the conditions that `#until` is waiting for. */
  readonly #waits = new Set<() => void>()

  constructor(components: OwnershipDriverComponents, node: DataNode, options: ResolvedServiceOptions<unknown>) {
    const { port } = components
    const { clock, random } = port
    const { name, partitions, leaseMs } = options
    this.#components = components
    this.#node = node
    this.#options = options
    this.#timer = new IoTimer(clock, () => this.#advance())
    this.#driver = new OwnershipDriver({ ...components, states: undefined, stepped: () => this.#stepped() }, options)
    const lines = new LogThrottle(port)
    const seen = (table: HomeTable, askedAtMs: number): void => {
      this.#partitions = partitionsAt(table, this.self)
      this.#keeper.seen(clock.now(), table, askedAtMs)
      this.#advance()
    }
    const failed = (error: unknown): void =>
      lines.write('warn', { error }, `the service '${name}' cannot read or write the record of its homes; retrying`)
    const history = (): History => this.#history
    this.#store = new TableStore({ client: node.client, clock, random, history, seen, failed }, name, partitions)
    const context = this.#createContext()
    this.#keeper = new Keeper({ clock, store: this.#store, spawn: context.spawn, wakeAt: context.wakeAt }, leaseMs)
    this.#local = new LocalData(context, node.running)
    this.#departures = new Departures(context, {
      reserveBytes: node.reserveBytes,
      released: (partition, signal) =>
        unlessAborted(
          this.#until(() => !this.#active.has(partition)),
          { signal }
        )
    })
  }

  #createContext(): HomesContext {
    const { port } = this.#components
    const { name, data, deadlineMs, inContext } = this.#options
    const streamOf = (move: number): number => STREAM_FIRST + (move % STREAMS)
    const logError = (error: unknown, message: string): void => port.log.error({ service: name, error }, message)
    return {
      port,
      name,
      self: this.self,
      data: data!,
      deadlineMs,
      claimed: () => {
        const table = this.#phase === 'open' ? this.#claimedTable : undefined
        const isPaused = this.#node.membership.state.controls.isRebalancePaused === true
        return table && { table, nodes: this.#nodes, isPaused }
      },
      update: change => this.#store.update(change),
      refresh: () => {
        this.#keeper.refresh()
        this.#wakeAt(-Infinity)
      },
      wakeAt: atMs => this.#wakeAt(atMs),
      spawn: task =>
        inMicrotask(() => {
          void task()
            .catch((error: unknown) => {
              if (this.#phase !== 'ended') logError(error, 'a task of a service has failed')
            })
            .then(() => this.#advance())
        }),
      send: (to, message) => {
        if (this.#phase === 'ended') return
        port.connect(to)
        port.send(to, { service: name, kind: 'move', message }, streamOf(message.move))
      },
      isBusy: (to, move) => port.isBusy(to, streamOf(move)),
      newSignal: () => userSignal(inContext, error => logError(error, 'a listener of the signal of a move failed'))
    }
  }

  get #history(): History {
    const { configuration, state } = this.#node.membership
    return { clusterId: configuration.clusterId, base: state.controls.restore?.base ?? 0 }
  }

  /** The latest table, if it has this instance's claim and no restore has replaced it. */
  get #claimedTable(): HomeTable | undefined {
    const table = this.#store.latest
    const isValid = table !== undefined && table.history.base >= this.#history.base && this.#phase !== 'ended'
    return isValid && isClaimed(table, { storeId: this.self, instance: this.#driver.instanceId }) ? table : undefined
  }

  // Ownership

  get self(): StoreId {
    return this.#driver.self
  }

  owns(partition: number): boolean {
    return (this.#active.get(partition) ?? 'stopped') !== 'stopped' && this.#driver.leaseLeftMs > 0
  }

  expects(partition: number): boolean {
    return this.#phase === 'open' && this.ownerOf(partition) === this.self
  }

  get involved(): ReadonlySet<number> {
    return new Set(this.#partitions.filter(partition => this.expects(partition)))
  }

  /** A drain must not end while this store has data, so `dataStatus` reports an obstacle instead. */
  readonly isLastResort = false

  ownerOf(partition: number): StoreId | undefined {
    const table = this.#store.latest
    const record = table && recordOf(table, table.homes[partition])
    return record?.state === 'active' ? record.storeId : undefined
  }

  addressOf(storeId: StoreId): Address | undefined {
    return this.#driver.addressOf(storeId)
  }

  /** @param isFinal if true, a table from before the latest view change will do */
  absenceOf(partition: number, isFinal: boolean): StoreError | undefined {
    const table = this.#store.latest
    if (table === undefined || !(isFinal || this.#keeper.isCurrent)) return undefined
    return absenceOf(table, this.#nodes, this.#options.name, partition)
  }

  released(partition: number): void {
    this.#active.delete(partition)
    this.#wakeAt(-Infinity)
  }

  receive(message: OwnershipMessage, remote: Remote): void {
    this.#driver.receive(message, remote)
  }

  receiveMove(message: MoveMessage, { address }: Remote): void {
    if (address === undefined || this.#phase === 'ended') return
    if (message.kind === 'progress') this.#departures.receive(message)
    else if (message.kind !== 'ended') this.#local.receive(address, message)
    else {
      this.#keeper.refresh()
      this.#advance()
    }
  }

  /** Returns the user's functions as activations call them. A service with data hands over no state. */
  adapt<Held>(user: ResolvedServiceOptions<Held>): ResolvedServiceOptions<Held> {
    return {
      ...user,
      acquire: (partition, context) =>
        this.#acquire(partition, context.signal, isLost => user.acquire(partition, { ...context, isLost })),
      release: async (partition, context) => void (await user.release?.(partition, context))
    }
  }

  /**
   * Rule T15: `acquire` is told of a lost partition until it has succeeded, and never after a call has run. If it returns
   * with its signal aborted, it may have stopped halfway.
   */
  async #acquire<Held>(
    partition: number,
    signal: AbortSignal,
    acquire: (isLost: boolean) => Held | Promise<Held>
  ): Promise<Held> {
    const isLost = this.#store.latest!.lost.includes(partition)
    const claim = { storeId: this.self, instance: this.#driver.instanceId }
    const held = await acquire(isLost)
    const record = (table: HomeTable): HomeTable =>
      !signal.aborted && isClaimed(table, claim) ? rebuilt(table, partition) : table
    // It fails only once the service has stopped, and `release` is still due then.
    if (isLost) await this.#store.update(record).catch(() => {})
    if (this.#store.latest!.lost.includes(partition)) this.#stop(partition)
    return held
  }

  async giveUp(store: string): Promise<GivenUpHome> {
    const result = await giveUpHome(this.#node.client, this.#options.name, store)
    await this.#store.update(table => table)
    return result
  }

  get dataStatus(): ServiceDataStatus {
    const table = this.#store.latest
    const { error = this.#local.error, ...moves } = this.#departures.status
    return {
      ...(table === undefined
        ? { revision: 0, homes: 0, away: [], returned: [], dropping: 0 }
        : tableStatus(table, this.#nodes, this.self)),
      isPlanDue: this.#keeper.isPlanDue,
      ...moves,
      ...(error !== undefined && { error })
    }
  }

  // Starting and stopping

  async start(deadlineMs: number): Promise<void> {
    const { membership, tag } = this.#components
    if (instancesOf(membership.configuration, tag).length === 0) await this.#store.check(deadlineMs)
    await this.#driver.start(deadlineMs)
  }

  async close(leases?: number): Promise<void> {
    if (this.#phase !== 'open') return
    this.#phase = 'closing'
    this.#keeper.changeView(this.#components.port.clock.now(), undefined)
    await this.#until(() => this.#active.size === 0)
    // The caller is about to close its storage, so an aborted import or drop gets a moment to return.
    const deadline = { clock: this.#components.port.clock, ms: this.#options.leaseMs, onTimeout: (): void => {} }
    await Promise.all([unlessAborted(this.#local.settled(), { deadline }), this.#driver.close(leases)])
  }

  end(): void {
    this.#phase = 'ended'
    this.#driver.end()
    this.#store.close()
    this.#keeper.changeView(this.#components.port.clock.now(), undefined)
    this.#advance()
    this.#timer.cancel()
  }

  // Advancing

  /** Called after each step of the driver, of which a granter has hundreds per second. */
  #stepped(): void {
    const { assignment, instanceId, leaseLeftMs } = this.#driver
    const isNewView = assignment !== undefined && assignment.epoch !== this.#nodes.epoch
    if (isNewView) {
      const { configuration, state } = this.#node.membership
      const held = state.controls.announcement === undefined ? undefined : homeOf(state)
      const open = [...assignment.instances.values()].filter(({ isClosing }) => !isClosing)
      const nodes: Nodes = (this.#nodes = {
        epoch: assignment.epoch,
        weights: new Map(
          configuration.members.map(({ storeId, metadata }) => [storeId, held?.weightOf(storeId) ?? metadata.weight])
        ),
        instances: new Map(open.map(instance => [instance.storeId, instance]))
      })
      const own = this.#phase === 'open' ? open.find(({ id }) => id === instanceId) : undefined
      const claim = own && {
        storeId: own.storeId,
        address: own.address,
        instance: own.id,
        epoch: nodes.epoch,
        leaseMs: own.leaseMs
      }
      this.#keeper.changeView(this.#components.port.clock.now(), claim && { nodes, claim })
    }
    if (isNewView || leaseLeftMs > 0 !== this.#hadLease) this.#advance()
  }

  #wakeAt(atMs: number): void {
    if (this.#phase !== 'ended') this.#timer.fireBy(Math.max(atMs, this.#components.port.clock.now()))
  }

  #advance(): void {
    const now = this.#components.port.clock.now()
    this.#keeper.advance(now)
    this.#departures.advance(now, this.#partitions)
    this.#local.advance(now)
    this.#serve()
    this.#components.ownershipChanged()
    for (const check of this.#waits) check()
  }

  #serve(): void {
    const { runUserCode, port } = this.#components
    const hadLease = this.#hadLease
    this.#hadLease = this.#driver.leaseLeftMs > 0
    if (hadLease && !this.#hadLease && this.#phase === 'open' && this.#active.size > 0)
      port.log.warn({ partitions: [...this.#active.keys()] }, describeInterruption(this.#options.name))
    const table = this.#hadLease ? this.#claimedTable : undefined
    const isWanted = (partition: number): boolean => this.#phase === 'open' && this.#departures.switching !== partition
    for (const [partition, activity] of this.#active) {
      if (table?.homes[partition] !== this.self) this.#stop(partition)
      else if (activity === 'serving' && !isWanted(partition)) {
        this.#active.set(partition, 'releasing')
        runUserCode({ kind: 'release', partition, to: this.#phase === 'open' ? table.targets[partition] : undefined })
      }
    }
    if (table === undefined) return
    const { leftovers } = recordOf(table, this.self)!
    for (const partition of this.#partitions) {
      // A lost partition can be placed where an old copy has yet to be dropped.
      if (this.#active.has(partition) || !isWanted(partition) || leftovers.includes(partition)) continue
      const token = Math.max((this.#tokens.get(partition) ?? 0) + 1, tokenOf(table.revision))
      this.#tokens.set(partition, token)
      this.#active.set(partition, 'serving')
      runUserCode({ kind: 'acquire', partition, token, from: undefined, state: undefined })
    }
  }

  #stop(partition: number): void {
    if ((this.#active.get(partition) ?? 'stopped') === 'stopped') return
    this.#active.set(partition, 'stopped')
    this.#components.runUserCode({ kind: 'stop', partition })
  }

  /** Resolves when `holds` returns true, or when the service has stopped. */
  #until(holds: () => boolean): Promise<void> {
    return new Promise(resolve => {
      const check = (): void => {
        if (this.#phase !== 'ended' && !holds()) return
        this.#waits.delete(check)
        resolve()
      }
      this.#waits.add(check)
      this.#advance()
    })
  }
}
