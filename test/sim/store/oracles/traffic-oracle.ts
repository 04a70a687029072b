/**
 * Judges the payload that stores send each other: nothing that is on its way is sent again (rule S24, invariant 37),
 * and every transfer advances (rule S25, invariant 38).
 */
import type { Address } from '../../../../membership/environment/environment.ts'
import { type Entry, entryBytes } from '../../../../store/server/log/entries.ts'
import { type Item, unpackItems } from '../../../../store/server/log/item-block.ts'
import { keyText } from '../../../../store/protocol/records/key-range.ts'
import type { GroupMessage } from '../../../../store/server/replication/protocol/messages.ts'

/** A new leader or generation does not know what the previous one has in flight, so a little is repeated. */
const REPEATED_SHARE_MAX = 0.1

export class TrafficOracle {
  /** The size of all payload that was sent, and of the part that its receiver had been sent before. */
  sentBytes = 0
  repeatedBytes = 0
  readonly #now: () => number
  readonly #sent = new Set<string>()
  /** For each unfinished full transfer: the highest key that it has sent. */
  readonly #transfers = new Map<string, Uint8Array>()
  /** When any full transfer last advanced. */
  #advancedAt = 0

  constructor(now: () => number) {
    this.#now = now
  }

  sent(to: Address, partition: number, message: GroupMessage): void {
    const replica = `partition ${partition} at ${to}`
    if (message.kind === 'append' || message.kind === 'catchUp') this.#countEntries(replica, message.entries)
    else if (message.kind === 'delta') this.#countItems(replica, message.items)
    else if (message.kind === 'chunk') {
      const items = unpackItems(message.items)
      this.#countItems(replica, items)
      this.#advance(replica, message.done ? undefined : items.at(-1)!.key)
    }
  }

  #countEntries(replica: string, entries: readonly Entry[]): void {
    for (const entry of entries)
      if (entry.body.kind === 'write') this.#count(`${replica} ${entry.seq}`, entryBytes(entry))
  }

  #countItems(replica: string, items: readonly Item[]): void {
    for (const { key, value, seq } of items) this.#count(`${replica} ${seq} ${keyText(key)}`, key.length + value.length)
  }

  #count(name: string, bytes: number): void {
    this.sentBytes += bytes
    if (this.#sent.has(name)) this.repeatedBytes += bytes
    this.#sent.add(name)
  }

  /** @param key the last key of a chunk, or undefined for the last chunk */
  #advance(replica: string, key: Uint8Array | undefined): void {
    const before = this.#transfers.get(replica)
    if (key !== undefined && before !== undefined && Buffer.compare(key, before) <= 0) return
    this.#advancedAt = this.#now()
    if (key === undefined) this.#transfers.delete(replica)
    else this.#transfers.set(replica, key)
  }

  /** Only for a network that has lost nothing. */
  checkSentOnce(): void {
    if (this.repeatedBytes > REPEATED_SHARE_MAX * this.sentBytes)
      throw new Error(`invariant 37: ${this.repeatedBytes} of ${this.sentBytes} bytes of payload had been sent before`)
  }

  /** A transfer may wait for others, but then these must advance. Starting again is no progress. */
  checkProgress(pauseMsMax: number): void {
    const pauseMs = Math.round(this.#now() - this.#advancedAt)
    if (this.#transfers.size > 0 && pauseMs > pauseMsMax)
      throw new Error(`invariant 38: no progress for ${pauseMs} ms in ${[...this.#transfers.keys()].join(', ')}`)
  }
}
