/**
 * Measures how long keys are unavailable, until it is stopped.
 *
 * Each key has its own loop that alternates puts and gets, with a short delay. A gap is the time between two
 * consecutive successes, so even an undisturbed gap is one delay plus one operation.
 */
import { setTimeout as delay } from 'node:timers/promises'
import type { Client } from '../../../store/client/client.ts'
import { eventually } from '../../../store/testing/verify/eventually.ts'

const PAUSE_MS = 20

export class GapMeter {
  readonly #client: Client
  readonly #keys: readonly string[]
  #longest: number[]
  readonly #successes: number[]
  readonly #loops: Promise<void>[]
  #stopped = false
  failed = 0

  constructor(client: Client, keys: readonly string[]) {
    this.#client = client
    this.#keys = keys
    this.#longest = keys.map(() => 0)
    this.#successes = keys.map(() => 0)
    this.#loops = keys.map((_, index) => this.#watch(index))
  }

  async #watch(index: number): Promise<void> {
    const key = this.#keys[index]!
    let succeededMs = performance.now()
    for (let turn = 0; !this.#stopped; turn++) {
      try {
        if (turn % 2 === 0) await this.#client.put(key, `value ${turn}`)
        else if ((await this.#client.get(key)) !== `value ${turn - 1}`)
          throw new Error(`${key} does not have the value that was written`)
        const now = performance.now()
        this.#longest[index] = Math.max(this.#longest[index]!, now - succeededMs)
        succeededMs = now
        this.#successes[index]!++
      } catch (error) {
        if (!('code' in (error as object))) throw error
        this.failed++
      }
      await delay(PAUSE_MS)
    }
  }

  /**
   * Resolves when every key has had a success that started after this call. A gap is only known once it ends, which for
   * some keys may be much later than for others.
   */
  async waitForAllKeys(timeoutMs: number): Promise<void> {
    // Wait for two, since the first may already be in flight.
    const wanted = this.#successes.map(count => count + 2)
    await eventually(timeoutMs, () => {
      const waiting = this.#keys.filter((_, index) => this.#successes[index]! < wanted[index]!)
      return Promise.resolve(waiting.length === 0 ? undefined : `no operation succeeds for ${waiting.join(', ')}`)
    })
  }

  /** Returns each key's longest gap since the previous call. */
  take(): number[] {
    const longest = this.#longest
    this.#longest = longest.map(() => 0)
    return longest
  }

  async stop(): Promise<void> {
    this.#stopped = true
    await Promise.all(this.#loops)
  }
}
