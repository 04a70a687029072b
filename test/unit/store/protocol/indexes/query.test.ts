/** The messages for conditions that are written as in other tools. */
import { expect, test } from 'vitest'
import { checkDeclaration } from '../../../../../store/protocol/indexes/declaration.ts'
import { checkQuery } from '../../../../../store/protocol/indexes/query.ts'

const declaration = checkDeclaration({ prefix: 'issue/', fields: { size: 'number', status: 'string' } })

test.each([
  [{ 'size>=': 5 }, "needs a space before its operator: write 'size >='"],
  [{ size: { $gt: 5 } }, 'an operator belongs in the name'],
  [{ status: ['open', 'done'] }, "write 'status in'"],
  [{ 'size <': Infinity }, 'needs a finite number, not Infinity'],
  [{ 'size <': new Date(0) }, 'needs a number, not a Date']
])('%o is refused with: %s', (where, advice) => {
  expect(() => checkQuery(declaration, { kind: 'find', where, limit: 1 })).toThrow(advice)
})
