/** `checkIndex` accepts correct indexes, and names the rule that each common mistake breaks. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import * as search from '../../../../../examples/search/search.ts'
import type { IndexDefinition, IndexStore } from '../../../../../store/index.ts'
import { checkIndex, type ConformanceError } from '../../../../../store/testing/index.ts'

const SAMPLES = {
  entries: {
    'docs/gcc': { text: 'C compiler' },
    'docs/ghc': { text: 'Haskell compiler' },
    'docs/vim': { text: 'editor' },
    'docs/ed': { text: 'line editor' }
  },
  inputs: ['compiler', 'editor']
}

interface Row {
  readonly partition: number
  readonly key: string
  readonly tag: string
  readonly value: string
}

const MISTAKES = {
  'does not await its work': 'A query finds',
  'shares its rows between stores': 'Each store keeps',
  'ignores the partitions': 'query uses exactly',
  'limits before it filters': 'query uses exactly',
  'looks for a partition in their text': 'query uses exactly',
  'ignores the tag': 'A query with a tag',
  'compares only the start of the tag': 'A query with a tag',
  'is concurrent, and waits before it reads': 'If the store is concurrent',
  'only inserts': 'A change that is repeated',
  'keeps the first value': 'A change replaces',
  'ignores deletions': 'A change whose value is undefined',
  'drops everything': 'drop deletes',
  'drops nothing': 'drop deletes',
  'compares keys without case': 'Keys are kept',
  'returns keys up to NUL': 'Keys are kept',
  'keeps its rows in memory, but its positions on disk': 'After a restart',
  'stores no position without changes': 'After a restart',
  'keeps the position of a dropped partition': 'After a restart',
  'saves its positions in apply, but its rows only in close': 'After a crash',
  'saves the rows after a drop, but not the positions': 'After a crash',
  'stores the position first': 'If a change fails',
  'swallows errors': 'If a change fails'
} as const

/** A list of rows in a JSON file, with at most one mistake. */
function listIndex(mistake?: keyof typeof MISTAKES): IndexDefinition<string> {
  const shared = { rows: [] as Row[], positions: {} as Record<number, string> }
  function open({ directory }: { directory: string }): IndexStore<string> {
    const file = `${directory}/rows.json`
    const load = (): typeof shared =>
      existsSync(file) ? (JSON.parse(readFileSync(file, 'utf8')) as typeof shared) : { rows: [], positions: {} }
    const save = (fields: Partial<typeof shared>): void => writeFileSync(file, JSON.stringify({ ...load(), ...fields }))
    const state = mistake === 'shares its rows between stores' ? shared : load()
    if (mistake === 'keeps its rows in memory, but its positions on disk') state.rows = []
    const fold = (key: string): string => (mistake === 'compares keys without case' ? key.toLowerCase() : key)
    const apply: IndexStore<string>['apply'] = updates => {
      for (const { partition, changes, position } of updates) {
        if (mistake === 'stores the position first') state.positions[partition] = position
        for (const { key, tag, value } of changes) {
          const others = state.rows.filter(row => fold(row.key) !== fold(key))
          if (value === undefined) state.rows = mistake === 'ignores deletions' ? state.rows : others
          else if (mistake !== 'keeps the first value' || others.length === state.rows.length)
            state.rows = [...(mistake === 'only inserts' ? state.rows : others), { partition, key, tag, value }]
        }
        if (changes.length > 0 || mistake !== 'stores no position without changes')
          state.positions[partition] = position
      }
      if (mistake === 'saves its positions in apply, but its rows only in close') save({ positions: state.positions })
      if (mistake === 'saves the rows after a drop, but not the positions') save(state)
    }
    return {
      positions: () => Object.entries(state.positions).map(([partition, position]) => [Number(partition), position]),
      apply(updates) {
        if (mistake === 'does not await its work') return void setTimeout(apply, 60_000, updates).unref()
        const applying = (async () => await apply(updates))()
        return mistake === 'swallows errors' ? Promise.allSettled([applying]) : applying
      },
      drop(partition) {
        if (mistake !== 'keeps the position of a dropped partition') Reflect.deleteProperty(state.positions, partition)
        if (mistake !== 'drops nothing')
          state.rows = state.rows.filter(row => row.partition !== partition && mistake !== 'drops everything')
        if (mistake === 'saves the rows after a drop, but not the positions') save({ rows: state.rows })
      },
      async query(word: string, partitions, { tag }) {
        if (mistake === 'is concurrent, and waits before it reads') await Promise.resolve()
        const hasTag = (row: Row): boolean =>
          mistake === 'compares only the start of the tag'
            ? row.tag.startsWith(tag ?? '')
            : mistake === 'ignores the tag' || row.tag === (tag ?? row.tag)
        const isOwn = ({ partition }: Row): boolean =>
          mistake === 'looks for a partition in their text'
            ? partitions.join().includes(String(partition))
            : mistake === 'ignores the partitions' || partitions.includes(partition)
        return state.rows
          .filter(({ value }) => value.includes(word))
          .slice(0, mistake === 'limits before it filters' ? 30 : Infinity)
          .filter(row => isOwn(row) && hasTag(row))
          .map(({ key }) => ({
            key: mistake === 'returns keys up to NUL' ? key.split('\0')[0] : key,
            score: 1 / (state.rows.length + 1)
          }))
      },
      close: () => save(state)
    }
  }
  return { prefix: 'docs/', concurrent: mistake === undefined || mistake.startsWith('is concurrent'), open }
}

type Matches = { key: string; score: number }[]

/** Changes the form of the results of an index. */
const reshaped = (index: IndexDefinition<string>, reshape: (matches: Matches) => unknown): IndexDefinition<string> => ({
  ...index,
  async open(context) {
    const store = await index.open(context)
    return { ...store, query: async (...call) => reshape((await store.query(...call)) as Matches) }
  }
})

test('accepts the example with SQLite, and a list whose scores depend on its other rows', async () => {
  await expect(checkIndex(search, SAMPLES)).resolves.toBeUndefined()
  await expect(checkIndex(listIndex(), SAMPLES)).resolves.toBeUndefined()
})

test.each(Object.entries(MISTAKES))('catches an index that %s', async (mistake, rule) => {
  const error = (await checkIndex(listIndex(mistake as keyof typeof MISTAKES), SAMPLES).catch(
    (thrown: unknown) => thrown
  )) as ConformanceError
  expect(error.problems.map(problem => problem.rule)).toContainEqual(expect.stringContaining(rule))
})

test('accepts an index that ignores the tag only with tags: false', async () => {
  await expect(checkIndex(listIndex('ignores the tag'), { ...SAMPLES, tags: false })).resolves.toBeUndefined()
  await expect(checkIndex(listIndex(), { ...SAMPLES, tags: 'no' as never })).rejects.toThrow('tags')
})

test('with {*} in the prefix, tries other tags even if all entries have the same', async () => {
  const perTag = (index: IndexDefinition<string>): IndexDefinition<string> => ({ ...index, prefix: 'docs/{*}/' })
  const entries = { 'docs/{acme}/1': 'C compiler', 'docs/{acme}/2': 'editor', 'docs/{acme}/3': 'line editor' }
  const samples = { ...SAMPLES, entries }
  await expect(checkIndex(perTag(listIndex()), samples)).resolves.toBeUndefined()
  await expect(checkIndex(perTag(listIndex('ignores the tag')), samples)).rejects.toThrow('for the tag "acme"')
  await expect(checkIndex(perTag(listIndex()), SAMPLES)).rejects.toThrow("lacks the prefix 'docs/{*}/'")
})

test('gives apply at most batchSize changes', async () => {
  const sizes = new Set<number>()
  const index: IndexDefinition<string> = {
    prefix: 'docs/',
    batchSize: 2,
    async open(context) {
      const store = await listIndex().open(context)
      const apply: typeof store.apply = updates => {
        sizes.add(updates.flatMap(({ changes }) => changes).length)
        return store.apply(updates)
      }
      return { ...store, apply }
    }
  }
  await checkIndex(index, SAMPLES)
  expect(Math.max(...sizes)).toBe(2)
})

test('ignores the order and the fractions of typed arrays', async () => {
  const index = reshaped(listIndex(), matches => ({
    ids: BigUint64Array.from(matches, ({ key }) => BigInt(key.length)),
    scores: Float32Array.from(matches, ({ score }) => score)
  }))
  await expect(checkIndex(index, SAMPLES)).resolves.toBeUndefined()
})

test.each(['C compiler', 'Haskell', 'line'])('catches mistakes if the input %j finds only one entry', async input => {
  const samples = { ...SAMPLES, inputs: [input] }
  await expect(checkIndex(listIndex('ignores deletions'), samples)).rejects.toThrow('A change whose value is undefined')
  await expect(checkIndex(listIndex('compares keys without case'), samples)).rejects.toThrow('Keys are kept')
})

test('shows where long results differ', async () => {
  const long = (mistake: keyof typeof MISTAKES): IndexDefinition<string> =>
    reshaped(listIndex(mistake), matches => ({
      found: { keys: [...Array.from({ length: 50 }, (_, at) => `a${at}`), ...matches.map(({ key }) => key)] }
    }))
  await expect(checkIndex(long('ignores deletions'), SAMPLES)).rejects.toThrow(
    "the result of 'compiler' after deletions: its found.keys has the extra [ 'docs/gcc' ]"
  )
  await expect(checkIndex(long('drops everything'), SAMPLES)).rejects.toThrow("its found.keys lacks [ 'docs/vim' ]")
  const counting = reshaped(listIndex('only inserts'), matches => matches.length)
  await expect(checkIndex(counting, SAMPLES)).rejects.toThrow('after the same changes twice: it is 4, not 2')
})

test('says that a limit may have cut off a tie', async () => {
  const first = reshaped(listIndex(), matches => matches.slice(0, 1).map(({ key }) => key))
  await expect(checkIndex(first, SAMPLES)).rejects.toThrow(/instead of .*pass fewer entries than that limit/)
})

test('refuses samples that could show nothing', async () => {
  const { entries, inputs } = SAMPLES
  for (const samples of [
    undefined,
    { entries },
    { entries, inputs: [] },
    { entries: { 'docs/a': 1 }, inputs },
    { entries: { ...entries, other: 1 }, inputs }
  ])
    await expect(checkIndex(search, samples as never)).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
  await expect(checkIndex(search, { entries, inputs: ['absent'] })).rejects.toThrow('the entries changed no result')
  await expect(checkIndex(search, { entries: { ...entries, 'docs/bad': '{' }, inputs })).rejects.toThrow(
    '"docs/bad" was rejected'
  )
})
