/** The types of declared indexes. The build checks this file. */
import { expectTypeOf, test } from 'vitest'
import type { Index, IndexDeclaration } from '../../../../../store/index.ts'

interface Issue {
  readonly title: string
  readonly status: 'open' | 'closed'
  readonly size?: number
  readonly labels: readonly string[]
  readonly author: { readonly id: string } | null
}

/** Compiled, never called. The types refuse what the calls refuse. */
export async function calls(issues: Index<Issue>, untyped: Index, after: string | null): Promise<void> {
  const where = { status: 'open', 'size >=': 3, 'labels all': ['a'], 'author.id': null, '$key prefix': 'a' } as const
  const { entries, cursor } = await issues.find({ tag: 't', where, orderBy: ['-size', '$key'], limit: 1, after })
  expectTypeOf(entries[0]!.value).toEqualTypeOf<Issue>()
  expectTypeOf(cursor).toEqualTypeOf<string | undefined>()
  const [group] = await issues.aggregate({ allTags: true, groupBy: ['$tag', 'labels'], sum: 'size' })
  expectTypeOf(group!.group).toEqualTypeOf<{ $tag: string | null; labels: string | null }>()
  expectTypeOf(group!.sum).toEqualTypeOf<Record<'size', number>>()
  for await (const { value } of untyped.iterate({ where: { 'any.path in': [1] } })) expectTypeOf(value).toBeUnknown()

  // @ts-expect-error no limit
  await issues.find({ tag: 't' })
  // @ts-expect-error an undefined tag
  await issues.count({ tag: undefined })
  // @ts-expect-error an undefined condition
  await issues.count({ where: { size: undefined } })
  // @ts-expect-error a value that the field cannot have
  await issues.count({ where: { status: 'opened' } })
  // @ts-expect-error an operator inside a value
  await issues.count({ where: { size: { gt: 1 } } })
  // @ts-expect-error an unknown field
  await issues.find({ orderBy: '-sise', limit: 1 })
  // @ts-expect-error the order of an array
  await issues.find({ orderBy: 'labels', limit: 1 })
  // @ts-expect-error a range of an array
  await issues.count({ where: { 'labels >': ['a'] } })
  // @ts-expect-error a prefix of a number
  await issues.count({ where: { 'size prefix': '1' } })
  // @ts-expect-error all of a string
  await issues.count({ where: { 'title all': ['a'] } })
  // @ts-expect-error the sum of a string
  await issues.aggregate({ sum: 'title' })
  await untyped.aggregate({ groupBy: 'any', sum: 'other' })
}

test('a declaration names the fields of its type, with their types', () => {
  type Declared = IndexDeclaration<Issue>
  expectTypeOf<{
    prefix: string
    fields: { size: 'number'; labels: 'string[]'; 'author.id': 'string' }
    by: [['labels', '-size']]
    search: ['title']
  }>().toExtend<Declared>()
  expectTypeOf<{ prefix: string; fields: { size: 'string' } }>().not.toExtend<Declared>()
  expectTypeOf<{ prefix: string; by: [['author']] }>().not.toExtend<Declared>()
  expectTypeOf<{ prefix: string; fields: { any: 'boolean' } }>().toExtend<IndexDeclaration>()
})
