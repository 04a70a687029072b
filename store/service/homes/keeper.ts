/**
 * Keeps an instance's copy of the table current, and makes the changes that any instance may make: its claim, plans,
 * and vacating the homes that were given up.
 *
 * An instance reads the table after each view change and when it is told of a change. It also polls, rarely unless a
 * change is under way.
 *
 * Owns the table store, and the read in flight.
 */
import type { Clock } from '../../../membership/environment/index.ts'
import { expiredBy } from '../lease.ts'
import { needForPlan, type Nodes, withPlan } from './plan.ts'
import { abandonMoves, type Claim, claim, type HomeTable, recordOf, vacate } from './table.ts'
import type { TableStore } from './table-store.ts'

export interface KeeperComponents {
  readonly clock: Clock
  readonly store: TableStore
  readonly spawn: (task: () => Promise<void>) => void
  readonly wakeAt: (atMs: number) => void
}

/** An open instance, in the latest configuration that it knows. */
export interface KeeperView {
  readonly nodes: Nodes
  readonly claim: Claim
}

/** The interval between reads, in leases: while calls or a plan wait for another instance, during moves, and at rest. */
const POLL_LEASES = Object.freeze({ waiting: 1 / 16, moving: 1 / 4, resting: 30 })
/**
 * A plan waits this many leases after the last change, so that nodes that come or go together share it. It waits longer
 * while a member has yet to start the service. Calls wait for a placement, so that cannot wait as long.
 */
const PLAN_LEASES = Object.freeze({
  placement: { complete: 0, incomplete: 1 },
  growth: { complete: 1 / 2, incomplete: 5 },
  change: { complete: 1 / 2, incomplete: 1 / 2 }
})

export class Keeper {
  readonly #components: KeeperComponents
  readonly #leaseMs: number
  #view: KeeperView | undefined
  #viewAtMs = -Infinity
  /** When the weights or the instances last changed. */
  #changedAtMs = -Infinity
  /** When the latest table was requested. */
  #askedAtMs = -Infinity
  #read: 'none' | 'wanted' = 'none'
  #isReading = false
  /** By the mark of a store that was given up, the time from which it certainly has no lease. */
  #expiries = new Map<string, number>()

  constructor(components: KeeperComponents, leaseMs: number) {
    this.#components = components
    this.#leaseMs = leaseMs
  }

  /** True if the table was read after the latest view change. */
  get isCurrent(): boolean {
    return this.#askedAtMs >= this.#viewAtMs
  }

  /** @param view undefined unless this instance is open */
  changeView(now: number, view: KeeperView | undefined): void {
    if (view !== undefined && signatureOf(view.nodes) !== (this.#view && signatureOf(this.#view.nodes)))
      this.#changedAtMs = now
    this.#view = view
    this.#viewAtMs = now
    this.refresh()
  }

  refresh(): void {
    this.#read = 'wanted'
  }

  seen(now: number, { stores }: HomeTable, askedAtMs: number): void {
    this.#askedAtMs = askedAtMs
    this.#expiries = new Map(
      stores
        .filter(({ state }) => state === 'givenUp')
        .map(({ instance, leaseMs }) => [instance, this.#expiries.get(instance) ?? expiredBy(now, leaseMs)])
    )
  }

  /** True unless the table has a plan for the current instances and weights. */
  get isPlanDue(): boolean {
    const table = this.#components.store.latest
    if (table === undefined || this.#view === undefined || !this.isCurrent) return true
    const { nodes } = this.#view
    return awaitsClaims(table, nodes) || needForPlan(table, nodes) !== undefined || this.#expiries.size > 0
  }

  advance(now: number): void {
    const { store, spawn, wakeAt } = this.#components
    if (this.#isReading || this.#view === undefined) return
    const table = store.latest
    const dueAtMs = table === undefined || this.#read === 'wanted' ? now : this.#dueAtMs(table, this.#view.nodes)
    if (now < dueAtMs) return wakeAt(dueAtMs)
    this.#read = 'none'
    this.#isReading = true
    spawn(async () => {
      await store.update(latest => this.#maintain(latest))
      this.#isReading = false
    })
  }

  #dueAtMs(table: HomeTable, nodes: Nodes): number {
    const { homes, targets, stores } = table
    const isAtRest =
      homes.every((home, partition) => home === targets[partition] && nodes.instances.has(home!)) &&
      stores.every(
        ({ storeId, state, strays }) => state === 'active' && !(strays.length > 0 && nodes.weights.has(storeId))
      )
    const pace = homes.includes(undefined) || awaitsClaims(table, nodes) ? 'waiting' : isAtRest ? 'resting' : 'moving'
    const pollAtMs = this.#askedAtMs + this.#leaseMs * POLL_LEASES[pace]
    return Math.min(pollAtMs, this.#planAtMs(table, nodes), ...this.#expiries.values())
  }

  #planAtMs(table: HomeTable, nodes: Nodes): number {
    const need = needForPlan(table, nodes)
    if (need === undefined) return Infinity
    const isIncomplete = [...nodes.weights].some(([store, weight]) => weight > 0 && !recordOf(table, store))
    return this.#changedAtMs + this.#leaseMs * PLAN_LEASES[need][isIncomplete ? 'incomplete' : 'complete']
  }

  #maintain(stored: HomeTable): HomeTable {
    if (this.#view === undefined) return stored
    const { nodes, claim: own } = this.#view
    const now = this.#components.clock.now()
    let table = claim(stored, own)
    for (const record of table.stores)
      if (now >= (this.#expiries.get(record.instance) ?? Infinity)) table = vacate(table, record)
    // A source that has gone would otherwise leave its half of a partition here until it returns.
    const isGone = (partition: number): boolean => {
      const { storeId, epoch } = recordOf(table, table.homes[partition])!
      return epoch <= nodes.epoch && !nodes.instances.has(storeId)
    }
    table = abandonMoves(table, ({ partition, to }) => to === own.storeId && isGone(partition))
    return now >= this.#planAtMs(table, nodes) ? withPlan(table, nodes) : table
  }
}

const signatureOf = ({ weights, instances }: Nodes): string =>
  Array.from(weights, ([store, weight]) => `${store} ${weight} ${instances.has(store)}`).join()

const awaitsClaims = (table: HomeTable, { instances }: Nodes): boolean =>
  [...instances].some(([store, { id }]) => {
    const record = recordOf(table, store)
    return record === undefined || (record.state === 'active' && record.instance !== id)
  })
