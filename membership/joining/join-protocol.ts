/**
 * The joiner's side of a join: contacts a seed, then the observers that the seed names, until it receives a
 * configuration that contains it.
 *
 * Suresh et al. (ATC '18), section 4.1. Every step is idempotent, so a lost message costs one retry. A seed may be a
 * member, another joiner, or not running yet (rule M8). Joiners share the addresses they know, and the first retries
 * follow quickly. A joiner that finds no cluster retries until its deadline and never bootstraps one.
 *
 * An address may now belong to another cluster. The joiner ignores a refusal from such a process and tries the
 * remaining addresses. It gives up only if all known addresses belong to other clusters, and the error lists them.
 *
 * Pure: time is an argument, and jitter is a hash of the member ID and the attempt.
 */
import { withRemedy } from '../base/refusal-phrases.ts'
import type { ClusterId, Configuration, Member } from '../model/configuration.ts'
import type { Mailbox, Peer } from '../protocol/effects.ts'
import { backoff, jitter } from '../base/backoff.ts'
import type { Address } from '../environment/environment.ts'
import { MembershipError } from '../base/errors.ts'
import { hashFraction } from '../model/hash.ts'
import { describeCluster, ClusterProbe } from './cluster-probe.ts'
import { JoinRequests, type SinceProgressMs } from './join-requests.ts'
import { ObserverCheck } from './observer-check.ts'
import {
  type ClusterName,
  clusterToJoin,
  type JoinRefused,
  type JoinResponse,
  type JoinAsk,
  type ProbeReply
} from '../protocol/messages.ts'
import { NOWHERE, type Position } from '../model/position.ts'
import type { ResolvedOptions } from '../model/options.ts'
import type { StartMark } from '../model/start-marks.ts'
import { WIRE_VERSIONS } from '../base/versions.ts'

/** Maximum number of learned addresses, and of remembered offers. */
const LEARNED_MAX = 64
/** Maximum number of addresses contacted per attempt, in addition to the last member that responded. */
const ASKED_MAX = 3
/** The number of initial attempts that contact only one seed, unless that seed fails, redirects or refuses. */
const SOLE_ATTEMPTS = 3

/** Why a join is pending until a member responds, from the least to the most informative. */
const FOUND = Object.freeze({
  none: 'no seed responded',
  joiners: 'only other joiners responded: start a member or, if the cluster is new, set the option expect',
  cluster: 'the processes that responded are waiting to rejoin'
})
/** The retry delay multiplier while the cluster probably does not exist yet. */
const SLOW_RETRY_FACTOR = 5
/** Maximum number of addresses shared with another joiner. */
const NAMED_MAX = 8

/** Why this process cannot join through an address. */
interface Obstacle {
  /** The rest of a sentence that starts with the address. */
  readonly text: string
  readonly isOtherVersion: boolean
}

interface Refusal {
  readonly error: MembershipError
  /**
   * True if the process may have been admitted and removed without knowing it. It can then rejoin with a new ID and a
   * higher incarnation.
   */
  readonly spent: boolean
}

export class JoinProtocol {
  readonly requests: JoinRequests
  readonly #options: ResolvedOptions
  readonly #self: Member
  readonly #out: Mailbox
  readonly #ask: JoinAsk
  #deadlineMs: number
  /** The deadline before any extension. */
  readonly #firstDeadlineMs: number
  #seeds: readonly Address[] = []
  /** Addresses learned from others. Invariant: size <= LEARNED_MAX. */
  readonly #learned = new Set<Address>()
  /** The cluster whose observers were contacted first. Other clusters with the same name are then ignored. */
  #chosen: ClusterId | undefined
  /** The cluster that last probed this process and may be about to admit it. */
  #lastProber: { readonly clusterId: ClusterId; readonly untilMs: number } | undefined
  /** The last member that responded. Every attempt contacts it first. */
  #lastResponder: Address | undefined
  #attempt = 0
  /** How many more attempts contact only one address. A response that names observers grants another. */
  #soleAttempts = SOLE_ATTEMPTS
  #cursor = 0
  #nextMs: number
  /** True while the cluster probably does not exist yet. */
  #isSlow = false
  /** The latest position seen in a response. */
  #position: Position = NOWHERE
  /**
   * The configuration whose observers were contacted in this attempt. They are contacted once, however many seeds name
   * them.
   */
  #requested: string | undefined
  /**
   * True once a member has accepted this process's request: it has named observers, or has probed this process. From
   * then on the process may be admitted without knowing it.
   */
  #mayBeAdmitted = false
  #reason: string | undefined
  /** Explains the wait until there is a `#reason`. */
  #found: keyof typeof FOUND = 'none'
  #heldCount = 0
  /** Addresses that lead to a process of another version or to this process itself, each with a description. */
  readonly #unusable = new Map<Address, Obstacle>()
  /**
   * Addresses whose last connection attempt failed for a known and possibly temporary reason, such as an expired
   * certificate.
   */
  readonly #connectErrors = new Map<Address, string>()
  /** Identifies addresses of other clusters. Used only after a refusal from another cluster, or an overdue join. */
  readonly #clusterProbe: ClusterProbe
  readonly #observerCheck: ObserverCheck
  #hasSeenForeign = false
  /** The reason given in the last refusal from another cluster. */
  #refusal = ''
  /** Members that have offered the configuration and have not been asked for it yet. Invariant: size <= LEARNED_MAX. */
  readonly #offers = new Set<Address>()
  /** When the pending request for the configuration times out. */
  #fetchDeadlineMs = -Infinity

  constructor(
    self: Member,
    clusterId: ClusterId | undefined,
    options: ResolvedOptions,
    out: Mailbox,
    startedMs: number,
    timeoutMs: number,
    sinceProgressMs?: SinceProgressMs,
    mark?: StartMark
  ) {
    this.#self = self
    this.#options = options
    this.#out = out
    this.#nextMs = startedMs
    this.#firstDeadlineMs = this.#deadlineMs = startedMs + timeoutMs
    this.#clusterProbe = new ClusterProbe(self, clusterToJoin(options.clusterName, clusterId), out)
    this.#observerCheck = new ObserverCheck(options, address => {
      this.#clusterProbe.ask(address)
    })
    this.#ask = {
      kind: 'join-ask',
      protocol: WIRE_VERSIONS.membership,
      clusterName: options.clusterName,
      clusterId: clusterId ?? ('' as ClusterId),
      settings: options.settings,
      member: self,
      founding: false,
      ...(mark && { mark })
    }
    this.requests = new JoinRequests(this.#ask, out, options.quietTimeoutMs, sinceProgressMs)
  }

  /** Replaces the seeds. A seed function may return a different list each time. */
  seeds(seeds: readonly Address[]): void {
    this.#seeds = seeds.filter(seed => seed !== this.#self.address)
    const addresses = this.#allAddresses
    for (const troubles of [this.#unusable, this.#connectErrors]) {
      for (const address of [...troubles.keys()]) if (!addresses.includes(address)) troubles.delete(address)
    }
  }

  /** The addresses to share with another joiner, most promising first. */
  get known(): Address[] {
    const best = this.#lastResponder === undefined ? [] : [this.#lastResponder]
    return [...new Set([...best, ...this.#seeds, ...this.#learned])].slice(0, NAMED_MAX)
  }

  /** True once the first attempt has been made. */
  get hasAsked(): boolean {
    return this.#attempt > 0
  }

  /** The number of joiners that the bootstrapping process last reported to hold. */
  get heldCount(): number {
    return this.#heldCount
  }

  /** Describes what this process is waiting for. */
  get waitsFor(): string {
    const asked = [...this.#seeds, ...this.#learned].slice(0, NAMED_MAX).join(', ')
    return `waiting to join the cluster '${this.#options.clusterName}': ${this.#reason ?? FOUND[this.#found]}${asked === '' ? '' : ` (asked ${asked})`}`
  }

  /** Describes the silent observers and one unusable address as a suffix for a message, or returns an empty string. */
  problems(now: number): string {
    return this.#observerCheck.describe(now) + this.#addressProblem
  }

  get #addressProblem(): string {
    const unusable = [...this.#unusable].map(([address, { text }]) => [address, text])
    const [first] = [...unusable, ...this.#connectErrors]
    return first === undefined ? '' : `; ${first.join(' ')}`
  }

  /**
   * Describes a known address that runs a build from before rolling upgrades. No other advice helps until it is gone.
   */
  get otherVersion(): string | undefined {
    for (const [address, { text, isOtherVersion }] of this.#unusable) if (isOtherVersion) return `${address} ${text}`
    return undefined
  }

  /** Called when a connection to the address opens. */
  reached(address: Address): void {
    this.#unusable.delete(address)
    this.#connectErrors.delete(address)
  }

  /** Called when a connection attempt fails. */
  failed(address: Address, reason: string | undefined): void {
    this.#soleAttempts = 0
    // The process of another version may have been stopped. If not, `speaksOtherVersion` is called next.
    if (this.#unusable.get(address)?.isOtherVersion === true) this.#unusable.delete(address)
    if (reason !== undefined && this.#allAddresses.includes(address)) this.#connectErrors.set(address, reason)
    else this.#connectErrors.delete(address)
  }

  /** Marks an address as an alias of this process. It is still retried, because it may also lead to other processes. */
  isOwnName(address: Address): void {
    this.#unusable.set(address, { text: 'is this process itself', isOtherVersion: false })
  }

  /**
   * @param text describes the protocol version at the address
   * @returns an error if no known address has a process of this version
   */
  speaksOtherVersion(address: Address, text: string): MembershipError | undefined {
    return this.#ruleOut(address, { text, isOtherVersion: true }, 'has a process of this version')
  }

  /**
   * @param text describes why this process and the process at the address did not accept each other's credentials
   * @returns an error if that holds for every known address
   */
  denied(address: Address, text: string): MembershipError | undefined {
    return this.#ruleOut(address, { text, isOtherVersion: false }, 'has the same access control as this process')
  }

  #ruleOut(address: Address, obstacle: Obstacle, wanted: string): MembershipError | undefined {
    const addresses = this.#allAddresses
    if (!addresses.includes(address)) return undefined
    this.#unusable.set(address, obstacle)
    // A former member waits for its cluster indefinitely.
    if (this.#deadlineMs === Infinity || this.#mayBeAdmitted || !addresses.every(known => this.#unusable.has(known)))
      return undefined
    const problem = this.otherVersion === undefined ? this.#addressProblem : `; ${this.otherVersion}`
    return new MembershipError('MEMBERSHIP_JOIN_REFUSED', `No known address ${wanted}${problem}.`)
  }

  /**
   * Retries less often until `speedUp` is called. Used during a bootstrap vote, which would discover an existing
   * cluster by itself.
   */
  slowDown(): void {
    this.#isSlow = true
  }

  /** Returns to the normal retry rate, because the cluster exists. */
  speedUp(now: number): void {
    this.#isSlow = false
    this.#attempt = 0
    this.#nextMs = Math.min(this.#nextMs, now + this.#options.joinRetryMs)
  }

  /** Sets the deadline, unless the current deadline is earlier. */
  setDeadline(deadlineMs: number): void {
    this.#deadlineMs = Math.min(this.#deadlineMs, deadlineMs)
  }

  /** Allows at least `graceMs` from now, but no more than that beyond the first deadline. */
  extendDeadline(now: number, graceMs: number): void {
    this.#deadlineMs = Math.max(this.#deadlineMs, Math.min(now, this.#firstDeadlineMs) + graceMs)
  }

  /** Adds the address of another process of the same cluster, which may know members. */
  addAddress(now: number, address: Address): void {
    this.#learn(now, [address])
  }

  /**
   * Retries the requests that are due.
   * @param why may supply a more specific reason for the timeout
   * @returns an error once the deadline has passed
   */
  advance(now: number, why?: () => string | undefined): MembershipError | undefined {
    if (now >= this.#deadlineMs) {
      const foreign = this.#clusterProbe.foreignCount === 0 ? '' : `; ${this.#clusterProbe.describe()}`
      const reason =
        this.otherVersion ?? `${why?.() ?? this.#reason ?? FOUND[this.#found]}${foreign}${this.problems(now)}`
      return new MembershipError('MEMBERSHIP_JOIN_TIMEOUT', `Not admitted in time: ${reason}.`, { definite: false })
    }
    if (now < this.#nextMs) return undefined
    const [offer] = this.#offers
    if (offer !== undefined) {
      this.#acceptOffer(now, offer)
      return undefined
    }
    for (const address of this.#targets()) this.requests.send(now, address)
    if (this.#hasSeenForeign) this.#identify()
    this.#requested = undefined
    const { joinRetryMs, joinRetryMaxMs } = this.#options
    this.#retryAfter(now, backoff(this.#attempt, joinRetryMs, joinRetryMaxMs) * (this.#isSlow ? SLOW_RETRY_FACTOR : 1))
    this.#attempt++
    return undefined
  }

  get nextAtMs(): number {
    return Math.min(this.#nextMs, this.#deadlineMs)
  }

  /**
   * Handles a response other than a configuration snapshot.
   * @returns undefined unless the cluster refuses this process
   */
  answered(now: number, peer: Peer, answer: Exclude<JoinResponse, { kind: 'snapshot' }>): Refusal | undefined {
    this.#soleAttempts = answer.kind === 'join-observers' && answer.observers.length > 0 ? 1 : 0
    switch (answer.kind) {
      case 'join-observers':
        this.#chosen ??= answer.position.clusterId
        if (answer.position.clusterId !== this.#chosen) break
        if (answer.position.epoch < this.#position.epoch || answer.position.configurationId === this.#requested) break
        // What a member has said since the first contact is more specific.
        if (this.#reason === undefined || answer.position.configurationId !== this.#position.configurationId)
          this.#reason = `the observers of epoch ${answer.position.epoch} were contacted, but the join has not been decided`
        this.#requested = answer.position.configurationId
        this.#position = answer.position
        this.#setLastResponder(peer)
        for (const address of [peer.address ?? [], answer.observers].flat()) this.requests.expectFrom(now, address)
        if (answer.observers.length > 0) this.#mayBeAdmitted = true
        for (const address of answer.observers)
          this.#out.send(address, { kind: 'join-request', ask: this.#ask, position: answer.position })
        this.#observerCheck.contacted(now, answer, this.#ask.member.address)
        this.#retryAfter(now, this.#options.joinRetryMaxMs)
        break
      case 'join-held':
        this.#setLastResponder(peer)
        this.#heldCount = answer.held
        this.#reason = `the bootstrapping process is waiting for joiners: it has ${answer.held} and expects ${answer.expected}`
        this.#retryAfter(now, this.#options.joinRetryMaxMs)
        break
      case 'join-redirect':
        if (this.#isForeign(answer.cluster)) break
        this.#learn(now, answer.addresses)
        if (answer.cluster.clusterId !== '') this.#found = 'cluster'
        else if (this.#found === 'none') this.#found = 'joiners'
        break
      case 'join-refused':
        if (answer.cluster !== undefined && this.#isForeign(answer.cluster)) {
          this.#refusal = answer.reason
          if (!this.#hasSeenForeign) this.#identify()
          this.#hasSeenForeign = true
          break
        }
        this.#reason = answer.reason
        if (answer.retry) break
        return this.#refused(answer)
      case 'admitted':
        // Ignore a message meant for the previous process at this address.
        if (answer.member !== this.#self.id) break
        this.requests.admitted(now, peer.address, answer.position)
        this.#position = answer.position
        this.#setLastResponder(peer)
        if (answer.offer) this.#offered(now, peer)
        // Another member should send or offer the configuration. If none does, the retry asks this sender.
        else this.#retryAfter(now, this.#options.fetchTimeoutMs)
        break
    }
    return undefined
  }

  #refused({ reason, spent }: JoinRefused): Refusal {
    const text = `The cluster refused this process: ${withRemedy(reason)}`
    const isSpent = spent && this.#mayBeAdmitted
    return { error: new MembershipError('MEMBERSHIP_JOIN_REFUSED', text, { definite: !isSpent }), spent: isSpent }
  }

  isFromForeignCluster(answer: Exclude<JoinResponse, { kind: 'snapshot' }>): boolean {
    return 'cluster' in answer && answer.cluster !== undefined && this.#isForeign(answer.cluster)
  }

  /** Handles a response to the cluster probe. Returns an error if all known addresses belong to other clusters. */
  identified(reply: ProbeReply): MembershipError | undefined {
    const probe = this.#clusterProbe
    probe.answered(reply)
    this.#observerCheck.replied(reply)
    // A former member waits for its cluster indefinitely.
    if (
      this.#deadlineMs === Infinity ||
      this.#mayBeAdmitted ||
      !this.#allAddresses.every(address => probe.isForeignAddress(address))
    )
      return undefined
    const text = `None of the known addresses belongs to cluster ${describeCluster(probe.cluster)}: ${probe.describe()}. The last refusal was: ${this.#refusal}.`
    return new MembershipError('MEMBERSHIP_JOIN_REFUSED', text)
  }

  /** If the seeds belong to two clusters with the same name, every cluster but `#chosen` is foreign. */
  #isForeign(cluster: ClusterName): boolean {
    return (
      this.#clusterProbe.isForeign(cluster) ||
      (this.#chosen !== undefined && cluster.clusterId !== '' && cluster.clusterId !== this.#chosen)
    )
  }

  /** Probes every address that is not already known to belong to another cluster. */
  #identify(): void {
    for (const address of this.#allAddresses)
      if (!this.#clusterProbe.isForeignAddress(address)) this.#clusterProbe.ask(address)
  }

  get #allAddresses(): Address[] {
    return [...this.#seeds, ...this.#learned]
  }

  /**
   * Whether to respond to a member's probe, which allows that member to report the join. If the seeds span several
   * clusters with the same name, only one gets responses: the cluster whose observers were contacted or, for
   * `quietTimeoutMs`, the cluster that probed last. Otherwise two clusters could admit this process, and one would have
   * a member that never participates.
   */
  answersProbe(now: number, clusterId: ClusterId): boolean {
    const last = this.#lastProber
    const owed = this.#chosen ?? (last !== undefined && now < last.untilMs ? last.clusterId : clusterId)
    if (clusterId !== owed) return false
    this.#lastProber = { clusterId, untilMs: now + this.#options.quietTimeoutMs }
    // A probe without a cluster is this process's own, which it has sent to an alias.
    if (clusterId !== '') this.#mayBeAdmitted = true
    return true
  }

  /** Whether a configuration belongs to the right cluster and contains this process. */
  accepts(configuration: Configuration): boolean {
    return this.belongs(configuration) && configuration.members.some(member => member.id === this.#self.id)
  }

  /** Whether a configuration belongs to the cluster that this process wants to join. */
  belongs(configuration: Configuration): boolean {
    return (
      configuration.clusterName === this.#options.clusterName &&
      (this.#ask.clusterId === '' || configuration.clusterId === this.#ask.clusterId)
    )
  }

  /** Remembers an offer. The configuration may be large, so it is requested from one member at a time (rule M11). */
  #offered(now: number, { address }: Peer): void {
    if (address === undefined || this.#offers.size >= LEARNED_MAX) return
    this.#offers.add(address)
    if (now >= this.#fetchDeadlineMs) this.#acceptOffer(now, address)
  }

  #acceptOffer(now: number, offer: Address): void {
    this.#offers.delete(offer)
    this.requests.send(now, offer, true)
    this.#fetchDeadlineMs = now + this.#options.fetchTimeoutMs
    this.#retryAfter(now, this.#options.fetchTimeoutMs)
  }

  #setLastResponder(peer: Peer): void {
    if (peer.address !== undefined && peer.address !== this.#self.address) this.#lastResponder = peer.address
  }

  #learn(now: number, addresses: readonly Address[]): void {
    for (const address of addresses) {
      if (address === this.#self.address || this.#seeds.includes(address) || this.#learned.has(address)) continue
      if (this.#learned.size >= LEARNED_MAX) return
      this.#learned.add(address)
      this.requests.send(now, address)
      this.#retryAfter(now, this.#options.joinRetryMs)
    }
  }

  /**
   * The last member that responded, and a few other addresses, round-robin. While all goes well, one address is enough.
   * Joiners then spread over the seeds, each of which accepts only one connection per turn of its event loop.
   */
  #targets(): Address[] {
    const all = this.#allAddresses
    if (this.#soleAttempts > 0 && all.length > 0 && !this.#isSlow) {
      this.#soleAttempts--
      return [this.#lastResponder ?? all[Math.floor(hashFraction(this.#self.id, 5n) * all.length)]!]
    }
    const targets = new Set<Address>()
    if (this.#lastResponder !== undefined) targets.add(this.#lastResponder)
    for (let i = 0; i < Math.min(ASKED_MAX, all.length); i++) targets.add(all[this.#cursor++ % all.length]!)
    return [...targets]
  }

  /** Schedules the next attempt with jitter, so that processes started together do not retry in lockstep. */
  #retryAfter(now: number, pauseMs: number): void {
    this.#nextMs = now + pauseMs * jitter(hashFraction(`${this.#self.id} ${this.#attempt}`, 3n), 0.75)
  }
}
