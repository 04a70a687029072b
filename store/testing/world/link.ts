/**
 * A link between two sites of the simulated network. All connections between the sites share its bandwidth.
 *
 * Pure: time is an argument.
 */
import type { Address } from '../../../membership/environment/index.ts'

/** A link between two groups of machines, from `TestWorld.link`. */
export interface SharedLink {
  /** The bytes that the link has carried in both directions. */
  readonly bytes: number
}

/** One direction of a link. It transmits data in order of arrival. */
export class LinkQueue {
  #bytes = 0
  #freeAtMs = 0

  get bytes(): number {
    return this.#bytes
  }

  /** Queues data, and returns when it will have been transmitted. */
  add(nowMs: number, bytes: number, bytesPerMs: number): number {
    this.#bytes += bytes
    this.#freeAtMs = Math.max(nowMs, this.#freeAtMs) + bytes / bytesPerMs
    return this.#freeAtMs
  }
}

export class SiteLink implements SharedLink {
  readonly #one: ReadonlySet<Address>
  readonly #other: ReadonlySet<Address>
  readonly #there = new LinkQueue()
  readonly #back = new LinkQueue()

  constructor(one: readonly Address[], other: readonly Address[]) {
    this.#one = new Set(one)
    this.#other = new Set(other)
  }

  get bytes(): number {
    return this.#there.bytes + this.#back.bytes
  }

  /** Undefined if messages between these hosts do not cross the link. */
  queueFor(from: Address, to: Address): LinkQueue | undefined {
    if (this.#one.has(from) && this.#other.has(to)) return this.#there
    return this.#other.has(from) && this.#one.has(to) ? this.#back : undefined
  }
}
