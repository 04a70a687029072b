/**
 * One random move of data between sites, from one seed: nodes join, or one returns or is replaced. The links are thin,
 * the options are the defaults, and a client writes throughout. In every third run, the links also lose messages.
 *
 * The traffic oracle checks that nothing is sent twice and that transfers advance. The move must end while the client
 * is still writing, and within a few times what the link or the rate limit needs for it.
 */
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import type { Client } from '../../../../store/client/client.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import type { Durability } from '../../../../store/server/replication/protocol/effects.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { formWithPast } from '../oracles/past.ts'
import { drawScale, drawSites } from '../harness/sites.ts'
import { TrafficOracle } from '../oracles/traffic-oracle.ts'
import { type Copies, WasteOracle } from '../oracles/waste-oracle.ts'

export interface LinkScenarioResult {
  readonly virtualMs: number
  readonly events: number
  readonly operations: number
  readonly failedDefinite: number
  readonly failedIndefinite: number
  readonly payloadBytes: number
  readonly repeatedBytes: number
  readonly copies: Copies
}

const CHANGES = ['join', 'return', 'replace', 'return late'] as const
/** A write may cross a link five times: to its leader, two followers and two receivers. This leaves half of it free. */
const WRITE_SHARE = 0.1
/** The time for everything but the data: view changes, comparisons, handovers, and retries after a loss. */
const OVERHEAD_MS = 60_000

class LinkScenario {
  readonly #cluster: StoreCluster
  readonly #random: SeededRandom
  readonly #change: (typeof CHANGES)[number]
  readonly #dataBytes: number
  /** Set in every fifth run, to a rate that the client's writes may exceed. */
  readonly #bytesPerMsMax: number
  /** With a tag, one partition has all data and all writes. */
  readonly #tag: string
  readonly #writes = { operations: 0, failedDefinite: 0, failedIndefinite: 0 }
  #isWriting = true

  constructor(seed: number, durability: Durability) {
    const random = (this.#random = new SeededRandom(seed).fork('links'))
    this.#change = CHANGES[seed % CHANGES.length]!
    this.#bytesPerMsMax = seed % 5 === 0 ? 64 : Infinity
    this.#dataBytes = seed % 5 === 0 ? 1e6 : drawScale(random, [2e6, 8e6])
    this.#tag = seed % 5 === 0 || random.chance(0.25) ? '{hot}' : ''
    this.#cluster = new StoreCluster({
      seed,
      size: 3,
      partitions: random.pick([4, 16, 64]),
      durability,
      replication: {
        rereplicateAfterMs: 600_000,
        ...(seed % 5 === 0 ? { transferBytesPerSecondMax: 1024 * this.#bytesPerMsMax } : {}),
        // The log loses the values that the node has missed, so it needs deltas or full transfers.
        ...(this.#change === 'return late' ? { logDiskBytes: 100_000, logBytesMax: 1e6 } : {})
      }
    })
  }

  async run(): Promise<LinkScenarioResult> {
    const cluster = this.#cluster
    const { simulation } = cluster
    const waste = new WasteOracle(cluster)
    await formWithPast(cluster)
    const client = await cluster.connect()
    await cluster.rest()
    if (this.#change !== 'join') cluster.crash(2)
    await this.#fill(client)
    const bytesPerMs = drawSites(cluster, [2, 300], [2, 40])
    const isLossy = simulation.seed % 3 === 0
    if (isLossy) simulation.network.faults.setEverywhere({ lossProbability: this.#random.between(0.002, 0.02) })
    const oracle = new TrafficOracle(() => simulation.nowMs)
    cluster.onSent = (to, partition, message) => oracle.sent(to, partition, message)
    const copyMs = this.#dataBytes / Math.min(bytesPerMs, this.#bytesPerMsMax)
    simulation.addInvariant(() => oracle.checkProgress(OVERHEAD_MS / 2 + (2 * this.#dataBytes) / bytesPerMs), 1000)
    const writing = this.#write(client, WRITE_SHARE * bytesPerMs)
    const started = { join: [3, 4], replace: [3], return: [2], 'return late': [2] }[this.#change]
    for (const index of started) cluster.start(index)
    await simulation.settle(Promise.all(cluster.starts.values()))
    // Two joiners may each need all data, and get half of the link.
    await simulation.settle(client.waitFor('balanced', { deadlineMs: Math.round(OVERHEAD_MS + 4 * copyMs) }))
    this.#isWriting = false
    await simulation.settle(writing)
    if (!isLossy) oracle.checkSentOnce()
    simulation.network.faults.heal()
    await cluster.rest()
    await cluster.compareData()
    const { sentBytes: payloadBytes, repeatedBytes } = oracle
    const { nowMs: virtualMs, eventCount: events } = simulation
    return { virtualMs, events, ...this.#writes, payloadBytes, repeatedBytes, copies: waste.check() }
  }

  async #fill(client: Client): Promise<void> {
    const { simulation } = this.#cluster
    const value = 'v'.repeat(drawScale(this.#random, [4000, this.#dataBytes / 4]))
    const keys = Array.from({ length: this.#dataBytes / value.length }, (_, index) => `${this.#tag}key ${index}`)
    await simulation.settle(Promise.all(keys.map(key => client.put(key, value))))
    await simulation.runFor(8000)
  }

  /** Overwrites a few keys at a fixed rate, however long the responses take. */
  async #write(client: Client, bytesPerMs: number): Promise<void> {
    const { clock } = this.#cluster.simulation
    const intervalMs = drawScale(this.#random, [20, 200])
    const value = 'w'.repeat(intervalMs * bytesPerMs)
    const puts: Promise<void>[] = []
    while (this.#isWriting) {
      puts.push(this.#put(client, `${this.#tag}written ${puts.length % 16}`, value))
      await new Promise<void>(resolve => clock.setTimer(intervalMs, resolve))
    }
    await Promise.all(puts)
  }

  async #put(client: Client, key: string, value: string): Promise<void> {
    try {
      await client.put(key, value)
      this.#writes.operations++
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      this.#writes[error.definite ? 'failedDefinite' : 'failedIndefinite']++
    }
  }
}

/**
 * Runs one seed. It lasts as long as its move.
 * @throws if any check fails
 */
export async function runLinkScenario(seed: number, durability: Durability = 'sync'): Promise<LinkScenarioResult> {
  return await new LinkScenario(seed, durability).run()
}
