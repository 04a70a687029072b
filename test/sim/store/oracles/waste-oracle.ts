/**
 * Checks after a run that every full transfer had a reason (rule S34).
 *
 * A store that has no replica needs a reason to get one. A store that has a replica gets a full transfer only if that
 * is damaged, or if the leader's log can no longer update it. The reasons come from the history of the membership
 * (change-history.ts), the simulation's clock, the committed groups and the logs. The oracle asks neither the loans nor
 * a leader's grace period.
 *
 * Besides a cause in that history, a store may get a replica if:
 * - a member has been absent or set aside for the grace period, or an owner has and its slot has no substitute that is
 *   present or may still return;
 * - several members are absent, and one more failure would stop the group;
 * - it owns the slot, and lost its place in the group to a store that had a reason.
 *
 * Whether a planned change moves the fewest replicas is left to the ring's tests.
 */
import type { Address } from '../../../../membership/environment/environment.ts'
import type { ViewChange } from '../../../../membership/index.ts'
import { majorityOf, type StoreId } from '../../../../membership/model/index.ts'
import { changedKeysOf, type Group, keysOnlyBytes, withoutValues } from '../../../../store/server/log/entries.ts'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import type { AgreedState } from '../../../../store/protocol/agreed-state.ts'
import type { GroupMessage } from '../../../../store/server/replication/protocol/messages.ts'
import type { Replica } from '../../../../store/server/replication/replica.ts'
import { type Cause, type Epoch, epochsOf, slotsOf, type SeenChange, since } from './change-history.ts'
import type { ClusterObserver, StoreCluster } from '../harness/cluster.ts'
import { ballotText } from './partition-memory.ts'

export type Reason =
  | Cause
  | 'long absence'
  | 'several members absent'
  | 'store set aside'
  | 'return after a rebuild'
  | 'damaged replica'
  | 'log too short'

/** The number of full transfers, by reason. One that has started again counts again. */
export type Copies = Partial<Record<Reason, number>>

/** The documented size limit of a delta, in chunks. */
const DELTA_CHUNKS_MAX = 16

/** A moment at which a leader asked a store for its progress, or sent it the first chunk of a full transfer. */
interface Offer {
  readonly atMs: number
  readonly partition: number
  readonly store: StoreId
  readonly address: Address
  /** The leader's group, the epoch that it knew, and the epoch in which the store got its slot. */
  readonly group: Group
  readonly epoch: number
  readonly slotEpoch: number
  readonly graceMs: number
  /** What the store had when a full transfer began. Undefined for a request. */
  readonly had?: 'nothing' | 'a usable replica' | 'damaged replica' | 'log too short'
}

/** One leader's transfer to one store. */
interface Transfer {
  readonly request: Offer
  round: number
  /** The least progress that the store has reported in this round. The leader may act on any of its acks. */
  ack?: { readonly position: number; readonly complete: boolean } | undefined
}

/** Whether the latest transfer of the same partition to another store had a reason. */
type HadReason = (store: StoreId) => boolean

export class WasteOracle implements ClusterObserver {
  readonly #cluster: StoreCluster
  readonly #changes = new Map<number, SeenChange>()
  readonly #stores = new Map<Address, StoreId>()
  readonly #transfers = new Map<string, Transfer>()
  readonly #offers: Offer[] = []

  /** Create it before the first node starts. */
  constructor(cluster: StoreCluster) {
    this.#cluster = cluster
    cluster.observers.push(this)
  }

  viewChanged({ configuration, state }: ViewChange<AgreedState>): void {
    if (this.#changes.has(configuration.epoch)) return
    this.#changes.set(configuration.epoch, { configuration, state, atMs: this.#cluster.simulation.nowMs })
    for (const { address, storeId } of configuration.members) this.#stores.set(address, storeId)
  }

  sent(node: StoreNode, to: Address, partition: number, message: GroupMessage): void {
    if (!('round' in message && 'ballot' in message) || message.kind === 'confirm' || message.kind === 'confirmed')
      return
    const address = message.kind === 'transferAck' ? node.address : to
    const name = `${partition} ${address} ${message.generation} ${ballotText(message.ballot)}`
    const transfer = this.#transfers.get(name)
    if (message.kind === 'transferAck') {
      if (transfer === undefined || message.round < transfer.round) return
      const { position, complete } = transfer.ack ?? message
      transfer.ack = { position: Math.min(position, message.position), complete: complete && message.complete }
      return
    }
    const [atMs, replica] = [this.#cluster.simulation.nowMs, node.replicas.get(partition)!]
    if (message.kind === 'transferStart') {
      const { group, placementEpoch: epoch, transfer: slotEpoch, round } = message
      const [store, graceMs] = [this.#stores.get(address)!, replica.state.options.rereplicateAfterMs]
      const request = { atMs, partition, store, address, group, epoch, slotEpoch, graceMs }
      this.#offers.push(request)
      this.#transfers.set(name, round > (transfer?.round ?? -1) ? { request, round } : { ...transfer!, request })
      return
    }
    const { request } = transfer!
    if (message.kind === 'chunk' && message.after === null)
      this.#offers.push({ ...request, atMs, epoch: replica.view!.epoch, had: this.#had(transfer!, replica) })
    this.#transfers.set(name, { request, round: message.round })
  }

  #had({ request: { partition, store }, ack }: Transfer, leader: Replica): NonNullable<Offer['had']> {
    const { oracle } = this.#cluster
    if (oracle.isDamaged(partition, store)) return 'damaged replica'
    if (ack?.complete !== true) return 'nothing'
    if (leader.data === undefined || ack.position < leader.data.log.compactedIndex) return 'log too short'
    const { log, commit } = leader.data
    if (ack.position >= log.valuesCompactedIndex) return 'a usable replica'
    let deltaBytes = 0
    for (let seq = ack.position + 1; seq <= commit; seq++) {
      // A leader that got its own replica in a full transfer does not know the keys of earlier entries.
      const stored = oracle.entryOf(partition, leader, seq)
      // Entries are read from disk without their values, and then keep no more than 512 bytes of keys.
      const entry = seq <= log.archivedIndex ? withoutValues(stored) : stored
      deltaBytes += keysOnlyBytes(entry) + (changedKeysOf(entry)?.bytes ?? Infinity)
    }
    return deltaBytes > DELTA_CHUNKS_MAX * leader.state.options.chunkBytes ? 'log too short' : 'a usable replica'
  }

  /** @throws if a full transfer had no reason */
  check(): Copies {
    const epochs = epochsOf(this.#changes.values())
    const counts: Copies = {}
    /** The latest slot of each replica. A transfer that had a reason to start may finish without it. */
    const slots = new Map<string, { readonly epoch: number; readonly reason: Reason | undefined }>()
    for (const offer of this.#offers) {
      const { partition, store, group, had, slotEpoch } = offer
      const [name, isMember] = [`${partition} ${store}`, group.members.includes(store)]
      const known = slots.get(name)
      const earlier = isMember || known?.epoch === slotEpoch ? known?.reason : undefined
      const hadReason = (other: StoreId): boolean => slots.get(`${partition} ${other}`)?.reason !== undefined
      const forSlot =
        earlier ??
        this.#reasonForSlot(offer, epochs.get(offer.epoch)!, hadReason) ??
        (isMember ? this.#reasonForAdmission(offer, epochs, hadReason) : undefined)
      slots.set(name, { epoch: slotEpoch, reason: forSlot })
      if (had === undefined) continue
      const reason = isMember && had !== 'nothing' ? had : forSlot
      if (reason === undefined || reason === 'a usable replica' || had === 'a usable replica')
        throw new Error(this.#describe(offer, epochs.get(offer.epoch)!))
      counts[reason] = (counts[reason] ?? 0) + 1
    }
    return counts
  }

  /** A store may join a group before it has the data. */
  #reasonForAdmission(offer: Offer, epochs: ReadonlyMap<number, Epoch>, hadReason: HadReason): Reason | undefined {
    const groups = this.#groupsUpTo(offer)
    const last = groups.findLastIndex(({ members }) => !members.includes(offer.store))
    const admission = { ...offer, group: groups[Math.max(0, last)]! }
    return this.#reasonForSlot(admission, epochs.get(groups[last + 1]!.epoch)!, hadReason)
  }

  #groupsUpTo({ partition, group }: Offer): Group[] {
    return [...this.#cluster.oracle.groupsOf(partition).slice(0, group.generation), group]
  }

  #reasonForSlot(offer: Offer, epoch: Epoch, hadReason: HadReason): Reason | undefined {
    const { partition, store } = offer
    const owns = ({ ownerPlacement }: Epoch): boolean => slotsOf(ownerPlacement, partition).includes(store)
    const grant = owns(epoch) ? since(epoch, owns) : undefined
    if (grant?.cause === undefined) return this.#reasonForLoan(offer, epoch)
    const groups = this.#groupsUpTo(offer)
    const last = groups.findLastIndex(({ members }) => members.includes(store))
    const without = last === -1 ? undefined : groups[last + 1]
    if (without === undefined || without.epoch < grant.number) return grant.cause
    const successors = without.members.filter(member => !groups[last]!.members.includes(member))
    return successors.every(hadReason) ? 'return after a rebuild' : undefined
  }

  /** A later absence of other stores does not void the reason for which a substitute got its slot. */
  #reasonForLoan(offer: Offer, epoch: Epoch): Reason | undefined {
    const { partition, store } = offer
    for (let at: Epoch | undefined = epoch; at !== undefined; at = at.previous) {
      // A group may admit a store that is absent, if too few others remain.
      if (at.absent.has(store) && at !== epoch) continue
      if (!slotsOf(at.placement, partition).includes(store) && at !== epoch) break
      // A store that has returned since was not absent for long.
      const absent = new Map([...at.absent].filter(([other, { number }]) => epoch.absent.get(other)?.number === number))
      const reason = this.#reasonForSubstitute(offer, { ...at, absent })
      if (reason !== undefined) return reason
    }
    return undefined
  }

  #reasonForSubstitute(
    { atMs, partition, store, group: { members }, graceMs }: Offer,
    epoch: Epoch
  ): Reason | undefined {
    const { absent, dismissed, aside, ownerPlacement } = epoch
    // The leader's clock may be fast.
    const waitMs = graceMs / (1 + (this.#cluster.options.driftPercent ?? 2) / 200)
    const isOverdue = (other: StoreId): boolean => atMs - (absent.get(other)?.atMs ?? Infinity) >= waitMs
    const missing = members.filter(member => absent.has(member))
    const spare = members.length - missing.length - majorityOf(members.length)
    // A group that has lost its majority cannot change, so it gains nothing from a copy.
    if (spare >= 0) {
      if (missing.some(isOverdue)) return 'long absence'
      if (missing.some(member => dismissed.has(member))) return 'planned change'
      if (missing.some(member => aside.includes(member))) return 'store set aside'
      if (missing.length > 1 && spare === 0) return 'several members absent'
    }
    // The slot of an owner that is gone needs only one substitute, and that one has its own grace period.
    const owners = slotsOf(ownerPlacement, partition)
    const lost = owners.filter(owner => isOverdue(owner) || aside.includes(owner))
    const substitutes = members.filter(member => {
      const at = lastAsSubstitute(epoch, partition, member)
      if (at === undefined || member === store || owners.includes(member)) return false
      if (isOverdue(member) || dismissed.has(member) || wasRelievedInAbsence(at, partition, member)) return false
      const mayHaveLent = (owner: StoreId): boolean =>
        !lost.includes(owner) && (!members.includes(owner) || mayHaveChangedSlots(at, partition, member, owner))
      return !slotsOf(at.ownerPlacement, partition).some(owner => isAway(at, owner) && mayHaveLent(owner))
    })
    if (lost.length <= substitutes.length) return undefined
    return lost.some(isOverdue) ? 'long absence' : 'store set aside'
  }

  #describe({ atMs, partition, store, address, group, had, graceMs }: Offer, epoch: Epoch): string {
    const name = (other: StoreId): string => {
      const left = epoch.absent.get(other)
      return other.slice(0, 4) + (left === undefined ? '' : ` (absent for ${Math.round(atMs - left.atMs)} ms)`)
    }
    const names = (stores: readonly StoreId[]): string => stores.map(name).join(', ')
    const short = (stores: readonly StoreId[]): string => stores.map(other => other.slice(0, 4)).join(' ')
    const history: string[] = []
    for (let past: Epoch | undefined = epoch; past !== undefined && history.length < 16; past = past.previous) {
      const [slots, owners] = [past.placement, past.ownerPlacement].map(placement =>
        short(slotsOf(placement, partition))
      )
      const groups = this.#cluster.oracle.groupsOf(partition).filter(one => one.epoch === past.number)
      history.unshift(
        `  epoch ${past.number} at ${Math.round(past.atMs)} ms: slots ${slots}; owners ${owners}; ` +
          `absent ${short([...past.absent.keys()])}; ${past.cause ?? 'unplanned'}` +
          `${groups.map(({ members }) => `; group ${short(members)}`).join('')}\n`
      )
    }
    return (
      `needless copy of partition ${partition} to ${name(store)} at ${address}, which had ${had}, ` +
      `at ${Math.round(atMs)} ms in epoch ${epoch.number}\n` +
      `  members of generation ${group.generation}: ${names(group.members)}\n` +
      history.join('') +
      `  grace period: ${graceMs} ms\n${this.#cluster.simulation.failureReport()}`
    )
  }
}

const isAway = ({ absent, aside }: Epoch, store: StoreId): boolean => absent.has(store) || aside.includes(store)

/** The last epoch in which a store was a substitute, unless it has since lost the slot for a reason. */
function lastAsSubstitute(epoch: Epoch, partition: number, store: StoreId): Epoch | undefined {
  const lacksSlot = ({ placement }: Epoch): boolean => !slotsOf(placement, partition).includes(store)
  const loss = lacksSlot(epoch) ? since(epoch, lacksSlot) : undefined
  const last = loss === undefined ? epoch : loss.previous
  if (last === undefined || slotsOf(last.ownerPlacement, partition).includes(store)) return undefined
  if (loss === undefined) return last
  if (loss.absent.has(store)) return epoch.absent.has(store) ? last : undefined
  // A store that returns may relieve a substitute, or restore the zones.
  const hasReturn = [...last.absent.keys(), ...last.aside].some(other => !isAway(loss, other))
  return loss.cause === undefined && !hasReturn && !loss.aside.includes(store) ? last : undefined
}

/**
 * Whether all owners for which a member may have stood in returned while it was absent. It then keeps a slot only
 * because no store is left to take it, and is the substitute of none.
 */
function wasRelievedInAbsence(epoch: Epoch, partition: number, member: StoreId): boolean {
  const grant = since(epoch, ({ placement }) => slotsOf(placement, partition).includes(member))
  const lenders = slotsOf(grant.ownerPlacement, partition).filter(owner => isAway(grant, owner))
  const left = epoch.absent.get(member)?.number ?? Infinity
  const firstReturnOf = (owner: StoreId): number => {
    let first = -Infinity
    for (let at = epoch; at !== grant; at = at.previous!) if (!isAway(at, owner)) first = at.number
    return first
  }
  return lenders.length > 0 && lenders.every(owner => firstReturnOf(owner) >= left)
}

/**
 * Whether a member may hold the slot of an owner that is away but still a member. It may if, during that absence, a
 * planned change gave it a slot, or a returning store got a lent slot, which may be the owner's or the member's.
 */
function mayHaveChangedSlots(epoch: Epoch, partition: number, member: StoreId, owner: StoreId): boolean {
  const { placement, ownerPlacement, cause, previous } = epoch
  if (previous === undefined || !isAway(epoch, owner)) return false
  const others = [...slotsOf(previous.placement, partition), ...slotsOf(ownerPlacement, partition)]
  const appointed = slotsOf(placement, partition).filter(store => !others.includes(store))
  return (
    appointed.some(store => isAway(previous, store) || (store === member && cause !== undefined)) ||
    mayHaveChangedSlots(previous, partition, member, owner)
  )
}
