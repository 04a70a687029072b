/**
 * Discovery for the bootstrap vote: tracks the other fresh processes and the seeds that do not respond.
 *
 * Every process calls its seeds until they respond, and afterwards mainly the known processes with the lowest store
 * IDs. Each response names the lowest processes that the responder has heard from. After a few turns, all processes
 * agree on the lowest few, and those know every process, regardless of the seed lists.
 *
 * Pure: time is an argument.
 */
import type { SeedGroup } from '../environment/address.ts'
import type { Address } from '../environment/environment.ts'
import type { Member, StoreId } from '../model/configuration.ts'
import { countSeeds, type Occupant, type SeedCensus } from './seed-census.ts'

/**
 * The number of lowest-ID processes named in a response and called in every turn. The first starts the ballots, and the
 * others are backups.
 */
export const LOWEST_MAX = 3
/** The number of silent seeds called per turn. */
const SEEDS_CALLED_MAX = 8
/** A process counts as present until it has been silent for this many turns. */
const FRESH_TURNS = 4
/** Beyond this many processes, turns get proportionally longer to limit the load. */
const SLOWDOWN_FROM = 25
/** The maximum factor by which turns get longer. */
const SLOWDOWN_MAX = 5
/** Maximum number of processes that are remembered. */
const KNOWN_MAX = 100_000

interface Candidate {
  readonly member: Member
  /** When the process was last heard from. -Infinity if it is known only from others. */
  heardMs: number
  /** When the process was first named or last heard from. The entry expires `freshMs` later. */
  newsMs: number
  /** The number of processes that its seed list represents. */
  readonly seedCount: number
}

const byStore = (a: Member, b: Member): number => (a.storeId < b.storeId ? -1 : a.storeId > b.storeId ? 1 : 0)

export class Candidates {
  readonly #self: Member
  readonly #turnMs: number
  /** Invariant: size <= KNOWN_MAX, addresses are unique, and this process is not included. */
  readonly #known = new Map<StoreId, Candidate>()
  readonly #byAddress = new Map<Address, StoreId>()
  #seeds: readonly Address[] = []
  #groups: readonly SeedGroup[] = []
  /**
   * When each seed last responded, and with which store ID (undefined for a join-only process). Invariant: the keys are
   * seeds.
   */
  readonly #heard = new Map<Address, { readonly atMs: number; readonly by: StoreId | undefined }>()
  /** When each seed was first called since it last responded. Invariant: the keys are seeds. */
  readonly #calledMs = new Map<Address, number>()
  #turn = 0
  /** The highest process count that another process has recently reported. */
  #most = { count: 0, heardMs: -Infinity }

  /** @param turnMs the interval between turns when there are few processes */
  constructor(self: Member, turnMs: number) {
    this.#self = self
    this.#turnMs = turnMs
  }

  /** The factor, at least 1, by which turns and ballots are slowed down for the number of processes. */
  get slowdown(): number {
    return Math.min(SLOWDOWN_MAX, Math.max(1, Math.max(this.#known.size, this.#most.count) / SLOWDOWN_FROM))
  }

  /** The time between two turns. */
  get turnMs(): number {
    return this.#turnMs * this.slowdown
  }

  /** How long a process counts as present after it was last heard from. */
  get freshMs(): number {
    return this.turnMs * FRESH_TURNS
  }

  /**
   * Replaces the seeds.
   * @param groups the seeds that count towards the quorum, grouped by the name that they were resolved from
   */
  seeds(seeds: readonly Address[], groups: readonly SeedGroup[] = seeds.map(seed => [seed])): void {
    this.#groups = groups
    this.#seeds = [...new Set(seeds)]
    for (const bySeed of [this.#heard, this.#calledMs])
      for (const address of bySeed.keys()) if (!this.#seeds.includes(address)) bySeed.delete(address)
  }

  /** Records a message from a fresh process. */
  heard(now: number, member: Member, seedCount = 0): void {
    this.answered(now, member.address, member.storeId)
    const known = this.#known.get(member.storeId)
    // Ignore delayed messages from an earlier incarnation.
    if (member.storeId === this.#self.storeId || (known !== undefined && known.member.incarnation > member.incarnation))
      return
    this.#add(member, { member, heardMs: now, newsMs: now, seedCount })
  }

  /**
   * Records a response at an address, which may be an alias of the process.
   * @param by the responder's store ID, or undefined if it never votes
   */
  answered(now: number, address: Address, by?: StoreId): void {
    if (this.#seeds.includes(address)) this.#heard.set(address, { atMs: now, by })
    this.#calledMs.delete(address)
  }

  /**
   * Records processes named by another process. They count as present only once they have been heard from directly.
   * @param count the total number of processes that the sender has heard from
   */
  named(now: number, members: readonly Member[], count: number): void {
    if (count >= this.#most.count || now - this.#most.heardMs > this.freshMs) this.#most = { count, heardMs: now }
    for (const member of members) {
      const { storeId, address } = member
      if (storeId === this.#self.storeId || address === this.#self.address) continue
      if (!this.#known.has(storeId) && !this.#byAddress.has(address))
        this.#add(member, { member, heardMs: -Infinity, newsMs: now, seedCount: 0 })
    }
  }

  /** Forgets a process, for example because its options differ. */
  drop({ storeId }: Member): void {
    const known = this.#known.get(storeId)
    if (known === undefined) return
    this.#known.delete(storeId)
    this.#byAddress.delete(known.member.address)
  }

  /** The processes that are present, including this one, sorted by store ID. */
  present(now: number): Member[] {
    const present = [this.#self]
    const { freshMs } = this
    for (const { member, heardMs } of this.#known.values()) if (now - heardMs <= freshMs) present.push(member)
    return present.sort(byStore)
  }

  /**
   * The seeds that have not responded within `forMs`. Once a seed's process is known, any message from that process
   * counts.
   */
  silentSeeds(now: number, forMs = this.freshMs): Address[] {
    const { address, storeId } = this.#self
    return this.#seeds.filter(seed => {
      const { atMs = -Infinity, by } = this.#heard.get(seed) ?? {}
      if (seed === address || by === storeId) return false
      const heardMs = by === undefined ? atMs : Math.max(atMs, this.#known.get(by)?.heardMs ?? -Infinity)
      return now - heardMs > forMs
    })
  }

  /** Whether a seed has left a call unanswered. A seed in a long list may be silent only because it was not called. */
  isOverdue(now: number, seed: Address): boolean {
    return now - (this.#calledMs.get(seed) ?? now) >= this.#turnMs
  }

  /** The highest known count of present processes. In a large cluster, only the lowest-ID processes know them all. */
  count(now: number): number {
    return Math.max(this.present(now).length, now - this.#most.heardMs <= this.freshMs ? this.#most.count : 0)
  }

  /**
   * Whether a seed last resolved to this process. Such a name may be load-balanced and lead to another process next
   * time.
   */
  get hasOwnName(): boolean {
    return this.#seeds.some(seed => this.#heard.get(seed)?.by === this.#self.storeId)
  }

  /** Counts the processes behind this process's seeds. */
  census(now: number): SeedCensus {
    const { address: ownAddress, storeId } = this.#self
    const { freshMs } = this
    return countSeeds(this.#groups, (address): Occupant => {
      const { atMs = -Infinity, by } = this.#heard.get(address) ?? {}
      if (address === ownAddress || by === storeId) return { store: storeId }
      if (by === undefined) return now - atMs <= freshMs ? 'joiner' : undefined
      return now - (this.#known.get(by)?.heardMs ?? -Infinity) <= freshMs ? { store: by } : undefined
    })
  }

  /** The highest seed count of any other present process, whose DNS or seed file may be more up to date. */
  othersSeedCount(now: number): number {
    const { freshMs } = this
    let most = 0
    for (const { heardMs, seedCount } of this.#known.values())
      if (now - heardMs <= freshMs) most = Math.max(most, seedCount)
    return most
  }

  /**
   * Expires silent processes, and returns the addresses to call in this turn: the lowest-ID processes, some silent
   * seeds, and one other address.
   */
  turn(now: number): Address[] {
    for (const { member, newsMs } of [...this.#known.values()]) if (now - newsMs > this.freshMs) this.drop(member)
    const known = [...this.#known.values()].sort((a, b) => byStore(a.member, b.member))
    const addresses = known.map(({ member }) => member.address)
    // Pick reachable and unreachable processes separately, so that the unreachable cannot crowd out the reachable.
    const lowest = [true, false].flatMap(isHere =>
      known
        .filter(({ heardMs }) => now - heardMs <= this.freshMs === isHere)
        .slice(0, LOWEST_MAX)
        .map(({ member }) => member.address)
    )
    // Call early enough for the response to arrive before the seed counts as silent.
    const silent = inTurn(this.silentSeeds(now, this.freshMs / 2), SEEDS_CALLED_MAX, this.#turn)
    const others = [...this.#seeds, ...addresses].filter(
      address => address !== this.#self.address && !lowest.includes(address)
    )
    const called = [...new Set([...lowest, ...silent, ...inTurn(others, 1, this.#turn++)])]
    for (const address of called)
      if (this.#seeds.includes(address) && !this.#calledMs.has(address)) this.#calledMs.set(address, now)
    return called
  }

  #add(member: Member, known: Candidate): void {
    const holder = this.#byAddress.get(member.address)
    // A new process has taken over the address, so the previous holder is gone.
    if (holder !== undefined && holder !== member.storeId) this.#known.delete(holder)
    const before = this.#known.get(member.storeId)
    if (before === undefined && this.#known.size >= KNOWN_MAX) return
    if (before !== undefined) this.#byAddress.delete(before.member.address)
    this.#known.set(member.storeId, known)
    this.#byAddress.set(member.address, member.storeId)
  }
}

/** Up to `count` addresses, rotating through the list from turn to turn. */
const inTurn = (addresses: readonly Address[], count: number, turn: number): Address[] =>
  Array.from(
    { length: Math.min(count, addresses.length) },
    (_, index) => addresses[(turn * count + index) % addresses.length]!
  )
