/**
 * Checks after a run that a restart has copied nothing (rule S34), and that other changes have not copied too much.
 *
 * A partition is *whole* if its group has the stores of its slots, and all of them are present and have a replica. Each
 * full transfer is judged by the *causes* since its partition was last whole: planned changes, stores set aside,
 * absences of at least the grace period, and several absent members of a large group.
 *
 * - Without a cause, the manual promises that nothing is copied.
 * - Each cause permits copies to as many stores as there are replicas. The promise does not cover an absence that meets
 *   such a change, so each one permits two more: to a substitute, and back.
 * - Whatever the causes, a store gets no copy if it has an intact replica and the leader's log reaches back to it.
 *
 * The oracle does not know which store should get a slot, or when a leader should stop waiting. Whether a change moves
 * the fewest replicas is left to the ring's tests.
 */
import type { Address } from '../../../../membership/environment/environment.ts'
import type { ViewChange } from '../../../../membership/index.ts'
import type { StoreId } from '../../../../membership/model/index.ts'
import type { PartitionIndex } from '../../../../ring/index.ts'
import type { Group } from '../../../../store/server/log/entries.ts'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import type { AgreedState } from '../../../../store/protocol/agreed-state.ts'
import type { GroupMessage } from '../../../../store/server/replication/protocol/messages.ts'
import type { Replica } from '../../../../store/server/replication/replica.ts'
import { type Epoch, epochsOf, type SeenChange } from './change-history.ts'
import type { ClusterObserver, StoreCluster } from '../harness/cluster.ts'
import { ballotText } from './partition-memory.ts'

type Cause = NonNullable<Epoch['order']> | 'long absence' | 'several members absent'
type Had = 'nothing' | 'a usable replica' | 'damaged replica' | 'log too short'

/** The number of full transfers, by their first cause. One that has started again counts again. */
export type Copies = Partial<Record<Cause | Had, number>>

/** The first chunk of a full transfer. */
interface Copy {
  readonly atMs: number
  readonly partition: number
  readonly store: StoreId
  /** The leader's group, and the latest epoch that it knew of. */
  readonly group: Group
  readonly epoch: number
  readonly had: Had
}

/** One leader's transfer to one store. */
interface Transfer {
  readonly round: number
  /** The least progress that the store has reported in this round. The leader may act on any of its acks. */
  ack?: { readonly position: number; readonly complete: boolean }
}

export class WasteOracle implements ClusterObserver {
  readonly #cluster: StoreCluster
  readonly #changes = new Map<number, SeenChange>()
  readonly #stores = new Map<Address, StoreId>()
  readonly #transfers = new Map<string, Transfer>()
  readonly #copies: Copy[] = []
  /** By partition and epoch, the group if the partition was whole when the epoch ended. */
  readonly #whole = new Map<string, Group>()
  /** By partition and epoch, when a leader last began a transfer in it. It may hear late that the epoch has ended. */
  readonly #askedAtMs = new Map<string, number>()

  /** Create it before the first node starts. */
  constructor(cluster: StoreCluster) {
    this.#cluster = cluster
    cluster.observers.push(this)
  }

  viewChanged({ configuration, state }: ViewChange<AgreedState>): void {
    const { epoch, members } = configuration
    if (this.#changes.has(epoch)) return
    this.#changes.set(epoch, { configuration, state, atMs: this.#cluster.simulation.nowMs })
    for (const { address, storeId } of members) this.#stores.set(address, storeId)
    const ended = this.#changes.get(epoch - 1)
    if (ended !== undefined) this.#recordWhole(ended)
  }

  #recordWhole({ configuration: { epoch, members }, state: { placement } }: SeenChange): void {
    const { oracle, options } = this.#cluster
    const present = new Set(members.map(({ storeId }) => storeId))
    for (let partition = 0; partition < options.partitions; partition++) {
      const [group, slots] = [oracle.groupsOf(partition).at(-1), placement?.seats(partition as PartitionIndex)]
      if (group === undefined || slots?.length !== group.members.length) continue
      if (
        group.members.every(store => slots.includes(store) && present.has(store) && oracle.hasReplica(partition, store))
      )
        this.#whole.set(`${partition} ${epoch}`, group)
    }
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
    const atMs = this.#cluster.simulation.nowMs
    if (message.kind === 'transferStart') this.#askedAtMs.set(`${partition} ${message.placementEpoch}`, atMs)
    if (message.kind === 'chunk' && message.after === null) {
      const [leader, store] = [node.replicas.get(partition)!, this.#stores.get(address)!]
      const [group, had] = [leader.group!, this.#had(partition, store, transfer!, leader)]
      this.#copies.push({ atMs, partition, store, group, epoch: Math.max(leader.view!.epoch, group.epoch), had })
    }
    if (message.round > (transfer?.round ?? -1)) this.#transfers.set(name, { round: message.round })
  }

  #had(partition: number, store: StoreId, { ack }: Transfer, { data, state }: Replica): Had {
    const { oracle } = this.#cluster
    if (oracle.isDamaged(partition, store)) return 'damaged replica'
    if (ack === undefined || ack.position < 0) return 'nothing'
    // The first append names the ballot of the store's last entry, so the log must still have that entry too.
    const isBehindLog =
      ack.position < (data?.log.valuesCompactedIndex ?? Infinity) || state.ballotAt(ack.position) === undefined
    if (ack.complete) return isBehindLog ? 'log too short' : 'a usable replica'
    // The ack describes a copy in progress, which is ahead of the replica that it is to replace.
    return isBehindLog && oracle.hasReplica(partition, store) ? 'log too short' : 'nothing'
  }

  /** @throws if a full transfer was needless */
  check(): Copies {
    const epochs = epochsOf(this.#changes.values())
    const counts: Copies = {}
    const moves: Copy[] = []
    for (const copy of this.#copies) {
      const history = this.#sinceWhole(copy, epochs)
      const causes = this.#causes(copy, history)
      const isRepair = copy.had !== 'nothing' && copy.group.members.includes(copy.store)
      if (!isRepair) moves.push(copy)
      const receivers = new Set(
        moves
          .filter(
            ({ partition, epoch }) => partition === copy.partition && epoch > history[0]!.number && epoch <= copy.epoch
          )
          .map(({ store }) => store)
      )
      if (!isRepair) receivers.add(copy.store)
      const replicas = Math.max(...history.map(epoch => epoch.replicas))
      const allowed = causes.length === 0 ? 0 : replicas * causes.length + 2 * absencesIn(history)
      if (copy.had === 'a usable replica' || (!isRepair && receivers.size > allowed))
        throw new Error(this.#describe(copy, history, causes, receivers))
      const reason = isRepair ? copy.had : causes[0]!
      counts[reason] = (counts[reason] ?? 0) + 1
    }
    return counts
  }

  /**
   * Returns the epochs up to a copy, from the last one in which its partition was whole. If a store has returned since,
   * they include its whole absence, because it may get back what it lost then.
   */
  #sinceWhole({ partition, epoch, group }: Copy, epochs: readonly Epoch[]): Epoch[] {
    const past = epochs.filter(({ number }) => number <= epoch)
    const start = past.findLastIndex(({ number, absent }, index) => {
      const whole = this.#whole.get(`${partition} ${number}`)
      if (number === epoch || whole === undefined || whole.generation > group.generation) return false
      return past.slice(index).every(later => absent.keys().every(store => later.absent.has(store)))
    })
    return past.slice(Math.max(0, start))
  }

  #causes({ atMs, partition }: Copy, history: readonly Epoch[]): Cause[] {
    const { driftPercent = 2 } = this.#cluster.options
    // The leader's clock may be fast.
    const graceMs = this.#cluster.graceMs / (1 + driftPercent / 200)
    const whole = this.#whole.get(`${partition} ${history[0]!.number}`)
    const members = whole?.members ?? []
    const causes = new Map<string, Cause>(whole === undefined ? [['formation', 'planned change']] : [])
    for (const [index, { number, order, absent }] of history.entries()) {
      if (index === 0) continue
      if (order !== undefined) causes.set(`epoch ${number}`, order)
      const askedAtMs = this.#askedAtMs.get(`${partition} ${number}`) ?? 0
      const endMs = Math.min(atMs, Math.max(history[index + 1]?.atMs ?? atMs, askedAtMs))
      for (const [store, left] of absent)
        if (left.number > history[0]!.number && endMs - left.atMs >= graceMs)
          causes.set(`${store} ${left.number}`, 'long absence')
      if (members.length > 3 && members.filter(store => absent.has(store)).length > 1)
        causes.set('members', 'several members absent')
    }
    return [...causes.values()]
  }

  #describe(copy: Copy, history: readonly Epoch[], causes: readonly Cause[], receivers: Iterable<StoreId>): string {
    const { atMs, partition, store, group, had } = copy
    const short = (stores: Iterable<StoreId>): string => Array.from(stores, other => other.slice(0, 4)).join(' ')
    const epochs = history.slice(-16).map(({ number, atMs, order, absent }) => {
      const slots = this.#changes.get(number)!.state.placement!.seats(partition as PartitionIndex)
      return `epoch ${number} at ${Math.round(atMs)} ms: slots ${short(slots)}; absent ${short(absent.keys())}; ${order ?? 'unplanned'}`
    })
    return [
      `needless copy of partition ${partition} to ${short([store])}, which had ${had}, at ${Math.round(atMs)} ms`,
      `members of generation ${group.generation}: ${short(group.members)}`,
      `since epoch ${history[0]!.number}: copies to ${short(receivers)}; causes: ${causes.join(', ') || 'none'}`,
      ...epochs,
      this.#cluster.simulation.failureReport()
    ].join('\n  ')
  }
}

/** The number of absences that began after the first of these epochs. */
const absencesIn = (history: readonly Epoch[]): number =>
  history.slice(1).flatMap(({ number, absent }) => [...absent.values()].filter(left => left.number === number)).length
