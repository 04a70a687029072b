/**
 * Before a process bootstraps a cluster alone, it asks its seeds whether the cluster already exists (rule M8).
 *
 * If a member responds, bootstrapping fails with an error. If two processes that list each other as seeds bootstrap at
 * the same time, the lower cluster ID wins and the other process joins. Seeds that refuse connections or are joining
 * themselves are ignored.
 *
 * The check ends when every seed has responded. A silent seed may be a member that is unreachable, so bootstrapping
 * fails if one is still silent at the join timeout.
 *
 * Pure: time is an argument.
 */
import type { ClusterId, Member } from '../model/configuration.ts'
import type { Mailbox, Peer } from '../protocol/effects.ts'
import { listAddresses } from '../environment/address.ts'
import type { Address } from '../environment/environment.ts'
import { MembershipError } from '../base/errors.ts'
import { clusterToJoin, type ClusterName, type JoinResponse, type JoinAsk } from '../protocol/messages.ts'
import type { ResolvedOptions } from '../model/options.ts'
import { WIRE_VERSIONS } from '../base/versions.ts'

/** How many times each seed is asked within `foundingCheckMs`, since it may still be starting. */
const ROUNDS = 4

export const BOOTSTRAP_ADVICE =
  'To create a new cluster, use the found option without seeds, or give all processes the expect option instead'

/** The result of the check: bootstrap the cluster, join the cluster that another process is bootstrapping, or fail. */
export type BootstrapVerdict = 'found' | 'join' | MembershipError

export class BootstrapGuard {
  readonly clusterId: ClusterId
  readonly #out: Mailbox
  readonly #ask: JoinAsk
  readonly #cluster: ClusterName
  readonly #deadlineMs: number
  readonly #roundMs: number
  /** Seeds that may still turn out to be members, with the connection error if there is one. */
  readonly #open: Map<Address, string | undefined>
  #nextMs: number
  /** When to log the silent seeds. Infinity once that is done. */
  #noticeMs: number

  constructor(
    self: Member,
    clusterId: ClusterId,
    seeds: readonly Address[],
    options: ResolvedOptions,
    out: Mailbox,
    now: number
  ) {
    this.clusterId = clusterId
    this.#cluster = { clusterId, clusterName: options.clusterName }
    this.#out = out
    this.#open = new Map(seeds.filter(seed => seed !== self.address).map(seed => [seed, undefined]))
    this.#deadlineMs = now + options.joinTimeoutMs
    this.#noticeMs = now + options.foundingCheckMs
    this.#roundMs = options.foundingCheckMs / ROUNDS
    this.#nextMs = now
    this.#ask = {
      kind: 'join-ask',
      protocol: WIRE_VERSIONS.membership,
      clusterName: options.clusterName,
      clusterId,
      settings: options.settings,
      member: self,
      founding: true
    }
  }

  advance(now: number): BootstrapVerdict | undefined {
    if (this.#open.size === 0) return 'found'
    if (now >= this.#deadlineMs) {
      return new MembershipError(
        'MEMBERSHIP_JOIN_TIMEOUT',
        `No cluster was bootstrapped, because there is no response from ${this.#silentSeeds}, where the cluster '${this.#cluster.clusterName}' may already be running. ${BOOTSTRAP_ADVICE}.`
      )
    }
    if (now >= this.#noticeMs) {
      this.#noticeMs = Infinity
      this.#out.warn(`waiting for a response from ${this.#silentSeeds} before bootstrapping a new cluster`)
    }
    if (now >= this.#nextMs) {
      this.#nextMs = now + this.#roundMs
      for (const seed of this.#open.keys()) this.#out.send(seed, this.#ask)
    }
    return undefined
  }

  get #silentSeeds(): string {
    return listAddresses(
      [...this.#open].map(([seed, reason]) => (reason === undefined ? seed : `${seed} (it ${reason})`))
    )
  }

  get nextAtMs(): number {
    return Math.min(this.#nextMs, this.#noticeMs, this.#deadlineMs)
  }

  /** Nothing is listening at the address, or the address is this process's own. */
  refused(address: Address): void {
    this.#open.delete(address)
  }

  /** The address is unreachable and may still belong to a member. */
  unreachable(address: Address, reason: string | undefined): void {
    if (this.#open.has(address)) this.#open.set(address, reason)
  }

  /**
   * The process at the address may be a member but cannot be asked.
   * @param text describes its protocol version, or why it was not authenticated
   */
  cannotBeAsked(address: Address, text: string): BootstrapVerdict | undefined {
    if (!this.#open.has(address)) return undefined
    return new MembershipError(
      'MEMBERSHIP_JOIN_REFUSED',
      `Seed ${address} may already belong to this cluster but cannot be queried: it ${text}.`
    )
  }

  answered(peer: Peer, answer: JoinResponse): BootstrapVerdict | undefined {
    switch (answer.kind) {
      case 'join-held':
        // The seed has bootstrapped and is waiting for joiners, or is running this check with a lower cluster ID.
        return 'join'
      case 'join-redirect':
        if (peer.address !== undefined) this.#open.delete(peer.address)
        return undefined
      case 'join-refused':
        return new MembershipError(
          'MEMBERSHIP_JOIN_REFUSED',
          `Seed ${String(peer.address)} refused to let this process bootstrap the cluster: ${answer.reason}.`
        )
      case 'admitted':
        // An offer meant for the previous process at this address (rule M11).
        return undefined
      case 'join-observers':
      case 'snapshot':
        return new MembershipError(
          'MEMBERSHIP_ALREADY_FOUNDED',
          `Seed ${String(peer.address)} already belongs to this cluster: join it by starting without the found option.`
        )
    }
  }

  /** Responds to a join request. Returns 'join' if the sender is bootstrapping with a lower cluster ID. */
  asked(peer: Peer, ask: JoinAsk): BootstrapVerdict | undefined {
    if (!ask.founding) {
      // The joiner will find the cluster when it retries. The response has no cluster ID, because no cluster exists yet
      // and others may be voting on one.
      this.#out.reply(peer, {
        kind: 'join-redirect',
        cluster: clusterToJoin(this.#cluster.clusterName, undefined),
        addresses: []
      })
      return undefined
    }
    if (ask.clusterId < this.clusterId) {
      this.#out.reply(peer, { kind: 'join-redirect', cluster: this.#cluster, addresses: [] })
      return 'join'
    }
    this.#out.reply(peer, { kind: 'join-held', clusterId: this.clusterId, held: 0, expected: 0 })
    return undefined
  }
}
