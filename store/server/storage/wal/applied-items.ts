/**
 * Applies entries without an `applied` record: every change is logged a second time, as an item. The journal does so
 * for a large value that was logged before the last restart, and until it knows the cluster's level.
 *
 * Pure.
 */
import { keyFingerprint } from '../../log/fingerprint.ts'
import type { StoreWrite } from '../../log/store-writes.ts'
import { sameKey } from '../../../protocol/records/key-range.ts'
import { changesOf } from './logged-entries.ts'

type ItemWrite = StoreWrite & { kind: 'item' }

/** Returns the latest change that the entries make to each key. */
export function itemsOf({ dataId, first, bodies }: StoreWrite & { kind: 'apply' }): ItemWrite[] {
  const writes: ItemWrite[] = []
  /**
   * By key fingerprint, the offset of the latest write. After a collision a key may be written twice, but in the right
   * order.
   */
  const indexes = new Map<number, number>()
  bodies.forEach((body, offset) => {
    const seq = first + offset
    for (const change of changesOf(body)) {
      const { key } = change
      const fingerprint = keyFingerprint(key)
      let index = indexes.get(fingerprint)
      if (index === undefined || !sameKey(writes[index]!.key, key)) indexes.set(fingerprint, (index = writes.length))
      if (change.kind === 'del') writes[index] = { kind: 'item', dataId, key, value: null, seq }
      else if (change.expires === undefined) writes[index] = { kind: 'item', dataId, key, value: change.value, seq }
      else writes[index] = { kind: 'item', dataId, key, value: change.value, seq, expires: change.expires }
    }
  })
  return writes
}
