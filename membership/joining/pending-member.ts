/**
 * Everything that a process does before it is a member. `member/member.ts` takes over from there.
 *
 * The process either bootstraps a cluster alone (rule M8, `bootstrap-guard.ts`) or joins one (`join-protocol.ts`;
 * Suresh et al., ATC '18, section 4.1). While joining, it may also:
 * - vote with other fresh processes to bootstrap a cluster (rule M15, `bootstrap/vote.ts`);
 * - vote as the member that it was before a restart (rule M4, `restart/restart.ts`);
 * - send its last configuration to members that missed it (`removal-notice.ts`).
 *
 * Pure: time is an argument, and effects go to the effect queue.
 */
import { withRemedy } from '../base/refusal-phrases.ts'
import {
  type ClusterId,
  foundingConfiguration,
  type Configuration,
  isAbsentVoter,
  membersAndAbsent,
  settingsMismatch
} from '../model/configuration.ts'
import type { ProcessIdentity } from '../model/process-identity.ts'
import type { StoredState, MembershipEffectQueue, Peer } from '../protocol/effects.ts'
import type { SeedGroup } from '../environment/address.ts'
import type { Address, LinkEvent } from '../environment/environment.ts'
import { BootstrapVote } from '../bootstrap/vote.ts'
import { MembershipError } from '../base/errors.ts'
import { BootstrapGuard, type BootstrapVerdict } from './bootstrap-guard.ts'
import { describeCluster, ClusterProbe } from './cluster-probe.ts'
import type { FoundingRecord } from '../protocol/founding-messages.ts'
import {
  type ConfigurationSnapshot,
  toJoinAsk,
  clusterIdIn,
  type ClusterName,
  clusterToJoin,
  type DecisionRecord,
  type JoinResponse,
  type JoinAsk,
  type MembershipMessage
} from '../protocol/messages.ts'
import { JoinProtocol } from './join-protocol.ts'
import type { SinceProgressMs } from './join-requests.ts'
import { abandonedError, isAbandoned } from '../model/recovery.ts'
import { NOWHERE } from '../model/position.ts'
import { RemovalNotice } from './removal-notice.ts'
import { CopyGuard } from '../restart/copy-guard.ts'
import { Restart } from '../restart/restart.ts'
import { COPY_GUARD_SEQUENCE } from '../restart/store-probe.ts'
import { SeedGuard } from './seed-guard.ts'
import { decodeConfigurationSnapshot } from '../protocol/snapshot.ts'
import { WaitingNotice } from './waiting-notice.ts'

/** Maximum number of members to contact after the cluster was bootstrapped without this process. */
const FIRST_MEMBERS_ASKED_MAX = 8
/** A quorum may wait for `restartDeadlineMs` in two configurations, and then needs time to decide. */
const RESTART_WAITS_MAX = 3

export interface PendingMemberComponents<State> extends ProcessIdentity<State> {
  readonly out: MembershipEffectQueue<State>
  /**
   * The epoch of the last persisted configuration, or 0 if there is none. Undefined without storage, in which case the
   * process never votes as a former member.
   */
  readonly storedEpoch?: number | undefined
  /** Undefined if the transport does not report progress. */
  readonly sinceProgressMs?: SinceProgressMs | undefined
}

/** The first configuration that contains this process. It has not been persisted yet. */
export interface FirstConfiguration<State> {
  readonly configuration: Configuration
  readonly state: State
  readonly learned: 'founded' | 'joined' | 'resumed'
  /** The decision that produced the configuration, if known. */
  readonly origin?: DecisionRecord | undefined
}

export class PendingMember<State> {
  readonly #components: PendingMemberComponents<State>
  readonly #out: MembershipEffectQueue<State>
  /** Called once, when this process has become a member. */
  readonly #onAdmitted: (now: number, first: FirstConfiguration<State>) => void
  readonly #copyGuard: CopyGuard
  /** Set while the seeds are being checked. Afterwards the process joins with `input`. */
  #seedGuard: { readonly seeds: SeedGuard; readonly input: Omit<JoinInput, 'kind'> } | undefined
  /** The cluster that this process belongs to or wants to join. */
  #cluster: ClusterName
  /**
   * Invariant: at most one of `#seedGuard`, `#bootstrapGuard` and `#joining` is set. At most one of `#vote` and
   * `#restart` is set, and only together with `#joining`.
   */
  #bootstrapGuard: BootstrapGuard | undefined
  #joining: JoinProtocol | undefined
  #vote: BootstrapVote | undefined
  #restart: Restart<State> | undefined
  #seeds: readonly Address[] = []
  /** True once others may have proposed this process as a member. From then on a refusal is an indefinite error. */
  #isProposed = false
  /** True for a fresh, join-only process. */
  #abstains = false
  /** True if this process only waits for a forced recovery (rule M17). */
  #isHeld = false
  /** Set while joining. */
  #waitingNotice: WaitingNotice | undefined
  /** Set while joining, if this process may know a later configuration than the members do. */
  #removalNotice: RemovalNotice<State> | undefined
  /**
   * This process may have voted in epochs up to this one and no longer has the records, so it must not vote in them
   * again. Undefined without storage.
   */
  #knownEpoch: number | undefined

  constructor(
    components: PendingMemberComponents<State>,
    entered: (now: number, first: FirstConfiguration<State>) => void
  ) {
    this.#components = components
    this.#out = components.out
    this.#onAdmitted = entered
    this.#copyGuard = new CopyGuard(components.self, components.options, components.out)
    this.#knownEpoch = components.storedEpoch
    this.#cluster = clusterToJoin(components.options.clusterName, undefined)
  }

  bootstrap(now: number, clusterId: ClusterId, seeds: readonly Address[]): void {
    this.#bootstrapGuard = new BootstrapGuard(
      this.#components.self,
      clusterId,
      seeds,
      this.#components.options,
      this.#out,
      now
    )
  }

  join(now: number, input: Omit<JoinInput, 'kind'>): void {
    const { self, options } = this.#components
    const { clusterId, given = [] } = input
    this.#cluster = clusterToJoin(options.clusterName, clusterId)
    this.#abstains = clusterId === undefined
    if (input.kept !== undefined) this.#copyGuard.enter(now, input.kept.configuration)
    const seeds = given.map(group => group.filter(seed => seed !== self.address)).filter(group => group.length > 0)
    if (clusterId === undefined || seeds.length === 0) {
      this.#startJoin(now, input)
      return
    }
    const probe = new ClusterProbe(self, this.#cluster, this.#out)
    this.#seedGuard = { seeds: new SeedGuard(probe, seeds, this.#out, now, options.probeTimeoutMs), input }
  }

  /** Waits for a forced recovery. The stored votes may be outdated, so this process takes no part in consensus. */
  hold(clusterId: ClusterId): void {
    this.#cluster = clusterToJoin(this.#components.options.clusterName, clusterId)
    this.#isHeld = true
  }

  /** Looks for a cluster to join, and meanwhile votes with other processes to bootstrap one (rule M15). */
  vote(now: number, { clusterId, seeds, groups, timeoutMs, record }: Omit<VoteInput, 'kind'>): void {
    const { self, options } = this.#components
    this.#join(now, undefined, seeds, timeoutMs)
    this.#joining!.slowDown()
    this.#isProposed = true
    this.#vote = new BootstrapVote(
      { self, options, out: this.#out, clusterId, record },
      now,
      (decidedMs, configuration) => {
        this.#onBootstrapped(decidedMs, configuration)
      }
    )
    this.#vote.seeds(seeds, groups)
  }

  #startJoin(now: number, { clusterId, seeds, timeoutMs, delayMs = 0, left, kept }: Omit<JoinInput, 'kind'>): void {
    this.#join(now + delayMs, clusterId, seeds, timeoutMs)
    if (left !== undefined) this.#startRemovalNotice(left as StoredState<State>)
    if (kept !== undefined) this.#startRestart(seeds).resume(now, kept as StoredState<State>)
  }

  /** Replaces the seeds. */
  seeds(seeds: readonly Address[], groups?: readonly SeedGroup[]): void {
    if (this.#seedGuard !== undefined)
      this.#seedGuard = { ...this.#seedGuard, input: { ...this.#seedGuard.input, seeds } }
    this.#seeds = seeds
    this.#joining?.seeds(seeds)
    this.#vote?.seeds(seeds, groups)
    this.#restart?.seeds(seeds)
  }

  link(now: number, event: LinkEvent): void {
    const { kind, address, reason, otherVersion, isDenied = false, isSelf = false } = event
    this.#restart?.guard.link(now, event)
    if (kind === 'refused' || isDenied || isSelf) this.#copyGuard.refused(address)
    if (kind === 'opened') this.#joining?.reached(address)
    if (kind !== 'refused' && kind !== 'unreachable') return
    this.#seedGuard?.seeds.refused(address)
    this.#joining?.failed(address, reason)
    if (isSelf && this.#vote !== undefined) this.#vote.isOwnName(now, address)
    else if (isSelf) this.#joining?.isOwnName(address)
    const obstacle = isDenied ? reason : otherVersion
    if (obstacle === undefined) {
      // A timeout may hide a member that is temporarily unreachable.
      if (kind === 'refused' || isSelf) this.#bootstrapGuard?.refused(address)
      else this.#bootstrapGuard?.unreachable(address, reason)
    } else {
      this.#onBootstrapVerdict(now, this.#bootstrapGuard?.cannotBeAsked(address, obstacle), [])
      const error = isDenied
        ? this.#joining?.denied(address, obstacle)
        : this.#joining?.speaksOtherVersion(address, obstacle)
      // A vote or a restart keeps waiting, because the other processes may be about to be upgraded or reconfigured.
      if (this.#vote === undefined && this.#restart === undefined) this.#fail(error)
    }
  }

  persisted(now: number, token: number): void {
    this.#vote?.persisted(now, token)
    this.#restart?.persisted(now, token)
  }

  /** Performs the work that is due. Call after every input. */
  advance(now: number): void {
    this.#advanceSeedCheck(now)
    if (this.#bootstrapGuard !== undefined) this.#onBootstrapVerdict(now, this.#bootstrapGuard.advance(now), [])
    this.#copyGuard.advance(now)
    if (this.#copyGuard.isHolding) return
    this.#vote?.advance(now)
    this.#restart?.advance(now, this.#joining?.hasAsked)
    if (this.#joining === undefined) return
    // Giving up now would take the quorum away from the process that has just completed it.
    const { hasDefaultJoinTimeout, restartDeadlineMs } = this.#components.options
    if (hasDefaultJoinTimeout && this.#restart?.completesQuorum(now) === true)
      this.#joining.extendDeadline(now, RESTART_WAITS_MAX * restartDeadlineMs)
    const present = this.#restart?.presentCount(now) ?? this.#vote?.presentCount(now) ?? this.#joining.heldCount
    const level = this.#waitingNotice?.due(now, present)
    if (level !== undefined) this.#out.push({ kind: level, message: this.waitsFor(now)!, fields: {} })
    this.#fail(this.#joining.advance(now, () => this.#restart?.progress(now) ?? this.#vote?.waitsFor(now)))
  }

  /** Describes what this process is waiting for. Undefined while it checks its seeds. */
  waitsFor(now: number): string | undefined {
    const otherVersion = this.#joining?.otherVersion
    if (otherVersion !== undefined) return `waiting for the other nodes to be upgraded: ${otherVersion}`
    if (this.#isHeld) return 'its directory was restored from a snapshot, and it waits for a forced recovery'
    const text = this.#restart?.waitsFor(now) ?? this.#vote?.waitsFor(now) ?? this.#joining?.waitsFor
    return text === undefined ? undefined : text + (this.#joining?.problems(now) ?? '')
  }

  get nextAtMs(): number {
    const active = this.#copyGuard.isHolding ? [this.#copyGuard] : [this.#joining, this.#vote, this.#restart]
    return Math.min(
      ...[this.#seedGuard?.seeds, this.#bootstrapGuard, ...active].map(part => part?.nextAtMs ?? Infinity)
    )
  }

  message(now: number, peer: Peer, message: MembershipMessage): void {
    if ('sender' in message || message.kind === 'join-observers') this.#removalNotice?.saw(peer, message.position)
    switch (message.kind) {
      case 'probe': {
        const {
          self,
          options: { clusterName }
        } = this.#components
        if (message.to === self.id && this.#joining?.answersProbe(now, message.position.clusterId) === false) break
        if (message.to === self.id) this.#joining?.requests.expectFrom(now, message.sender.address)
        const sender = { id: self.id, address: self.address }
        this.#out.reply(peer, {
          kind: 'probe-reply',
          sender,
          position: NOWHERE,
          member: self,
          clusterName,
          to: message.to,
          sequence: message.sequence
        })
        break
      }
      case 'join-ask':
        this.#onJoinRequest(now, peer, message)
        break
      case 'founding':
        if (this.#vote === undefined) this.#onJoinRequest(now, peer, toJoinAsk(message, false))
        else this.#fail(this.#vote.message(now, peer, message))
        break
      case 'join-observers':
      case 'join-held':
      case 'join-redirect':
      case 'join-refused':
      case 'admitted':
      case 'snapshot':
        this.#onJoinResponse(now, peer, message)
        break
      case 'returned':
      case 'present':
      case 'consensus':
      case 'decisions':
      case 'fetch-decisions':
        if (this.#copyGuard.isHolding) break
        if (message.kind === 'present') this.#copyGuard.accepted()
        if (this.#restart !== undefined) this.#restart.message(now, peer, message)
        else if (message.kind === 'returned') this.#joining?.addAddress(now, message.sender.address)
        break
      case 'probe-reply':
        this.#fail(this.#copyGuard.replied(message))
        this.#restart?.guard.replied(now, message)
        if (message.sequence >= COPY_GUARD_SEQUENCE) break
        this.#joining?.requests.replied(now, message)
        if (this.#seedGuard !== undefined) this.#seedGuard.seeds.answered(message)
        else this.#fail(this.#joining?.identified(message))
        break
      case 'join-request':
      case 'join-relay':
      case 'join-consent':
      case 'alerts':
      case 'leave':
      case 'confirm':
      case 'confirmed':
        // These messages are for members, probably for the previous process at this address.
        break
    }
  }

  #onJoinRequest(now: number, peer: Peer, ask: JoinAsk): void {
    if (ask.clusterName !== this.#cluster.clusterName) {
      this.#refuseForeign(peer, ask.clusterName)
    } else if (this.#bootstrapGuard !== undefined) {
      this.#onBootstrapVerdict(
        now,
        this.#bootstrapGuard.asked(peer, ask),
        peer.address === undefined ? [] : [peer.address]
      )
    } else if (this.#restart !== undefined) {
      this.#restart.asked(peer, ask)
    } else if (this.#joining !== undefined) {
      if (ask.founding && this.#vote !== undefined) {
        if (this.#vote.hasAccepted) {
          // The vote may already have decided, so the bootstrapping process must join instead.
          this.#out.reply(peer, {
            kind: 'join-held',
            clusterId: ask.clusterId,
            held: 0,
            expected: this.#components.options.expect!
          })
          return
        }
        this.#joining.addAddress(now, ask.member.address)
        // Do not respond. The sender will retry, and by then this process may have accepted a configuration.
        if (this.#vote.isVoting(now)) return
        // Let the sender bootstrap the cluster, and join it.
        this.#endVote(now)
      }
      const abstains = this.#abstains ? { abstains: true as const } : {}
      this.#out.reply(peer, {
        kind: 'join-redirect',
        cluster: this.#cluster,
        addresses: this.#joining.known,
        ...abstains
      })
    }
  }

  #advanceSeedCheck(now: number): void {
    if (this.#seedGuard === undefined) return
    const { seeds, input } = this.#seedGuard
    const verdict = seeds.verdict(now)
    if (verdict === undefined) return
    this.#seedGuard = undefined
    if (verdict === true) this.#startJoin(now, input)
    else this.#fail(verdict)
  }

  /** Refuses a joiner of another cluster. Either its seed is wrong, or this address used to belong to its cluster. */
  #refuseForeign(peer: Peer, clusterName: string): void {
    this.#out.counters.joinsRefused.cluster++
    const reason = `this process is joining cluster ${describeCluster(this.#cluster)}, not '${clusterName}'`
    this.#out.reply(peer, { kind: 'join-refused', cluster: this.#cluster, reason, retry: false, spent: false })
  }

  #onJoinResponse(now: number, peer: Peer, answer: JoinResponse): void {
    if (answer.kind === 'join-refused' && answer.member !== undefined && answer.member !== this.#components.self.id)
      return
    if (this.#isHeld || this.#seedGuard !== undefined) {
      if (answer.kind === 'snapshot') this.#onRecovery(now, answer)
    } else if (this.#bootstrapGuard !== undefined) {
      this.#onBootstrapVerdict(
        now,
        this.#bootstrapGuard.answered(peer, answer),
        peer.address === undefined ? [] : [peer.address]
      )
    } else if (this.#joining !== undefined) {
      if (answer.kind !== 'snapshot') {
        this.#updateVote(now, peer, answer)
        const refused = this.#joining.answered(now, peer, answer)
        // A restarted process has already announced itself and may have been proposed, unless the cluster knows a later
        // incarnation of its store.
        if (refused !== undefined && this.#restart !== undefined && answer.kind === 'join-refused' && !answer.spent)
          this.#isProposed = true
        if (refused?.spent === true) this.#out.push({ kind: 'spent', error: refused.error })
        else this.#fail(refused?.error)
        return
      }
      const decoded = decodeConfigurationSnapshot(answer, this.#components.fold)
      if (decoded instanceof Error) {
        const text = `This process cannot read the state of the cluster: ${decoded.message}`
        this.#fail(new MembershipError('MEMBERSHIP_JOIN_REFUSED', text, { cause: decoded }))
        return
      }
      const { configuration, state } = decoded
      if (this.#joining.accepts(configuration)) this.#becomeMember(now, { configuration, state, learned: 'joined' })
      else if (isAbsentVoter(configuration, this.#components.self.id)) this.#succeedItself()
      else this.#adopt(now, configuration, state)
    }
  }

  /** This process was admitted and removed without noticing. Only its next incarnation can cast its vote (rule M19). */
  #succeedItself(): void {
    const text = 'The cluster admitted this process, and removed it before it responded.'
    this.#out.push({ kind: 'spent', error: new MembershipError('MEMBERSHIP_JOIN_REFUSED', text, { definite: false }) })
  }

  /**
   * Handles a configuration snapshot that arrives before this process has asked to join. Only a forced recovery can
   * contain it.
   */
  #onRecovery(now: number, snapshot: ConfigurationSnapshot): void {
    const { self, fold } = this.#components
    const decoded = decodeConfigurationSnapshot(snapshot, fold)
    if (decoded instanceof Error) return this.#out.warn('dropped an invalid configuration', { reason: decoded.message })
    const { clusterId, members } = decoded.configuration
    if (clusterId === this.#cluster.clusterId && members.some(({ id }) => id === self.id))
      this.#becomeMember(now, { ...decoded, learned: 'resumed' })
  }

  /**
   * Passes a join response on to the vote, which counts responders. A response from a member of the cluster ends the
   * vote.
   */
  #updateVote(now: number, { address }: Peer, answer: Exclude<JoinResponse, { kind: 'snapshot' }>): void {
    if (this.#vote === undefined) return
    if (this.#joining!.isFromForeignCluster(answer)) {
      if (address !== undefined && 'cluster' in answer)
        this.#vote.foreignAt(now, address, describeCluster(answer.cluster!))
    } else if (clusterIdIn(answer) !== '') {
      this.#endVote(now)
    } else if (address !== undefined && answer.kind === 'join-redirect' && answer.abstains === true) {
      this.#vote.abstains(now, address)
    }
  }

  /**
   * Adopts a configuration that does not contain this process. It may contain the former member, whose vote may be
   * needed.
   */
  #adopt(now: number, configuration: Configuration, state: State): void {
    const { self } = this.#components
    if (
      this.#knownEpoch === undefined ||
      configuration.epoch <= this.#knownEpoch ||
      !this.#joining!.belongs(configuration)
    )
      return
    if (this.#restart === undefined) {
      if (isAbandoned(configuration, self.storeId)) return this.#fail(abandonedError(configuration, self.storeId))
      const holder = membersAndAbsent(configuration).find(({ storeId }) => storeId === self.storeId)
      if (holder === undefined || holder.incarnation >= self.incarnation) return
      if (this.#vote !== undefined) this.#endVote(now)
      this.#startRestart(this.#seeds)
    }
    this.#restart!.adopt(now, configuration, state)
  }

  /** Called when the bootstrap vote has decided the first configuration. */
  #onBootstrapped(now: number, configuration: Configuration): void {
    const { fold, options } = this.#components
    const mismatch = settingsMismatch(configuration.settings, options.settings)
    if (mismatch !== undefined) {
      // The configuration was accepted in an earlier run with different options.
      const text = `The cluster was bootstrapped with other settings: ${withRemedy(mismatch)}`
      this.#fail(new MembershipError('MEMBERSHIP_JOIN_REFUSED', text))
      return
    }
    // Without a fold, State is undefined.
    const state = fold?.initial(configuration) as State
    if (this.#joining!.accepts(configuration)) {
      this.#becomeMember(now, { configuration, state, learned: 'founded' })
      return
    }
    // Either an earlier run of this process is the member, or this process was too late. It joins, and meanwhile
    // informs others of the decision.
    this.#joining!.speedUp(now)
    for (const { address } of configuration.members.slice(0, FIRST_MEMBERS_ASKED_MAX))
      this.#joining!.addAddress(now, address)
    this.#adopt(now, configuration, state)
  }

  /** A cluster exists, so from now on this process only joins, and the join timeout applies. */
  #endVote(now: number): void {
    this.#vote = undefined
    this.#joining!.speedUp(now)
    this.#joining!.setDeadline(now + this.#components.options.joinTimeoutMs)
  }

  #startRestart(seeds: readonly Address[]): Restart<State> {
    const restart = new Restart<State>(this.#components, {
      admitted: (now, configuration, state, origin) => {
        this.#becomeMember(now, { configuration, state, learned: 'resumed', origin })
      },
      entered: (now, configuration) => {
        this.#copyGuard.enter(now, configuration)
      },
      released: kept => {
        const { storeId } = this.#components.self
        if (isAbandoned(kept.configuration, storeId)) this.#fail(abandonedError(kept.configuration, storeId))
        this.#restart = undefined
        this.#knownEpoch = kept.configuration.epoch
        this.#startRemovalNotice(kept)
      },
      failed: error => {
        this.#fail(error)
      }
    })
    restart.seeds(seeds)
    this.#restart = restart
    return restart
  }

  #startRemovalNotice(kept: StoredState<State>): void {
    const {
      self: { id, address },
      fold
    } = this.#components
    this.#removalNotice = new RemovalNotice(kept, { id, address }, fold, this.#out)
  }

  /** @param rivals the addresses to join through if another process is bootstrapping the cluster */
  #onBootstrapVerdict(now: number, verdict: BootstrapVerdict | undefined, rivals: readonly Address[]): void {
    if (verdict === undefined || this.#bootstrapGuard === undefined) return
    const { clusterId } = this.#bootstrapGuard
    this.#bootstrapGuard = undefined
    if (verdict === 'join') {
      this.#join(now, undefined, rivals, this.#components.options.joinTimeoutMs)
    } else if (verdict === 'found') {
      const { self, options, fold } = this.#components
      const configuration = foundingConfiguration(
        clusterId,
        options.clusterName,
        { ...options.foundingSettings, ...options.settings },
        self
      )
      // Without a fold, State is undefined.
      this.#becomeMember(now, { configuration, state: fold?.initial(configuration) as State, learned: 'founded' })
    } else {
      this.#fail(verdict)
    }
  }

  #join(now: number, clusterId: ClusterId | undefined, seeds: readonly Address[], timeoutMs: number): void {
    const { self, options, sinceProgressMs, marks } = this.#components
    this.#joining = new JoinProtocol(self, clusterId, options, this.#out, now, timeoutMs, sinceProgressMs, marks?.own)
    this.#joining.seeds(seeds)
    this.#seeds = seeds
    this.#waitingNotice ??= new WaitingNotice(now)
  }

  #becomeMember(now: number, first: FirstConfiguration<State>): void {
    this.#bootstrapGuard = undefined
    this.#joining = undefined
    this.#vote = undefined
    this.#restart = undefined
    this.#removalNotice = undefined
    this.#onAdmitted(now, first)
  }

  #fail(error: MembershipError | undefined): void {
    if (error === undefined) return
    const { code, message, cause } = error
    this.#out.push({
      kind: 'refused',
      error: this.#isProposed ? new MembershipError(code, message, { cause, definite: false }) : error
    })
  }
}

/** Bootstraps a cluster together with other fresh processes, or joins the cluster if it exists (rule M15). */
export interface VoteInput {
  readonly kind: 'vote'
  /** The cluster ID to use if this process proposes the first configuration. */
  readonly clusterId: ClusterId
  readonly seeds: readonly Address[]
  /**
   * The user's seeds, grouped by the name that they were resolved from.
   * @default one group per address in `seeds`
   */
  readonly groups?: readonly SeedGroup[]
  readonly timeoutMs: number
  /** What this store promised and accepted in earlier runs. */
  readonly record: FoundingRecord | undefined
}

/** Joins the cluster with this ID or, without an ID, any cluster with the right name. */
export interface JoinInput {
  readonly kind: 'join'
  readonly clusterId: ClusterId | undefined
  readonly seeds: readonly Address[]
  readonly timeoutMs: number
  /**
   * How long to wait before asking to join. An absent voter votes meanwhile (rule M19).
   * @default 0
   */
  readonly delayMs?: number
  /**
   * The seeds that the user gave for this start. If this process already belongs to a cluster, at least one of them
   * must belong to it too.
   * @default none
   */
  readonly given?: readonly SeedGroup[]
  /**
   * The last persisted configuration, if it contains an earlier process of this store. This process still votes as that
   * member.
   */
  readonly kept?: StoredState<unknown>
  /** The last known configuration, if it contains no earlier process of this store. */
  readonly left?: StoredState<unknown>
}
