/** Makes random writes to a cluster, and applies them to the model once they are acknowledged. */
import type { SeededRandom } from '../../../membership/environment/seeded-random.ts'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { type Change, indexesOf, logUniform, type Model, presentIn } from './model.ts'
import type { Db } from './reader.ts'

/** The most keys that are written at once. They are distinct, so the order of concurrent requests does not matter. */
const WAVE_KEYS_MAX = 2000
const REQUESTS_MAX = 4
const SHORT_TTL_MS_MAX = 300
/** The share of waves during which keys are read. */
const RACE_SHARE = 0.25
const RACING_KEYS = 200
const RACING_REQUESTS = 4

/** Like `Promise.all`, but leaves no task running when it rejects. */
export async function together(...tasks: unknown[]): Promise<void> {
  await Promise.allSettled(tasks)
  await Promise.all(tasks)
}

export class Writer {
  /** The size of the keys and values in acknowledged writes. */
  bytes = 0
  readonly #db: Db
  readonly #model: Model
  readonly #random: SeededRandom
  /** Where the sequential writes continue. */
  #cursor = 0

  constructor(db: Db, model: Model, random: SeededRandom) {
    this.#db = db
    this.#model = model
    this.#random = random
  }

  /** Puts every key once, in random order. */
  async fill(): Promise<void> {
    const indexes = this.#random.shuffle(indexesOf(this.#model.all))
    while (indexes.length > 0) await this.commit(this.changesTo(indexes.splice(0, WAVE_KEYS_MAX), 0))
  }

  /** Overwrites and deletes keys until it has written at least `bytes`. */
  async write(bytes: number): Promise<void> {
    for (const end = this.bytes + bytes; this.bytes < end;) {
      const changes = this.nextWave(end - this.bytes)
      await together(this.#random.chance(RACE_SHARE) && this.#getDuring(changes), this.commit(changes))
    }
  }

  /** Gets keys while `changes` are in flight. A key that they change may have its old or its new value. */
  async #getDuring(changes: readonly Change[]): Promise<void> {
    const random = this.#random
    const model = this.#model
    const newValues = new Map(changes.map(({ index, value }) => [index, value]))
    const indexes = Array.from({ length: RACING_KEYS }, () =>
      random.chance(0.5) ? random.pick(changes).index : random.below(model.keys.length)
    )
    const allowed = indexes.map(index => [
      model.contents[index],
      ...(newValues.has(index) ? [newValues.get(index)] : [])
    ])
    // Each request waits for the one before it, so they meet different stages of the writes.
    for (let from = 0; from < indexes.length; from += RACING_KEYS / RACING_REQUESTS) {
      const part = indexes.slice(from, from + RACING_KEYS / RACING_REQUESTS)
      const values = await this.#db.getMany(part.map(index => model.keys[index]!))
      for (const [at, index] of part.entries())
        model.require('a get during writes', index, values[at], ...allowed[from + at]!)
    }
  }

  /** Draws changes of about `bytesMax` at most. Their keys are uniform, skewed, neighbors or sequential. */
  nextWave(bytesMax: number): Change[] {
    const random = this.#random
    const { length } = this.#model.keys
    const start = random.below(length)
    const draw = random.pick([
      () => random.below(length),
      () => Math.floor(length * random.next() ** 4),
      () => (start + random.below(WAVE_KEYS_MAX)) % length,
      () => this.#cursor++ % length
    ])
    const deletedShare = random.pick([0, 0.1, 0.5])
    const wave = new Map<number, Change>()
    for (let left = logUniform(random, 20, WAVE_KEYS_MAX), bytes = 0; left > 0 && bytes < bytesMax; left--) {
      const change = this.changesTo([draw()], deletedShare)[0]!
      wave.set(change.index, change)
      bytes += this.#model.sizeOf(change)
    }
    return [...wave.values()]
  }

  changesTo(indexes: readonly number[], deletedShare: number): Change[] {
    const random = this.#random
    return indexes.map(index => ({
      index,
      value: random.chance(deletedShare) ? undefined : this.#model.newValue(random)
    }))
  }

  async commit(changes: readonly Change[]): Promise<void> {
    await together(...this.send(this.#db, changes))
    this.#model.apply(changes)
    for (const change of changes) this.bytes += this.#model.sizeOf(change)
  }

  /** Starts the changes as concurrent requests: single writes, and batches that are atomic or not. */
  send(db: Db, changes: readonly Change[], signal?: AbortSignal): Promise<void>[] {
    const random = this.#random
    const model = this.#model
    const operations = changes.map(({ index, value }) =>
      value === undefined
        ? { type: 'del' as const, key: model.keys[index]! }
        : { type: 'put' as const, key: model.keys[index]!, value: model.bytesOf(value), ttlMs: value.ttlMs }
    )
    const requests = operations
      .splice(0, random.below(20))
      .map(single =>
        single.type === 'del'
          ? db.del(single.key, { signal })
          : db.put(single.key, single.value, { signal, ttlMs: single.ttlMs })
      )
    const batchKeys = Math.ceil(operations.length / (1 + random.below(REQUESTS_MAX)))
    while (operations.length > 0)
      requests.push(db.batch(operations.splice(0, batchKeys), { signal, atomic: random.chance(0.2) }))
    return requests
  }

  async clear(): Promise<void> {
    const random = this.#random
    const model = this.#model
    const span = model.randomSpan(random, 0.5)
    const reverse = random.chance(0.5)
    const limit = random.chance(0.3) ? 1 + random.below(span.to - span.from) : Infinity
    await this.#db.clear({ ...model.boundsOf(random, span), reverse, limit })
    const present = presentIn(model.contents, span)
    model.apply(this.changesTo((reverse ? present.reverse() : present).slice(0, limit), 1))
  }

  /**
   * Gives keys short TTLs, and overwrites some of them, which must cancel their expiry. Then waits until the others
   * are gone, so that the model never depends on the time.
   */
  async expire(): Promise<void> {
    const random = this.#random
    const model = this.#model
    const indexes = this.nextWave(Infinity).map(({ index }) => index)
    await this.commit(
      indexes.map(index => ({ index, value: model.newValue(random, 1 + random.below(SHORT_TTL_MS_MAX)) }))
    )
    await this.commit(this.changesTo(indexes.splice(0, indexes.length >> 2), 0))
    const keys = indexes.map(index => model.keys[index]!)
    await eventually(WAIT_TIMEOUT_MS, async () => {
      const values = await this.#db.getMany(keys)
      for (const [at, index] of indexes.entries()) {
        model.require('a get of an expiring key', index, values[at], model.contents[index], undefined)
        if (values[at] === undefined) model.contents[index] = undefined
      }
      const left = indexes.find(index => model.contents[index] !== undefined)
      return left === undefined ? undefined : `${model.describe(left)} has not expired`
    })
  }
}
