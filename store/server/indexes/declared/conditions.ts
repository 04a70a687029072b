/**
 * What the conditions of a query mean.
 *
 * Pure.
 */
import type { Bytes, Cell } from '../../../protocol/indexes/order.ts'
import type { Condition } from '../../../protocol/indexes/query.ts'

/** Returns the test of a field that is not an array. */
export function cellTest({ operator, operands }: Condition): (cell: Cell) => boolean {
  const operand = operands[0]!
  switch (operator) {
    case 'in':
    case 'all': {
      const set = new Set(operands)
      return cell => set.has(cell)
    }
    case '!=':
      return cell => cell !== operand
    case '<':
      return cell => cell !== null && cell < operand
    case '<=':
      return cell => cell !== null && cell <= operand
    case '>':
      return cell => cell !== null && cell > operand
    case '>=':
      return cell => cell !== null && cell >= operand
    case 'prefix':
      return cell => cell !== null && (cell as Bytes).startsWith(operand as Bytes)
  }
}

/** Returns the test of an array's distinct elements. */
export function elementsTest(condition: Condition): (elements: readonly Cell[]) => boolean {
  const { operator, operands } = condition
  const test = cellTest(condition)
  if (operator === 'all') return elements => elements.filter(test).length === operands.length
  return operator === '!=' ? elements => elements.every(test) : elements => elements.some(test)
}
