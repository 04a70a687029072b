/**
 * Replaces a crashed leader before membership removes it, which requires stronger evidence (rule M10). If that leader
 * is alive after all, writes wait until it learns of its successor or its leases expire.
 *
 * A process has exited if its connection closes and a new one is refused. A machine that loses power or its network
 * gives neither sign. It has vanished once a caller has found it silent and this node has confirmed that (contacts.ts),
 * so one broken link is not enough (rule S28).
 */
import type { Address, Environment, LinkEvent } from '../../../membership/environment/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import type { Contacts } from './evidence/contacts.ts'
import type { Evidence, Reporter } from './evidence/peer.ts'
import type { Roster } from './evidence/roster.ts'

export interface FailoverReplica {
  readonly expectedLeader: StoreId | undefined
  readonly leader: { readonly serving: boolean } | undefined
  readonly state: { hasMajorityWithout(stores: ReadonlySet<StoreId>): boolean }
  mayLeadAfter(store: StoreId): boolean
}

export interface FailoverComponents {
  readonly environment: Pick<Environment, 'clock'> & { transport: Pick<Environment['transport'], 'onLink' | 'connect'> }
  /** `timed` ignores reports of silence. */
  readonly mode: 'early' | 'timed' | undefined
  readonly roster: Roster
  readonly contacts: Pick<Contacts, 'check'>
  readonly replicas: ReadonlyMap<number, FailoverReplica>
  readonly storeAt: (address: Address) => StoreId | undefined
  readonly disconnected: () => void
  /** Tells a replica that its leader has crashed, or that its own election may have lost a voter. */
  readonly crashed: (partition: number) => void
  /** Called when a store that counted as crashed turns out to be running. */
  readonly recovered: () => void
}

export class Failover {
  readonly #components: FailoverComponents
  #unsubscribe: () => void = () => {}

  constructor(components: FailoverComponents) {
    this.#components = components
  }

  start(): void {
    this.#unsubscribe = this.#components.environment.transport.onLink(event => this.#onLink(event))
  }

  stop(): void {
    this.#unsubscribe()
  }

  /** Checks the store at an address, and takes over from it if it is silent. */
  reportSilence(address: Address, reporter: Reporter | undefined): void {
    const { mode, contacts, storeAt } = this.#components
    const store = storeAt(address)
    if (store !== undefined && mode !== 'timed') contacts.check(store, this.#onSilent, reporter)
  }

  readonly #onSilent = (store: StoreId): void => this.observe(store, 'silent')

  #onLink({ kind, address }: LinkEvent): void {
    const { environment, replicas, storeAt, disconnected } = this.#components
    const store = storeAt(address)
    if (store === undefined) return
    this.observe(store, kind)
    if (kind !== 'closed') return
    disconnected()
    if ([...replicas.values()].some(replica => replica.mayLeadAfter(store))) environment.transport.connect(address)
  }

  observe(store: StoreId, evidence: Evidence): void {
    const { environment, roster, replicas, crashed, recovered } = this.#components
    if (!roster.observe(environment.clock.now(), store, evidence)) return
    if (!roster.crashed.has(store)) return recovered()
    for (const [partition, { leader, expectedLeader, state }] of replicas) {
      const process = expectedLeader === undefined ? undefined : roster.peers.get(expectedLeader)?.process
      // A silent leader may only be pausing, so it is left alone if an election would need it.
      if (process === 'vanished' && !state.hasMajorityWithout(roster.crashed)) continue
      if (process === 'vanished' || process === 'exited' || leader?.serving === false) crashed(partition)
    }
  }
}
