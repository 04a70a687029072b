/**
 * Compares the stores and the handle of a declared index with a plain model (rules I8 to I10). Three stores each answer
 * for some partitions, and keep outdated rows of others.
 */
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../../../ring/index.ts'
import type { IndexDeclaration } from '../../../../../../store/index.ts'
import { seedsToRun } from '../../../../../effort.ts'
import { IndexModel, isRanked, type ModelEntry, type ModelListing } from '../../../../../sim/indexes/declared/model.ts'
import * as samples from '../../../../../sim/indexes/declared/samples.ts'
import { type Change, finish, Stores } from './stores.ts'

const NODES = 3
const PARTITIONS = 8
const KEYS_PER_TAG = 25

class Trial {
  readonly random: SeededRandom
  readonly declaration: IndexDeclaration
  readonly model: IndexModel
  readonly stores: Stores
  /** By the key in hexadecimal. */
  readonly #values = new Map<string, readonly [Buffer, Buffer]>()
  /** For each partition, the store that misses its changes. */
  readonly #outdated: number[]

  constructor(seed: number) {
    const random = (this.random = new SeededRandom(seed))
    this.declaration = samples.randomDeclaration(random, seed % 3 === 0 ? 'r/' : 'r/{*}/')
    this.model = new IndexModel(this.declaration)
    this.stores = new Stores(this.declaration, NODES, PARTITIONS)
    this.#outdated = Array.from({ length: PARTITIONS }, () => random.below(NODES))
    this.stores.choose = partition => (this.#outdated[partition]! + 1 + random.below(NODES - 1)) % NODES
  }

  get stored(): (readonly [Buffer, Buffer])[] {
    return [...this.#values.values()]
  }

  /** Returns the keys that it has changed. */
  change(count: number): string[] {
    const { random } = this
    const changes = Array.from({ length: count }, (): Change => {
      const key = samples.randomKey(random, KEYS_PER_TAG)
      const value = random.chance(0.02) ? Buffer.from('{"s":"\xff"}', 'latin1') : samples.randomValue(random)
      return [
        random.chance(0.02) ? Buffer.concat([Buffer.from(key), Buffer.of(0xff)]) : key,
        random.chance(0.15) ? null : value
      ]
    })
    for (const [key, value] of changes) {
      const id = Buffer.from(key).toString('hex')
      if (value === null) this.#values.delete(id)
      else this.#values.set(id, [Buffer.from(key), Buffer.from(value)])
    }
    this.stores.write(changes, (node, partition) => node !== this.#outdated[partition])
    return changes.map(([key]) => key.toString())
  }

  /** Builds the outdated copy of a partition again, and lets another one fall behind. */
  move(): void {
    const partition = this.random.below(PARTITIONS)
    const node = this.#outdated[partition]!
    finish(this.stores.stores[node]!.drop(partition))
    const own = this.stored.filter(([key]) => partitionOf(key, PARTITIONS) === partition)
    this.stores.write(own, other => other === node)
    this.#outdated[partition] = this.random.below(NODES)
  }

  async pages(listing: ModelListing, betweenPages?: () => void): Promise<ModelEntry[]> {
    const all: ModelEntry[] = []
    let after: string | undefined
    do {
      const limit = this.random.pick([1, 2, 7, 30, 1000])
      const { entries, cursor } = await this.stores.index.find({ ...listing, limit, after })
      if (cursor !== undefined) expect(entries.length).toBe(limit)
      if (after !== undefined && betweenPages === undefined) expect(entries.length).toBeGreaterThan(0)
      all.push(...entries)
      after = cursor
      betweenPages?.()
    } while (after !== undefined)
    return all
  }

  async checkListing(): Promise<number> {
    const listing = samples.randomListing(this.random, this.declaration)
    const about = JSON.stringify({ listing, by: this.declaration.by })
    const found = await this.pages(listing)
    const keysOf = (entries: readonly ModelEntry[]): string[] => entries.map(({ key }) => key)
    const iterated: ModelEntry[] = []
    for await (const entry of this.stores.index.iterate(listing)) iterated.push(entry)
    expect(keysOf(iterated), about).toEqual(keysOf(found))
    if (isRanked(listing)) found.sort((a, b) => this.model.compare(a, b))
    const expected = this.model.list(this.stored, listing)
    expect(keysOf(found), about).toEqual(keysOf(expected))
    expect(found[0]).toEqual(expected[0])
    return found.length
  }

  async checkAggregation(): Promise<void> {
    const aggregation = samples.randomAggregation(this.random, this.declaration)
    const about = JSON.stringify({ aggregation, by: this.declaration.by })
    const groups = await this.stores.index.aggregate(aggregation)
    expect(JSON.stringify(groups), about).toBe(JSON.stringify(this.model.aggregate(this.stored, aggregation)))
  }

  /** A record that does not change appears exactly once, and in its place. */
  async checkPagingDuringChanges(): Promise<void> {
    const listing = samples.randomListing(this.random, this.declaration)
    const before = await this.pages(listing)
    const changed = new Set<string>()
    const found = await this.pages(listing, () => {
      for (const key of this.change(3)) changed.add(key)
      if (this.random.chance(0.2)) this.move()
    })
    const unchanged = (entries: ModelEntry[]): string[] => entries.flatMap(({ key }) => (changed.has(key) ? [] : [key]))
    expect(unchanged(found), JSON.stringify(listing)).toEqual(unchanged(before))
    expect(found.filter(entry => !this.model.matches(entry, listing))).toEqual([])
  }

  async checkStatus(): Promise<void> {
    const { keys, invalid, examples } = await this.stores.index.status()
    const expected = this.model.status(this.stored)
    expect({ keys, invalid }).toEqual({ keys: expected.keys, invalid: expected.invalid.length })
    expect(examples.map(({ key }) => key)).toEqual(expected.invalid.slice(0, 100))
  }
}

test.each(seedsToRun(6))('a declared index answers as the model does, with seed %i', async seed => {
  const trial = new Trial(seed)
  let entries = 0
  trial.change(300)
  for (let round = 0; round < 4; round++) {
    for (let move = 0; move < 3; move++) trial.move()
    trial.change(100)
    trial.stores.reopen(trial.random.below(NODES))
    for (let query = 0; query < 20; query++) entries += await trial.checkListing()
    for (let query = 0; query < 8; query++) await trial.checkAggregation()
    await trial.checkPagingDuringChanges()
    await trial.checkStatus()
  }
  expect(entries).toBeGreaterThan(100)
})
