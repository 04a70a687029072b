/**
 * Decides how a process becomes a member: by bootstrapping a cluster (alone or by vote), by joining one, or by
 * returning to the cluster in its storage. After a removal, the process rejoins under a new member ID.
 *
 * Owns: this process's member record, and the timers for seed lookups, searches and rejoining.
 */
import type { DetectorFactory } from './detection/detector.ts'
import type { BroadcasterFactory } from './dissemination/broadcaster.ts'
import { backoff, jitter } from './base/backoff.ts'
import { delay } from './environment/delay.ts'
import type { Address, CancelTimer, Environment } from './environment/environment.ts'
import { BOOTSTRAP_ADVICE } from './joining/bootstrap-guard.ts'
import { MembershipError } from './base/errors.ts'
import { areStaticSeeds, SeedList } from './environment/seeds.ts'
import { describeCluster } from './joining/cluster-probe.ts'
import type { JoinInput } from './joining/pending-member.ts'
import { keptOf } from './joining/removal-notice.ts'
import type { MachineRunner } from './machine-runner.ts'
import type { MembershipMachine } from './member/machine.ts'
import {
  type ClusterId,
  type Member,
  type MemberId,
  membersAndAbsent,
  type Metadata,
  type StoreId
} from './model/configuration.ts'
import type { Fold } from './model/fold.ts'
import { abandonedError, isAbandoned } from './model/recovery.ts'
import type { ResolvedOptions } from './model/options.ts'
import type { StoredState, MembershipStatus } from './protocol/effects.ts'
import { clusterToJoin } from './protocol/messages.ts'
import type { ViewChange } from './protocol/view-change.ts'
import type { MemberStorage } from './view-change/storage.ts'
import { RejoinBackoff } from './rejoin-backoff.ts'
import { addressTakenError } from './restart/copy-guard.ts'

/** The initial and maximum delay between seed lookups while joining. */
const SEEDS_REFRESH_MS = 250
const SEEDS_REFRESH_MAX_MS = 5000
/** The join timeout while waiting for a bootstrap vote. It is longer than any process runs. */
const NO_TIMEOUT_MS = 1e12

export interface LifecycleComponents<State> {
  readonly environment: Pick<Environment, 'clock' | 'random' | 'transport' | 'log' | 'lookup'>
  readonly storage: MemberStorage<State> | undefined
  readonly detector: DetectorFactory
  readonly broadcaster: BroadcasterFactory
  readonly fold: Fold<State> | undefined
  readonly nextIncarnation: (() => Promise<number>) | undefined
  readonly runner: MachineRunner<State>
}

export interface LifecycleCallbacks<State> {
  status(): MembershipStatus
  /** The latest view change that this process saw. */
  last(): ViewChange<State> | undefined
  /** True until this process first becomes a member. Only the first join has a timeout. */
  isFirst(): boolean
  /** Called when a configuration has been read from storage. */
  loaded(stored: StoredState<State>): void
  /** Called when this process starts to rejoin. */
  joining(): void
  halt(error: Error): void
}

export class Lifecycle<State> {
  readonly #components: LifecycleComponents<State>
  readonly #options: ResolvedOptions
  readonly #callbacks: LifecycleCallbacks<State>
  readonly #rejoinBackoff: RejoinBackoff
  readonly #seedList: SeedList
  /** The current problems with seed lookup, one sentence each. */
  #seedProblems: readonly string[] = []
  #self: Member | undefined
  #incarnation: number
  /** The metadata to join with: initially from the options, later from the latest configuration. */
  #metadata: Metadata
  #cancelSeeds: CancelTimer = () => {}
  #cancelRejoin: CancelTimer = () => {}
  /** Ends the searches of an isolated member. */
  #isolation: AbortController | undefined

  constructor(components: LifecycleComponents<State>, options: ResolvedOptions, callbacks: LifecycleCallbacks<State>) {
    this.#components = components
    this.#options = options
    this.#callbacks = callbacks
    this.#incarnation = options.incarnation
    this.#metadata = options.metadata
    this.#rejoinBackoff = new RejoinBackoff(options)
    this.#seedList = new SeedList(options.seeds, components.environment)
  }

  /** This process's member record. Undefined before the first machine runs. */
  get self(): Member | undefined {
    return this.#self
  }

  /** Adopts this process's record from a new configuration. */
  entered(own: Member): void {
    this.#self = own
    this.#metadata = own.metadata
  }

  /**
   * Starts bootstrapping or joining.
   * @param isHeld true to wait for a forced recovery instead (rule M17)
   * @throws {MembershipError} MEMBERSHIP_ALREADY_FOUNDED, MEMBERSHIP_STORAGE_FAILED, MEMBERSHIP_JOIN_REFUSED
   */
  async open(isHeld: boolean): Promise<void> {
    const {
      runner,
      environment: { random }
    } = this.#components
    const { clusterName, found, clusterId, expect, hasDefaultJoinTimeout: isPatient, joinTimeoutMs } = this.#options
    const stored = await this.#load()
    const wanted = clusterToJoin(clusterName, clusterId)
    if (stored !== undefined && stored.configuration.clusterName !== clusterName) {
      const text = `This directory belongs to cluster ${describeCluster(stored.configuration)}, not to ${describeCluster(wanted)}.`
      throw new MembershipError('MEMBERSHIP_ALREADY_FOUNDED', text)
    }
    const { transport } = this.#components.environment
    if (stored !== undefined && transport.isAddressTaken !== undefined) {
      // Rule M20. Any connection from this process would replace the peer's connection to the original.
      if (await transport.isAddressTaken(this.#options.probeTimeoutMs)) throw addressTakenError(transport.address!)
    }
    if (isHeld) return this.#hold(stored)
    const votes = !found && stored === undefined && clusterId === undefined && expect !== undefined
    const record =
      stored === undefined ? await this.#read(async () => this.#components.storage?.loadBootstrap()) : undefined
    if (found && record?.accepted != null) {
      const text =
        'This directory has taken part in a bootstrap vote: start it with the expect option and without found, or use an empty directory.'
      throw new MembershipError('MEMBERSHIP_ALREADY_FOUNDED', text)
    }
    const seeds = await (found && stored === undefined ? this.#allSeeds() : this.#seeds())
    if (runner.stopped) return
    runner.attach()
    if (votes) {
      this.#run(stored)
      const known = [...new Set([...seeds, ...this.#options.peers])]
      const timeoutMs = isPatient ? NO_TIMEOUT_MS : joinTimeoutMs
      runner.apply({
        kind: 'vote',
        clusterId: random.id() as ClusterId,
        seeds: known,
        groups: this.#seedList.groups,
        timeoutMs,
        record
      })
      this.#refreshSeeds(runner.machine, this.#options.peers)
      return
    }
    // A directory bootstraps a cluster only once. On later starts it returns to that cluster.
    if (!found || stored !== undefined) {
      this.#join(clusterId, { given: this.#seedList.groups, seeds }, joinTimeoutMs, stored)
      return
    }
    this.#run(stored)
    runner.apply({ kind: 'found', clusterId: clusterId ?? (random.id() as ClusterId), seeds })
  }

  #hold(stored: StoredState<State> | undefined): void {
    const { runner } = this.#components
    if (stored === undefined) {
      const text = 'This directory has never been part of a cluster, so it cannot be restored: start it as a new node.'
      throw new MembershipError('MEMBERSHIP_INVALID_OPTIONS', text)
    }
    if (runner.stopped) return
    runner.attach()
    this.#run(stored)
    runner.apply({ kind: 'hold', clusterId: stored.configuration.clusterId })
  }

  /**
   * Rejoins after a backoff, with a new member ID and a higher incarnation. The others may need the vote of an absent
   * voter (rule M19), so it resumes voting after the shortest backoff.
   */
  rejoinLater(): void {
    const { clock, random } = this.#components.environment
    const pauseMs = this.#rejoinBackoff.next(clock.now()) * jitter(random.next(), 0.5)
    const isAbsent = this.#callbacks
      .last()
      ?.configuration.absent?.some(({ storeId }) => storeId === this.#options.storeId)
    const silentMs = isAbsent === true ? Math.min(pauseMs, this.#options.rejoinDelayMs) : pauseMs
    this.#cancelRejoin = clock.setTimer(silentMs, () => {
      this.#rejoin(pauseMs - silentMs).catch((error: unknown) => {
        this.#callbacks.halt(error instanceof Error ? error : new Error(String(error)))
      })
    })
  }

  statusChanged(status: MembershipStatus): void {
    this.#isolation?.abort()
    this.#isolation = status === 'isolated' ? new AbortController() : undefined
    if (this.#isolation !== undefined) void this.#search(this.#isolation.signal)
  }

  /** Keeps looking for a cluster that has continued without this member (rule M12). A brief isolation costs nothing. */
  async #search(signal: AbortSignal): Promise<void> {
    const { runner, environment } = this.#components
    while (!signal.aborted) {
      await delay(environment.clock, this.#options.quietTimeoutMs / 2, signal)
      const seeds = signal.aborted ? [] : await this.#seeds()
      if (!signal.aborted) runner.apply({ kind: 'search', seeds })
    }
  }

  stop(): void {
    this.#isolation?.abort()
    this.#cancelSeeds()
    this.#cancelRejoin()
  }

  async #rejoin(delayMs: number): Promise<void> {
    const { runner, nextIncarnation } = this.#components
    const last = this.#callbacks.last()
    const { clusterId, members } = last?.configuration ?? { clusterId: this.#options.clusterId, members: [] }
    await runner.written()
    const stored = await this.#load()
    this.#incarnation = nextIncarnation === undefined ? this.#incarnation + 1 : await nextIncarnation()
    const seeds = new Set([...members.map(member => member.address), ...(await this.#seeds())])
    if (runner.stopped) return
    this.#callbacks.joining()
    const timeoutMs = this.#callbacks.isFirst() ? this.#options.joinTimeoutMs : Infinity
    this.#join(clusterId, { seeds: [...seeds], delayMs }, timeoutMs, stored, stored ?? (last && keptOf(last)))
  }

  /**
   * @throws {MembershipError} MEMBERSHIP_STORAGE_FAILED; MEMBERSHIP_JOIN_REFUSED if this store is abandoned (rule M17)
   */
  async #load(): Promise<StoredState<State> | undefined> {
    const stored = await this.#read(async () => this.#components.storage?.load())
    if (stored === undefined) return undefined
    const { storeId } = this.#options
    if (storeId !== undefined && isAbandoned(stored.configuration, storeId))
      throw abandonedError(stored.configuration, storeId)
    this.#callbacks.loaded(stored)
    return stored
  }

  async #read<Value>(read: () => Promise<Value>): Promise<Value> {
    try {
      return await read()
    } catch (cause) {
      throw new MembershipError(
        'MEMBERSHIP_STORAGE_FAILED',
        'The membership records in this directory cannot be read.',
        { cause }
      )
    }
  }

  /** Resolves the seeds. Each problem is logged once for as long as it persists. */
  async #seeds(): Promise<readonly Address[]> {
    const { seeds } = this.#options
    if (areStaticSeeds(seeds)) return seeds
    const { addresses, problems } = await this.#seedList.read()
    for (const problem of problems) {
      if (!this.#seedProblems.includes(problem))
        this.#components.environment.log.warn(
          { seeds: addresses.length },
          `${problem}; retrying while this process looks for its cluster`
        )
    }
    this.#seedProblems = problems
    return addresses
  }

  /**
   * Repeats the lookup until it succeeds for every seed, because any of them may belong to the cluster (rule M8).
   * @throws {MembershipError} MEMBERSHIP_JOIN_TIMEOUT
   */
  async #allSeeds(): Promise<readonly Address[]> {
    const { environment, runner } = this.#components
    const deadlineMs = environment.clock.now() + this.#options.joinTimeoutMs
    for (;;) {
      const seeds = await this.#seeds()
      if (this.#seedProblems.length === 0 || runner.stopped) return seeds
      if (environment.clock.now() >= deadlineMs) {
        const text = `No cluster was bootstrapped, because the seeds may belong to one and cannot be looked up${this.seedProblems}. ${BOOTSTRAP_ADVICE}.`
        throw new MembershipError('MEMBERSHIP_JOIN_TIMEOUT', text)
      }
      await new Promise<void>(resolve => environment.clock.setTimer(this.#options.joinRetryMaxMs, resolve))
    }
  }

  /** The current seed problems, as a suffix for a message. */
  get seedProblems(): string {
    return this.#seedProblems.map(problem => `; ${problem}`).join('')
  }

  /** Runs a machine under a new member id. */
  #run(stored: StoredState<State> | undefined): void {
    const {
      environment: { transport, random },
      storage,
      detector,
      broadcaster,
      fold,
      runner
    } = this.#components
    const { storeId, role } = this.#options
    const id = random.id() as MemberId
    const self: Member = {
      id,
      address: transport.address!,
      storeId: storeId ?? (id as string as StoreId),
      incarnation: this.#incarnation,
      metadata: this.#metadata,
      metadataVersion: 0,
      ...(role === 'agent' ? { role: 'agent' as const } : {})
    }
    this.#self = self
    const storedEpoch = storage === undefined ? undefined : (stored?.configuration.epoch ?? 0)
    runner.run({ self, options: this.#options, fold, detector, broadcaster, storedEpoch })
  }

  /**
   * Joins a cluster. If the stored configuration has a member or an absent voter with this store ID, the process joins
   * as its successor. The stored members serve as additional seeds.
   * @param from.given the user's seeds for this start. The start fails if all of them belong to other clusters. Omitted
   * for a rejoin.
   * @param left the last known configuration, which is passed on to members that missed it
   */
  #join(
    clusterId: ClusterId | undefined,
    from: Pick<JoinInput, 'seeds' | 'given' | 'delayMs'>,
    timeoutMs: number,
    stored: StoredState<State> | undefined,
    left = stored
  ): void {
    const {
      runner,
      environment: { transport }
    } = this.#components
    const members = stored === undefined ? [] : membersAndAbsent(stored.configuration)
    const remembered = [...this.#options.peers, ...members.map(({ address }) => address)]
    const known = [...new Set([...from.seeds, ...remembered])].filter(address => address !== transport.address)
    const returns = members.some(
      ({ storeId, incarnation }) => storeId === this.#options.storeId && incarnation < this.#incarnation
    )
    if (stored !== undefined && !returns && known.length === 0 && this.#seedList.isFixed) {
      throw new MembershipError(
        'MEMBERSHIP_ALREADY_FOUNDED',
        `This directory belongs to cluster ${stored.configuration.clusterId}: specify seeds to rejoin it.`
      )
    }
    this.#run(stored)
    const cluster = clusterId ?? stored?.configuration.clusterId
    const knowledge = stored !== undefined && returns ? { kept: stored } : left === undefined ? {} : { left }
    runner.apply({ kind: 'join', ...from, clusterId: cluster, seeds: known, timeoutMs, ...knowledge })
    this.#refreshSeeds(runner.machine, remembered)
  }

  /**
   * Resolves the seeds again, with backoff, while joining. DNS, a file or an orchestrator may return new addresses.
   * @param remembered addresses to contact in addition to the seeds
   */
  #refreshSeeds(machine: MembershipMachine<State> | undefined, remembered: readonly Address[], turn = 0): void {
    const {
      runner,
      environment: { clock }
    } = this.#components
    if (this.#seedList.isFixed) return
    this.#cancelSeeds = clock.setTimer(backoff(turn, SEEDS_REFRESH_MS, SEEDS_REFRESH_MAX_MS), () => {
      if (runner.machine !== machine || this.#callbacks.status() !== 'joining') return
      void this.#seeds().then(seeds => {
        if (runner.machine !== machine || this.#callbacks.status() !== 'joining') return
        runner.apply({ kind: 'seeds', seeds: [...new Set([...seeds, ...remembered])], groups: this.#seedList.groups })
        this.#refreshSeeds(machine, remembered, turn + 1)
      })
    })
  }
}
