/**
 * Bootstrap by vote: fresh processes with the same options agree on a cluster's first configuration. A process is
 * *fresh* if it belongs to no cluster.
 *
 * Rule M15; the paper (Suresh et al., ATC '18) does not say how the first process is chosen. The processes discover
 * each other (`candidates.ts`). Once enough are present, the process with the lowest store ID starts a Paxos ballot
 * (`proposal.ts`, `acceptor.ts`), and others follow if that takes too long. The value is the entire first
 * configuration, so nothing depends on a single process afterwards. `docs/protocol.md` shows why two groups cannot
 * both decide.
 *
 * Meanwhile the process also tries to join (`joining/pending-member.ts`), and abandons the vote if it learns of an
 * existing cluster.
 *
 * Pure: time is an argument, and jitter is a hash of the member ID and the attempt.
 */
import { plainCount } from '../base/words.ts'
import { backoff, jitter } from '../base/backoff.ts'
import { listAddresses, type SeedGroup } from '../environment/address.ts'
import type { Address } from '../environment/environment.ts'
import { MembershipError } from '../base/errors.ts'
import {
  type ClusterId,
  type Configuration,
  foundingConfiguration,
  isVoter,
  type Member,
  type Settings,
  type StoreId
} from '../model/configuration.ts'
import { hashFraction } from '../model/hash.ts'
import type { ResolvedOptions } from '../model/options.ts'
import type { MembershipEffectQueue, Peer } from '../protocol/effects.ts'
import {
  compareFoundingBallots,
  type FoundingBallot,
  type FoundingEnvelope,
  type FoundingMessage,
  type FoundingRecord
} from '../protocol/founding-messages.ts'
import { BootstrapAcceptor } from './acceptor.ts'
import { Candidates, LOWEST_MAX } from './candidates.ts'
import { BootstrapProposal } from './proposal.ts'
import { BootstrapQuorum } from './quorum.ts'
import { WIRE_VERSIONS } from '../base/versions.ts'

/** How many times per probe timeout an unanswered ballot message is sent. */
const SENDS_PER_TIMEOUT = 4
/** The maximum ballot timeout, as a multiple of the first. */
const BACKOFF_FACTOR_MAX = 8
/** Maximum number of addresses listed in a log or error message. */
const NAMED_MAX = 8

export interface BootstrapVoteComponents {
  readonly self: Member
  readonly options: ResolvedOptions
  readonly out: MembershipEffectQueue<unknown>
  /** The cluster ID to use if this process proposes the first configuration. */
  readonly clusterId: ClusterId
  /** What this store promised and accepted in earlier runs. */
  readonly record?: FoundingRecord | undefined
}

/** Describes a process that is not counted because its options or its cluster differ. */
interface Difference {
  readonly text: string
  readonly heardMs: number
}

/** The processes that are present, and the quorum that they imply. */
interface Presence {
  readonly present: readonly Member[]
  readonly quorum: BootstrapQuorum
  readonly seedCount: number
  readonly seedsPresent: number
  /** The addresses of the missing seeds. */
  readonly vacant: readonly Address[]
}

export class BootstrapVote {
  readonly #self: Member
  readonly #options: ResolvedOptions
  readonly #expect: number
  readonly #settings: Settings
  readonly #out: MembershipEffectQueue<unknown>
  readonly #clusterId: ClusterId
  readonly #candidates: Candidates
  readonly #acceptor: BootstrapAcceptor
  readonly #startedMs: number
  /**
   * Called once with the decided configuration. If that does not make this process a member, the vote stays alive to
   * inform others.
   */
  readonly #onDecided: (now: number, configuration: Configuration) => void
  readonly #differences = new Map<StoreId, Difference>()
  /** Seed addresses that belong to other clusters. */
  readonly #foreign = new Map<Address, Difference>()
  #proposal: BootstrapProposal | undefined
  #decided: { readonly ballot: FoundingBallot; readonly configuration: Configuration } | undefined
  #now: number
  /** The number of processes behind the seeds at the last call. */
  #seedCount = 0
  #calls = 0
  #nextCallMs: number
  #nextSendMs = Infinity
  /** The number of ballots that this process has started or seen. */
  #ballots = 0
  /** The highest round seen. */
  #round = 0
  /** No ballot starts before this time, because another process is running one or the last one failed. */
  #quietUntilMs = -Infinity
  /** When the last ballot of another process times out. */
  #ballotUntilMs = -Infinity
  /** Since when a quorum has been present, and since when `expect` processes have been present. */
  #enoughSinceMs: number | undefined
  #completeSinceMs: number | undefined

  constructor(
    components: BootstrapVoteComponents,
    now: number,
    decided: (now: number, configuration: Configuration) => void
  ) {
    const { self, options, out, clusterId, record } = components
    this.#self = self
    this.#options = options
    this.#expect = options.expect!
    this.#settings = { ...options.foundingSettings, ...options.settings }
    this.#out = out
    this.#clusterId = clusterId
    this.#onDecided = decided
    this.#candidates = new Candidates(self, options.joinRetryMaxMs)
    this.#acceptor = new BootstrapAcceptor(record, out)
    this.#round = record?.promised.round ?? 0
    this.#now = this.#startedMs = this.#nextCallMs = now
  }

  /** Replaces the seeds. */
  seeds(seeds: readonly Address[], groups?: readonly SeedGroup[]): void {
    // With `expect: 1`, this may be the first process, which no DNS name or seed function lists yet.
    this.#candidates.seeds(seeds, this.#expect === 1 ? groups?.filter(group => group.length > 0) : groups)
    this.#seedCount = this.#candidates.census(this.#now).count
  }

  /** Whether this process has accepted a first configuration, which may therefore have been decided. */
  get hasAccepted(): boolean {
    return this.#acceptor.accepted !== undefined
  }

  /** Whether this process knows of a ballot in progress. */
  isVoting(now: number): boolean {
    return this.#proposal !== undefined || now < this.#ballotUntilMs
  }

  /** Records that a fresh, join-only process responded at this address. */
  abstains(now: number, address: Address): void {
    this.#candidates.answered(now, address)
  }

  /** Records that this address is an alias of this process, so that it does not count as silent. */
  isOwnName(now: number, address: Address): void {
    this.#candidates.answered(now, address, this.#self.storeId)
  }

  /** Records that a process of another cluster responded at this address. The seed still counts as silent. */
  foreignAt(now: number, address: Address, cluster: string): void {
    this.#foreign.set(address, { text: `${address} belongs to cluster ${cluster}`, heardMs: now })
  }

  persisted(now: number, token: number): void {
    this.#now = now
    this.#acceptor.persisted(token)
  }

  /** Handles a message. Returns an error if this process's options differ from those of most other processes. */
  message(now: number, peer: Peer, envelope: FoundingEnvelope): MembershipError | undefined {
    const { member, message, seedCount } = envelope
    this.#now = now
    if (message.kind === 'call' && message.answer) this.#candidates.answered(now, message.to, member.storeId)
    const difference = this.#difference(envelope)
    if (difference !== undefined) {
      this.#candidates.drop(member)
      this.#differences.set(member.storeId, { text: `${member.address} has ${difference}`, heardMs: now })
      // Respond, so that the sender learns of the mismatch too.
      if (message.kind === 'call' && !message.answer) this.#reply(peer, this.#callTo(message.to, true))
      return this.#minorityError()
    }
    this.#differences.delete(member.storeId)
    this.#candidates.heard(now, member, seedCount)
    const decided = this.#decided
    if (decided !== undefined) {
      if (message.kind !== 'decided') this.#reply(peer, { kind: 'decided', ...decided })
      return undefined
    }
    this.#receive(peer, member, message)
    return undefined
  }

  /** Performs the work that is due. Call after every input. */
  advance(now: number): void {
    this.#now = now
    if (this.#decided !== undefined) return
    if (now >= this.#nextCallMs) this.#call()
    if (this.#proposal !== undefined) this.#continue(this.#proposal)
    else if (now >= this.#dueMs()) this.#begin()
  }

  get nextAtMs(): number {
    if (this.#decided !== undefined) return Infinity
    return Math.min(this.#nextCallMs, this.#proposal === undefined ? this.#dueMs() : this.#nextSendMs)
  }

  /** The number of processes that are present, including those that only other processes have heard from. */
  presentCount(now: number): number {
    return this.#candidates.count(now)
  }

  /** Describes what this process is waiting for, without a full stop. Undefined once the vote is decided. */
  waitsFor(now: number): string | undefined {
    if (this.#decided !== undefined) return undefined
    const { present, quorum, seedCount, seedsPresent, vacant } = this.#presence(now)
    const count = this.presentCount(now)
    const silent = new Set(this.#candidates.silentSeeds(now))
    const unheard = vacant.filter(address => silent.has(address) && !this.#foreign.has(address))
    const overdue = unheard.filter(address => this.#candidates.isOverdue(now, address))
    const lacksSeeds = seedsPresent + unheard.length - overdue.length < quorum.seeds
    const differences = [...this.#differences.values(), ...this.#foreign.values()].map(({ text }) => text)
    const goal = `to bootstrap the cluster '${this.#options.clusterName}'`
    // A seed that this process has not heard from may be included in `count`, so the two shortfalls cannot be added.
    const clauses = [
      count < this.#expect
        ? `waiting for ${this.#expect - count} of ${plainCount(this.#expect, 'node')} ${goal}: ` +
          `start ${this.#expect - count === 1 ? 'it' : 'them'} with the same options`
        : lacksSeeds || count < quorum.size
          ? `waiting for more seeds ${goal}: start them, or remove those that never ran from every seed list`
          : `about ${goal}`,
      `present: ${listAddresses(present.map(({ address }) => address).sort(), count)}`
    ]
    if (overdue.length > 0) clauses.push(`no response from ${listAddresses(overdue)}`)
    if (lacksSeeds) {
      const needed =
        quorum.seeds > Math.floor(seedCount / 2) + 1 ? `${quorum.seeds} of the ${seedCount}` : 'more than half of the'
      clauses.push(`${needed} seeds must respond, because they may already belong to the cluster`)
    }
    if (differences.length > 0) clauses.push(`not counted: ${differences.slice(0, NAMED_MAX).join('; ')}`)
    return clauses.join('; ')
  }

  #receive(peer: Peer, member: Member, message: FoundingMessage): void {
    const proposal = this.#proposal
    switch (message.kind) {
      case 'call':
        this.#candidates.named(this.#now, message.others, message.count)
        if (!message.answer) this.#reply(peer, this.#callTo(message.to, true))
        break
      case 'prepare':
        this.#heardBallot(message.ballot)
        this.#acceptor.prepare(message.ballot, answer => {
          this.#reply(peer, answer)
        })
        break
      case 'accept':
        this.#heardBallot(message.ballot)
        if (this.#isFirstConfiguration(message.configuration)) {
          this.#acceptor.accept(message.ballot, message.configuration, answer => {
            this.#reply(peer, answer)
          })
        }
        break
      case 'promise':
        if (proposal === undefined || !isSame(proposal.ballot, message.ballot)) break
        if (message.accepted === null || this.#isFirstConfiguration(message.accepted.configuration))
          proposal.promised(member, message)
        break
      case 'accepted':
        if (proposal !== undefined && isSame(proposal.ballot, message.ballot)) proposal.accepted(member)
        break
      case 'reject':
        this.#round = Math.max(this.#round, message.promised.round)
        if (proposal !== undefined && isSame(proposal.ballot, message.ballot)) this.#giveUp()
        break
      case 'decided': {
        const { accepted } = this.#acceptor
        const known =
          accepted !== undefined && isSame(accepted.ballot, message.ballot) ? accepted.configuration : undefined
        const configuration = message.configuration ?? known
        if (configuration !== undefined && this.#isFirstConfiguration(configuration))
          this.#decide(message.ballot, configuration)
        break
      }
    }
  }

  /** Yields to a ballot that another process has started. */
  #heardBallot(ballot: FoundingBallot): void {
    if (ballot.round > this.#round) {
      this.#round = ballot.round
      this.#ballots++
    }
    const { promised } = this.#acceptor
    if (promised !== undefined && compareFoundingBallots(ballot, promised) < 0) return
    this.#proposal = undefined
    this.#quietUntilMs = this.#ballotUntilMs = this.#now + this.#ballotTimeoutMs
  }

  #call(): void {
    for (const differences of [this.#differences, this.#foreign])
      forgetOld(differences, this.#now - this.#candidates.freshMs)
    this.#seedCount = this.#candidates.census(this.#now).count
    for (const to of this.#candidates.turn(this.#now)) this.#send(to, this.#callTo(to, false))
    this.#nextCallMs =
      this.#now +
      backoff(this.#calls, this.#options.joinRetryMs, this.#candidates.turnMs, this.#jitter(this.#calls, 5n))
    this.#calls++
  }

  #callTo(to: Address, answer: boolean): FoundingMessage {
    const present = this.#candidates.present(this.#now)
    return { kind: 'call', to, others: answer ? present.slice(0, LOWEST_MAX) : [], count: present.length, answer }
  }

  #presence(now: number): Presence {
    const present = this.#candidates.present(now)
    const { count, stores, unanswered: vacant } = this.#candidates.census(now)
    const seedCount = Math.max(count, this.#candidates.othersSeedCount(now))
    const quorum = new BootstrapQuorum({
      expect: this.#expect,
      present: present.map(({ storeId }) => storeId),
      seedCount,
      seedStores: stores
    })
    return { present, quorum, seedCount, seedsPresent: stores.length, vacant }
  }

  /**
   * When this process may start a ballot: immediately if `expect` processes are present, or after a deadline if only a
   * quorum is. Processes are staggered in store ID order, in case the earlier ones cannot reach a quorum.
   */
  #dueMs(): number {
    const now = this.#now
    const { present, quorum, seedCount, seedsPresent } = this.#presence(now)
    if (present.length < quorum.size || seedsPresent < quorum.seeds || !present.some(isVoter)) {
      this.#enoughSinceMs = this.#completeSinceMs = undefined
      return Infinity
    }
    this.#enoughSinceMs ??= now
    if (present.length < this.#expect) this.#completeSinceMs = undefined
    else this.#completeSinceMs ??= now
    const { expectDeadlineMs, foundingCheckMs, recoveryTimeoutMs } = this.#options
    const sinceMs = this.#completeSinceMs ?? this.#enoughSinceMs + expectDeadlineMs
    const isSure = seedsPresent === seedCount && !this.#candidates.hasOwnName
    const checkedMs = isSure ? sinceMs : Math.max(sinceMs, this.#startedMs + foundingCheckMs)
    return Math.max(checkedMs + present.indexOf(this.#self) * recoveryTimeoutMs, this.#quietUntilMs)
  }

  #begin(): void {
    const { present, quorum } = this.#presence(this.#now)
    const ballot = { round: this.#round + 1, proposer: this.#self.id }
    const cluster = { clusterId: this.#clusterId, clusterName: this.#options.clusterName, settings: this.#settings }
    this.#round = ballot.round
    this.#ballots++
    this.#proposal = new BootstrapProposal(ballot, quorum, present, cluster, this.#now)
    this.#ask(this.#proposal)
  }

  /** Advances this process's ballot to phase 2, to the decision, or to a retry. */
  #continue(proposal: BootstrapProposal): void {
    const now = this.#now
    if (proposal.configuration === undefined) {
      const isOver = proposal.missing.length === 0 || now >= proposal.startedMs + this.#options.probeTimeoutMs
      if (isOver && proposal.isPromised) {
        proposal.choose()
        this.#ask(proposal)
      }
    }
    if (proposal.isDecided) this.#conclude(proposal)
    else if (now >= proposal.startedMs + this.#ballotTimeoutMs) this.#giveUp()
    else if (now >= this.#nextSendMs) this.#ask(proposal)
  }

  /** Sends the current phase's request to every process that has not responded, including this one. */
  #ask(proposal: BootstrapProposal): void {
    const { ballot, configuration } = proposal
    const message: FoundingMessage =
      configuration === undefined ? { kind: 'prepare', ballot } : { kind: 'accept', ballot, configuration }
    this.#nextSendMs = this.#now + this.#options.probeTimeoutMs / SENDS_PER_TIMEOUT
    for (const { storeId, address } of proposal.missing) {
      if (storeId !== this.#self.storeId) this.#send(address, message)
      else if (configuration === undefined)
        this.#acceptor.prepare(ballot, answer => {
          this.#answerSelf(answer)
        })
      else
        this.#acceptor.accept(ballot, configuration, answer => {
          this.#answerSelf(answer)
        })
    }
  }

  #answerSelf(answer: FoundingMessage): void {
    this.#receive({ address: this.#self.address, connectionId: 0 }, this.#self, answer)
  }

  #giveUp(): void {
    this.#proposal = undefined
    this.#quietUntilMs = this.#now + this.#ballotTimeoutMs * this.#jitter(this.#ballots, 6n)
  }

  #conclude(proposal: BootstrapProposal): void {
    const { ballot } = proposal
    const configuration = proposal.configuration!
    for (const member of proposal.participants) {
      // A process that accepted the configuration in this ballot already has it.
      const content = proposal.hasAccepted(member) ? {} : { configuration }
      if (member.storeId !== this.#self.storeId) this.#send(member.address, { kind: 'decided', ballot, ...content })
    }
    this.#decide(ballot, configuration)
  }

  #decide(ballot: FoundingBallot, configuration: Configuration): void {
    if (this.#decided !== undefined) return
    this.#proposal = undefined
    this.#decided = { ballot, configuration }
    this.#onDecided(this.#now, configuration)
  }

  /**
   * The ballot timeout, which is also the delay after a failed ballot. It grows with each failed ballot, and with the
   * number of processes, because the proposer sends the whole configuration to each.
   */
  get #ballotTimeoutMs(): number {
    const ballotMs = this.#options.recoveryTimeoutMs * this.#candidates.slowdown
    return backoff(Math.max(0, this.#ballots - 1), ballotMs, BACKOFF_FACTOR_MAX * ballotMs)
  }

  /** Whether a configuration is a well-formed first configuration of this cluster. */
  #isFirstConfiguration({ clusterId, clusterName, settings, epoch, id, members }: Configuration): boolean {
    return (
      epoch === 1 &&
      clusterName === this.#options.clusterName &&
      foundingConfiguration(clusterId, clusterName, settings, ...members).id === id
    )
  }

  /** Describes how another process's options differ from this one's, or returns undefined. */
  #difference(other: Pick<FoundingEnvelope, 'protocol' | 'clusterName' | 'settings' | 'expect'>): string | undefined {
    const { clusterName } = this.#options
    const here = ', but this node has '
    if (other.protocol !== WIRE_VERSIONS.membership)
      return `protocol version ${other.protocol}${here}${WIRE_VERSIONS.membership}`
    if (other.clusterName !== clusterName) return `the cluster name '${other.clusterName}'${here}'${clusterName}'`
    if (other.expect !== this.#expect) return `expect ${other.expect}${here}${this.#expect}`
    const names = new Set([...Object.keys(this.#settings), ...Object.keys(other.settings)])
    const differing = [...names].find(name => this.#settings[name] !== other.settings[name])
    if (differing === undefined) return undefined
    return `${differing} ${String(other.settings[differing] ?? 'unset')}${here}${String(this.#settings[differing] ?? 'unset')}`
  }

  /**
   * Returns an error if most known processes have different options, since this process is then the misconfigured one.
   */
  #minorityError(): MembershipError | undefined {
    forgetOld(this.#differences, this.#now - this.#candidates.freshMs)
    const differences = [...this.#differences.values()]
    if (differences.length * 2 <= this.#expect || differences.length <= this.#candidates.present(this.#now).length)
      return undefined
    const text = `Most of the other nodes that are bootstrapping the cluster have different options: ${differences
      .slice(0, NAMED_MAX)
      .map(({ text }) => text)
      .join('; ')}.`
    return new MembershipError('MEMBERSHIP_JOIN_REFUSED', text, { definite: false })
  }

  #jitter(attempt: number, seed: bigint): number {
    return jitter(hashFraction(`${this.#self.id} ${attempt}`, seed), 0.75)
  }

  #envelope(message: FoundingMessage): FoundingEnvelope {
    const { clusterName } = this.#options
    return {
      kind: 'founding',
      protocol: WIRE_VERSIONS.membership,
      clusterName,
      settings: this.#settings,
      expect: this.#expect,
      seedCount: this.#seedCount,
      member: this.#self,
      message
    }
  }

  #send(to: Address, message: FoundingMessage): void {
    this.#out.send(to, this.#envelope(message))
  }

  #reply(peer: Peer, message: FoundingMessage): void {
    this.#out.reply(peer, this.#envelope(message))
  }
}

function forgetOld<Key>(differences: Map<Key, Difference>, beforeMs: number): void {
  for (const [key, { heardMs }] of differences) if (heardMs < beforeMs) differences.delete(key)
}

const isSame = (a: FoundingBallot, b: FoundingBallot): boolean => compareFoundingBallots(a, b) === 0
