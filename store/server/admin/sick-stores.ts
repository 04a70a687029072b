/**
 * Sets aside a store that has been useless for minutes, and takes it back when it is well (rule S32).
 *
 * Its peers decide that a store is sick (store-debts.ts). Only the store itself asks for its slots back, because it
 * cannot do so while its disk hangs or its process keeps crashing. The cluster agrees on which stores are aside, so a
 * node that restarts loses only its own counts.
 *
 * Owns one timer. It runs while a store is slow, was recently stuck or is in a crash loop, and while this one is aside.
 */
import type { CancelTimer, Environment } from '../../../membership/environment/index.ts'
import type { ViewChange } from '../../../membership/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import type { PartitionHost } from '../partitions/host.ts'
import type { AgreedState } from '../../protocol/agreed-state.ts'
import { type ClusterChange, controlsAfter } from '../../protocol/cluster/cluster-change.ts'
import { storesAside, timesTakenBack } from '../../protocol/cluster/repair-controls.ts'
import { SAMPLE_MS, type Sickness, StoreDebts, wellMsNeeded } from './store-debts.ts'

const SYMPTOMS: Readonly<Record<Sickness, string>> = Object.freeze({
  stuck: 'has acknowledged no writes for minutes',
  'crash-loop': 'has kept crashing for minutes'
})

export interface SickStoresComponents {
  readonly environment: Pick<Environment, 'clock' | 'log'>
  readonly host: Pick<PartitionHost, 'self' | 'replicas' | 'hungDisk' | 'checkDisk' | 'liveness'>
  readonly areRepairsHeld: () => boolean
  readonly configure: (change: ClusterChange) => Promise<void>
}

export class SickStores {
  readonly #components: SickStoresComponents
  readonly #debts: StoreDebts
  #view: ViewChange<AgreedState> | undefined
  /** For how long this store has been aside and well, without interruption. */
  #wellMs = 0
  /** The sick stores that cannot be set aside, and have been logged. */
  #refused = new Set<StoreId>()
  #isProposing = false
  #cancel: CancelTimer | undefined
  #stopped = false

  constructor(components: SickStoresComponents, gracePeriodMs: number) {
    this.#components = components
    this.#debts = new StoreDebts(gracePeriodMs)
  }

  /** Must be called before the host gets the view, while it still knows which stores are closing. */
  changeView(view: ViewChange<AgreedState>): void {
    const { environment, host } = this.#components
    const [now, previous, debts] = [environment.clock.now(), this.#view, this.#debts]
    const { ownership, controls } = view.state
    this.#view = view
    if (ownership === undefined) return
    for (const { storeId } of view.removed) {
      if (host.liveness.roster.mayHaveClosed(storeId)) debts.keep(store => store !== storeId)
      else debts.crashed(now, storeId)
    }
    for (const { storeId } of view.joined) debts.returned(now, storeId)
    // A node that was removed itself has not seen what the others did meanwhile.
    const wasAway = view.gap || view.joined.some(({ storeId }) => storeId === host.self)
    const aside = storesAside(controls)
    const counts = !wasAway && !this.#components.areRepairsHeld()
    debts.keep(store => counts && ownership.ownerPlacement.weightOf(store) > 0 && !aside.includes(store))
    if (wasAway || !this.#isAside) this.#wellMs = 0
    if (this.#isAside && (previous === undefined || !storesAside(previous.state.controls).includes(host.self))) {
      environment.log.warn(
        {
          next: 'check its disk, and its log for crashes; it takes its replicas back when it has been well for a while'
        },
        'this node was useless for minutes, so the cluster has set it aside and keeps its replicas on other nodes'
      )
    }
    this.wake()
  }

  /** Starts the timer if it is needed. Call it when the slow stores have changed. */
  wake(): void {
    if (this.#stopped || this.#cancel !== undefined || this.#view?.state.ownership === undefined) return
    if (!this.#isAside && !this.#debts.needsSamples && this.#suspects().length === 0) return
    this.#cancel = this.#components.environment.clock.setTimer(SAMPLE_MS, () => {
      this.#cancel = undefined
      if (this.#isAside) this.#examineSelf()
      this.#examinePeers()
      this.wake()
    })
  }

  stop(): void {
    this.#stopped = true
    this.#cancel?.()
  }

  get #isAside(): boolean {
    return storesAside(this.#view!.state.controls).includes(this.#components.host.self)
  }

  /** The slow peers that are not aside yet. */
  #suspects(): StoreId[] {
    const { self } = this.#components.host
    const { slow } = this.#components.host.liveness
    const aside = storesAside(this.#view!.state.controls)
    return [...slow.acute].filter(store => store !== self && !aside.includes(store))
  }

  #examineSelf(): void {
    const { environment, host } = this.#components
    const isWell = !host.liveness.slow.acute.has(host.self) && host.hungDisk === undefined
    this.#wellMs = isWell ? this.#wellMs + SAMPLE_MS : 0
    // Without replicas, nothing else uses the disk.
    host.checkDisk()
    if (this.#isProposing || this.#wellMs < wellMsNeeded(timesTakenBack(this.#view!.state.controls, host.self))) return
    environment.log.info({ wellMs: this.#wellMs }, 'this node is well again, and asks for its replicas back')
    this.#propose({ kind: 'takeBack', store: host.self })
  }

  #examinePeers(): void {
    const { environment, host, areRepairsHeld } = this.#components
    const { configuration, state } = this.#view!
    if (areRepairsHeld()) return this.#debts.keep(() => false)
    const now = environment.clock.now()
    const leaders = [...host.replicas.values()].flatMap(({ leader }) => leader ?? [])
    const isStuck = (store: StoreId): boolean =>
      leaders.some(({ members, handover }) => members.health(store) === 'stalled' || handover.isSilent(now, store))
    const turn = configuration.members.findIndex(({ storeId }) => storeId === host.self)
    const sick = this.#debts.sample(now, new Set(this.#suspects().filter(isStuck)), host.liveness.partners(), turn)
    this.#refused = new Set([...this.#refused].filter(store => sick.has(store)))
    for (const [store, sickness] of sick) {
      const change = { kind: 'setAside', store } as const
      const result = controlsAfter(change, state, configuration)
      const node = state.ownership!.addresses.get(store) ?? `store ${store}`
      const symptom = `${node} ${SYMPTOMS[sickness]}`
      if (typeof result === 'string') {
        if (this.#refused.has(store)) continue
        this.#refused.add(store)
        const next = 'repair or replace that node, and stop no other node meanwhile'
        environment.log.warn({ store, next }, `${symptom}, but cannot be set aside: ${result}`)
      } else if (!this.#isProposing) {
        const next = 'check the disk and the log of that node'
        environment.log.warn({ store, next }, `${symptom}: setting it aside, to rebuild its replicas on other nodes`)
        this.#propose(change)
      }
    }
  }

  /** After a failure, the next sample proposes the change again if it is still due. */
  #propose(change: ClusterChange): void {
    const { environment, configure } = this.#components
    this.#isProposing = true
    configure(change).then(
      () => (this.#isProposing = false),
      (error: unknown) => {
        this.#isProposing = false
        if (!this.#stopped) environment.log.info({ ...change, error }, 'the cluster has not made the proposed change')
      }
    )
  }
}
