/**
 * Resolves a client's seeds before its first view, and again when a connection is lost. The cluster may have moved by
 * then, and a DNS name, a file or the user's function may have its new addresses.
 *
 * Owns one timer, and the lookup in flight.
 */
import { backoff } from '../../../membership/base/index.ts'
import type { Address, CancelTimer, Clock, Log, SeedList } from '../../../membership/environment/index.ts'

/** The shortest and the longest delay between two lookups. */
const DELAY_MS = 250
const DELAY_MAX_MS = 5000

interface SeedFinderCallbacks {
  found(addresses: readonly Address[]): void
  /** True while a caller is waiting for a view. The lookup is then repeated. */
  isWaiting(): boolean
}

export class SeedFinder {
  readonly #list: SeedList
  readonly #components: { readonly clock: Clock; readonly log: Log }
  readonly #callbacks: SeedFinderCallbacks
  #problems: readonly string[] = []
  /** The number of lookups since the last long idle period, for the backoff. */
  #lookups = 0
  #resolvedAt = -Infinity
  #isResolving = false
  #cancel: CancelTimer | undefined
  #closed = false

  constructor(
    list: SeedList,
    components: { readonly clock: Clock; readonly log: Log },
    callbacks: SeedFinderCallbacks
  ) {
    this.#list = list
    this.#components = components
    this.#callbacks = callbacks
  }

  /** Describes the seeds and their problems, for an error message. */
  describe(): string {
    return [this.#list.describe(), ...this.#problems].join('; ')
  }

  /** Resolves the seeds now, or after a backoff if they were resolved recently. */
  resolveSoon(): void {
    if (this.#list.isFixed || this.#isResolving || this.#cancel !== undefined || this.#closed) return
    const { clock } = this.#components
    const sinceMs = clock.now() - this.#resolvedAt
    if (sinceMs > 2 * DELAY_MAX_MS) this.#lookups = 0
    const delayMs = this.#lookups === 0 ? 0 : backoff(this.#lookups - 1, DELAY_MS, DELAY_MAX_MS) - sinceMs
    if (delayMs <= 0) {
      void this.#resolve()
      return
    }
    this.#cancel = clock.setTimer(delayMs, () => {
      this.#cancel = undefined
      void this.#resolve()
    })
  }

  close(): void {
    this.#closed = true
    this.#cancel?.()
  }

  async #resolve(): Promise<void> {
    this.#isResolving = true
    this.#lookups++
    const { addresses, problems } = await this.#list.read()
    this.#isResolving = false
    this.#resolvedAt = this.#components.clock.now()
    if (this.#closed) return
    for (const problem of problems)
      if (!this.#problems.includes(problem)) this.#components.log.warn({ seeds: addresses.length }, problem)
    this.#problems = problems
    this.#callbacks.found(addresses)
    if (this.#callbacks.isWaiting()) this.resolveSoon()
  }
}
