/**
 * Writes awkward values, pages through them, and declares new versions of their index, while the caller disturbs the
 * cluster. Every result is judged against the plain model (history.ts). It runs in the simulator and on real processes.
 *
 * Each page is requested from a random version, so a cursor passes from one declaration to the next.
 */
import { type Clock, delay, type SeededRandom } from '../../../../membership/environment/index.ts'
import { hasTrait } from '../../../../store/base/error-traits.ts'
import { isTransient } from '../../../../store/client/base/outages.ts'
import { listIndexVersions } from '../../../../store/client/index-versions.ts'
import { type Client, type Index, type IndexDeclaration, StoreError } from '../../../../store/index.ts'
import { History, Judge } from './history.ts'
import { IndexModel, type ModelEntry } from './model.ts'
import { randomAggregation, randomDeclaration, randomListing, randomValue, TAGS } from './samples.ts'

export interface WorkloadComponents {
  readonly clock: Clock
  readonly random: SeededRandom
  /** The typical pause between two steps of one writer or reader. */
  readonly pauseMs: number
}

interface Version {
  readonly declaration: IndexDeclaration
  index: Index
}

const NAME = 'records'
/** Queries also name the other tags, which have no keys. */
const WRITTEN_TAGS = TAGS.slice(2)
const KEY_NAMES = [...Array(12).keys(), '', '\0', '\uffff', '😀', '}/', '{b}/']
/** An index without `{*}`, of keys that expire. */
const LEASES: IndexDeclaration = { prefix: 'lease/' }
const LEASE_KEYS = 8
const READERS = 2

export class DeclaredWorkload {
  readonly counts = { batches: 0, pages: 0, listings: 0, aggregates: 0, versions: 0, expiries: 0, outages: 0 }
  /** Rejects with the first wrong result, or the first error that no outage explains (rule I9). */
  readonly ended: Promise<void>
  readonly #clock: Clock
  readonly #random: SeededRandom
  readonly #pauseMs: number
  readonly #history = new History(WRITTEN_TAGS)
  readonly #judge: Judge
  readonly #ending = Promise.withResolvers<void>()
  /** The versions that may be queried, oldest first. */
  readonly #versions: Version[] = []
  readonly #steps = new Set<Promise<unknown>>()
  #leases!: Index
  #db: Client
  #state: 'running' | 'held' | 'stopping' = 'running'

  constructor({ clock, random, pauseMs }: WorkloadComponents, db: Client) {
    this.#clock = clock
    this.#random = random
    this.#pauseMs = pauseMs
    this.#db = db
    this.#judge = new Judge(new IndexModel(randomDeclaration(random)))
    this.ended = this.#ending.promise
  }

  /** The versions that the cluster must have once the workload has ended. */
  get indexes(): Index[] {
    return [this.#leases, ...this.#versions.map(({ index }) => index)]
  }

  /** Resolves once the first keys and indexes exist. */
  async start(): Promise<void> {
    await Promise.all(WRITTEN_TAGS.map(tag => this.#write(tag, 30)))
    this.#leases = await this.#db.createIndex('leases', LEASES)
    await this.#declare()
    const actors = [
      ...WRITTEN_TAGS.map(tag => this.#repeat(5, () => this.#step(() => this.#write(tag, 1 + this.#random.below(5))))),
      ...Array.from({ length: READERS }, () => this.#repeat(1, () => this.#list())),
      this.#repeat(3, () => this.#step(() => this.#aggregate())),
      this.#repeat(3, () => this.#step(() => this.#expire())),
      this.#repeat(30, () => this.#step(() => this.#declare()))
    ]
    this.#ending.resolve(Promise.all(actors).then(() => this.#listAtRest()))
  }

  /** Lets the listings that have begun read their last pages. */
  stop(): Promise<void> {
    this.#state = 'stopping'
    return this.ended
  }

  /**
   * Holds all listings between two pages, and all writers, while `move` backs the data up and restores it.
   * @param move returns a client of the cluster that has the data then
   */
  async holdDuring(move: () => Promise<Client>): Promise<void> {
    this.#state = 'held'
    await Promise.allSettled(this.#steps)
    const db = (this.#db = await move())
    const listed = await this.#throughOutages(() => listIndexVersions(db))
    const [found, wanted] = [listed, this.indexes].map(all =>
      all
        .map(({ fingerprint }) => fingerprint)
        .sort()
        .join()
    )
    if (found !== wanted) throw new Error(`the restore has brought back the versions ${found}, not ${wanted}`)
    this.#leases = await this.#throughOutages(() => db.openIndex('leases'))
    for (const version of this.#versions) version.index = await db.createIndex(NAME, version.declaration)
    this.#state = 'running'
  }

  async #repeat(pauses: number, act: () => Promise<unknown>): Promise<void> {
    while (this.#state !== 'stopping') {
      await this.#pause(pauses)
      await act()
    }
  }

  #pause(pauses: number): Promise<void> {
    return delay(this.#clock, this.#random.between(0, 2 * pauses * this.#pauseMs))
  }

  /** A restore waits for the steps that have begun, and holds back the others. */
  async #step<Result>(work: () => Promise<Result>): Promise<Result> {
    while (this.#state === 'held') await this.#pause(1)
    const working = work()
    this.#steps.add(working)
    return await working.finally(() => this.#steps.delete(working))
  }

  async #throughOutages<Result>(call: () => Promise<Result>): Promise<Result> {
    for (;;) {
      try {
        return await call()
      } catch (error) {
        if (!isTransient(error) && !hasTrait(error, 'oneNode')) throw error
        this.counts.outages++
        await this.#pause(1)
      }
    }
  }

  /** Queries a random version, and another if that one has been dropped meanwhile. */
  async #query<Result>(call: (index: Index) => Promise<Result>): Promise<Result> {
    for (;;) {
      const version = this.#random.pick(this.#versions)
      try {
        return await this.#throughOutages(() => call(version.index))
      } catch (error) {
        if (!hasCode(error, 'INDEX_UNKNOWN') || this.#versions.includes(version)) throw error
      }
    }
  }

  /** A counter in the batch's tag makes it take effect once, however often it is sent. */
  async #write(tag: string, size: number): Promise<void> {
    const random = this.#random
    const changes = new Map<string, string | null>()
    for (let change = 0; change < size; change++)
      changes.set(`r/{${tag}}/${random.pick(KEY_NAMES)}`, random.chance(0.15) ? null : randomValue(random))
    const operations = Array.from(changes, ([key, value]) =>
      value === null ? { type: 'del' as const, key } : { type: 'put' as const, key, value }
    )
    const [counter, batch] = [`batches/{${tag}}`, this.#history.send(tag, changes)]
    await this.#throughOutages(async () => {
      const { value, version } = (await this.#db.getEntry(counter)) ?? {}
      if (value === String(batch)) return
      const condition = version === undefined ? { ifAbsent: true } : { ifVersion: version }
      const count = { type: 'put', key: counter, value: String(batch), ...condition } as const
      await this.#db.batch([...operations, count]).catch((error: unknown) => {
        // An earlier attempt has arrived after all.
        if (!hasCode(error, 'CONDITION_FAILED')) throw error
      })
    })
    this.#history.acknowledge(tag, batch)
    this.counts.batches++
  }

  async #list(): Promise<void> {
    const random = this.#random
    const { declaration } = random.pick(this.#versions)
    const { where, search, ...unfiltered } = randomListing(random, declaration)
    // Most random filters match few records.
    const listing = random.chance(0.5)
      ? unfiltered
      : { ...unfiltered, where: where!, ...(search !== undefined && { search }) }
    const wholeWindow = this.#history.open()
    const entries: ModelEntry[] = []
    let after: string | undefined
    do {
      const limit = random.pick(listing.tag === undefined ? [7, 20, 1000] : [1, 3, 7, 1000])
      after = await this.#step(async () => {
        const window = this.#history.open()
        const page = await this.#query(index => index.find({ ...listing, limit, after }))
        report(this.#judge.page(window(), listing, entries.at(-1), limit, page), listing)
        entries.push(...page.entries)
        return page.cursor
      })
      this.counts.pages++
      await this.#pause(1)
    } while (after !== undefined)
    report(this.#judge.listing(wholeWindow(), listing, entries), listing)
    this.counts.listings++
  }

  async #aggregate(): Promise<void> {
    const drawn = randomAggregation(this.#random, this.#random.pick(this.#versions).declaration)
    const query = drawn.tag === undefined ? { ...drawn, groupBy: [...new Set(['$tag', ...drawn.groupBy!])] } : drawn
    const window = this.#history.open()
    const groups = await this.#query(index => index.aggregate(query))
    report(this.#judge.aggregate(window(), query, groups), query)
    this.counts.aggregates++
  }

  /**
   * Keys are in the index for as long as a read finds them, and no longer. They expire together, and only the first is
   * read, because a read makes the leader remove an expired key.
   */
  async #expire(): Promise<void> {
    const prefix = `lease/{${this.counts.expiries++}}/`
    const indexed = (): Promise<number> =>
      this.#throughOutages(() => this.#leases.count({ where: { '$key prefix': prefix } }))
    const exists = (): Promise<boolean> => this.#throughOutages(() => this.#db.has(`${prefix}0`))
    const puts = Array.from({ length: LEASE_KEYS }, (_, id) => ({
      type: 'put' as const,
      key: prefix + id,
      value: '{}'
    }))
    try {
      await this.#db.batch(puts, { ttlMs: 1 + this.#random.below(5 * this.#pauseMs) })
    } catch (error) {
      // The write may still arrive, so nothing is known about these keys.
      if (isTransient(error) || hasTrait(error, 'oneNode')) return
      throw error
    }
    if ((await indexed()) < LEASE_KEYS && (await exists())) report('I3: a key with a TTL is missing', prefix)
    while (await exists()) await this.#pause(1)
    if ((await indexed()) > 0) report('I3: a key is shown after it has expired', prefix)
  }

  /** Declares the same fields with other `by`, and keeps at most three versions. */
  async #declare(): Promise<void> {
    const declaration = randomDeclaration(this.#random)
    const index = await this.#db.createIndex(NAME, declaration).catch((error: unknown) => {
      // The random values are rarely invalid for more than half of the keys.
      if (!hasCode(error, 'INDEX_FAILED') || !/are invalid/.test(String(error)) || this.#versions.length === 0)
        throw error
    })
    if (index === undefined || this.indexes.some(({ fingerprint }) => fingerprint === index.fingerprint)) return
    this.counts.versions++
    if (this.#versions.push({ declaration, index }) <= 3) return
    const { fingerprint } = this.#versions.shift()!.index
    // A drop that timed out could still arrive after the same version has been declared again.
    await this.#db.dropIndex(NAME, { fingerprint, deadlineMs: 600_000 })
  }

  /** Compares every version with the last state of all keys, including the invalid ones. */
  async #listAtRest(): Promise<void> {
    const stored = [...this.#history.open()().values()].flatMap(([state]) => [...state!])
    for (const { index, declaration } of this.#versions) {
      const model = new IndexModel(declaration)
      const entries = await this.#throughOutages(() => allEntriesOf(index))
      const { keys, examples } = await this.#throughOutages(() => index.status())
      const found = { entries, status: { keys, invalid: examples.map(({ key }) => key) } }
      const wanted = { entries: model.list(stored, {}), status: model.status(stored) }
      if (JSON.stringify(found) !== JSON.stringify(wanted))
        report('I8: an index differs from its keys', { found, wanted })
    }
  }
}

async function allEntriesOf(index: Index): Promise<ModelEntry[]> {
  const entries: ModelEntry[] = []
  for await (const entry of index.iterate({ allTags: true })) entries.push(entry)
  return entries
}

const hasCode = (error: unknown, code: StoreError['code']): boolean =>
  error instanceof StoreError && error.code === code

function report(problem: string | undefined, subject: unknown): void {
  if (problem !== undefined) throw new Error(`${problem}: ${JSON.stringify(subject)}`)
}
