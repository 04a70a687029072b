/** A page that a `by` serves reads about as many rows as it returns, and a tenant's queries read no other's (rule I10). */
import { expect, test } from 'vitest'
import type { FindOptions, IndexDeclaration } from '../../../../../../store/index.ts'
import { checkDeclaration } from '../../../../../../store/protocol/indexes/declaration.ts'
import { encodeQuery, type QueryInput } from '../../../../../../store/protocol/indexes/query.ts'
import { describeQuery } from '../../../../../../store/server/indexes/declared/query-shape.ts'
import { type Change, finish, Stores } from './stores.ts'

const DECLARATION: IndexDeclaration = {
  prefix: 'r/{*}/',
  fields: { status: 'string', owner: 'string', updated: 'number', due: 'number', labels: 'string[]' },
  by: [['updated'], ['due'], ['status', 'updated'], ['labels', '-updated'], ['owner', 'status', '-due']],
  search: ['title']
}

const LIMIT = 10
const TAGS = 2

/** The values of `status` follow one another in time, which is the worst case for a list of them. */
function records(count: number, keyOf = (at: number) => `r/{t${at % TAGS}}/${at}`): Change[] {
  return Array.from({ length: count }, (_, at) => {
    const [status, owner] = [`s${Math.floor((4 * at) / count)}`, at % 500 === 0 ? 'rare' : `o${at % 3}`]
    const due = at % 3 === 0 ? at : null
    return [keyOf(at), JSON.stringify({ status, owner, updated: at, due, labels: [`l${at % 5}`], title: `all w${at}` })]
  })
}

/** Each with its number of ranges for one tag. */
const listings = (count: number): [Omit<FindOptions, 'limit'>, number][] => [
  [{}, 1],
  [{ orderBy: '-$key' }, 1],
  [{ orderBy: 'updated' }, 1],
  [{ orderBy: '-updated', where: { 'updated >': count / 4, 'updated <=': count / 2 } }, 1],
  [{ orderBy: 'due', where: { 'due <': count } }, 1],
  [{ orderBy: '-due', where: { 'due !=': null } }, 1],
  [{ orderBy: '-updated', where: { status: 's0' } }, 1],
  [{ orderBy: ['status', 'updated'], where: { 'status prefix': 's2' } }, 1],
  [{ orderBy: '-updated', where: { 'status in': ['s0', 's1', 's2'] } }, 3],
  [{ orderBy: ['-status', 'updated'], where: { 'status in': ['s0', 's1', 's2'] } }, 3],
  [{ orderBy: 'updated', where: { 'labels in': ['l0', 'l1'] } }, 2],
  [{ orderBy: 'due', where: { 'owner in': ['o0', 'o1'], 'status in': ['s1', 's3'] } }, 4]
]

/** Returns the most rows that a page reads, of those at the start, in the middle and at the end of a listing. */
async function mostExamined({ index }: Stores, listing: Omit<FindOptions, 'limit'>): Promise<number> {
  const { orderBy: _, ...filter } = listing
  const stride = Math.min(1000, Math.ceil((await index.count(filter)) / 3))
  let [after, most]: [string | undefined, number] = [undefined, 0]
  do {
    most = Math.max(most, (await index.find({ ...listing, limit: LIMIT, after })).examined)
    after = (await index.find({ ...listing, limit: stride, after })).cursor
  } while (after !== undefined)
  return most
}

test.each([300, 3000])('a page reads its entries and one row of each range, among %i records', async count => {
  const stores = new Stores(DECLARATION, 2, 16)
  stores.write(records(count))
  for (const [listing, ranges] of listings(count)) {
    const about = JSON.stringify(listing)
    expect(await mostExamined(stores, { ...listing, tag: 't1' }), about).toBeLessThanOrEqual(LIMIT + ranges)
    expect(await mostExamined(stores, { ...listing, allTags: true }), about).toBeLessThanOrEqual(
      2 * LIMIT + 2 + TAGS * ranges
    )
  }
})

test.each([300, 3000])(
  'without {*}, a node that is asked for one partition of 256 reads one page of %i records',
  async count => {
    const stores = new Stores({ ...DECLARATION, prefix: 'r/' }, 2, 256)
    stores.choose = partition => Number(partition === 7)
    stores.write(records(count, at => `r/${at}`))
    for (const [listing, ranges] of listings(count))
      expect(await mostExamined(stores, listing), JSON.stringify(listing)).toBeLessThanOrEqual(2 * (LIMIT + ranges))
  }
)

test('outdated rows of other partitions cost few requests', async () => {
  const stores = new Stores({ ...DECLARATION, prefix: 'r/' }, 2, 256)
  stores.choose = partition => Number(partition === 7)
  const all = records(2000, at => `r/${at}`)
  stores.write(all)
  const deletions = all.slice(0, -1).map(([key]): Change => [key, null])
  stores.write(deletions, (node, partition) => node === stores.choose(partition))
  const { entries, cursor } = await stores.index.find({ orderBy: 'updated', limit: 1 })
  expect([entries.map(({ key }) => key), cursor]).toEqual([['r/1999'], undefined])
  expect(stores.spent.requests).toBeLessThanOrEqual(12)
})

test('of several orders that help, the smallest is read', async () => {
  const stores = new Stores(DECLARATION)
  stores.write(records(3000))
  const page = await stores.index.find({
    tag: 't0',
    where: { owner: 'rare', 'updated >': 0 },
    orderBy: 'updated',
    limit: 20
  })
  expect([page.entries.length, page.examined]).toEqual([5, 6])
})

test("nothing in a tenant's answers depends on other tenants", () => {
  const inputs: QueryInput[] = [
    ...listings(200).map(([{ where, orderBy }]) => ({ kind: 'find' as const, where, orderBy, limit: LIMIT })),
    { kind: 'find', words: ['all'], limit: LIMIT },
    { kind: 'find', words: ['w1'], limit: LIMIT },
    { kind: 'find', where: { owner: 'o1', 'updated >': 0 }, limit: LIMIT },
    { kind: 'find', where: { $tag: 't1' }, orderBy: 'updated', limit: LIMIT },
    { kind: 'find', where: { '$key in': ['r/{t1}/1'] }, limit: LIMIT },
    { kind: 'find', where: { '$key prefix': 'r/{t1}/' }, limit: LIMIT },
    { kind: 'find', after: '\x03r/{s\0', limit: 1000 },
    { kind: 'aggregate', groupBy: '$tag' },
    { kind: 'aggregate', where: { 'status !=': 's1' }, groupBy: 'labels' }
  ]
  const stores = new Stores(DECLARATION)
  const answers = (): string[] => inputs.map(input => finish(stores.stores[0]!.query(JSON.stringify(input), [0], 't0')))
  stores.write(records(200).filter(([key]) => key.includes('{t0}')))
  const alone = answers()
  for (const tag of ['t', 't1', 't0\0', 'T0']) stores.write(records(200, at => `r/{${tag}}/${at}`))
  expect(answers()).toEqual(alone)
})

test.each<[Omit<QueryInput, 'kind'>, string[], string[] | undefined]>([
  [{ where: { owner: 'x', labels: 'y' }, orderBy: '-due' }, ['owner', 'labels', 'due'], ['owner', 'labels', '-due']],
  [{ where: { owner: 'x', 'updated >': 1 } }, ['owner', 'updated'], ['owner', 'updated']],
  [{ where: { status: 'x', owner: 'y' }, orderBy: 'due' }, ['status', 'owner', 'due'], undefined],
  [{ words: ['a'], where: { owner: 'x' } }, ['owner'], undefined],
  [{}, [], undefined],
  [{ where: { absent: 1 } }, [], undefined]
])('the log describes %j by its fields, and a by that is missing', (input, fields, by) => {
  const described = describeQuery(checkDeclaration(DECLARATION), encodeQuery({ kind: 'find', limit: 1, ...input }))
  expect(described).toEqual({ fields, by })
})
