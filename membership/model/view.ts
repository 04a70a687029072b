/**
 * A configuration from one member's point of view, with lookup indexes and the overlay (Suresh et al., ATC '18, section
 * 4.1).
 *
 * Pure. Members in one process share the indexes and the overlay.
 */
import { checkConfiguration, type Configuration, type Member, type MemberId, type StoreId } from './configuration.ts'
import type { Address } from '../environment/environment.ts'
import { optionChecks } from '../base/option-validation.ts'
import { Electorate } from './voters.ts'
import { type Position, positionOf, type Sender } from './position.ts'
import { Overlay } from './overlay.ts'

/** The members of a configuration by id, address and store. */
interface Index {
  readonly byId: ReadonlyMap<MemberId, Member>
  readonly byAddress: ReadonlyMap<Address, Member>
  readonly byStore: ReadonlyMap<StoreId, Member>
}

const indexes = new WeakMap<Configuration, Index>()

function indexOf(configuration: Configuration): Index {
  let index = indexes.get(configuration)
  if (index !== undefined) return index
  checkConfiguration(configuration)
  const [byId, byAddress, byStore] = [
    new Map<MemberId, Member>(),
    new Map<Address, Member>(),
    new Map<StoreId, Member>()
  ]
  for (const member of configuration.members) {
    byId.set(member.id, member)
    byAddress.set(member.address, member)
    byStore.set(member.storeId, member)
  }
  index = { byId, byAddress, byStore }
  indexes.set(configuration, index)
  return index
}

/** A configuration from one member's point of view, as passed to a {@link BroadcasterFactory}. */
export class View {
  /** The configuration. */
  readonly configuration: Configuration
  /** This process's record in the configuration. */
  readonly self: Member
  /** @internal */
  readonly overlay: Overlay
  /** The voters of this configuration. */
  readonly electorate: Electorate
  /** The cluster, epoch and configuration ID, as sent in every message. */
  readonly position: Position
  /** This member's ID and address, as sent in every message. */
  readonly sender: Sender
  /** The members that this process monitors. */
  readonly subjects: readonly MemberId[]
  readonly #index: Index

  /**
   * Creates the view of `self`. `ringCount` is the tuning option of that name.
   * @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS
   */
  constructor(configuration: Configuration, self: Member, ringCount: number) {
    this.configuration = configuration
    this.#index = indexOf(configuration)
    optionChecks.record(self, 'self')
    this.self = this.#index.byId.get(self.id) ?? self
    this.overlay = Overlay.of(configuration, ringCount)
    this.electorate = Electorate.of(configuration)
    this.position = positionOf(configuration)
    this.sender = { id: self.id, address: self.address }
    this.subjects = this.overlay.subjectsOf(self.id)
  }

  /** The epoch of the configuration. */
  get epoch(): number {
    return this.configuration.epoch
  }

  /** The number of members. */
  get size(): number {
    return this.configuration.members.length
  }

  /** The number of voters that form a majority. */
  get majority(): number {
    return this.electorate.classicQuorum
  }

  /** Whether this process votes. */
  get votes(): boolean {
    return this.electorate.indexOf(this.self.id) >= 0
  }

  /** Returns the member with this ID. */
  member(id: MemberId): Member | undefined {
    return this.#index.byId.get(id)
  }

  /** Returns the member with this address. */
  memberAt(address: Address): Member | undefined {
    return this.#index.byAddress.get(address)
  }

  /** Returns the member with this store ID. */
  holderOf(storeId: StoreId): Member | undefined {
    return this.#index.byStore.get(storeId)
  }

  /** Whether this process would observe the joiner. */
  observesJoiner(joiner: MemberId): boolean {
    return this.overlay.observersOfJoiner(joiner).includes(this.self.id)
  }
}
