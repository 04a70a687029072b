/**
 * A slow consumer of a watch with `initial`, which keeps a copy of a prefix in the simulator.
 *
 * It checks against the oracle that no key ever goes back to an older value, and that the copy ends up equal to the
 * committed contents. Its window is tiny, so that a few keys take many chunks.
 */
import type { Random } from '../../../../membership/environment/environment.ts'
import type { Client } from '../../../../store/client/client.ts'
import { type SourceEvent, WATCH_SOURCE, type WatchSource } from '../../../../store/client/watch/source.ts'
import type { StoreCluster } from '../harness/cluster.ts'

export class SimulatedMirror {
  readonly contents = new Map<string, string>()
  resets = 0
  readonly #cluster: StoreCluster
  readonly #prefix: string
  readonly #random: Random
  readonly #source: WatchSource
  /** By key: each value that the key had in the copy whenever the copy made a statement about it. */
  readonly #observed = new Map<string, (string | undefined)[]>()
  #isSynced = false
  #isStopped = false
  #stalledUntil = 0
  #wake = (): void => {}

  constructor(cluster: StoreCluster, client: Client, prefix: string, random: Random) {
    this.#cluster = cluster
    this.#prefix = prefix
    this.#random = random
    this.#source = client[WATCH_SOURCE]({
      prefix: Buffer.from(prefix),
      since: undefined,
      initial: true,
      heartbeatMs: 500,
      deadlineMs: Infinity,
      windowBytes: 1500,
      wake: () => this.#wake()
    })
  }

  /** Consumes nothing for a while. */
  stall(ms: number): void {
    this.#stalledUntil = this.#cluster.simulation.nowMs + ms
  }

  stop(): void {
    this.#isStopped = true
    this.#source.discard()
    this.#wake()
  }

  async run(): Promise<void> {
    const { simulation } = this.#cluster
    await this.#source.start()
    while (!this.#isStopped) {
      const event = this.#source.peek()
      if (event === undefined) {
        await new Promise<void>(resolve => (this.#wake = resolve))
        continue
      }
      this.#source.consume()
      this.#apply(event)
      const pauseMs = Math.max(this.#stalledUntil - simulation.nowMs, this.#random.next() * 4)
      await new Promise<void>(resolve => simulation.clock.setTimer(pauseMs, resolve))
    }
  }

  #apply(event: SourceEvent): void {
    if (event === 'reset') {
      this.resets++
      this.#isSynced = false
      this.contents.clear()
    } else if (event === 'synced') {
      this.#isSynced = true
      for (const [key, values] of this.#observed) if (!this.contents.has(key)) values.push(undefined)
    } else {
      const [key, value] = [event.key.toString(), event.value?.toString()]
      if (value === undefined) this.contents.delete(key)
      else this.contents.set(key, value)
      this.#observed.set(key, [...(this.#observed.get(key) ?? []), value])
    }
    if ((this.#source.mark() !== undefined) !== this.#isSynced)
      throw new Error('a mirror has a cursor only when in sync')
  }

  /** Call this when the cluster is at rest. @throws {Error} naming the first difference */
  check(): void {
    const fail = (problem: string): never => {
      throw new Error(`${problem}\n${this.#cluster.simulation.failureReport()}`)
    }
    if (!this.#isSynced) fail('the mirror is not in sync')
    const histories = this.#histories()
    for (const [key, values] of this.#observed) {
      const history = histories.get(key) ?? fail(`the mirror has seen ${key}, which was never written`)
      let index = 0
      for (const value of values)
        if ((index = history.indexOf(value, index)) < 0)
          fail(`${key} went back to ${value?.slice(0, 40)} in the mirror`)
    }
    for (const [key, history] of histories)
      if (this.contents.get(key) !== history.at(-1)) fail(`the mirror lacks the last change of ${key}`)
  }

  /** By key: its committed values in order, starting with its absence. */
  #histories(): Map<string, (string | undefined)[]> {
    const { oracle, options } = this.#cluster
    const histories = new Map<string, (string | undefined)[]>()
    for (let partition = 0; partition < options.partitions; partition++) {
      for (const [, { body }] of [...oracle.committed(partition)].sort(([a], [b]) => a - b)) {
        for (const change of body.kind === 'write' ? body.operations! : []) {
          const key = Buffer.from(change.key).toString()
          if (!key.startsWith(this.#prefix)) continue
          if (!histories.has(key)) histories.set(key, [undefined])
          histories.get(key)!.push(change.kind === 'put' ? Buffer.from(change.value).toString() : undefined)
        }
      }
    }
    return histories
  }
}
