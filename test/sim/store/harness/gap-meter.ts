/**
 * Measures, in virtual time, how long clients wait for a key while its partition is disturbed.
 *
 * Owns its client.
 */
import assert from 'node:assert/strict'
import type { Client } from '../../../../store/client/client.ts'
import { partitionOf } from '../../../../ring/index.ts'
import type { StoreCluster } from './cluster.ts'

/** The delay between operations on a key, which keeps the test short. It is not counted in a gap. */
const PAUSE_MS = 6
/** The timeout of one operation. */
const DEADLINE_MS = 60_000

/** The time from the end of one operation on a key to the end of the next, minus the delay between them. */
export interface Gap {
  readonly key: string
  readonly ms: number
  readonly endedMs: number
}

/** Puts and gets keys in turn until it is stopped, and records each key's longest gap. */
export class GapMeter {
  readonly #cluster: StoreCluster
  readonly #client: Client
  readonly #loops: Promise<unknown>
  readonly #longest = new Map<string, Gap>()
  #stopped = false

  /** @param keys the number of keys, which fall into partitions at random */
  constructor(cluster: StoreCluster, keys: number) {
    this.#cluster = cluster
    this.#client = cluster.client(DEADLINE_MS)
    this.#loops = Promise.all(Array.from({ length: keys }, (_, index) => this.#watch(`watched ${index}`)))
  }

  async #watch(key: string): Promise<void> {
    const { simulation } = this.#cluster
    const { clock } = simulation.client('the pauses between operations')
    await this.#client.open()
    let succeededMs = simulation.nowMs
    for (let turn = 0; !this.#stopped; turn++) {
      if (turn % 2 === 0) await this.#client.put(key, String(turn))
      else assert.equal(await this.#client.get(key), String(turn - 1))
      const gap = { key, ms: simulation.nowMs - succeededMs - (turn === 0 ? 0 : PAUSE_MS), endedMs: simulation.nowMs }
      if (gap.ms > (this.#longest.get(key)?.ms ?? -Infinity)) this.#longest.set(key, gap)
      succeededMs = simulation.nowMs
      await new Promise<void>(resolve => {
        clock.setTimer(PAUSE_MS, resolve)
      })
    }
  }

  /** Resets the measurements. A gap in progress still counts from its start. */
  reset(): void {
    this.#longest.clear()
  }

  /** The longest gap of each key. */
  get gaps(): readonly Gap[] {
    return [...this.#longest.values()]
  }

  partitionOf({ key }: Gap): number {
    return partitionOf(Buffer.from(key), this.#cluster.options.partitions)
  }

  async stop(): Promise<void> {
    this.#stopped = true
    await this.#cluster.simulation.settle(this.#loops)
    await this.#client.close()
  }
}
