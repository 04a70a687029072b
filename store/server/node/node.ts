/**
 * `StoreNode`: the public interface and the lifecycle of a node.
 *
 * `start()` opens the data directory (data-directory.ts), starts the transport and the failure detector, creates a
 * `RunningNode` (running-node.ts) and joins the cluster. Membership decides which nodes are in the cluster, the agreed
 * state assigns partitions to them, and the node runs one replica for each of its partitions.
 *
 * Owns the transport, the detector and the directory, from `start()` to `close()`.
 */
import type { EventEmitter } from 'node:events'
import { type Optional, parseRefusal, wire } from '../../../membership/base/index.ts'
import { emitGuarded, ContextEmitter, withGuardedLog } from '../../../membership/environment/index.ts'
import { type Environment, type Membership, MembershipError, type ViewChange } from '../../../membership/index.ts'
import type { Metadata, StoreId } from '../../../membership/model/index.ts'
import { accessOf } from '../access/gate.ts'
import { accessStatus } from '../access/status.ts'
import { logChange, THIS_PROCESS } from '../admin/admin-log.ts'
import { CloseCheck } from '../admin/close-check.ts'
import { checkChange } from '../admin/configure.ts'
import type { DrainOptions } from '../admin/drain.ts'
import type { LeaveOrCloseResult } from '../admin/leave-on-stop.ts'
import { type NodeStatus, RECENT_ONLY } from '../../health/status.ts'
import { upgradeCluster, type UpgradeOptions, type UpgradePlan } from '../../health/upgrade.ts'
import type { Survey } from '../../health/survey.ts'
import { callSignal, optionChecks, refuseUnknownNames } from '../../base/validation.ts'
import { publicCall } from '../../base/caller-stack.ts'
import { withBuiltIn } from '../commands/built-in/built-in.ts'
import { checkCommands } from '../commands/command.ts'
import { StoreError } from '../../base/errors.ts'
import { checkIndexes } from '../indexes/definition.ts'
import type { PartitionHost } from '../partitions/host.ts'
import { rolledBackErrorOf } from '../peers/write-marks.ts'
import { type AgreedState, createAgreedStateFold, placementIdOf } from '../../protocol/agreed-state.ts'
import type { ClusterChange } from '../../protocol/cluster/cluster-change.ts'
import { ForceOrder } from '../../protocol/cluster/force-order.ts'
import { LEVELS } from '../../protocol/cluster/levels.ts'
import { settingsProblem } from '../../protocol/cluster/stated-settings.ts'
import { membershipStorageError } from '../storage/directory/open.ts'
import { type DataDirectory, openDataDirectory, recordDamage } from './setup/data-directory.ts'
import type { QueueCount } from '../../protocol/queue/queue-count.ts'
import type { SlowRequest } from '../../protocol/slow-requests.ts'
import { startable } from './setup/detector.ts'
import type { NodeEvents } from './events.ts'
import { raiseLevel } from './setup/level-floor.ts'
import { nodeStatus } from './node-status.ts'
import { ACCESS_OPTIONS, type NodeOptions, type ResolvedNodeOptions, resolveNodeOptions } from './setup/options.ts'
import { checkComponents, type NodeComponents, type StorageHooks } from './setup/plugins.ts'
import { type NodeOwner, type ResolvedPlugins, RunningNode } from './running-node.ts'
import { type ServicePort, type ServiceReceiver, ServiceRouter } from './services/service-router.ts'
import { StartNotices } from './setup/start-notices.ts'

const SIGNAL_ONLY = Object.freeze(['signal'])

const { decode: checkOrder } = wire.codec(
  ForceOrder,
  problem => new StoreError('STORE_INVALID_OPTIONS', `invalid order: ${problem}`)
)

/** How long a closing node waits for other nodes to take over the partitions that it leads. */
const YIELD_MS_MAX = 1000

/**
 * A node of a cluster: one port, one data directory, and a share of the data.
 *
 * Use `startNode` or `createNode` to get a node. Call the constructor only to run a node in an environment of your own,
 * such as a simulator.
 */
export class StoreNode extends ContextEmitter<NodeEvents> {
  readonly #environment: Environment
  readonly #options: ResolvedNodeOptions
  readonly #plugins: ResolvedPlugins
  readonly #storageHooks: StorageHooks
  readonly #services: ServiceRouter
  readonly #notices: StartNotices
  readonly #stopped = new AbortController()
  #directory: DataDirectory | undefined
  #running: RunningNode | undefined
  #state: NodeStatus['state'] = 'joining'
  #wasStarted = false
  #wasKilled = false
  /** Defined while the directory and the port are being opened. */
  #opening: Promise<void> | undefined
  #closing: Promise<void> | undefined
  #leavingOrClosing: Promise<LeaveOrCloseResult> | undefined
  /** True while a closing node still serves its partitions, until other nodes have taken over. */
  #isHandingOver = false
  /** The error that stopped the node. */
  #failure: Error | undefined
  /** Set if the node rejoined a cluster that uses another placement strategy. `start` then throws it. */
  #settingsMismatch: StoreError | undefined

  /**
   * Creates a node without starting it.
   * @throws {StoreError} STORE_INVALID_OPTIONS
   */
  constructor(components: NodeComponents, options: NodeOptions) {
    super()
    const {
      environment,
      detector,
      broadcaster,
      fold,
      commands = {},
      indexes = {},
      levels = LEVELS,
      ...storageHooks
    } = checkComponents(components)
    this.#environment = withGuardedLog(environment)
    this.#options = resolveNodeOptions(options)
    if (this.#options.standIn !== false) {
      optionChecks.fail(
        'the option standIn works only with startNode and createNode: pass a StandIn to StoreNode as its detector instead'
      )
    }
    const accessOption = ACCESS_OPTIONS.find(name => options[name] !== undefined)
    if (accessOption !== undefined)
      optionChecks.fail(
        `the option ${accessOption} works only with startNode and createNode: secure the transport instead`
      )
    checkCommands(commands)
    this.#plugins = {
      fold: fold ?? createAgreedStateFold(),
      detector: startable(detector),
      broadcaster,
      commands: withBuiltIn(commands, { isDev: this.#options.dev }),
      indexes: checkIndexes(indexes),
      levels
    }
    if (
      storageHooks.indexDirectory === undefined &&
      [...this.#plugins.indexes.values()].some(one => typeof one === 'string')
    )
      optionChecks.fail('an index can be a module only with startNode and createNode: pass its definition instead')
    this.#storageHooks = storageHooks
    this.#services = new ServiceRouter(this.#environment)
    this.#notices = new StartNotices(this.#environment)
  }

  /**
   * The node's membership instance, which has the list of members and their metadata.
   * @throws {StoreError} STORE_CLOSED if the node has not been started
   */
  get membership(): Membership<AgreedState> {
    return this.#requireRunning().membership
  }

  /** The `host:port` at which other nodes and clients reach this node. With port 0, read it after `start()`. */
  get address(): string {
    return this.#environment.transport.address ?? this.#options.listen
  }

  /** The ID of the node's data directory. It survives restarts, and is empty until the directory has been opened. */
  get storeId(): StoreId {
    return this.#directory?.storeId ?? ('' as StoreId)
  }

  /**
   * The node's replicas by partition, for tests to inspect. Do not modify them.
   * @internal
   */
  get replicas(): PartitionHost['replicas'] {
    return this.#running?.host.replicas ?? new Map()
  }

  /**
   * The number of watch streams that the node serves or relays, for tests.
   * @internal
   */
  get watchStreams(): number {
    return this.#running?.clients.watches.streams ?? 0
  }

  /**
   * Tests the disk if it is idle, so that the status shows if it hangs.
   * @internal
   */
  checkDisk(): void {
    this.#running?.host.checkDisk()
  }

  /**
   * True while the node learns of the cluster's view changes, and so of revoked tokens.
   * @internal
   */
  get followsCluster(): boolean {
    const status = this.#failure === undefined ? this.#running?.membership.status : undefined
    return status === 'member' || status === 'leaving'
  }

  /**
   * Lists an HTTP request among the slow requests, if it is one.
   * @internal
   */
  recordIfSlow(request: SlowRequest): void {
    this.#running?.clients.data.slow.recordIfSlow(request)
  }

  /**
   * Aborted when the node fails or starts to close. The reason is a `StoreError`.
   * @internal
   */
  get stopped(): AbortSignal {
    return this.#stopped.signal
  }

  /**
   * Connects a service to the service of the same name on other nodes. Called by `createService`.
   * @throws {StoreError} STORE_INVALID_OPTIONS if the name is taken on this node; STORE_CLOSED
   * @internal
   */
  openService(name: string, receiver: ServiceReceiver): ServicePort {
    return this.#services.open(name, receiver)
  }

  /**
   * Stops the node's services without a handover, as a crash would, and silences the warning of `close`. Called by
   * `kill`.
   * @internal
   */
  endServices(): void {
    this.#wasKilled = true
    this.#services.close()
  }

  /**
   * Opens the data directory, starts listening, and bootstraps or joins the cluster. Resolves when the node is a
   * member. If the start fails, the node is closed. A step that makes no progress logs a warning that names it.
   *
   * A new cluster accepts data once it has its expected number of nodes, which the `ready` event signals. From then on,
   * each partition is served as soon as a majority of its replicas has confirmed its leader.
   * @param signal aborts the start, which then rejects with the signal's reason. It has no effect on a started node.
   * @throws {StoreError} STORE_DIRECTORY_LOCKED, STORE_DIRECTORY_INVALID or STORE_DIRECTORY_DAMAGED;
   * STORE_ROLLED_BACK if the directory is older than other nodes have seen it, as after a restore from a snapshot;
   * STORE_INVALID_OPTIONS if the storage plugin is unsuitable, or `dev` is set on a copy of a member's directory;
   * STORE_CLOSED if the node was closed, or on a second call (which does not affect the node)
   * @throws {TransportError} TRANSPORT_ADDRESS_IN_USE or TRANSPORT_ADDRESS_INVALID
   * @throws {MembershipError} MEMBERSHIP_JOIN_REFUSED, MEMBERSHIP_JOIN_TIMEOUT or MEMBERSHIP_ALREADY_FOUNDED;
   * MEMBERSHIP_CLOSED if the node was closed while it was joining
   */
  async start(signal?: AbortSignal | null): Promise<void> {
    const abortSignal = callSignal({ signal })
    if (this.#wasStarted) throw new StoreError('STORE_CLOSED', 'a node can be started only once: create a new node')
    this.#wasStarted = true
    const throwIfCancelled = (): void => {
      if (abortSignal?.aborted === true) throw abortSignal.reason as Error
      if (this.#failure !== undefined) throw this.#failure
      if (this.#closing !== undefined) throw new StoreError('STORE_CLOSED', 'the node was closed before it had started')
    }
    try {
      throwIfCancelled()
      this.#opening = this.#open(throwIfCancelled)
      await this.#opening.finally(() => {
        this.#opening = undefined
      })
      throwIfCancelled()
      this.afterOpened?.()
      this.#emit('opened')
      await this.#join(abortSignal)
    } catch (error) {
      const closed = this.#undoRefusedStart(error).then(() => this.close())
      await new StartNotices(this.#environment).during(`the node to close after an error (${String(error)})`, closed)
      throw error
    } finally {
      this.#notices.stop()
    }
  }

  /** Returns the node's current state and its view of the cluster. It can be called at any time. */
  status(): NodeStatus {
    return this.recentStatus(0)
  }

  /**
   * The status for callers that poll, with only the recent rebalances and those since an epoch.
   * @internal
   */
  recentStatus(since = RECENT_ONLY): NodeStatus {
    return nodeStatus(
      {
        storeId: this.storeId,
        address: this.address,
        state: this.#state,
        isDev: this.#options.dev,
        access: accessStatus(this.#environment.transport),
        certificates: accessOf(this.#environment.transport)?.certificates?.status(),
        levels: this.#plugins.levels,
        services: this.#services.statuses(),
        clock: this.#environment.clock,
        logBytesMax: this.#options.replication.logMemoryBytesMax,
        directory: this.#directory,
        running: this.#running
      },
      since
    )
  }

  /**
   * Moves all leadership and data off this node, which stays in the cluster with weight 0. Resolves when every replica
   * on the node has been replaced and its services have handed their partitions over; after that, `leave()` and
   * `close()` interrupt nothing. A service keeps its partitions if no other node with a weight runs it. A
   * second call waits for the same drain.
   *
   * The node stays drained until `undrain()` is called or the node is restarted.
   * @throws {StoreError} STORE_TOO_FEW_STORES if the other nodes are too few to hold all replicas (`definite` if that
   * was clear from the start, so nothing changed); STORE_CHANGE_REFUSED if partitions that this node leads have damage
   * that cannot be repaired; STORE_ABORTED if the signal fired or `undrain()` cancelled the drain; STORE_CLOSED
   * @throws {MembershipError} the same codes as `update`. If the cluster removes the node before it has agreed on the
   * drain, the node rejoins undrained and you can call `drain` again.
   */
  drain(options: DrainOptions = {}): Promise<void> {
    return publicCall(async () => {
      refuseUnknownNames(options, SIGNAL_ONLY)
      const { drain } = this.#requireMember()
      logChange(this.#environment.log, THIS_PROCESS, { drain: true })
      await drain.start(options)
      await drain.waitUntilDrained(options)
    }, options)
  }

  /**
   * Cancels a drain, whether or not it has finished. Resolves when the cluster has agreed; data moves back afterwards.
   * @throws {StoreError} STORE_CLOSED, also if `leave` has finished the drain
   * @throws {MembershipError} the same codes as `update`
   */
  undrain(options: DrainOptions = {}): Promise<void> {
    return publicCall(async () => {
      refuseUnknownNames(options, SIGNAL_ONLY)
      const { drain } = this.#requireMember()
      logChange(this.#environment.log, THIS_PROCESS, { drain: false })
      await drain.cancel(options)
    }, options)
  }

  /**
   * Changes the node's weight, zone or tags in one view change. Resolves when the cluster has agreed. If the weight or
   * the zone changed, data moves afterwards.
   *
   * The change is not saved: after a restart, the node joins with the values in its options.
   * @param metadata the fields to change. `tags` replaces all of your tags. On a drained node, a new `weight` takes
   * effect with `undrain()`, or if the cluster never agrees on the drain.
   * @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS; MEMBERSHIP_NOT_STARTED if the node is not currently a member;
   * MEMBERSHIP_REMOVED if the cluster removed the node first; MEMBERSHIP_CLOSED
   * @throws {StoreError} STORE_INVALID_OPTIONS for a reserved tag; STORE_CLOSED
   */
  update(metadata: Optional<Metadata>, options: { signal?: AbortSignal | undefined } = {}): Promise<void> {
    return publicCall(async () => {
      refuseUnknownNames(options, SIGNAL_ONLY)
      await this.#requireMember().update(metadata, options)
    }, options)
  }

  /**
   * Changes a setting of the whole cluster in one view change. Resolves when the cluster has agreed. The change is
   * durable and idempotent. Changes through one node take effect in the order of the calls.
   * @throws {StoreError} STORE_INVALID_OPTIONS; STORE_CHANGE_REFUSED if the state of the cluster does not allow the
   * change; STORE_UPGRADE_REQUIRED if its level is too low; NOT_READY if the cluster is still forming or this node is
   * not currently a member; STORE_DEADLINE_EXCEEDED if the change seems to be in effect already, but no majority of the
   * voters confirms that; STORE_CLOSED
   * @throws {MembershipError} the same codes as `update`
   */
  configure(change: ClusterChange): Promise<void> {
    return publicCall(async () => {
      const configure = checkChange(change)
      const running = this.#requireMember()
      logChange(this.#environment.log, THIS_PROCESS, { configure })
      await running.configure(configure)
    })
  }

  /**
   * Finishes a rolling upgrade, like `coterie upgrade`: raises the cluster's level to the highest that every member
   * supports. Resolves when that level is in effect. This cannot be undone, and nodes of older releases are refused
   * from then on.
   * @throws {StoreError} STORE_CHANGE_REFUSED if only some members run the new release; STORE_ABORTED; the same codes
   * as `configure`
   * @throws {MembershipError} the same codes as `update`
   */
  upgrade(options: UpgradeOptions = {}): Promise<UpgradePlan> {
    return publicCall(async () => {
      refuseUnknownNames(options, ['dryRun', 'signal'])
      const checked = { dryRun: optionChecks.boolean(options.dryRun ?? false, 'dryRun'), signal: callSignal(options) }
      return await upgradeCluster(this.#requireMember().membership, change => this.configure(change), checked)
    }, options)
  }

  /**
   * Reports the state of each partition on this node, for a forced recovery. `planForce` needs a survey from every
   * member. It also works while `start()` is waiting for a quorum of the node's former cluster.
   * @throws {StoreError} STORE_CLOSED if the node has never joined a cluster; NOT_READY if the cluster is still forming
   */
  survey(): Survey {
    return this.#requireCluster().forcing.survey()
  }

  /**
   * Recovers partitions that lost their majority, by giving up on nodes that are permanently lost. Resolves when the
   * order has taken effect.
   *
   * If the cluster has lost its quorum, call it on the node at `plan.node`. The other survivors follow by themselves,
   * and every `start()` that was waiting for the quorum resolves.
   *
   * This cannot be undone. Each partition in the order continues from a single replica, and writes that only the lost
   * nodes had are gone. Make sure that none of the lost nodes is running: a node that is only cut off from the network
   * may keep serving its own clients.
   * @param order the `order` that `planForce` computed from the surveys of all members
   * @throws {StoreError} STORE_FORCE_REFUSED if the cluster has changed since the plan; STORE_CLOSED
   * @throws {MembershipError} the same codes as `update`
   */
  force(order: ForceOrder, options: { signal?: AbortSignal | undefined } = {}): Promise<void> {
    return publicCall(async () => {
      const { integer, list, record } = optionChecks
      refuseUnknownNames(options, SIGNAL_ONLY)
      const { epoch, abandoned, survivors } = record(order, 'order')
      integer(epoch, 'order.epoch', 1, Number.MAX_SAFE_INTEGER)
      list(abandoned, 'order.abandoned', Infinity, store => store)
      list(survivors, 'order.survivors', Infinity, survivor => record(survivor, 'a survivor'))
      const { forcing } = order.recovery === undefined ? this.#requireMember() : this.#requireCluster()
      if (order.recovery !== undefined) checkOrder(order)
      logChange(this.#environment.log, THIS_PROCESS, { force: order })
      await forcing.force(order, callSignal(options))
    }, options)
  }

  /**
   * Removes the node from the cluster and closes it.
   *
   * By default the node is drained first, however long that takes, so that no request is interrupted and no data has to
   * be re-replicated afterwards. If the other nodes are too few to hold all replicas, only leadership moves, and the
   * partitions continue with one replica fewer. Nodes that do so take turns, so that every partition keeps its
   * majority, unless all members are leaving. If the drain fails, the node keeps running. After any later error it is
   * closed.
   *
   * A node that is closed, has failed or has not joined cannot leave. The call may still resolve, but only the `left`
   * event means that the node has left.
   * @param options.drain `false` leaves immediately. The cluster treats that like a crash, without the delay of failure
   * detection. Services still hand over their state, as in `close()`. Defaults to `true`.
   * @param options.deadlineMs the time limit for leaving, not counting the drain
   * @throws {StoreError} the same codes as `drain`; STORE_TOO_FEW_STORES if partitions would become unavailable without
   * this node, or if it is the last voter and agents remain after `deadlineMs`; STORE_CLOSED if the node is already
   * leaving (with `drain: false`, the call still cuts the drain short)
   * @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS, in which case nothing was changed; MEMBERSHIP_LEAVE_TIMEOUT
   */
  leave(options: { drain?: boolean; deadlineMs?: number; signal?: AbortSignal | undefined } = {}): Promise<void> {
    return publicCall(async () => {
      refuseUnknownNames(options, ['drain', 'deadlineMs', 'signal'])
      const { drain = true, ...leaveOptions } = options
      const { leaving, placement } = this.#requireRunning()
      const mode = drain && placement.view !== undefined && this.#state !== 'closed' ? 'drained' : 'now'
      logChange(this.#environment.log, THIS_PROCESS, { leave: mode })
      await leaving.leave(mode, leaveOptions)
      this.#services.throwIfLost()
    }, options)
  }

  /**
   * Leaves the cluster if that is safe, and closes the node in any case. Call it instead of `close()` if the data
   * directory ends with the process. It works in every state, and a second call has the same result.
   *
   * Nodes that stop together take turns, and a drain takes as long as it needs. If all members are stopping, or after
   * 15 to 20 s without progress, the node logs the reason and closes with the data that it has not handed over.
   * `close()` ends the attempt at once.
   */
  leaveOrClose(): Promise<LeaveOrCloseResult> {
    return (this.#leavingOrClosing ??= this.#leaveOrClose())
  }

  /**
   * Shuts the node down gracefully. It closes its services, transfers leadership to nodes that can take over right
   * away, and releases its port and data directory. A node that is later started on the same directory rejoins the
   * cluster.
   *
   * It does not wait until the cluster can spare the node, but logs a warning if it sees that a running cluster loses a
   * majority. If the directory ends with the process, call `leaveOrClose()` instead.
   * @throws {StoreError} as `Service.close`, if a state could not be handed over and is lost. The node is closed all
   * the same. `leave` and `leaveOrClose` fail in the same way.
   */
  async close(): Promise<void> {
    await this.#closeOnce()
    this.#services.throwIfLost()
  }

  /** Calls `close()`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  /**
   * Hooks for `SystemNode`. Listeners would count toward the application's limit, and it could remove them.
   * @internal
   */
  protected afterOpened?(): void
  /** @internal */
  protected afterViewChange?(change: ViewChange<AgreedState>): void
  /** @internal */
  protected queueCount?(): QueueCount | undefined

  async #open(throwIfCancelled: () => void): Promise<void> {
    const environment = this.#environment
    const notices = this.#notices
    const { levels, detector } = this.#plugins
    const owner: NodeOwner = {
      status: since => this.recentStatus(since),
      queueCount: () => (this.#state === 'ready' ? this.queueCount?.() : undefined),
      hasStopped: () => this.#state === 'failed' || this.#state === 'closed',
      emit: (name, ...values) => {
        this.#emit(name, ...values)
      },
      fail: error => {
        this.#fail(error)
      },
      close: () => this.#closeOnce()
    }
    const directory = (this.#directory = await openDataDirectory(
      { environment, hooks: this.#storageHooks, levels, notices, throwIfCancelled, failed: owner.fail },
      this.#options
    ))
    throwIfCancelled()
    await notices.during('the transport to listen', environment.transport.start())
    await notices.during('the failure detector to start', detector.start())
    const indexDirectory = this.#storageHooks.indexDirectory?.(this.#options.directory)
    const running = (this.#running = await notices.during(
      `the free space of ${this.#options.directory} to be measured`,
      RunningNode.start(
        {
          environment,
          address: this.address,
          directory,
          indexDirectory,
          indexHost: this.#storageHooks.indexHost,
          plugins: this.#plugins,
          services: this.#services,
          owner
        },
        this.#options
      )
    ))
    running.membership.on('view-change', change => {
      running.levelRecorder.changeView(change.state.controls, () => {
        // Rule U8: the store runs at no lower level. Skipping a view is as safe as a crash before it.
        if (change.state.controls.level >= levels.min) this.#changeView(running, change)
      })
    })
    running.membership.on('halted', owner.fail)
  }

  async #join(signal: AbortSignal | undefined): Promise<void> {
    const { restored, directory } = this.#options
    try {
      const joined = this.membership.start(signal)
      await (restored ? this.#notices.during('a forced recovery: run coterie force --restored', joined) : joined)
    } catch (error) {
      // A node that fails while it joins closes its membership. Report the cause, not that consequence.
      if (this.#failure instanceof StoreError) throw this.#failure
      const rolledBack = error instanceof MembershipError ? rolledBackErrorOf(error) : undefined
      if (rolledBack !== undefined) {
        await recordDamage(this.#directory!, rolledBack)
        throw rolledBack
      }
      // Membership keeps its records in the data directory, so report a failure to read them as a directory error.
      if (!(error instanceof MembershipError) || error.code !== 'MEMBERSHIP_STORAGE_FAILED') throw error
      throw membershipStorageError(directory, error)
    }
    const { levelRecorder, membership } = this.#requireRunning()
    const { min } = this.#plugins.levels
    await this.#notices.during(`the cluster to reach level ${min}`, raiseLevel(membership, min, signal))
    if (membership.state.controls.level < min)
      throw this.#failure ?? new StoreError('STORE_CLOSED', 'the node was closed before it had started')
    await this.#notices.during(`the storage engine to write to ${directory}`, levelRecorder.settled())
    if (this.#settingsMismatch !== undefined) throw this.#settingsMismatch
  }

  /**
   * Takes back the incarnation of a start that the cluster refused. Otherwise a copied directory would be admitted
   * after enough attempts (rule R3). If the refusal is not definite, the node may have been admitted, and the
   * incarnation must not be reused. Nor is that of a refusal for the cluster's level, which comes only after the
   * members have accepted the incarnation: they would take the earlier release for a copy when it is started again.
   */
  async #undoRefusedStart(error: unknown): Promise<void> {
    const { code, definite } = (error ?? {}) as { code?: unknown; definite?: boolean }
    const record = this.#directory?.identity
    if (record === undefined || code !== 'MEMBERSHIP_JOIN_REFUSED' || definite !== true) return
    if (parseRefusal((error as Error).message).olderCluster) return
    // If the write fails, the incarnation stays used. `IdentityRecord` reports the error, and the node must still
    // close.
    await record.update({ incarnation: record.identity.incarnation - 1 }).catch(() => {})
  }

  #changeView(running: RunningNode, change: ViewChange<AgreedState>): void {
    if (this.#state === 'closed') return
    const clusterStrategy = change.configuration.settings.placement
    const ownStrategy = placementIdOf(this.#plugins.fold)
    const problem =
      clusterStrategy !== undefined && clusterStrategy !== ownStrategy
        ? `this cluster places its data with ${String(clusterStrategy)}, but this node uses ${ownStrategy}: ` +
          'every node must always use the same placement plugin'
        : settingsProblem(this.#options, change.state)
    if (problem !== undefined) {
      this.#settingsMismatch = new StoreError('STORE_INVALID_OPTIONS', problem)
      return
    }
    const rebalance = running.changeView(change)
    this.afterViewChange?.(change)
    this.#emit('view-change', change)
    if (change.state.placement === undefined) {
      this.#state = 'waiting'
      return
    }
    if (rebalance !== undefined) this.#emit('rebalance', rebalance)
    if (this.#state !== 'ready') {
      this.#state = 'ready'
      this.#emit('ready')
    }
  }

  /** A node that cannot trust its disk or its own state stops serving. The cluster detects that and replaces it. */
  #fail(cause: Error): void {
    if (this.#failure !== undefined || (this.#state === 'closed' && !this.#isHandingOver)) return
    const { log } = this.#environment
    const error = this.#directory?.watch?.explain(cause) ?? cause
    this.#failure = error
    this.#state = 'failed'
    this.#stopped.abort(new StoreError('STORE_FAILED', `the node has failed: ${error.message}`, { cause: error }))
    log.error(
      { store: this.storeId, error },
      'this node has failed and stopped serving: fix the cause of the error, then restart the node'
    )
    if (this.#directory !== undefined) {
      recordDamage(this.#directory, error).catch((cause: unknown) => {
        log.error({ cause }, 'could not record the damage in the data directory: do not start a node on it again')
      })
    }
    this.#running?.fail(error)
    this.#emit('failed', error)
  }

  async #leaveOrClose(): Promise<LeaveOrCloseResult> {
    try {
      const reason = await this.#tryToLeave()
      if (this.#running?.leaving.status?.state === 'left') return { left: true }
      this.#environment.log.warn(
        { next: 'keep its directory and start a node on it again, unless coterie status shows a healthy cluster' },
        `this node closes without leaving the cluster, and keeps its data: ${reason}`
      )
      return { left: false, reason }
    } finally {
      await this.close()
    }
  }

  /** Resolves with the reason to report if the node has not left by then. */
  async #tryToLeave(): Promise<string> {
    let reason: string | undefined
    if (this.#running?.placement.view === undefined) reason = 'it has not joined the cluster'
    else if (!this.stopped.aborted) {
      logChange(this.#environment.log, THIS_PROCESS, { leave: 'drained' })
      reason = await this.#running.leaveOnStop(this.stopped)
    }
    if (this.#failure !== undefined) return `it has failed: ${this.#failure.message}`
    return reason ?? 'it was closed before it could leave'
  }

  #closeOnce(): Promise<void> {
    return (this.#closing ??= this.#close())
  }

  async #close(): Promise<void> {
    this.#state = 'closed'
    this.#notices.stop()
    this.#stopped.abort(new StoreError('STORE_CLOSED', 'the node is closed'))
    // Wait for a start in progress, or its resources would stay open. `start` reports its error.
    if (this.#opening !== undefined) await this.#opening.catch(() => {})
    this.#running?.stopReporting()
    if (this.#failure === undefined) {
      this.#isHandingOver = true
      const check = this.#running && new CloseCheck(this.#environment.clock.now(), this.#running.host)
      if (this.#services.isInUse) await this.#services.closeServices(true)
      await this.#running?.host.yieldLeaderships(YIELD_MS_MAX)
      if (check !== undefined && !this.#wasKilled) this.#running?.warnAboutClose(check)
      this.#isHandingOver = false
      this.#state = 'closed'
    }
    this.#services.close()
    await this.#running?.stop()
    await this.#closePlugin('transport', this.#environment.transport)
    await this.#closePlugin('detector', this.#plugins.detector)
    await this.#directory?.close(this.#failure === undefined)
  }

  /** Logs an error instead of throwing it, because the directory must be closed even if a user's plugin fails. */
  async #closePlugin(name: string, plugin: { close(): Promise<void> }): Promise<void> {
    try {
      await plugin.close()
    } catch (error) {
      this.#environment.log.error({ error }, `the ${name} of this node could not be closed; shutting down anyway`)
    }
  }

  #emit<Name extends keyof NodeEvents>(name: Name, ...values: NodeEvents[Name]): void {
    emitGuarded(this as EventEmitter, name, values, this.#environment.log)
  }

  #requireRunning(): RunningNode {
    if (this.#running === undefined) throw new StoreError('STORE_CLOSED', 'the node has not been started')
    return this.#running
  }

  /** Like `#requireMember`, but also accepts a node that is waiting to rejoin its cluster. */
  #requireCluster(): RunningNode {
    return this.#running?.forcing.awaitsQuorum() === undefined ? this.#requireMember() : this.#running
  }

  #requireMember(): RunningNode {
    if (this.#running?.placement.view === undefined) {
      throw new StoreError('STORE_CLOSED', 'the node is not a member of a cluster yet')
    }
    return this.#running
  }
}
