/**
 * Turns the `--where` options of `coterie find` into the `where` of a query. The declaration gives each value its type,
 * so `zip=01234` is text for a string field, and `size=big` is an error for a number.
 *
 * Pure.
 */
import { type Declaration, type FieldType, typeOf } from '../../protocol/indexes/declaration.ts'
import { UsageError } from '../base/command.ts'
import { parseJson } from '../base/json-values.ts'

type Scalar = string | number | boolean
type Operand = Scalar | null | readonly (Scalar | null)[]

const FORMS =
  "write a field, an operator and a value, such as 'size>=5', 'status=open', 'status in open,closed', " +
  "'labels all bug,ui', 'title prefix Fix', 'owner is null' or 'owner is not null'"

/** What follows the field. Longer symbols come first, so that `<=` is not read as `<`. */
const OPERATION = /^(?:\s*(==|!=|<>|<=|>=|=|<|>)|\s+(in|all|prefix|is)(?=\s))(.*)$/is
/** The operators that the client spells differently. Equality has none. */
const SPELLINGS: Readonly<Record<string, string>> = Object.freeze({ '=': '', '==': '', '<>': '!=' })
/** `Number` would also accept an empty text, hexadecimal and Infinity. */
const DECIMAL = /^[+-]?(?:\d+\.?\d*|\.\d+)(?:e[+-]?\d+)?$/i
const INTEGER = /^[+-]?\d+$/
/** Such a value is more likely a quotation or an operator of another language than text. */
const DOUBTFUL_START = /^['=<>~]/

/** @throws {UsageError}; {StoreError} STORE_INVALID_OPTIONS for a field that is not declared */
export function parseWhere(conditions: readonly string[], declaration: Declaration): Record<string, Operand> {
  const where = new Map<string, Operand>()
  for (const condition of conditions) {
    const [name, operand] = parseCondition(condition.trim(), declaration)
    if (where.has(name))
      throw new UsageError(
        `--where has '${name}' twice with the same operator`,
        "for several values, write 'field in a,b', or for an array 'field all a,b'"
      )
    where.set(name, operand)
  }
  return Object.fromEntries(where)
}

function parseCondition(condition: string, declaration: Declaration): [name: string, operand: Operand] {
  const field = fieldOf(condition, declaration)
  const [, symbol, word, rest] = OPERATION.exec(condition.slice(field.length)) ?? []
  if (rest === undefined || field === '') throw new UsageError(`--where '${condition}' is not a condition`, FORMS)
  const type = typeOf(declaration, field)
  const [operator, text] = [symbol ?? word!.toLowerCase(), rest.trim()]
  if (operator === 'is') {
    if (/^null$/i.test(text)) return [field, null]
    if (/^not\s+null$/i.test(text)) return [`${field} !=`, null]
    throw new UsageError(`--where '${condition}' is not a condition`, FORMS)
  }
  const name = `${field} ${SPELLINGS[operator] ?? operator}`.trimEnd()
  const isList = operator === 'in' || operator === 'all'
  return [name, isList ? parseList(text, field, type) : parseScalar(text, field, type)]
}

/** The name of a declared field may contain an operator, so the longest one that fits is preferred. */
function fieldOf(condition: string, { fields }: Declaration): string {
  const fitting = Object.keys(fields).filter(
    field => condition.startsWith(field) && OPERATION.test(condition.slice(field.length))
  )
  return fitting.sort((a, b) => b.length - a.length)[0] ?? /^[^\s=!<>]*/.exec(condition)![0]
}

/** The client checks the types of the elements of a list in JSON. */
function parseList(text: string, field: string, type: FieldType): Operand {
  const example = `--where '${field} in ["a, b", null]'`
  if (text.startsWith('[')) return parseJson(text, `the list for '${field}'`, example) as Operand
  if (text.startsWith('('))
    throw new UsageError(`the list for '${field}' has parentheses`, `write '${field} in a,b', or JSON: ${example}`)
  return text.split(',').map(element => parseScalar(element.trim(), field, type))
}

function parseScalar(text: string, field: string, type: FieldType): Scalar {
  if (type === 'string' || type === 'string[]') return parseText(text, field)
  const refusal = (expected: string): UsageError =>
    new UsageError(
      `the field '${field}' is declared as ${type}, but '${text}' is not ${expected}`,
      `pass one value in each --where; for a missing field, write '${field} is null'`
    )
  if (type === 'boolean') {
    if (text !== 'true' && text !== 'false') throw refusal('true or false')
    return text === 'true'
  }
  const value = Number(text)
  if (!DECIMAL.test(text) || !Number.isFinite(value)) throw refusal('a decimal number')
  if (INTEGER.test(text) && !Number.isSafeInteger(value))
    throw new UsageError(`the integer ${text} would be rounded`, 'store such numbers as strings')
  return value
}

/** Text in double quotes is JSON, which can express every string. */
function parseText(text: string, field: string): string {
  if (text.startsWith('"')) return parseJson(text, `the value of '${field}'`, `--where '${field}="a b"'`) as string
  if (text !== '' && !DOUBTFUL_START.test(text)) return text
  throw new UsageError(
    `the value of '${field}' ${text === '' ? 'is empty' : `begins with ${text[0]!}`}`,
    `if that is meant, put it in double quotes: ${field}=${JSON.stringify(text)}; otherwise ${FORMS}`
  )
}
