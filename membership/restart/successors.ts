/**
 * Tracks which process acts for each member while a cluster restarts.
 *
 * Rule M4; see `restart.ts`. A member is present either as itself, because its process never stopped, or through a
 * *successor*: a later process of the same store, with a new member ID. An absent voter (rule M19) is present only
 * through a successor.
 *
 * Pure: time is an argument.
 */
import {
  isVoter,
  memberIndex,
  membersAndAbsent,
  normalizeCut,
  type Configuration,
  type Cut,
  type Member,
  type MemberId,
  type StoreId
} from '../model/configuration.ts'
import { cutError } from '../consensus/decision.ts'
import { Electorate, majorityOf } from '../model/voters.ts'
import type { Address } from '../environment/environment.ts'

/**
 * `refused` means that the store has no member in this configuration, or that an equal or higher incarnation is already
 * known.
 */
export type AddResult = 'new' | 'known' | 'refused'

interface Successor {
  readonly member: Member
  /** When the successor last responded at its advertised address. */
  answeredMs: number
}

export class Successors {
  readonly #configuration: Configuration
  readonly #byStore = new Map<StoreId, Member>()
  /** Keyed by the former member's ID. Invariant: the successor has the same store ID and a higher incarnation. */
  readonly #successors = new Map<MemberId, Successor>()
  /** When each live member last responded. Disjoint from `#successors`. */
  readonly #living = new Map<MemberId, number>()

  constructor(configuration: Configuration) {
    this.#configuration = configuration
    for (const member of membersAndAbsent(configuration)) this.#byStore.set(member.storeId, member)
  }

  /** The member that a process succeeds: the one with the same store and a lower incarnation. */
  formerOf({ storeId, incarnation }: Member): Member | undefined {
    const former = this.#byStore.get(storeId)
    return former !== undefined && former.incarnation < incarnation ? former : undefined
  }

  /** The member or absent voter with this ID, whether or not it has a successor. */
  former(id: MemberId): Member | undefined {
    const { members, absent } = this.#configuration
    return members[memberIndex(this.#configuration, id)] ?? absent?.find(voter => voter.id === id)
  }

  /** Adds a successor. The highest incarnation wins, and on a tie the first to arrive. */
  add(member: Member): AddResult {
    const former = this.formerOf(member)
    if (former === undefined) return 'refused'
    const known = this.#successors.get(former.id)?.member
    if (known?.id === member.id) return 'known'
    if (known !== undefined && known.incarnation >= member.incarnation) return 'refused'
    this.#successors.set(former.id, { member, answeredMs: -Infinity })
    this.#living.delete(former.id)
    return 'new'
  }

  /** Whether this process is the known successor of a member, and so has this configuration on its disk. */
  has(member: Member): boolean {
    const former = this.formerOf(member)
    return former !== undefined && this.#successors.get(former.id)?.member.id === member.id
  }

  /** Whether a successor runs at an address that the configuration does not list for its store. */
  hasMoved(member: Member): boolean {
    return this.formerOf(member)?.address !== member.address
  }

  /** Forgets a member's successor. */
  forget(id: MemberId): void {
    this.#successors.delete(id)
  }

  /** Records that a successor responded at its advertised address. */
  answered(now: number, member: Member): void {
    const former = this.formerOf(member)
    const successor = former === undefined ? undefined : this.#successors.get(former.id)
    if (successor?.member.id === member.id) successor.answeredMs = now
  }

  /** Records that a member's original process responded. */
  alive(now: number, id: MemberId): void {
    if (memberIndex(this.#configuration, id) >= 0 && !this.#successors.has(id)) this.#living.set(id, now)
  }

  /** The address of a member, or of its successor. */
  addressOf(id: MemberId): Address {
    return (this.#successors.get(id)?.member ?? this.former(id)!).address
  }

  /** The members whose original process has responded since `sinceMs`. */
  livingSince(sinceMs: number): ReadonlySet<MemberId> {
    return new Set([...this.#living].filter(([, answeredMs]) => answeredMs >= sinceMs).map(([id]) => id))
  }

  /** The successors that have responded since `sinceMs`, keyed by the former member's ID. */
  returnedSince(sinceMs: number): ReadonlyMap<MemberId, Member> {
    return new Map(
      [...this.#successors]
        .filter(([, { answeredMs }]) => answeredMs >= sinceMs)
        .map(([id, { member }]) => [id, member])
    )
  }

  /**
   * Builds the cut that replaces members with their successors. Returns undefined if there is nothing to replace or no
   * voter would remain.
   *
   * Voters may return as agents. If the voters that are present would then not be a majority, the cut also removes the
   * missing voters, because the next configuration could otherwise never decide.
   * @param returned the successors, keyed by the former member's ID. A successor whose address belongs to a remaining
   * member is skipped.
   * @param gone whether a member is missing. A missing member may be removed to free its address for a successor or to
   * preserve a majority.
   */
  replacement(returned: ReadonlyMap<MemberId, Member>, gone: (id: MemberId) => boolean): Cut | undefined {
    const removals = new Set([...returned.keys()].filter(id => memberIndex(this.#configuration, id) >= 0))
    const joins = new Map<Address, Member>()
    const holders = new Map(this.#configuration.members.map(member => [member.address, member.id]))
    for (const [former, member] of returned) {
      const holder = holders.get(member.address)
      const isHeld = holder !== undefined && !removals.has(holder)
      if (joins.has(member.address) || (isHeld && !gone(holder))) {
        removals.delete(former)
        continue
      }
      if (isHeld) removals.add(holder)
      joins.set(member.address, member)
    }
    const staying = Electorate.of(this.#configuration).voters.filter(({ id }) => !removals.has(id))
    const missing = staying.filter(({ id }) => gone(id))
    const present = staying.length - missing.length + [...joins.values()].filter(isVoter).length
    if (present > 0 && present < majorityOf(present + missing.length)) for (const { id } of missing) removals.add(id)
    const cut = normalizeCut(joins.values(), removals)
    return cutError(this.#configuration, cut) === undefined ? cut : undefined
  }
}
