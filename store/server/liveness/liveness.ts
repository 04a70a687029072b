/**
 * All that a node knows about whether it and its peers are alive and fit to lead (../../docs/internals/liveness.md).
 *
 * It receives views, ticks and signs of life, and passes them to its parts in the order that they need. It reaches the
 * replicas and the network only through its components, and changes no replica itself.
 *
 * Owns the roster, the contacts, the failover, the slow-node detector and the slowdown meter.
 */
import type { Address, Environment } from '../../../membership/environment/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import { Contacts, type ContactsComponents, type ContactsOptions } from './evidence/contacts.ts'
import type { Reporter } from './evidence/peer.ts'
import { Roster } from './evidence/roster.ts'
import { SlowdownMeter } from './evidence/slowdown.ts'
import { Failover, type FailoverReplica } from './failover.ts'
import { SlowNodeDetector, type SlowNodeDetectorComponents } from './fitness/slow-node-detector.ts'

/** What liveness reads of a replica. */
export interface LivenessReplica extends FailoverReplica {
  readonly isMember: boolean
  readonly isLeading: boolean
  readonly idle: boolean
  readonly group: { readonly members: readonly StoreId[] } | undefined
  readonly view: { readonly slots: readonly StoreId[] } | undefined
}

export interface LivenessComponents
  extends Pick<ContactsComponents, 'movedAt' | 'sendProbe'>,
    Pick<SlowNodeDetectorComponents, 'self' | 'isReportOnly' | 'probes' | 'disk' | 'answered' | 'isCopying' | 'send'> {
  readonly environment: Pick<Environment, 'clock' | 'transport' | 'log'>
  readonly replicas: ReadonlyMap<number, LivenessReplica>
  readonly storeAt: (address: Address) => StoreId | undefined
  readonly addressOf: (store: StoreId) => Address | undefined
  /** The members that membership's failure detectors have not reached for seconds. */
  readonly unreachable: () => readonly Address[]
  /** Gives a replica a tick, because something that it may wait for has changed. */
  readonly resume: (partition: number) => void
  /** Tells a replica that its leader has crashed, or that its own election may have lost a voter. */
  readonly crashed: (partition: number) => void
  /** Called when the connection to a store has closed. */
  readonly disconnected: () => void
  /** Called when the set of slow stores may have changed, except by `changeView`. */
  readonly slowStoresChanged: (stores: ReadonlySet<StoreId>) => void
}

export interface LivenessOptions extends ContactsOptions {
  readonly tickMs: number
}

export class Liveness {
  /** How much longer timeouts must be, because this process is saturated. */
  readonly slowdown: SlowdownMeter
  /** Which stores have crashed or are closing. */
  readonly roster: Roster
  /** Which stores this node can reach, and how far away they are. */
  readonly contacts: Contacts
  /** Which stores are too slow to lead. */
  readonly slow: SlowNodeDetector
  readonly #failover: Failover
  readonly #components: LivenessComponents

  constructor(components: LivenessComponents, options: LivenessOptions) {
    const { environment, self, replicas, addressOf, resume } = components
    const { clock } = environment
    this.#components = components
    const slowdown = (this.slowdown = new SlowdownMeter(clock.now(), options.tickMs))
    const roster = (this.roster = new Roster(self, () => this.partners()))
    const pathChanged = (store: StoreId): void => {
      for (const [partition, { isMember, group }] of replicas)
        if (isMember && group!.members.includes(store)) resume(partition)
    }
    const contacts = (this.contacts = new Contacts({ ...components, clock, roster, slowdown, pathChanged }, options))
    this.slow = new SlowNodeDetector({
      ...components,
      records: roster.peers,
      contacts,
      peers: () => {
        const peers = this.#groupPeers()
        // A store that still waits for its first replicas should not find out about its fault by leading them.
        return [...(peers.size > 0 ? peers : this.#slotPeers())].filter(store => addressOf(store) !== undefined)
      },
      changed: () => {
        this.#reconsiderLeaders()
        components.slowStoresChanged(this.slow.stores)
      }
    })
    const recovered = (): void => this.#reconsiderLeaders()
    this.#failover = new Failover({ ...components, mode: options.failover, roster, contacts, recovered })
  }

  start(): void {
    this.#failover.start()
    this.slow.start()
    this.#components.environment.transport.onWork?.(() => this.slow.requests.working())
  }

  stop(): void {
    this.#failover.stop()
    this.slow.stop()
    this.contacts.stop()
  }

  /**
   * Call this after the channel knows the new members, which it probes, and before the replicas get the view: the
   * roster judges how a store has ended by the groups as they were, and no replica may hand anything to a store that
   * returns on probation.
   * @param live the incarnation of each store
   */
  changeView(live: ReadonlyMap<StoreId, number>): void {
    const endings = this.roster.changeView(this.#components.environment.clock.now(), live)
    this.slow.changeView(live, store => endings.get(store)!)
  }

  /** @param ticks the ticks that were due since the last call */
  tick(now: number, ticks: number, { isLate, lateMs }: { readonly isLate: boolean; readonly lateMs: number }): void {
    const { unreachable, storeAt } = this.#components
    this.slowdown.tick(now, ticks, isLate)
    this.slow.sampler.ticked(now, lateMs)
    for (const address of unreachable()) {
      const store = storeAt(address)
      if (store !== undefined) this.contacts.doubt(store)
    }
  }

  /** Records a message from a store. */
  heard(store: StoreId): void {
    this.#failover.observe(store, 'heard')
  }

  /** Records a message from an address, on a channel that knows no stores. */
  heardFrom(address: Address): void {
    const store = this.#components.storeAt(address)
    if (store !== undefined) this.heard(store)
  }

  /**
   * Called when a client or another node gets no response at an address.
   * @param reporter undefined for a report that another follower has passed on
   */
  reportSilence(address: Address, reporter: Reporter | undefined): void {
    this.#failover.reportSilence(address, reporter)
  }

  isUnreachable(address: Address): boolean {
    const store = this.#components.storeAt(address)
    return store !== undefined && this.contacts.isUnreachable(store)
  }

  /** The stores that tell each other when they close. Any other store cannot tell a close from a failure. */
  partners(): Set<StoreId> {
    return new Set([...this.#groupPeers(), ...this.#slotPeers()])
  }

  /** The other members of this store's groups. */
  #groupPeers(): Set<StoreId> {
    const { self, replicas } = this.#components
    const members = [...replicas.values()].flatMap(({ isMember, group }) => (isMember ? group!.members : []))
    return new Set(members.filter(store => store !== self))
  }

  /** The other stores with a slot in a partition in which this store has one. */
  #slotPeers(): Set<StoreId> {
    const { self, replicas } = this.#components
    const shared = [...replicas.values()].flatMap(({ view }) => (view?.slots.includes(self) === true ? view.slots : []))
    return new Set(shared.filter(store => store !== self))
  }

  /** Wakes the replicas that may have work because it has changed who may lead. */
  #reconsiderLeaders(): void {
    const { replicas, resume } = this.#components
    for (const [partition, { isLeading, idle }] of replicas) if (isLeading || !idle) resume(partition)
  }
}
