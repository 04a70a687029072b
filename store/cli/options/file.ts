/**
 * Reads options from a configuration file: one JSON object, which may have comments and trailing commas.
 * `--join-timeout 90s` is `"join-timeout": "90s"`.
 *
 * Pure: the caller supplies the function that reads the file.
 */
import { type OptionSpec, type OptionSpecs, type Setting, unitAdvice, UsageError } from '../base/command.ts'
import { containsCredential } from '../../../membership/transport/index.ts'
import { type JsonFileKind, readJsonFile } from './json-file.ts'
import { suggestOption } from './names.ts'
import { parseBoolean } from '../../base/setting-text.ts'
import { isProtection, type Warn } from './values.ts'

const CONFIGURATION: JsonFileKind = Object.freeze({
  name: 'configuration file',
  argument: '--config path',
  example: '{ "listen": "0.0.0.0:7000", "seed": ["10.0.0.1:7000"] }'
})
/** String options that accept `true` and `false` for `on` and `off`, as YAML does. */
const ON_OR_OFF: readonly string[] = ['http', 'log']

const isScalar = (value: unknown): boolean => typeof value === 'string' || typeof value === 'number'

/** Converts the JSON value of a non-boolean option to strings. Returns undefined if it has the wrong type. */
function valuesOf(name: string, { multiple = false, value: form }: OptionSpec, value: unknown): string[] | undefined {
  if (typeof value === 'boolean') return ON_OR_OFF.includes(name) ? [value ? 'on' : 'off'] : undefined
  if (isScalar(value)) return [String(value)]
  if (Array.isArray(value)) return multiple && value.every(isScalar) ? value.map(String) : undefined
  const pairs = Object.entries(value as object)
  return form === 'name=value' && pairs.every(([, one]) => isScalar(one))
    ? pairs.map(([key, one]) => `${key}=${String(one)}`)
    : undefined
}

/**
 * The options in a file. `null`, an empty string and an empty list count as unset.
 * @throws {UsageError} if the file cannot be read, or has an unknown name or a value of the wrong type
 */
export function fileSettings(specs: OptionSpecs, path: string, read: (path: string) => Buffer, warn: Warn): Setting[] {
  const fail = (problem: string, next: string): never => {
    throw new UsageError(`the configuration file ${path} ${problem}`, next)
  }
  const content = readJsonFile(path, CONFIGURATION, read)
  const names = Object.keys(specs).filter(name => name !== 'config')
  return Object.entries(content).flatMap(([name, value]: [string, unknown]): Setting[] => {
    if (!names.includes(name)) {
      const meant = suggestOption(name.replace(/^coterie_/i, ''), names)
      return fail(
        `has the unknown option '${name}'${meant === undefined ? '' : `; did you mean '${meant}'?`}`,
        `use the option names from coterie start --help, without the leading dashes${meant === undefined ? '' : unitAdvice(specs[meant])}`
      )
    }
    const spec = specs[name]!
    const setting = { name, source: 'file', origin: `'${name}' in ${path}` } as const
    const shown = containsCredential(JSON.stringify(value)) ? 'a secret or a token' : JSON.stringify(value)
    const refuse = (next: string): never => fail(`has '${name}': ${shown}`, next)
    if (value === '' && isProtection(name)) refuse(`write a value for '${name}', or remove the option`)
    if (value === '') warn(`${setting.origin} is empty and was ignored`)
    if (value === null || value === '') return []
    if (spec.type === 'boolean') {
      const on = typeof value === 'object' ? undefined : parseBoolean(String(value))
      return on === undefined ? refuse(`write true or false for '${name}'`) : [{ ...setting, values: [], isOff: !on }]
    }
    const values =
      valuesOf(name, spec, value) ??
      refuse(`write ${spec.multiple === true ? 'a list of strings' : 'a string or a number'} for '${name}'`)
    const filled = values.filter(one => one !== '')
    return filled.length === 0 ? [] : [{ ...setting, values: filled }]
  })
}
