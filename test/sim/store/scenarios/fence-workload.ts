/**
 * The lock holders of the queue scenario. They compete for one leadership, and write under it without looking at its
 * signal. Each write must commit while the true record of the lock names its author (rule F1).
 *
 * Owns the record of the writes that have committed or were refused.
 */
import type { SeededRandom } from '../../../../membership/environment/index.ts'
import type { Lock } from '../../../../store/client/base/lock-types.ts'
import type { EntryChange } from '../../../../store/server/log/entries.ts'
import { decodeLock, isHeld } from '../../../../store/protocol/records/lock-records.ts'
import type { Actor, Fail } from '../harness/actor.ts'
import type { StoreCluster } from '../harness/cluster.ts'
import type { State } from '../oracles/true-state.ts'

const LOCK_KEY = /^coterie\.\w+\/\{writer\}$/

export class FenceWorkload {
  readonly #random: SeededRandom
  readonly #fail: Fail
  /** A value is `<term>/<serial>`, where the term is the value that its author was elected with. */
  readonly #outcomes = new Map<string, 'committed' | 'refused'>()
  #serial = 0
  fencedWrites = 0

  constructor(cluster: StoreCluster, fail: Fail) {
    this.#random = cluster.simulation.random.fork('fences')
    this.#fail = fail
  }

  start(actor: Actor): void {
    actor.repeat(1000, () => actor.attempt(() => this.#lead(actor)))
  }

  async #lead(actor: Actor): Promise<void> {
    const term = `${++this.#serial}`
    const lock = await actor.db.elect('writer', { value: term, ttlMs: this.#random.pick([400, 1500]), waitMs: 3000 })
    for (let left = 1 + this.#random.below(8); left > 0 && !actor.isQuiet; left--) {
      await this.#write(actor, lock, `${term}/${++this.#serial}`)
      await actor.sleep(0, 300)
    }
    await lock.release()
  }

  async #write(actor: Actor, lock: Lock, value: string): Promise<void> {
    const { db } = actor
    const [key, other] = [`fenced/${this.#random.below(4)}`, `fenced/${4 + this.#random.below(4)}`]
    const write = this.#random.pick<() => Promise<unknown>>([
      () => db.put(key, value, { lock }),
      () => db.batch().put(key, value).put(other, value).write({ lock }),
      () => db.transaction(tx => tx.get(other).then(() => tx.put(key, value)), { lock })
    ])
    const outcome = await actor.attempt(write)
    if (outcome !== 'unknown' && (outcome === 'ok') !== this.#outcomes.has(value))
      this.#fail(`F1: the fenced write ${value} is reported as ${outcome}, which is wrong`)
    if (outcome === 'failed') this.#outcomes.set(value, 'refused')
  }

  /** Checks one atomic change against the state before it. */
  committed(changes: readonly EntryChange[], before: State): void {
    const write = changes.find(({ key }) => Buffer.from(key).toString().startsWith('fenced/'))
    if (write?.kind !== 'put') return
    const value = Buffer.from(write.value).toString()
    const record = decodeLock([...before].find(([key]) => LOCK_KEY.test(key))?.[1])
    if (!isHeld(record) || record.value !== value.split('/')[0])
      this.#fail(`F1: the fenced write ${value} committed while the lock was ${JSON.stringify(record)}`)
    const earlier = this.#outcomes.get(value)
    if (earlier !== undefined) this.#fail(`F1: the fenced write ${value} committed after it was ${earlier}`)
    this.#outcomes.set(value, 'committed')
    this.fencedWrites++
  }
}
