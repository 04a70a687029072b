/**
 * Key templates such as `${country}/${name}`, which make a key from the fields of a record.
 *
 * Pure.
 */
import { StoreError } from '../errors.ts'
import { InputError, quoted, quotedList } from './input-error.ts'
import { memberText } from './json-rows.ts'
import type { Row } from './row.ts'

/** Stands for the number of the record, counted from 1, unless the record has a field with this name. */
const NUMBER = '#'

export class KeyTemplate {
  /** Literal text at even indexes, and names of fields at odd ones. */
  readonly #parts: readonly string[]

  /** @throws {StoreError} STORE_INVALID_OPTIONS */
  constructor (template: string) {
    this.#parts = template.split(/\$\{([^{}]+)\}/).map((part, index) => index % 2 === 0 ? part : part.trim())
    if (this.#parts.some((part, index) => index % 2 === 0 && part.includes('${'))) {
      throw new StoreError('STORE_INVALID_OPTIONS', `the key template '${template}' has a \${ without a field name and a closing }`)
    }
    if (this.#parts.length === 1) {
      throw new StoreError('STORE_INVALID_OPTIONS',
        `the key template '${template}' names no field; write it in single quotes, so that the shell does not expand it: --key '\${id}'`)
    }
  }

  /** The fields that each record must have. */
  get names (): string[] {
    return this.#parts.filter((part, index) => index % 2 === 1 && part !== NUMBER)
  }

  /** @param number of the record, counted from 1 @throws {InputError} */
  keyOf (row: Row, number: number): string {
    let key = ''
    let isBlank = true
    for (const [index, part] of this.#parts.entries()) {
      const isField = index % 2 === 1
      const text = !isField ? part : part === NUMBER && !Object.hasOwn(row.fields, part) ? String(number) : fieldText(row, part)
      if (isField && text.trim() !== '') isBlank = false
      key += text
    }
    if (isBlank) throw new InputError(row.line, `the record has no key, because it has nothing in ${quotedList(this.names)}`)
    return key
  }
}

/** Advice for a file such as `{"data":[...]}`, which is read as a single record. */
export function wrapperHint (fields: Row['fields']): string {
  const name = Object.keys(fields).find(name => Array.isArray(fields[name]) && typeof fields[name][0] === 'object')
  return name === undefined ? '' : `. If the records are in ${quoted(name)}, extract them first, as in: jq -c '.[${quoted(name)}][]' FILE`
}

/** The only name that differs from `name` in case alone, as `ID` does from `id`. */
function sameButForCase (names: readonly string[], name: string): string | undefined {
  const similar = names.filter(other => other.toLowerCase() === name.toLowerCase())
  return similar.length === 1 ? similar[0] : undefined
}

/** A string as it is, and a number or boolean as it is spelled in the file. `a.b` is a nested field unless a field has that name. */
export function fieldText ({ line, json, fields }: Row, name: string): string {
  const own = Object.hasOwn(fields, name) ? name : sameButForCase(Object.keys(fields), name)
  const path = own === undefined ? name.split('.') : [own]
  let value: unknown = fields
  for (const step of path) {
    if (typeof value !== 'object' || value === null || Array.isArray(value) || !Object.hasOwn(value, step)) {
      throw new InputError(line, `the key needs the field ${quoted(name)}, but the record has ${quotedList(Object.keys(fields)) || 'no fields'}${wrapperHint(fields)}`)
    }
    value = (value as Row['fields'])[step]
  }
  if (typeof value === 'string') return value
  if (typeof value !== 'object') return path.reduce((text, step) => memberText(text, step)!, json)
  const kind = value === null ? 'null' : Array.isArray(value) ? 'an array' : 'an object'
  throw new InputError(line, `the field ${quoted(name)} is ${kind}, but a key needs a string, a number or a boolean`)
}
