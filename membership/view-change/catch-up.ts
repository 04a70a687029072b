/**
 * Fetches missed decisions when a member learns of a later epoch than its own (rule M12).
 *
 * The member first asks the peer that revealed the later epoch, then others too, with backoff. Only after several
 * failed requests does it accept a configuration snapshot, which skips the epochs in between. A member that has not
 * been probed for a while also asks, since it may have been removed while it was cut off. The members that it knows may
 * all be gone by then, so an isolated member also asks the absent voters and its seeds.
 *
 * Pure: time is an argument.
 */
import type { Mailbox } from '../protocol/effects.ts'
import { backoff } from '../base/backoff.ts'
import type { Address } from '../environment/environment.ts'
import { hash32 } from '../model/hash.ts'
import type { Sender } from '../model/position.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { View } from '../model/view.ts'

/** The number of failed requests after which a member accepts a configuration snapshot. */
const FAILED_REQUESTS_MAX = 3
/** The maximum delay between requests, as a multiple of `fetchTimeoutMs`. */
const BACKOFF_FACTOR_MAX = 16
/** The number of seeds that one search asks. The next search continues with the others. */
const SEEDS_PER_SEARCH = 8

export class CatchUp {
  readonly #tuning: MembershipTuning
  readonly #out: Mailbox
  #view!: View
  /** The highest epoch seen. */
  #target = 0
  /** The peer that most recently revealed a later epoch. */
  #aheadAddress: Address | undefined
  /** The other members, in an order specific to this member. Computed lazily, since it is rarely needed. */
  #others: Address[] | undefined
  #cursor = 0
  #seedCursor = 0
  /** The number of requests in this configuration, and how many of them timed out or returned no decisions. */
  #requests = 0
  #failedRequests = 0
  /** When to retry. Infinity while no later epoch is known. */
  #nextRequestMs = Infinity
  /** When another member last probed this one. */
  #probedAtMs = 0
  /** When this member last sent a request because it was not being probed. */
  #quietAskedMs = -Infinity

  constructor(tuning: MembershipTuning, out: Mailbox) {
    this.#tuning = tuning
    this.#out = out
  }

  /** Enters a new configuration. */
  enter(now: number, view: View): void {
    this.#view = view
    this.#others = undefined
    this.#cursor = 0
    this.#failedRequests = 0
    this.#requests = 0
    this.#probedAtMs = now
    this.#quietAskedMs = -Infinity
    // If this member is still behind, send the next request immediately.
    this.#nextRequestMs = this.#target > view.epoch ? now : Infinity
  }

  /** Another member is in a later epoch than this one. */
  sawLaterEpoch(now: number, sender: Sender, epoch: number): void {
    if (epoch > this.#target) this.#target = epoch
    this.#aheadAddress = sender.address
    if (this.#nextRequestMs !== Infinity) return
    this.#out.counters.catchUps++
    this.#request(now)
  }

  /** Handles a response without decisions by retrying soon. */
  emptyResponse(now: number): void {
    if (this.#target <= this.#view.epoch) return
    this.#failedRequests++
    this.#nextRequestMs = Math.min(this.#nextRequestMs, now + this.#tuning.fetchTimeoutMs / 4)
  }

  /** Records a probe, which shows that its sender still regards this process as a member. */
  probed(now: number): void {
    this.#probedAtMs = now
  }

  /** Asks the absent voters and some seeds whether the cluster has continued without this member. */
  search(seeds: readonly Address[]): void {
    const { configuration, self } = this.#view
    const addresses = new Set(configuration.absent?.map(({ address }) => address))
    const sorted = seeds.toSorted()
    for (let left = Math.min(SEEDS_PER_SEARCH, sorted.length); left > 0; left--)
      addresses.add(sorted[this.#seedCursor++ % sorted.length]!)
    for (const address of addresses) if (address !== self.address) this.#ask(address, false)
  }

  advance(now: number): void {
    if (now >= this.#nextRequestMs) {
      if (this.#requests > 0) this.#failedRequests++
      this.#request(now)
    }
    if (now < this.#quietAtMs) return
    this.#ask(this.#nextOther(), false)
    this.#quietAskedMs = now
  }

  get nextAtMs(): number {
    return Math.min(this.#nextRequestMs, this.#quietAtMs)
  }

  /** When to ask another member, unless a probe arrives first. */
  get #quietAtMs(): number {
    const { quietTimeoutMs } = this.#tuning
    return this.#view.size > 1
      ? Math.max(this.#probedAtMs + quietTimeoutMs, this.#quietAskedMs + quietTimeoutMs / 2)
      : Infinity
  }

  #request(now: number): void {
    if (this.#target <= this.#view.epoch) {
      this.#nextRequestMs = Infinity
      return
    }
    // `#aheadAddress` is known to be ahead but may not have kept enough decisions, so alternate with other members.
    const to = this.#requests % 2 === 0 && this.#aheadAddress !== undefined ? this.#aheadAddress : this.#nextOther()
    const { fetchTimeoutMs } = this.#tuning
    this.#nextRequestMs = now + backoff(this.#requests, fetchTimeoutMs, fetchTimeoutMs * BACKOFF_FACTOR_MAX)
    this.#requests++
    this.#ask(to, this.#failedRequests >= FAILED_REQUESTS_MAX)
  }

  /** @param gap whether a configuration snapshot is acceptable */
  #ask(to: Address | undefined, gap: boolean): void {
    if (to === undefined) return
    const { sender, position } = this.#view
    this.#out.send(to, { kind: 'fetch-decisions', sender, position, gap })
  }

  #nextOther(): Address | undefined {
    this.#others ??= this.#orderOthers()
    return this.#others.length === 0 ? this.#aheadAddress : this.#others[this.#cursor++ % this.#others.length]
  }

  #orderOthers(): Address[] {
    const { configuration, self } = this.#view
    return configuration.members
      .filter(member => member.id !== self.id)
      .map(member => ({ address: member.address, rank: hash32(`${self.id} ${member.id}`, 2n) }))
      .sort((a, b) => a.rank - b.rank)
      .map(other => other.address)
  }
}
