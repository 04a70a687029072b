/**
 * The conformance suite for indexes. It cannot know the right result of a query, so each rule brings two stores to the
 * same rows by different ways, and compares their results.
 *
 * Owns: a temporary directory, and the stores that it opens there.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { inspect, isDeepStrictEqual, types } from 'node:util'
import { optionChecks, refuseUnknownNames } from '../../base/validation.ts'
import { IndexPrefix, tagOf } from '../../protocol/indexes/prefix.ts'
import { checkDefinition, type IndexChange, type IndexDefinition } from '../../server/indexes/definition.ts'
import { type Check, runChecks } from './check.ts'
import { expect } from './expect.ts'
import { IndexTrial, type Row, type TrialSetting } from './index-trial.ts'
import { Supervisor } from './supervisor.ts'

/** What `checkIndex` feeds the index and asks it. */
export interface IndexSamples {
  /**
   * At least three keys with different values. A value that is not a string or bytes is stored as JSON. Keep them fewer
   * than the limit of your query, so that ties cannot decide which of them it returns.
   */
  readonly entries: Readonly<Record<string, unknown>>
  /** Inputs of `query`. Together they should find each of the entries. */
  readonly inputs: readonly unknown[]
  /**
   * Reduces a result to what must not depend on the other rows of the store, or on the order of the changes.
   * @default the result without the order of its arrays, and without its fractions, such as scores
   */
  readonly comparable?: ((result: never) => unknown) | undefined
  /**
   * Pass false if the index ignores the `tag` of a query, and you never query it with one.
   * @default true
   */
  readonly tags?: boolean | undefined
}

interface IndexSetting extends TrialSetting {
  readonly rows: readonly Row[]
  readonly directory: string
}

/** Zero is falsy, and the text of 1 is part of the text of 10. */
const PARTITIONS: readonly number[] = Object.freeze([0, 1, 10])
const UNUSED = 255
/** More rows than a query would fetch before it filters them. */
const CROWD = 200
/** They tell keys apart only for a store that keeps all their characters, and compares them exactly. */
const SUFFIXES = Object.freeze([
  ['\0a', '\0b'],
  ['a', 'A'],
  ['', ' '],
  ['%', '_'],
  ["'", '"'],
  ['é', 'e\u0301'],
  ['😀', '😁']
] as const)

const LIMIT_HINT = "If the query's limit has cut off a tie or a close score, pass fewer entries than that limit"

const swapValues = (rows: readonly Row[]): Row[] =>
  rows.map(([partition, key], at) => [partition, key, rows[(at + 1) % rows.length]![2]])

const deletions = (rows: readonly Row[]): Row[] => rows.map(([partition, key]) => [partition, key, null])

/** Opens a new store and applies the rows. The store is closed after the rule. */
async function storeWith(setting: IndexSetting, supervisor: Supervisor, rows: readonly Row[]): Promise<IndexTrial> {
  const trial = new IndexTrial(setting, mkdtempSync(join(setting.directory, 'store-')))
  supervisor.defer(() => trial.close())
  await trial.open()
  for (const partition of PARTITIONS) await trial.drop(partition)
  await trial.apply(rows, PARTITIONS)
  return trial
}

/** Returns the results of a new store that has only these rows. */
async function resultsOf(
  setting: IndexSetting,
  supervisor: Supervisor,
  rows: readonly Row[],
  partitions = PARTITIONS
): Promise<unknown[]> {
  const trial = await storeWith(setting, supervisor, rows)
  const results = await trial.results(partitions)
  await trial.close()
  return results
}

const show = (value: unknown): string =>
  inspect(value, { breakLength: Infinity, compact: true, maxArrayLength: 4, maxStringLength: 80 })

const isObject = (value: unknown): value is Record<string, unknown> =>
  Object.prototype.toString.call(value) === '[object Object]'

/** Returns the items that remain after one equal item is removed for each of `others`. */
function without(items: readonly unknown[], others: readonly unknown[]): unknown[] {
  const left = [...items]
  for (const other of others) {
    const at = left.findIndex(item => isDeepStrictEqual(item, other))
    if (at >= 0) left.splice(at, 1)
  }
  return left
}

/** Describes only where two unequal results differ, because long results usually begin alike. */
function difference(actual: unknown, expected: unknown, path = ''): string {
  if (isObject(actual) && isObject(expected)) {
    const name = Object.keys({ ...expected, ...actual }).find(one => !isDeepStrictEqual(actual[one], expected[one]))
    if (name !== undefined) return difference(actual[name], expected[name], `${path}.${name}`)
  }
  const subject = path === '' ? 'it' : `its ${path.slice(1)}`
  if (!Array.isArray(actual) || !Array.isArray(expected)) return `${subject} is ${show(actual)}, not ${show(expected)}`
  const [missing, extra] = [without(expected, actual), without(actual, expected)]
  if (missing.length === 0) return `${subject} has ${extra.length === 0 ? 'another order' : `the extra ${show(extra)}`}`
  if (extra.length === 0) return `${subject} lacks ${show(missing)}`
  const hint = missing.length === extra.length ? `. ${LIMIT_HINT}` : ''
  return `${subject} has ${show(extra)} instead of ${show(missing)}${hint}`
}

function expectSame(
  { inputs }: IndexSetting,
  actual: readonly unknown[],
  expected: readonly unknown[],
  when: string
): void {
  for (const [at, input] of inputs.entries())
    if (!isDeepStrictEqual(actual[at], expected[at]))
      throw new Error(`the result of ${show(input)} ${when}: ${difference(actual[at], expected[at])}`)
}

/** Returns the first row that an input finds. A rule about any other row would hold for every store. */
async function foundRow(setting: IndexSetting, supervisor: Supervisor): Promise<Row> {
  const empty = await resultsOf(setting, supervisor, [])
  for (const row of setting.rows) if (!isDeepStrictEqual(await resultsOf(setting, supervisor, [row]), empty)) return row
  return setting.rows[0]!
}

/** Returns the key with a suffix on its tag. */
function retagged(key: string, suffix: string): string {
  const tag = tagOf(key)
  return tag === key ? key + suffix : key.replace(`{${tag}}`, () => `{${tag}${suffix}}`)
}

const TAG_CHECK: Check<IndexSetting> = {
  name: 'A query with a tag uses exactly the rows of that tag, unless checkIndex is given tags: false',
  async run(setting, supervisor) {
    const [partition] = PARTITIONS as [number]
    const prefix = new IndexPrefix(setting.definition.prefix)
    const rows = setting.rows.map(([, key, value]): Row => [partition, key, value])
    // Their tags begin with those of the rows, which catches a comparison of prefixes.
    const crowd = Array.from({ length: CROWD }, (_, at): Row => {
      const [, key, value] = rows[at % rows.length]!
      return [partition, retagged(key, String(at)), value]
    })
    const others = crowd.filter(([, key]) => prefix.covers(Buffer.from(key)))
    const all = [...others, ...rows]
    const trial = await storeWith(setting, supervisor, all)
    for (const tag of new Set(rows.map(([, key]) => tagOf(key)))) {
      const own = all.filter(([, key]) => tagOf(key) === tag)
      const expected = await resultsOf(setting, supervisor, own, [partition])
      const when = `for the tag ${JSON.stringify(tag)}, beside other tags in its partition`
      expectSame(setting, await trial.results([partition], tag), expected, when)
    }
  }
}

const SNAPSHOT_CHECK: Check<IndexSetting> = {
  name: 'If the store is concurrent, a query takes its snapshot before it first waits',
  async run(setting, supervisor) {
    const { rows, inputs } = setting
    const trial = await storeWith(setting, supervisor, rows)
    if (!trial.description.concurrent) return
    const before = await trial.results(PARTITIONS)
    // Each row has its turn, because the inputs may find only some of them.
    for (const row of rows) {
      const [partition] = row
      const changes = { apply: () => trial.apply(deletions([row])), drop: () => trial.drop(partition) }
      for (const [method, change] of Object.entries(changes)) {
        const queries = Promise.all(inputs.map(input => trial.result(input, PARTITIONS)))
        const [results] = await Promise.all([queries, change()])
        expectSame(setting, results, before, `when ${method} was called during the query`)
        await trial.apply(rows.filter(([other]) => other === partition))
      }
    }
  }
}

/** A rule that changes a store with all rows, after which it must answer like a new store with the returned rows. */
const afterChange = (
  name: string,
  when: string,
  change: (trial: IndexTrial, rows: readonly Row[]) => Promise<readonly Row[]>
): Check<IndexSetting> => ({
  name,
  async run(setting, supervisor) {
    const trial = await storeWith(setting, supervisor, setting.rows)
    const left = await change(trial, setting.rows)
    expectSame(setting, await trial.results(PARTITIONS), await resultsOf(setting, supervisor, left), when)
  }
})

const BASIC_CHECKS: readonly Check<IndexSetting>[] = [
  {
    name: 'A query finds the entries as soon as apply has returned',
    isPrerequisite: true,
    async run(setting, supervisor) {
      const trial = await storeWith(setting, supervisor, [])
      const before = await trial.results(PARTITIONS)
      const rejected = await trial.apply(setting.rows)
      if (rejected !== undefined)
        throw new Error(`pass only entries that parse accepts, but ${rejected.key} was rejected: ${rejected.reason}`)
      if (!isDeepStrictEqual(await trial.results(PARTITIONS), before)) return
      throw new Error(
        'the entries changed no result: await all work in apply, and pass inputs that find them, or the option comparable if they change only fractions'
      )
    }
  },
  {
    name: 'Each store keeps its rows to itself, in its directory or in the object that open returns',
    isPrerequisite: true,
    async run(setting, supervisor) {
      const first = await storeWith(setting, supervisor, [])
      const before = await first.results(PARTITIONS)
      const second = await storeWith(setting, supervisor, setting.rows)
      expectSame(setting, await first.results(PARTITIONS), before, 'after another store was given rows')
      const results = await second.results(PARTITIONS)
      expectSame(
        setting,
        await resultsOf(setting, supervisor, setting.rows),
        results,
        'in a second store with the same rows'
      )
    }
  },
  {
    name: 'query uses exactly the partitions that it is given, and applies its limit after that filter',
    async run(setting, supervisor) {
      const { rows } = setting
      const crowd = Array.from(
        { length: CROWD },
        (_, at): Row => [UNUSED, `${rows[at % rows.length]![1]}${at}`, rows[at % rows.length]![2]]
      )
      const trial = await storeWith(setting, supervisor, [...crowd, ...rows])
      for (const partitions of [[0], [1], [10], [0, 10], PARTITIONS]) {
        const own = rows.filter(([partition]) => partitions.includes(partition))
        const when = `for the partitions ${partitions.join(', ')}, beside rows of other partitions`
        expectSame(
          setting,
          await trial.results(partitions),
          await resultsOf(setting, supervisor, own, partitions),
          when
        )
      }
      expectSame(
        setting,
        await trial.results(PARTITIONS.toReversed()),
        await trial.results(PARTITIONS),
        'for the partitions in another order'
      )
    }
  },
  afterChange(
    'A change that is repeated has no further effect',
    'after the same changes twice',
    async (trial, rows) => {
      await trial.apply(rows)
      return rows
    }
  ),
  afterChange(
    'A change replaces the rows of its key',
    'after the keys have swapped their values',
    async (trial, rows) => {
      const swapped = swapValues(rows)
      await trial.apply(swapped)
      return swapped
    }
  ),
  {
    name: 'A change whose value is undefined deletes the rows of its key, if there are any',
    async run(setting, supervisor) {
      const trial = await storeWith(setting, supervisor, setting.rows)
      // Each row has its turn, because the inputs may find only some of them.
      for (const half of [0, 1]) {
        const deleted = setting.rows.filter((_, at) => at % 2 === half)
        const left = setting.rows.filter(row => !deleted.includes(row))
        for (let times = 0; times < 2; times++) await trial.apply(deletions(deleted))
        const expected = await resultsOf(setting, supervisor, left)
        expectSame(setting, await trial.results(PARTITIONS), expected, 'after deletions')
        await trial.apply(deleted)
      }
    }
  },
  afterChange('drop deletes the rows of its partition, and no others', 'after a drop', async (trial, rows) => {
    for (const partition of [0, 1, 1, UNUSED]) await trial.drop(partition)
    await trial.apply(
      rows.filter(([partition]) => partition === 0),
      [1]
    )
    return rows.filter(([partition]) => partition !== 1)
  }),
  {
    name: 'Keys are kept and compared exactly, unless parse rejects them',
    async run(setting, supervisor) {
      const [partition, key, value] = await foundRow(setting, supervisor)
      const alone = (suffix: string): Row[] => [[partition, key + suffix, value]]
      for (const [kept, deleted] of SUFFIXES) {
        const trial = await storeWith(setting, supervisor, [...alone(kept), ...alone(deleted)])
        await trial.apply(deletions(alone(deleted)))
        const when = `after ${JSON.stringify(key + deleted)} was deleted beside ${JSON.stringify(key + kept)}`
        expectSame(setting, await trial.results(PARTITIONS), await resultsOf(setting, supervisor, alone(kept)), when)
      }
      const [plain, longer, withNul] = [
        await resultsOf(setting, supervisor, alone('')),
        await resultsOf(setting, supervisor, alone('a')),
        await resultsOf(setting, supervisor, alone('\0a'))
      ]
      if (!isDeepStrictEqual(plain, longer) && isDeepStrictEqual(plain, withNul))
        throw new Error(`a result has the key ${JSON.stringify(`${key}\0a`)} only up to its NUL character`)
    }
  },
  {
    name: 'After a restart, positions returns the last position of each partition, and the store has its rows',
    async run(setting, supervisor) {
      const trial = await storeWith(setting, supervisor, setting.rows)
      if (trial.store.positions === undefined) return
      await trial.apply([], [0, UNUSED])
      await trial.drop(1)
      const before = await trial.results([0, 10])
      await trial.open()
      const numbers = (positions: Map<number, string>): object =>
        Object.fromEntries(
          [...positions].map(([partition, position]) => [
            partition,
            position === trial.written.get(partition) ? 'latest' : 'another'
          ])
        )
      expect(numbers(trial.reported), 'the positions after a drop and an update without changes').toEqual(
        numbers(trial.written)
      )
      expectSame(setting, await trial.results([0, 10]), before, 'after a restart')
    }
  },
  {
    name: 'After a crash, the store has all changes up to the positions that it returns',
    async run(setting, supervisor) {
      const trial = await storeWith(setting, supervisor, setting.rows)
      if (trial.store.positions === undefined) return
      await trial.open()
      const swapped = swapValues(setting.rows)
      await trial.apply(swapped)
      const latest = new Map(trial.written)
      await trial.drop(1)
      await trial.crash(mkdtempSync(join(setting.directory, 'crashed-')))
      // A node builds a partition without a position again, and repeats the changes after an earlier position.
      for (const partition of PARTITIONS) if (!trial.reported.has(partition)) await trial.drop(partition)
      const repeated = swapped.filter(([partition]) => trial.reported.get(partition) !== latest.get(partition))
      if (repeated.length > 0) await trial.apply(repeated)
      const when = 'after the store was reopened without close, and given the changes after its positions'
      expectSame(setting, await trial.results(PARTITIONS), await resultsOf(setting, supervisor, swapped), when)
    }
  },
  {
    name: 'If a change fails, apply throws and does not store its position',
    async run(setting, supervisor) {
      const trial = await storeWith(setting, supervisor, setting.rows)
      const failing: IndexChange = {
        key: setting.rows[0]![1],
        tag: tagOf(setting.rows[0]![1]),
        get value(): never {
          throw new Error('a failure that checkIndex has injected')
        }
      }
      const update = { partition: 0, changes: [failing], position: 'too early' }
      const [outcome] = await Promise.allSettled([(async () => await trial.store.apply([update]))()])
      expect(outcome.status, 'the call').toBe('rejected')
      await trial.open()
      expect(trial.reported.get(0), 'the position').notToEqual(update.position)
    }
  }
]

/** A total order, so that arrays with the same items become equal. */
const byText = (a: unknown, b: unknown): number => {
  const [first, second] = [a, b].map(value =>
    inspect(value, { depth: Infinity, maxArrayLength: Infinity, sorted: true })
  )
  return Number(first! > second!) - Number(first! < second!)
}

function withoutOrderAndFractions(value: unknown): unknown {
  if (typeof value === 'number') return Number.isInteger(value) ? value : 'a fraction'
  // Vector libraries return IDs and distances in typed arrays. Only bytes are one value, whose order matters.
  const isNumbers = types.isTypedArray(value) && !types.isUint8Array(value)
  if (Array.isArray(value) || isNumbers || value instanceof Set || value instanceof Map)
    return Array.from(value as Iterable<unknown>, withoutOrderAndFractions).sort(byText)
  if (!isObject(value)) return value
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, withoutOrderAndFractions(field)]))
}

/**
 * Tests an index for the mistakes that a node cannot detect, such as a query that ignores its partitions or its tag.
 * @param index the exports of its module, as from `import * as search`
 * @throws {ConformanceError} listing every violation
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export async function checkIndex(index: IndexDefinition, samples: IndexSamples): Promise<void> {
  const { boolean, callable, fail, list, record } = optionChecks
  if (index instanceof URL)
    fail('checkIndex takes the exports of the module: import it with import * as, and pass that')
  const definition = checkDefinition(index, 'the index')
  refuseUnknownNames(record(samples, 'the samples'), ['entries', 'inputs', 'comparable', 'tags'])
  const { entries, inputs, comparable = withoutOrderAndFractions, tags = true } = samples
  const checks = [...BASIC_CHECKS, SNAPSHOT_CHECK, ...(boolean(tags, 'tags') ? [TAG_CHECK] : [])]
  const prefix = new IndexPrefix(definition.prefix)
  callable(comparable, 'comparable', 'takes a result')
  if (list(inputs, 'inputs', Infinity, input => input).length === 0)
    fail('inputs is empty: list at least one input of query')
  const rows = Object.entries(record(entries, 'entries')).map(([key, value], at): Row => {
    if (!prefix.covers(Buffer.from(key))) fail(`the key '${key}' of entries lacks the prefix '${definition.prefix}'`)
    const bytes =
      value instanceof Uint8Array
        ? value
        : Buffer.from(typeof value === 'string' ? value : JSON.stringify(value ?? null))
    return [PARTITIONS[at % PARTITIONS.length]!, key, bytes]
  })
  if (rows.length < PARTITIONS.length)
    fail(`entries must be a plain object with at least ${PARTITIONS.length} keys and their values`)

  const supervisor = new Supervisor()
  const directory = mkdtempSync(join(tmpdir(), 'coterie-check-index-'))
  try {
    const setting = { definition, inputs, comparable, rows, directory, progressed: () => supervisor.progressed() }
    await runChecks('index', checks, setting, supervisor)
  } finally {
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 })
  }
}
