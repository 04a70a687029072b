/**
 * A node whose data directory is open and whose transport is listening. It connects membership, the partition host and
 * the client handler, and carries out the admin actions.
 *
 * `StoreNode` creates a `RunningNode` during `start()`, checks the user's arguments, and decides when to stop it.
 *
 * Owns membership, the partition host, the client handler and their timers. The directory, the transport and the
 * detector belong to `StoreNode`.
 */
import { type Optional, Semaphore } from '../../../membership/base/index.ts'
import { unlessAborted } from '../../../membership/environment/index.ts'
import {
  type BroadcasterFactory,
  type Database,
  type Environment,
  type Fold,
  Membership,
  phiAccrual,
  type ViewChange
} from '../../../membership/index.ts'
import { membershipChecks } from '../../../membership/internal.ts'
import { checkMetadata, type ClusterId, type Metadata } from '../../../membership/model/index.ts'
import { accessOf } from '../access/gate.ts'
import { AnnouncementTimer } from '../admin/announcement-timer.ts'
import { CLOSE_ADVICE, type CloseCheck } from '../admin/close-check.ts'
import { configureCluster } from '../admin/configure.ts'
import { membersOf } from '../../health/fault-tolerance.ts'
import { FormationNotice } from '../admin/formation-notice.ts'
import { LayoutNotice } from '../admin/layout-notice.ts'
import { nodeExplanation, summarizeReplicas } from '../admin/own-status.ts'
import { Drain, type DrainOptions } from '../admin/drain.ts'
import { LeaveOnStop } from '../admin/leave-on-stop.ts'
import { LeavePreparation } from '../admin/leave-preparation.ts'
import { OwnWeight, type SendWeight } from '../admin/own-weight.ts'
import { isDissolution } from '../../health/remaining-nodes.ts'
import { LeaveController } from '../admin/leave.ts'
import { ProgressReporter } from '../admin/rebalance-progress.ts'
import { SickStores } from '../admin/sick-stores.ts'
import type { NodeStatus } from '../../health/status.ts'
import type { Commands } from '../commands/command.ts'
import { StoreError } from '../../base/errors.ts'
import { CatalogFollower } from '../indexes/catalog/follower.ts'
import { DeclaredLauncher } from '../indexes/declared/launcher.ts'
import type { StartHost } from '../indexes/declared/messages.ts'
import { describeQuery } from '../indexes/declared/query-shape.ts'
import { prepareWorkerHost } from '../indexes/declared/thread.ts'
import type { CheckedIndexes } from '../indexes/definition.ts'
import { NodeIndexes } from '../indexes/node-indexes.ts'
import { PartitionHost } from '../partitions/host.ts'
import {
  type AgreedState,
  type AgreedStateFold,
  placementIdOf,
  restrictToLevels,
  tryReplicas
} from '../../protocol/agreed-state.ts'
import { CHANGE_TAG, type ClusterChange } from '../../protocol/cluster/cluster-change.ts'
import { statedTags } from '../../protocol/cluster/stated-settings.ts'
import { keyLimitTags } from '../../protocol/key-limit.ts'
import { LEAVE_TAG, leavingStores, STOP_TAG, stoppingStores } from '../../protocol/cluster/leave-tag.ts'
import { type LevelRange, levelTags, RECORDED_LEVEL_TAG } from '../../protocol/cluster/levels.ts'
import { awaitsBackup, RESTORE_AWAITED } from '../../protocol/cluster/restore-state.ts'
import { EPOCH_TAG } from '../replication/transfer/next-group.ts'
import { REPORT_ONLY_TAG } from '../../protocol/cluster/slow-status.ts'
import { DAMAGED_TAG } from '../scrub/replacement.ts'
import { Scrubber } from '../scrub/scrubber.ts'
import type { MembershipRecords } from '../storage/database/membership-records.ts'
import type { AdminActions } from './handlers/admin-handler.ts'
import { ClientHandler } from './handlers/client-handler.ts'
import type { DataDirectory } from './setup/data-directory.ts'
import type { StartableDetector } from './setup/detector.ts'
import type { NodeEvents, Rebalance } from './events.ts'
import { Forcing } from './forcing.ts'
import { type IgnoredOption, ignoredSettings, lateAwaitRestore, outgrownDev } from './setup/ignored-options.ts'
import { LevelRecorder } from './level-recorder.ts'
import { membershipOptions, refuseReservedTags, type ResolvedNodeOptions } from './setup/options.ts'
import { partitionCounts } from './partition-counts.ts'
import { PlacementTracker } from './placement-tracker.ts'
import { checkedBroadcasters, checkedDetectors } from './setup/plugins.ts'
import { pathsOf } from './services/service-paths.ts'
import type { ServiceRouter } from './services/service-router.ts'
import { MemberTags, withoutNodeTags } from './setup/member-tags.ts'

/** The number of member addresses that are saved in the directory, to find the cluster again after a restart. */
const SAVED_ADDRESSES_MAX = 128

/** A node's plugins, checked and with defaults filled in. */
export interface ResolvedPlugins {
  readonly fold: Fold<AgreedState>
  readonly detector: StartableDetector
  readonly broadcaster: BroadcasterFactory | undefined
  readonly commands: Commands
  readonly indexes: CheckedIndexes
  readonly levels: LevelRange
}

/** The calls from a `RunningNode` back to its `StoreNode`. */
export interface NodeOwner {
  readonly status: (rebalancesSince?: number) => NodeStatus
  readonly queueCount: AdminActions['queueCount']
  readonly hasStopped: () => boolean
  readonly emit: <Name extends keyof NodeEvents>(name: Name, ...values: NodeEvents[Name]) => void
  readonly fail: (error: Error) => void
  readonly close: () => Promise<void>
}

export interface RunningNodeComponents {
  readonly environment: Environment
  readonly address: string
  readonly directory: DataDirectory
  /** Where the indexes keep their files, unless the node has no file system. */
  readonly indexDirectory: string | undefined
  readonly indexHost: StartHost | undefined
  readonly plugins: ResolvedPlugins
  readonly services: ServiceRouter
  readonly owner: NodeOwner
}

export class RunningNode {
  readonly host: PartitionHost
  readonly clients: ClientHandler
  readonly indexes: NodeIndexes
  readonly catalog: CatalogFollower
  readonly membership: Membership<AgreedState>
  readonly placement: PlacementTracker
  readonly drain: Drain
  readonly forcing: Forcing
  readonly leaving: LeaveController
  readonly progress: ProgressReporter
  readonly announcement: AnnouncementTimer
  readonly scrubber: Scrubber
  /** On the monotonic clock. */
  readonly startedAt: number
  readonly levelRecorder: LevelRecorder
  readonly #formation: FormationNotice
  readonly #layout: LayoutNotice
  readonly #sick: SickStores
  readonly #weight: OwnWeight
  /** Cluster changes take effect in the order of their calls. */
  readonly #configuring = new Semaphore(1)
  readonly #components: RunningNodeComponents
  readonly #options: ResolvedNodeOptions

  /**
   * Starts the replicas and accepts clients. The caller starts `membership`. If this fails, nothing is left running.
   */
  static async start(components: RunningNodeComponents, options: ResolvedNodeOptions): Promise<RunningNode> {
    const { environment, directory, owner } = components
    // The host and the handler refer to each other. The host has nothing to respond to before the handler exists.
    let clients: ClientHandler | undefined
    let node: RunningNode | undefined
    const host = new PartitionHost(
      {
        environment,
        engine: directory.engine,
        self: directory.storeId,
        partitions: directory.partitions,
        aloneSince: directory.lockedAt,
        bootId: directory.bootId,
        confirmedDate: options.confirmDate,
        durability: options.durability,
        isReportOnly: options.whenSlow === 'report',
        unwrittenBytesMax: options.bytesInFlightMax,
        gauge: directory.gauge,
        diskTests: directory.diskTests,
        stats: directory.rebalanceStats,
        marks: directory.marks,
        respond: (ticket, _partition, response) => {
          clients?.data.respond(ticket, response)
        },
        call: (partition, message, then) => {
          clients?.data.calls.call(partition, message, then)
        },
        commandReadResult: (ticket, result) => {
          clients?.data.commands.onReadResult(ticket, result)
        },
        replicaChanged: partition => {
          clients?.watches.replicaChanged(partition)
          clients?.reaper.replicaChanged(partition)
          clients?.delayUpgrade.replicaChanged(partition)
          node?.indexes.replicaChanged(partition)
          node?.catalog.replicaChanged(partition)
        },
        isWarming: partition => node!.indexes.isWarming(partition),
        needsEpoch: after => {
          MemberTags.of(node!.membership).setLater(EPOCH_TAG, String(after))
        },
        probes: () => node!.membership.counters,
        unreachable: () => node?.membership.reach?.unreachable ?? [],
        slowStoresChanged: stores => {
          clients?.slowStoresChanged(stores)
          if (node !== undefined) node.#sick.wake()
        },
        failed: owner.fail
      },
      options.replication
    )
    try {
      await host.space.start()
      node = new RunningNode(components, options, host)
      clients = node.clients
      host.start()
      node.progress.start()
      node.catalog.start()
      node.indexes.start()
      const { clusterId } = directory.identity.identity
      const { clusterName } = options
      clients.start(clusterId === undefined ? undefined : { clusterId: clusterId as ClusterId, clusterName })
      return node
    } catch (error) {
      await host.stop()
      throw error
    }
  }

  private constructor(components: RunningNodeComponents, options: ResolvedNodeOptions, host: PartitionHost) {
    const { environment, directory, owner } = components
    const { clock } = environment
    const self = directory.storeId
    this.#components = components
    this.#options = options
    this.host = host
    this.startedAt = clock.now()
    this.levelRecorder = new LevelRecorder(directory.identity, level => {
      MemberTags.of(this.membership).setLater(RECORDED_LEVEL_TAG, String(level))
    })
    this.membership = this.#createMembership()
    this.placement = new PlacementTracker(
      { clock, transport: environment.transport, self, host },
      options.replication.rereplicateAfterMs
    )
    const indexHost = components.indexHost ?? prepareWorkerHost()
    const declared = new DeclaredLauncher(listener => indexHost(listener, clock))
    this.indexes = new NodeIndexes(
      {
        environment,
        host,
        reader: directory.engine.reader,
        launchDeclared: (version, path) => declared.launch(version, path),
        describeQuery,
        directory: components.indexDirectory,
        catalog: { refresh: () => this.catalog.refresh(), used: fingerprint => this.catalog.used(fingerprint) },
        hasItsData: () => this.#hasItsData()
      },
      components.plugins.indexes
    )
    this.clients = this.#createClientHandler()
    this.catalog = new CatalogFollower({
      environment,
      host,
      leaders: this.clients.leaders,
      directory: components.indexDirectory,
      declare: versions => this.indexes.declare(versions),
      configure: change => this.configure(change)
    })
    const { membership } = this
    components.services.usePaths(pathsOf(host, this.clients.data.calls.detours, membership, clock))
    // A node that waits for its quorum accepts `force`, so it must refuse revoked tokens before it has a view.
    membership.onLoaded = state => accessOf(environment.transport)?.authenticator.setRevoked(state.controls.revoked)
    membership.useMarks(directory.marks)
    membership.onHeard = address => host.liveness.heardFrom(address)
    this.#weight = new OwnWeight(membership)
    this.drain = new Drain({
      membership,
      weight: this.#weight,
      clock,
      self,
      replicas: host.replicas,
      isStorageEmpty: () => directory.engine.isEmpty,
      services: () => components.services.statuses(),
      stopped: owner.hasStopped
    })
    this.forcing = new Forcing(
      { clock, membership, fold: components.plugins.fold, directory, host, placement: this.placement },
      options.restored
    )
    this.leaving = this.#createLeaveController()
    this.progress = new ProgressReporter(clock, host, status => {
      owner.emit('progress', status)
      // The waiting nodes may be the only ones with room for a repair.
      if (status.pending.space > 0 && this.placement.waiting.size > 0 && owner.status().partitions.underReplicated > 0)
        this.announcement.expire()
    })
    this.announcement = new AnnouncementTimer({
      clock,
      log: environment.log,
      configure: change => this.configure(change)
    })
    this.#sick = new SickStores(
      {
        environment,
        host,
        areRepairsHeld: () => this.placement.hold.status(clock.now()) !== undefined,
        configure: change => this.configure(change)
      },
      options.replication.rereplicateAfterMs
    )
    this.#formation = new FormationNotice(environment, () => membership.heldCount)
    this.#layout = new LayoutNotice(environment, () => this.placement.missingStores().length > 0)
    const announceDamage = (): void => {
      MemberTags.of(membership).setLater(DAMAGED_TAG, 'files')
    }
    host.scrubListener = this.scrubber = new Scrubber(
      {
        environment,
        host,
        engine: directory.engine,
        address: components.address,
        announceDamage,
        fail: owner.fail,
        checkedAt: directory.identity.identity.checkedAt
      },
      options.replication.scrubIntervalMs
    )
  }

  /** Applies a view change. Returns the rebalance that it causes, if any. */
  changeView(change: ViewChange<AgreedState>): Rebalance | undefined {
    const { configuration, state } = change
    const { identity, storeId, origin } = this.#components.directory
    const isFirstView = this.placement.view === undefined
    const { length: members } = configuration.members
    if (isFirstView) this.#warnAbout(ignoredSettings(this.#options, state))
    if (isFirstView) this.#warnAbout(lateAwaitRestore(this.#options, state))
    if (awaitsBackup(state.controls.restore) && !awaitsBackup(this.placement.view?.state.controls.restore)) {
      const { environment, address } = this.#components
      environment.log.warn({ node: address }, RESTORE_AWAITED)
    }
    if (isFirstView || members - change.joined.length === 1) this.#warnAbout(outgrownDev(this.#options, members))
    const addresses = configuration.members.filter(member => member.storeId !== storeId).map(member => member.address)
    void identity.update({
      clusterId: configuration.clusterId,
      addresses: addresses.slice(0, SAVED_ADDRESSES_MAX),
      ...(origin === undefined ? {} : { home: origin }),
      viewChangedAt: Math.max(0, Math.floor(this.#components.environment.clock.wallNow()))
    })
    this.#components.directory.marks.changeView(configuration.recovery?.epoch ?? 0, state.abandoned)
    this.clients.changeView(configuration, state)
    this.#sick.changeView(change)
    const rebalance = this.placement.changeView(change)
    this.#weight.changeView()
    this.indexes.viewChanged()
    this.catalog.changeView(state)
    if (state.placement === undefined) {
      this.#formation.waits(configuration, state.expect)
    } else {
      this.#formation.stop()
      this.#layout.changeView({ ...membersOf(configuration), placement: state.placement })
      this.progress.start()
      const turn = configuration.members.findIndex(member => member.storeId === storeId)
      this.announcement.changeView(state.controls.announcement, Math.max(0, turn))
      this.scrubber.changeView(configuration, state.partitions)
      // Rule C3. Every member sees this configuration, so all of them leave, even one that has just given up.
      // A member that is only being stopped has not agreed to dissolve the cluster.
      const { placement, controls } = state
      if (
        stoppingStores(configuration).size === 0 &&
        isDissolution({ placement, leaving: leavingStores(configuration), announcement: controls.announcement })
      )
        this.leaving.request('now')
    }
    return rebalance
  }

  /** See `LeaveOnStop.run`. */
  leaveOnStop(stopped: AbortSignal): Promise<string | undefined> {
    const { membership, host, drain, leaving } = this
    return new LeaveOnStop({
      membership,
      clock: this.#components.environment.clock,
      host,
      drain,
      services: () => this.#components.services.statuses(),
      leaving,
      setStopTag: () => MemberTags.of(membership).set(STOP_TAG, 'true'),
      queryTransfers: (store, then) => {
        const address = host.addressOf(store)
        if (store === host.self) then(this.progress.status())
        else if (address !== undefined) this.clients.queryTransfers(address, then)
      }
    }).run(stopped)
  }

  /** See `StoreNode.update`. */
  async update(metadata: Optional<Metadata>, options: DrainOptions = {}): Promise<void> {
    const { weight, tags: givenTags, ...rest } = checkMetadata(metadata)
    const tags = givenTags === undefined ? undefined : withoutNodeTags(givenTags)
    refuseReservedTags(tags)
    if (weight === undefined && tags === undefined && rest.zone === undefined) return
    const signal = membershipChecks.signal(options.signal)
    signal?.throwIfAborted()
    const send: SendWeight = async agreedWeight => {
      const change = { ...rest, ...agreedWeight }
      if (tags !== undefined) await MemberTags.of(this.membership).update({ ...change, tags: this.#withNodeTags(tags) })
      else if (Object.keys(change).length > 0) await this.membership.update(change)
    }
    await unlessAborted(weight === undefined ? send({}) : this.#weight.set(weight, send), { signal })
  }

  /** See `StoreNode.configure`. */
  async configure(change: ClusterChange): Promise<void> {
    const { membership } = this
    if (change.kind === 'replicas') this.#checkReplicas(change.replicas)
    const propose = (tag: string): Promise<void> => MemberTags.of(membership).set(CHANGE_TAG, tag)
    await this.#configuring.use(() => configureCluster(membership, change, propose))
  }

  /** @throws {StoreError} STORE_CHANGE_REFUSED if the placement plugin cannot place that many replicas */
  #checkReplicas(replicas: number): void {
    const { strategy } = this.#components.plugins.fold as Partial<AgreedStateFold>
    const { state, configuration } = this.membership
    if (strategy === undefined || state.placement === undefined) return
    const result = tryReplicas(strategy, state.placement, configuration, replicas)
    if (typeof result === 'string') throw new StoreError('STORE_CHANGE_REFUSED', result)
  }

  /** Stops the `progress` events, the timers that propose changes, and the log messages of a cluster that is forming. */
  stopReporting(): void {
    this.progress.stop()
    this.announcement.stop()
    this.#sick.stop()
    this.#formation.stop()
  }

  /** Warns if the cluster loses a majority with this node, which has transferred its leadership and is closing. */
  warnAboutClose(check: CloseCheck): void {
    const { environment } = this.#components
    if (this.placement.view === undefined || this.leaving.status?.state === 'left') return
    // The placement stops following the views when the close begins, so it may lack a node that has just rejoined.
    const warning = check.warning(this.membership.configuration, this.placement.missingStores().length > 0)
    if (warning !== undefined) environment.log.warn({ next: CLOSE_ADVICE }, warning)
  }

  /** Rejects all pending and future requests, and drops out of the cluster. */
  fail(error: Error): void {
    this.clients.fail(error)
    this.stopReporting()
    this.#layout.stop()
    void this.scrubber.stop()
    this.catalog.stop()
    void this.indexes.stop()
    void this.host.stop()
    void this.membership.close()
  }

  async stop(): Promise<void> {
    this.clients.stop()
    this.catalog.stop()
    const finished = Promise.all([this.scrubber.stop(), this.indexes.stop()])
    await this.membership.close()
    this.#layout.stop()
    await this.host.stop()
    await finished
  }

  /** A node that joins during a pause is not expected to receive anything. */
  #hasItsData(): boolean {
    const state = this.placement.view?.state
    if (state?.placement === undefined) return false
    const { incomplete, awaited } = partitionCounts(state.placement, this.host.replicas, 0)
    return incomplete === 0 && (awaited === 0 || state.controls.isRebalancePaused === true)
  }

  #createMembership(): Membership<AgreedState> {
    const { environment, address, directory, plugins } = this.#components
    const { fold, detector, broadcaster } = plugins
    const { identity, membershipRecords } = directory
    const storage: MembershipRecords = {
      ...membershipRecords,
      batch: (operations, options) => this.host.timeViewWrite(membershipRecords.batch(operations, options))
    }
    const options = membershipOptions(this.#options, identity.identity, {
      address,
      tags: this.#withNodeTags(this.#options.tags),
      placement: placementIdOf(fold)
    })
    return new Membership<AgreedState>(
      {
        environment,
        fold: restrictToLevels(fold, plugins.levels),
        detector: checkedDetectors(detector.detector(phiAccrual())),
        ...(broadcaster === undefined ? {} : { broadcaster: checkedBroadcasters(broadcaster) }),
        storage: storage as unknown as Database,
        nextIncarnation: async () => {
          await identity.update({ incarnation: identity.identity.incarnation + 1 })
          return identity.identity.incarnation
        }
      },
      options
    )
  }

  #createClientHandler(): ClientHandler {
    const { environment, plugins, services, owner } = this.#components
    const admin: AdminActions = {
      status: (rebalancesSince = 0) => {
        this.host.checkDisk()
        return { ...owner.status(rebalancesSince), inventory: summarizeReplicas(this.host.replicas) }
      },
      explain: epoch => {
        const { formerMembers, changes } = this.placement
        return nodeExplanation(this.membership, formerMembers, environment.clock.now(), epoch, changes.get(epoch))
      },
      scrub: job => this.scrubber.poll(job),
      survey: () => this.forcing.survey(),
      hotKeys: () => this.clients.data.hotKeys.hottest(environment.clock.wallNow()),
      slowRequests: () => this.clients.data.slow.list(),
      queueCount: () => owner.queueCount(),
      drain: () => this.drain.start(),
      undrain: () => this.drain.cancel(),
      update: metadata => this.update(metadata),
      force: order => this.forcing.force(order),
      configure: change => this.configure(change),
      reindex: name => this.indexes.reindex(name),
      readCatalog: () => this.catalog.refresh(),
      leave: mode => {
        this.leaving.request(mode)
      }
    }
    return new ClientHandler(
      { environment, host: this.host, commands: plugins.commands, indexes: this.indexes, services, admin },
      this.#options
    )
  }

  #createLeaveController(): LeaveController {
    const { environment, directory, services, owner } = this.#components
    const { membership, drain } = this
    const preparation = new LeavePreparation({
      membership,
      clock: environment.clock,
      self: directory.storeId,
      replicas: this.host.replicas,
      drain,
      weight: this.#weight,
      withTag: stage => change => MemberTags.of(membership).setWith(LEAVE_TAG, stage, change),
      removeTag: () => {
        MemberTags.of(membership).setLater(LEAVE_TAG, undefined)
      }
    })
    return new LeaveController({
      membership: {
        leave: async options => {
          // If there was no drain, the services are still open. They can hand over their state only from a member.
          if (services.isInUse) await services.closeServices(true)
          // `membership.leave` would resolve too, although the cluster may still count on this store.
          if (owner.hasStopped() || this.placement.view === undefined) return false
          await this.membership.leave(options)
          return true
        }
      },
      drain: {
        beforeLeaving: async options => {
          await preparation.run(options)
          // The drain is final by now, so the caller's signal no longer ends the wait.
          await unlessAborted(services.closeServices(false), { signal: options.skipped, onAbort: () => {} })
        }
      },
      clock: environment.clock,
      log: environment.log,
      left: () => {
        owner.emit('left')
      },
      close: owner.close,
      failed: error => {
        owner.emit('failed', error)
      }
    })
  }

  /** Adds the detector's tags to the user's, and those for the node's key size limit, levels and options. */
  #withNodeTags(tags: Metadata['tags']): Metadata['tags'] {
    const { plugins, directory } = this.#components
    const levels = levelTags(plugins.levels, this.levelRecorder.recorded)
    const whenSlow = this.#options.whenSlow === 'report' ? { [REPORT_ONLY_TAG]: 'report' } : {}
    const isNew = directory.identity.identity.clusterId === undefined && !this.#options.found
    const stated = isNew ? statedTags(this.#options) : {}
    return {
      ...tags,
      ...plugins.detector.tags,
      ...keyLimitTags(directory.keyBytesMax),
      ...levels,
      ...whenSlow,
      ...stated
    }
  }

  #warnAbout(ignored: readonly IgnoredOption[]): void {
    for (const { option, message } of ignored) this.#components.environment.log.warn({ option }, message)
  }
}
