/**
 * Decides which replicas of a partition are damaged, from the pages that they return for the same key ranges.
 *
 * Rule D1. Replicas read a range at different log indexes, so keys that changed in between are left out. All other keys
 * are identical on intact replicas.
 *
 * Rule D2. A replica is damaged if it fails its own checksums, or if a majority of the whole group agrees against it.
 * Without such a majority, no replica counts as good. A marked replica is no witness against an unmarked replica,
 * because its damage may have been copied to the replicas that agree with it.
 *
 * Pure.
 */
import { majorityOf, type StoreId } from '../../../membership/model/index.ts'
import { read32 } from '../log/big-endian.ts'
import { withoutKeys } from '../log/item-hashes.ts'
import { FINGERPRINT_BYTES, type ScrubMessage } from '../../protocol/scrub-messages.ts'

export type ReplicaPage = Omit<ScrubMessage & { kind: 'page' }, 'kind' | 'request'>

/** Why a replica counts as damaged. `marked` means that an earlier comparison found it. */
export type Fault =
  | { readonly kind: 'checksum'; readonly message: string }
  | { readonly kind: 'differs'; missing: number; extra: number; different: number }
  | { readonly kind: 'marked' }

/** The hashes of the keys that any of the pages lists as changed. */
export function changedIn(pages: Iterable<ReplicaPage>): Set<number> {
  const changed = new Set<number>()
  for (const page of pages) for (let at = 0; at < page.changed.length; at += 4) changed.add(read32(page.changed, at))
  return changed
}

function contentsByKey(fingerprints: Uint8Array): Map<number, number> {
  const contents = new Map<number, number>()
  for (let at = 0; at < fingerprints.length; at += FINGERPRINT_BYTES)
    contents.set(read32(fingerprints, at), read32(fingerprints, at + 4))
  return contents
}

export class ReplicaTally {
  readonly faults = new Map<StoreId, Fault>()
  /** True if replicas with valid checksums differ, and no majority agrees. */
  hasConflict = false
  /** True if that is so even among the unmarked replicas. */
  isDisputed = false
  readonly #majority: number

  /** @param groupSize the number of members, including members that are absent */
  constructor(groupSize: number) {
    this.#majority = majorityOf(groupSize)
  }

  /** Compares the pages of one range. */
  add(pages: ReadonlyMap<StoreId, ReplicaPage>): void {
    const changed = changedIn(pages.values())
    const versions: { readonly fingerprints: Buffer; readonly stores: StoreId[] }[] = []
    for (const [store, page] of pages) {
      if (!this.#isComparable(store, page)) continue
      const fingerprints = withoutKeys(page.fingerprints, changed)
      const same = versions.find(version => version.fingerprints.equals(fingerprints))
      if (same === undefined) versions.push({ fingerprints, stores: [store] })
      else same.stores.push(store)
    }
    if (versions.length <= 1) return
    const unmarked = [...pages]
      .filter(([, page]) => !page.isMarked && page.damage === undefined)
      .map(([store]) => store)
    const agreed = versions.find(({ stores }) => {
      const outvotesUnmarked = unmarked.some(store => !stores.includes(store))
      return (outvotesUnmarked ? stores.filter(store => unmarked.includes(store)) : stores).length >= this.#majority
    })
    if (agreed === undefined) {
      this.hasConflict = true
      this.isDisputed ||= versions.filter(({ stores }) => stores.some(store => unmarked.includes(store))).length > 1
    } else {
      for (const { fingerprints, stores } of versions.filter(version => version !== agreed))
        for (const store of stores) this.#countDifferences(store, fingerprints, agreed.fingerprints)
    }
  }

  /** Compares a page with the leader's alone. For receivers, which have no vote. */
  addCopy(store: StoreId, page: ReplicaPage, original: ReplicaPage): void {
    if (!this.#isComparable(store, page)) return
    const changed = changedIn([page, original])
    const [found, expected] = [withoutKeys(page.fingerprints, changed), withoutKeys(original.fingerprints, changed)]
    if (!found.equals(expected)) this.#countDifferences(store, found, expected)
  }

  /** Records what a page reports about itself. Returns false if it has a wrong checksum. */
  #isComparable(store: StoreId, { isMarked, damage }: ReplicaPage): boolean {
    if (isMarked && !this.faults.has(store)) this.faults.set(store, { kind: 'marked' })
    if (damage !== undefined) this.faults.set(store, { kind: 'checksum', message: damage })
    return damage === undefined
  }

  #countDifferences(store: StoreId, fingerprints: Uint8Array, agreed: Uint8Array): void {
    const known = this.faults.get(store)
    if (known?.kind === 'checksum') return
    const fault = known?.kind === 'differs' ? known : { kind: 'differs' as const, missing: 0, extra: 0, different: 0 }
    this.faults.set(store, fault)
    const [found, expected] = [contentsByKey(fingerprints), contentsByKey(agreed)]
    for (const key of expected.keys()) if (!found.has(key)) fault.missing++
    for (const [key, content] of found) {
      if (!expected.has(key)) fault.extra++
      else if (expected.get(key) !== content) fault.different++
    }
  }

  /** Of the replicas that returned every page, returns those from which the others may be rebuilt. */
  goodReplicas(complete: Iterable<StoreId>): StoreId[] {
    return this.hasConflict ? [] : [...complete].filter(store => !this.faults.has(store))
  }
}
