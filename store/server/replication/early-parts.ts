/**
 * Tells any replica which keys the open parts of early attempts will write (rule X19).
 *
 * A client that got an early response knows only the indexes of the parts, and not those of the finishes. A replica that
 * has reached such an index may therefore still lack a write that the session must see.
 *
 * The parts are read from the replica's records, and only for the reads that need them. That knowledge stays current for
 * as long as no entry changes a record.
 *
 * Pure.
 */
import { isEarlyAttempt } from '../../protocol/transaction-parts.ts'
import {
  decodeRecord,
  decodeSlotCount,
  isRecord,
  isRecordKey,
  SLOT_COUNT_KEY,
  slotKey
} from '../../protocol/transaction-records.ts'
import { isInternalKeyAt } from '../../protocol/records/internal-keys.ts'
import type { StoredValues } from '../log/item-block.ts'
import type { ReplicaData } from '../log/replica-data.ts'
import { Access } from './leader/guards/access.ts'
import type { EffectQueue } from './protocol/effects.ts'
import type { ReplicaState } from './state/replica-state.ts'

/** Among the entries up to `upTo`, only `parts` may be early parts that this replica has not seen finished. */
interface Knowledge {
  readonly data: ReplicaData
  upTo: number
  readonly parts: readonly { readonly seq: number; readonly access: Access }[]
}

type Item = StoredValues[number]

export class EarlyParts {
  readonly #state: ReplicaState
  readonly #out: EffectQueue
  #known: Knowledge | undefined
  /** The read of records in flight, and those who wait for it. */
  #reading: { readonly token: number; readonly then: (found: StoredValues) => void } | undefined
  #waiters: (() => void)[] = []

  constructor(state: ReplicaState, out: EffectQueue) {
    this.#state = state
    this.#out = out
  }

  /**
   * Tells whether an open part at or before the committed index `seq` writes one of the keys.
   * @param isReloaded true after `reload`. The answer may then be an outdated `open`, so that no read reloads forever.
   */
  judge(keys: readonly Uint8Array[], seq: number, isReloaded: boolean): 'settled' | 'open' | 'unknown' {
    const data = this.#state.data!
    // A history that carries no time has no records (leader/transactions/records.ts). This store's level proves
    // nothing, because its leader may have been raised first.
    if (seq === 0 || data.log.time === 0) return 'settled'
    const known = this.#known
    if (known?.data !== data) return 'unknown'
    if (known.upTo < seq) this.#advance(known)
    if (known.upTo < seq) return 'unknown'
    if (known.parts.length === 0) return 'settled'
    const access = new Access().read(keys)
    if (!known.parts.some(part => part.seq <= seq && part.access.conflictsWith(access))) return 'settled'
    this.#advance(known)
    return isReloaded || known.upTo === data.commit ? 'open' : 'unknown'
  }

  /** Moves past the committed entries that are known to change no record. */
  #advance(known: Knowledge): void {
    const { log, commit } = known.data
    let hasRecord = false as boolean
    const visit = (bytes: Uint8Array, start: number, end: number): void => {
      hasRecord ||= isInternalKeyAt(bytes, start, end) && isRecordKey(bytes.subarray(start, end))
    }
    while (known.upTo < commit && log.forEachKey(known.upTo + 1, visit) && !hasRecord) known.upTo++
  }

  /** Reads the records again, unless that is under way, and then calls `then`. */
  reload(then: () => void): void {
    if (this.#waiters.push(then) > 1) return
    const data = this.#state.data!
    const upTo = data.commit
    this.#read(data, [SLOT_COUNT_KEY], ([count]) => {
      const slots = Array.from({ length: count == null ? 0 : decodeSlotCount(count.value) }, (_, slot) => slotKey(slot))
      this.#read(data, slots, items => {
        this.#known = { data, upTo, parts: items.flatMap(earlyPartIn) }
        this.#wake()
      })
    })
  }

  #wake(): void {
    for (const waiter of this.#waiters.splice(0)) waiter()
  }

  /** Each item is from some moment after this call. If the data is replaced meanwhile, the waiters start over. */
  #read(data: ReplicaData, keys: readonly Uint8Array[], then: (items: readonly Item[]) => void): void {
    if (this.#state.data !== data || !data.readable) return this.#wake()
    const unapplied = keys.map((key): Item | undefined => {
      const change = data.unappliedChange(key)
      return change && (change.value === null ? null : { value: change.value, seq: change.seq })
    })
    if (!unapplied.includes(undefined)) return then(unapplied as Item[])
    const token = this.#out.token()
    const merge = (found: StoredValues): void =>
      then(unapplied.map((item, index) => (item === undefined ? (found[index] ?? null) : item)))
    this.#reading = { token, then: merge }
    this.#out.push({ kind: 'readKeys', token, dataId: data.id, keys })
  }

  /** Ignores a token that belongs to another module. */
  keysRead(token: number, found: StoredValues): void {
    const reading = this.#reading
    if (reading?.token !== token) return
    this.#reading = undefined
    reading.then(found)
  }
}

function earlyPartIn(item: Item): Knowledge['parts'] {
  if (item === null || !isRecord(item.value)) return []
  const record = decodeRecord(item.value)
  if (!('steps' in record) || !isEarlyAttempt(record.attempt)) return []
  return [{ seq: item.seq, access: Access.of(record.steps) }]
}
