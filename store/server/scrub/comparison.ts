/**
 * One comparison of a partition's replicas, run by its leader. It walks through the keys a page at a time, and then
 * starts the repair of the replicas that turned out to be damaged.
 *
 * For each page, the leader retains every change after its applied index. A follower reads once it knows that index to
 * be committed, and lists its own unapplied changes. Together they name every key that can legitimately differ between
 * the pages (rule D1).
 *
 * Before a handover, receivers take part too. They have no vote, and are only compared with the leader (rule D6).
 *
 * Owns: the retained changes, for the duration of one page.
 */
import { count, list } from '../../../membership/base/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import type { PartitionHost } from '../partitions/host.ts'
import { type Damage, FINGERPRINT_BYTES, type ScrubResult } from '../../protocol/scrub-messages.ts'
import type { Leader } from '../replication/leader/leader.ts'
import type { ComparisonFindings } from '../replication/protocol/effects.ts'
import type { ItemRange } from '../storage/reads/fingerprints.ts'
import { changedKeyHashes, type ReplicaPages } from './replica-pages.ts'
import { type Fault, type ReplicaPage, ReplicaTally } from './tally.ts'

/** Resolves when the next page may be read. `recentBytes` of the last one were written during the comparison. */
export type PagePace = (bytes: number, recentBytes: number) => Promise<void>

export interface ComparisonComponents {
  readonly host: Pick<PartitionHost, 'self' | 'apply'>
  readonly pages: ReplicaPages
  /** Undefined for a store that is not in the configuration. */
  readonly addressOf: (store: StoreId) => string | undefined
  readonly pace: PagePace
}

function describeFault(fault: Fault): string {
  if (fault.kind === 'checksum') return fault.message
  if (fault.kind === 'marked') return 'an earlier check found it to be damaged'
  const counts = (['missing', 'extra', 'different'] as const).filter(name => fault[name] > 0)
  return `it has ${counts.map(name => count(fault[name], `${name} key`)).join(', ') || 'different keys'}`
}

export class Comparison {
  readonly #components: ComparisonComponents
  readonly #partition: number
  readonly #leader: Leader
  readonly #startIndex: number
  readonly #tally: ReplicaTally
  /** The data ID of each member that has returned a page. */
  readonly #dataIds = new Map<StoreId, number>()
  /** The members that are left out, with the reason. */
  readonly #skipped = new Map<StoreId, { readonly reason: string; readonly isFinal: boolean }>()
  readonly #unreadable: StoreId[] = []
  readonly #receivers: readonly StoreId[]
  readonly #receiverTally = new ReplicaTally(1)
  #keys = 0
  #stopsAtDoubt = false
  /** Set by `run`, unless the leader changes. */
  findings: ComparisonFindings | undefined

  /**
   * @param leader must be serving
   * @param stores the members and receivers to compare with the leader
   */
  constructor(components: ComparisonComponents, partition: number, leader: Leader, stores = leader.group.members) {
    this.#components = components
    this.#partition = partition
    this.#leader = leader
    this.#startIndex = leader.data.commit
    const { members } = leader.group
    this.#tally = new ReplicaTally(members.length)
    this.#receivers = stores.filter(store => !members.includes(store))
    for (const member of members)
      if (member !== components.host.self && !stores.includes(member))
        this.#skipped.set(member, { reason: 'is behind', isFinal: true })
  }

  /**
   * Makes `run` end without findings or repairs as soon as a replica is damaged, differs or cannot be read. For a
   * comparison that leaves out members, which might settle the doubt.
   */
  stopAtDoubt(): void {
    this.#stopsAtDoubt = true
  }

  async run(): Promise<ScrubResult> {
    const leftOut = this.#skipped.size
    let after: Uint8Array | null = null
    do {
      const end = await this.#comparePage({ after, upTo: null })
      if (end === undefined) return this.#result('retry', 'its leader changed', [])
      const doubts = this.#skipped.size - leftOut + this.#tally.faults.size + this.#receiverTally.faults.size
      if (this.#stopsAtDoubt && (doubts > 0 || this.#tally.hasConflict))
        return this.#result('retry', 'it needs all members', [])
      after = end
    } while (after !== null)
    return await this.#conclude()
  }

  get #members(): StoreId[] {
    return this.#leader.group.members.filter(member => !this.#skipped.has(member))
  }

  /** Compares the start of a range. Returns the page's last key, null after the last page, or undefined if deposed. */
  async #comparePage(range: ItemRange): Promise<Uint8Array | null | undefined> {
    const { host, pages, pace } = this.#components
    const leader = this.#leader
    await pages.awaitWorkLimit(this.#partition)
    if (leader.ended) return undefined
    host.apply(this.#partition, { kind: 'announceCommit' })
    const { data } = leader
    const commit = data.applied
    const releaseChanges = data.retainChanges()
    const found = new Map<StoreId, ReplicaPage>()
    let own: Awaited<ReturnType<ReplicaPages['read']>>
    let upTo: Uint8Array | null
    try {
      own = await pages.read(this.#partition, { ...range, pages: 1, recentAfter: this.#startIndex })
      upTo = own.stoppedAt ?? range.upTo
      const covered = { after: range.after, upTo }
      const followers = [...this.#members, ...this.#receivers].filter(
        store => store !== host.self && !this.#skipped.has(store)
      )
      const fetched = await Promise.all(followers.map(member => this.#fetch(member, covered, commit)))
      // A follower that is ahead of this leader follows a later leader, whose changes were not retained here.
      if (leader.ended || fetched.some(page => page !== undefined && page.commit > data.commit)) return undefined
      found.set(host.self, { ...own, stoppedAt: null, changed: changedKeyHashes(data, covered) })
      for (const [index, page] of fetched.entries()) if (page !== undefined) found.set(followers[index]!, page)
    } finally {
      releaseChanges()
    }
    await pace(own.bytes, own.recentBytes)
    const [shorter] = [...found.values()].flatMap(({ stoppedAt }) => stoppedAt ?? []).sort(Buffer.compare)
    if (shorter !== undefined) return await this.#comparePage({ after: range.after, upTo: shorter })
    this.#dataIds.set(host.self, own.dataId)
    this.#keys += own.fingerprints.length / FINGERPRINT_BYTES
    for (const store of this.#receivers) {
      const page = found.get(store)
      if (page !== undefined) this.#receiverTally.addCopy(store, page, found.get(host.self)!)
      found.delete(store)
    }
    this.#tally.add(found)
    return upTo
  }

  /** Returns undefined if the follower is left out from now on. */
  async #fetch(member: StoreId, range: ItemRange, commit: number): Promise<ReplicaPage | undefined> {
    const { view, group } = this.#leader
    const read = { kind: 'read', partition: this.#partition, generation: group.generation, ...range, commit } as const
    const response = view.live.has(member) ? await this.#components.pages.request(member, read) : undefined
    if (response?.kind === 'page' && (this.#dataIds.get(member) ?? response.dataId) === response.dataId) {
      this.#dataIds.set(member, response.dataId)
      return response
    }
    if (response?.kind === 'declined' && response.isFinal) this.#unreadable.push(member)
    if (response === undefined) this.#skipped.set(member, { reason: 'is missing', isFinal: true })
    else this.#skipped.set(member, response.kind === 'declined' ? response : { reason: 'was rebuilt', isFinal: false })
    return undefined
  }

  async #conclude(): Promise<ScrubResult> {
    const { host, pages } = this.#components
    const [partition, { ballot }] = [this.#partition, this.#leader]
    const good = this.#tally.goodReplicas(this.#members)
    const damaged = [...this.#tally.faults.keys()]
    const isRepairing = good.length > 0 && damaged.length > 0
    const judged = this.#tally.isDisputed || damaged.includes(host.self) ? [] : this.#receivers
    const wrongCopies = [...this.#receiverTally.faults].filter(([store]) => judged.includes(store))
    const copyDamage = this.#describe(wrongCopies, 'repairing')
    this.findings = {
      compared: [...this.#members, ...judged.filter(store => !this.#skipped.has(store))],
      damaged: [...damaged, ...wrongCopies.map(([store]) => store)],
      unreadable: this.#unreadable,
      isDisputed: this.#tally.isDisputed,
      isRepairing
    }
    await this.#mark(wrongCopies.map(([store]) => store))
    const followers = damaged.filter(store => store !== host.self)
    const mayRetry = [...this.#skipped.values()].some(({ isFinal }) => !isFinal)
    if (isRepairing) {
      // Followers are marked first, so that a damaged leader does not hand over to a damaged follower.
      await this.#mark(followers)
      if (good.includes(host.self)) host.apply(partition, { kind: 'compared', ballot, damaged, isLeaderGood: true })
      else await pages.mark(partition, this.#dataIds.get(host.self)!)
      return this.#result('repairing', 'a replica is being rebuilt', [...this.#damage('repairing'), ...copyDamage])
    }
    if (!mayRetry) host.apply(partition, { kind: 'compared', ballot, damaged: followers, isLeaderGood: false })
    const reasons = [...this.#skipped].map(([store, { reason }]) => `${this.#nameOf(store)} ${reason}`)
    const outcome = mayRetry ? 'retry' : reasons.length > 0 ? 'partial' : 'checked'
    return this.#result(outcome, reasons.join(', '), [...this.#damage('unrepairable'), ...copyDamage])
  }

  async #mark(stores: readonly StoreId[]): Promise<void> {
    const [{ pages }, partition] = [this.#components, this.#partition]
    await Promise.all(
      stores.map(store => pages.request(store, { kind: 'mark', partition, dataId: this.#dataIds.get(store)! }))
    )
  }

  #nameOf(store: StoreId): string {
    return this.#components.addressOf(store) ?? `store ${store}`
  }

  #describe(faults: Iterable<readonly [StoreId, Fault]>, state: Damage['state']): Damage[] {
    const partition = this.#partition
    return [...faults].map(([storeId, fault]): Damage => {
      const node = this.#nameOf(storeId)
      const message = `the replica of partition ${partition} on ${node} is damaged: ${describeFault(fault)}`
      return { kind: fault.kind === 'checksum' ? 'checksum' : 'differs', partition, storeId, node, message, state }
    })
  }

  #damage(state: Damage['state']): Damage[] {
    const partition = this.#partition
    const found = this.#describe(this.#tally.faults, state)
    if (!this.#tally.hasConflict) return found
    const members = this.#leader.group.members.filter(member => this.#dataIds.has(member))
    const nodes = list(members.map(store => this.#nameOf(store)).sort())
    const message = `the replicas of partition ${partition} on ${nodes} differ, and no majority of them agrees`
    return [...found, { kind: 'conflict', partition, message, state }]
  }

  #result(outcome: ScrubResult['outcome'], reason: string, damage: readonly Damage[]): ScrubResult {
    return { partition: this.#partition, outcome, ...(reason === '' ? {} : { reason }), damage, keys: this.#keys }
  }
}
