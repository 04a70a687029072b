/**
 * Finds the observers that hold up a join, so that the log, the status and the joiner can name them (rule M6).
 *
 * A joiner repeats its request about once per `joinRetryMaxMs`, and each request is an occasion to look at its tally.
 *
 * Pure: time is an argument.
 */
import { listAddresses } from '../environment/address.ts'
import type { Address } from '../environment/environment.ts'
import type { Member, MemberId } from '../model/configuration.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { View } from '../model/view.ts'
import type { Mailbox, Peer } from '../protocol/effects.ts'
import { clusterOf } from '../protocol/messages.ts'
import { PENDING_JOINS_MAX } from './admission.ts'

/** A join counts as blocked after this many unstable timeouts, when its observers have had a second attempt. */
const BLOCKED_TIMEOUTS = 3
/** Maximum number of blocked joins that are logged per configuration, and that are listed. */
const LISTED_MAX = 64
/** Maximum number of addresses in a response. Three of the longest fit into its reason. */
const NAMED_MAX = 3

/** A process that cannot join, because some of its observers have not reported it. */
export interface BlockedJoin {
  /** The joiner's advertised address. */
  readonly address: string
  /** The addresses of the members that have not reported it, usually because they cannot reach it. */
  readonly blockers: readonly string[]
}

interface WaitingJoin {
  readonly id: MemberId
  readonly sinceMs: number
  askedMs: number
  /** The observers that were missing at every look. One look proves little, because a voided tally starts empty. */
  missing: readonly MemberId[] | undefined
}

export class BlockedJoins {
  readonly #tuning: MembershipTuning
  readonly #out: Mailbox
  readonly #missingReports: (joiner: Member) => readonly MemberId[] | undefined
  #view!: View
  /** By the joiner's address. Invariant: size <= PENDING_JOINS_MAX. */
  readonly #waiting = new Map<Address, WaitingJoin>()
  /** Invariant: size <= LISTED_MAX. */
  readonly #logged = new Set<Address>()

  /** @param missingReports see `CutDetector.missingReports` */
  constructor(
    tuning: MembershipTuning,
    out: Mailbox,
    missingReports: (joiner: Member) => readonly MemberId[] | undefined
  ) {
    this.#tuning = tuning
    this.#out = out
    this.#missingReports = missingReports
  }

  /** Enters a new configuration, in which every joiner needs new reports. */
  enter(view: View): void {
    this.#view = view
    this.#waiting.clear()
    this.#logged.clear()
  }

  /**
   * Handles a joiner's request to an observer, and tells the joiner if it is blocked.
   * @returns true if the join is overdue: the joiner has waited for `unstableTimeoutMs` in this configuration
   */
  asked(now: number, peer: Peer, joiner: Member): boolean {
    const waiting = this.#track(now, joiner)
    if (waiting === undefined || now < waiting.sinceMs + this.#tuning.unstableTimeoutMs) return false
    const missing = this.#missingReports(joiner)
    if (missing !== undefined) waiting.missing = missing.filter(id => waiting.missing?.includes(id) ?? true)
    const blockers = this.#blockersOf(waiting)
    if (blockers.length > 0) this.#explain(peer, joiner, blockers)
    return true
  }

  /** The blocked joiners that still ask to join. */
  list(now: number): BlockedJoin[] {
    return [...this.#waiting]
      .filter(([, waiting]) => !this.#hasGivenUp(now, waiting))
      .map(([address, waiting]) => ({ address, blockers: this.#blockersOf(waiting) }))
      .filter(({ blockers }) => blockers.length > 0)
      .slice(0, LISTED_MAX)
  }

  #track(now: number, { id, address }: Member): WaitingJoin | undefined {
    const known = this.#waiting.get(address)
    const waiting = known?.id === id ? known : { id, sinceMs: now, askedMs: now, missing: undefined }
    waiting.askedMs = now
    // The map stays in the order of the latest requests.
    this.#waiting.delete(address)
    for (const [oldest, other] of this.#waiting) {
      if (!this.#hasGivenUp(now, other)) break
      this.#waiting.delete(oldest)
    }
    if (this.#waiting.size >= PENDING_JOINS_MAX) return undefined
    this.#waiting.set(address, waiting)
    return waiting
  }

  #hasGivenUp(now: number, { askedMs }: WaitingJoin): boolean {
    return now > askedMs + this.#tuning.joinRetryMaxMs + this.#tuning.quietTimeoutMs
  }

  #blockersOf({ sinceMs, askedMs, missing = [] }: WaitingJoin): Address[] {
    if (askedMs < sinceMs + BLOCKED_TIMEOUTS * this.#tuning.unstableTimeoutMs) return []
    return missing.map(id => this.#view.member(id)!.address).sort()
  }

  #explain(peer: Peer, { address }: Member, blockers: readonly Address[]): void {
    // Joiners of every release show this reason in their log, status and error.
    this.#out.reply(peer, {
      kind: 'join-refused',
      cluster: clusterOf(this.#view.configuration),
      retry: true,
      spent: false,
      reason: `the join lacks the confirmation of ${listAddresses(blockers.slice(0, NAMED_MAX), blockers.length)}`
    })
    if (this.#logged.has(address) || this.#logged.size >= LISTED_MAX) return
    this.#logged.add(address)
    this.#out.warn('a process cannot join, because some members have not confirmed that they reach it', {
      joiner: address,
      blockers,
      next: 'check that these members are running, and that they and the joiner can connect to each other'
    })
  }
}
