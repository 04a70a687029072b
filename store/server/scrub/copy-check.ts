/**
 * Compares what full transfers have sent with the replicas of some followers, the *witnesses* (rule D6).
 *
 * The values were verified against their checksums when they were sent. Checksums cannot show that a key is missing,
 * has come back or has an old version, but a witness can, without reading its values. This check only confirms copies.
 * Otherwise a full comparison (comparison.ts) finds out which replica is wrong.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import { withoutKeys } from '../log/item-hashes.ts'
import type { PartitionHost } from '../partitions/host.ts'
import type { Leader } from '../replication/leader/leader.ts'
import type { SentItems, SentPage } from '../log/sent-items.ts'
import type { ReplicaPages } from './replica-pages.ts'
import { changedIn, type ReplicaPage } from './tally.ts'

export interface CopyCheck {
  readonly partition: number
  readonly leader: Leader
  readonly copies: readonly SentItems[]
  readonly witnesses: readonly StoreId[]
}

/** `unknown` means that a witness could not be used, or that too many keys have changed. */
export type CopyVerdict = 'agree' | 'differ' | 'unknown'

export async function checkCopies(
  { host, pages }: { readonly host: Pick<PartitionHost, 'apply'>; readonly pages: Pick<ReplicaPages, 'request'> },
  { partition, leader, copies, witnesses }: CopyCheck
): Promise<CopyVerdict> {
  if (copies.some(({ changed }) => changed === undefined)) return 'unknown'
  // The latest copy leaves out the fewest keys, so it is the one that the witnesses check.
  const [latest, ...earlier] = copies.toSorted((a, b) => b.start - a.start) as [SentItems, ...SentItems[]]
  if (!earlier.every(copy => copy.agreesWith(latest))) return 'differ'
  const { generation } = leader.group
  const judge = async (
    witness: StoreId,
    from: Uint8Array | null,
    { upTo, fingerprints }: SentPage
  ): Promise<CopyVerdict> => {
    const read = { kind: 'read', partition, generation, upTo, commit: latest.start, skipsValues: true } as const
    const parts: ReplicaPage[] = []
    // With the keys that were inserted during the transfer, the range may take several pages.
    for (let after = from; ;) {
      const response = await pages.request(witness, { ...read, after })
      const { changed } = latest
      if (leader.ended || changed === undefined || response.kind !== 'page') return 'unknown'
      // A follower that is ahead of this leader follows a later leader, whose changes were not tracked here.
      if (response.isMarked || response.damage !== undefined || response.commit > leader.data.commit) return 'unknown'
      parts.push(response)
      const leftOut = [changed, changedIn(parts)]
      const found = withoutKeys(Buffer.concat(parts.map(part => part.fingerprints)), ...leftOut)
      after = response.stoppedAt
      if (after !== null && found.length <= fingerprints.length) continue
      const isSame = found.equals(withoutKeys(fingerprints, ...leftOut))
      return isSame ? 'agree' : 'differ'
    }
  }
  if (witnesses.length > 0) host.apply(partition, { kind: 'announceCommit' })
  let after: Uint8Array | null = null
  for (const page of latest.pages) {
    const verdicts = await Promise.all(witnesses.map(witness => judge(witness, after, page)))
    if (verdicts.some(verdict => verdict !== 'agree')) return verdicts.includes('differ') ? 'differ' : 'unknown'
    after = page.upTo
  }
  return 'agree'
}
