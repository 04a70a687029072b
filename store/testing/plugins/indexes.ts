/**
 * The conformance suite for indexes. It cannot know the right result of a query, so each rule brings two stores to the
 * same rows by different ways, and compares their results.
 *
 * Owns: a temporary directory, and the stores that it opens there.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { inspect, isDeepStrictEqual } from 'node:util'
import { optionChecks, refuseUnknownNames } from '../../base/validation.ts'
import { checkDefinition, type IndexChange, type IndexDefinition } from '../../indexes/definition.ts'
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

function expectSame(
  { inputs }: IndexSetting,
  actual: readonly unknown[],
  expected: readonly unknown[],
  when: string
): void {
  for (const [at, input] of inputs.entries())
    expect(actual[at], `the result of ${inspect(input, { breakLength: Infinity, maxArrayLength: 4 })} ${when}`).toEqual(
      expected[at]
    )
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

const CHECKS: readonly Check<IndexSetting>[] = [
  {
    name: 'A query finds the entries as soon as apply has returned',
    isPrerequisite: true,
    async run(setting, supervisor) {
      const trial = await storeWith(setting, supervisor, [])
      const before = await trial.results(PARTITIONS)
      const rejected = await trial.apply(setting.rows)
      if (rejected !== undefined) throw new Error(`the entry ${rejected.key} was rejected: ${rejected.reason}`)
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
      const swapped = rows.map(([partition, key], at): Row => [partition, key, rows[(at + 1) % rows.length]![2]])
      await trial.apply(swapped)
      return swapped
    }
  ),
  afterChange(
    'A change whose value is undefined deletes the rows of its key, if there are any',
    'after deletions',
    async (trial, rows) => {
      for (let times = 0; times < 2; times++) await trial.apply(deletions(rows.slice(0, 2)))
      await trial.apply(rows.slice(0, 1))
      return rows.toSpliced(1, 1)
    }
  ),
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
      const [partition, key, value] = setting.rows[0]!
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
    name: 'If a change fails, apply throws and does not store its position',
    async run(setting, supervisor) {
      const trial = await storeWith(setting, supervisor, setting.rows)
      const failing: IndexChange = {
        key: setting.rows[0]![1],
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
  if (Array.isArray(value) || value instanceof Set || value instanceof Map)
    return Array.from(value as Iterable<unknown>, withoutOrderAndFractions).sort(byText)
  if (Object.prototype.toString.call(value) !== '[object Object]') return value
  return Object.fromEntries(
    Object.entries(value as object).map(([name, field]) => [name, withoutOrderAndFractions(field)])
  )
}

/**
 * Tests an index for the mistakes that a node cannot detect, such as a query that ignores its partitions.
 * @param index the exports of its module, as from `import * as search`
 * @throws {ConformanceError} listing every violation
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export async function checkIndex(index: IndexDefinition, samples: IndexSamples): Promise<void> {
  const { callable, fail, list, record } = optionChecks
  if (index instanceof URL)
    fail('checkIndex takes the exports of the module: import it with import * as, and pass that')
  const definition = checkDefinition(index, 'the index')
  refuseUnknownNames(record(samples, 'the samples'), ['entries', 'inputs', 'comparable'])
  const { entries, inputs, comparable = withoutOrderAndFractions } = samples
  callable(comparable, 'comparable', 'takes a result')
  if (list(inputs, 'inputs', Infinity, input => input).length === 0)
    fail('inputs is empty: list at least one input of query')
  const rows = Object.entries(record(entries, 'entries')).map(([key, value], at): Row => {
    if (!key.startsWith(definition.prefix)) fail(`the key '${key}' of entries lacks the prefix '${definition.prefix}'`)
    const bytes =
      value instanceof Uint8Array
        ? value
        : Buffer.from(typeof value === 'string' ? value : JSON.stringify(value ?? null))
    return [PARTITIONS[at % PARTITIONS.length]!, key, bytes]
  })
  if (rows.length < PARTITIONS.length) fail(`entries must map at least ${PARTITIONS.length} keys to their values`)

  const supervisor = new Supervisor()
  const directory = mkdtempSync(join(tmpdir(), 'coterie-check-index-'))
  try {
    const setting = { definition, inputs, comparable, rows, directory, progressed: () => supervisor.progressed() }
    await runChecks('index', CHECKS, setting, supervisor)
  } finally {
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 })
  }
}
