/**
 * Key templates such as `${country}/${name}`, which build a key from the fields of a record.
 *
 * Pure.
 */
import { StoreError } from '../base/errors.ts'
import { InputError, quoted, quotedList } from './input-error.ts'
import { memberText } from './json-rows.ts'
import { MAP_HINT, type Row } from './row.ts'

/** Expands to the 1-based record number, unless the record has a field with this name. */
const NUMBER = '#'

export class KeyTemplate {
  /** Literal text at even indexes and field names at odd indexes. */
  readonly #parts: readonly string[]

  /** @throws {StoreError} STORE_INVALID_OPTIONS */
  constructor(template: string) {
    this.#parts = template.split(/\$\{([^{}]+)\}/).map((part, index) => (index % 2 === 0 ? part : part.trim()))
    if (this.#parts.some((part, index) => index % 2 === 0 && part.includes('${'))) {
      throw new StoreError(
        'STORE_INVALID_OPTIONS',
        `the key template '${template}' has a \${ without a field name and a closing }`
      )
    }
    if (this.#parts.length === 1) {
      const [, field = 'id'] = /^[${]*(\w+)\}*$/.exec(template) ?? []
      throw new StoreError(
        'STORE_INVALID_OPTIONS',
        `the key template '${template}' names no field; write \${...} around a field, in single quotes so that the shell does not expand it: --key '\${${field}}'`
      )
    }
  }

  /** The fields that each record must have. */
  get names(): string[] {
    return this.#parts.filter((part, index) => index % 2 === 1 && part !== NUMBER)
  }

  /** Builds the key for a row, given its 1-based record number. @throws {InputError} */
  keyOf(row: Row, number: number): string {
    let key = ''
    let isBlank = true
    for (const [index, part] of this.#parts.entries()) {
      const isField = index % 2 === 1
      const text = !isField
        ? part
        : part === NUMBER && !Object.hasOwn(row.fields, part)
          ? String(number)
          : fieldText(row, part)
      if (isField && text.trim() !== '') isBlank = false
      key += text
    }
    if (isBlank) throw new InputError(row.line, `the record has no key: no value in ${quotedList(this.names)}`)
    return key
  }
}

/** Advice for a file such as `{"data":[...]}` or `{"ada":{...}}`, which is read as a single record. */
export function wrapperHint({ fields, mayBeMap }: Row): string {
  const name = Object.keys(fields).find(name => Array.isArray(fields[name]) && typeof fields[name][0] === 'object')
  const ifList =
    name === undefined
      ? ''
      : `. If the records are in ${quoted(name)}, extract them first, as in: jq -c '.[${quoted(name)}][]' FILE`
  return mayBeMap === true ? ifList + MAP_HINT : ifList
}

const isObject = (value: unknown): value is Row['fields'] =>
  typeof value === 'object' && value !== null && !Array.isArray(value)

/** Finds a member by exact name, falling back to a unique case-insensitive match. */
function memberNamed(object: Row['fields'], name: string): string | undefined {
  if (Object.hasOwn(object, name)) return name
  const similar = Object.keys(object).filter(other => other.toLowerCase() === name.toLowerCase())
  return similar.length === 1 ? similar[0] : undefined
}

/**
 * Returns a field as text, with numbers and booleans spelled as in the file. `a.b` refers to a nested field, unless a
 * field has that exact name.
 */
export function fieldText(row: Row, name: string): string {
  const { line, json, fields } = row
  const path: string[] = []
  let value: unknown = fields
  for (const step of memberNamed(fields, name) === undefined ? name.split('.') : [name]) {
    const member = isObject(value) ? memberNamed(value, step) : undefined
    if (member === undefined) {
      const [holder, object] =
        path.length > 0 && isObject(value) ? [quoted(path.join('.')), value] : ['the record', fields]
      throw new InputError(
        line,
        `the key needs the field ${quoted(name)}, but ${holder} has ${quotedList(Object.keys(object)) || 'no fields'}${wrapperHint(row)}`
      )
    }
    path.push(member)
    value = (value as Row['fields'])[member]
  }
  if (typeof value === 'string') return value
  if (typeof value !== 'object') return path.reduce((text, step) => memberText(text, step)!, json)
  const kind = value === null ? 'null' : Array.isArray(value) ? 'an array' : 'an object'
  const [inner] = isObject(value) ? Object.keys(value) : []
  const hint =
    inner === undefined ? '' : `; a template can name a nested field, such as ${quoted(`\${${name}.${inner}}`)}`
  throw new InputError(
    line,
    `the field ${quoted(name)} is ${kind}, but a key needs a string, a number or a boolean${hint}`
  )
}
