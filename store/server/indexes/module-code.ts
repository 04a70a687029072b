/** Loads the code of an index, and gives it a fingerprint (rule I7). */
import { hash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { importUserModule } from '../../base/import-module.ts'
import { exportsOf } from '../../base/module-exports.ts'
import { checkDefinition, type IndexDefinition } from './definition.ts'

/** `code` is a hash of the source. It is known even if the module throws while it is imported. */
export type ModuleCode = { readonly code: string } & (
  | { readonly definition: IndexDefinition; readonly fingerprint: string }
  | { readonly error: unknown }
)

const FINGERPRINT_DIGITS = 16

const digest = (value: unknown): string => hash('sha256', JSON.stringify(value)).slice(0, FINGERPRINT_DIGITS)

function identified(definition: IndexDefinition, code: string): ModuleCode {
  const { prefix, version = 1, fingerprint = code } = definition
  return { code, definition, fingerprint: digest([prefix, version, fingerprint]) }
}

/** A definition that is given as an object has no files, so the text of its functions stands for them. */
export function codeOfDefinition(definition: IndexDefinition): ModuleCode {
  return identified(definition, digest([definition.parse?.toString(), definition.open.toString()]))
}

/**
 * Imports a module, and hashes its file and those that it imports, except for the files of other packages. Only their
 * contents count, so that nodes agree wherever the program is installed.
 */
export async function importCode(url: string): Promise<ModuleCode> {
  const urls = new Set<string>()
  const hooks = process.getBuiltinModule('node:module').registerHooks({
    resolve(specifier, context, next) {
      const resolved = next(specifier, context)
      urls.add(resolved.url)
      return resolved
    }
  })
  const [imported] = await Promise.allSettled([importUserModule(url)])
  hooks.deregister()
  const [entry = url] = urls
  const own = [...urls].filter(one => !one.startsWith('node:') && ['', packageOf(entry)].includes(packageOf(one)))
  const code = digest(own.map(contentHashOf).sort())
  if (imported.status === 'rejected') return { code, error: imported.reason }
  try {
    return identified(checkDefinition(exportsOf(imported.value), 'its module'), code)
  } catch (error) {
    return { code, error }
  }
}

/** The URL of the installed package that a file belongs to, or the empty string. */
const packageOf = (url: string): string => /^.*\/node_modules\/(?:@[^/]+\/)?[^/]+\//.exec(url)?.[0] ?? ''

const contentHashOf = (url: string): string =>
  hash('sha256', url.startsWith('file:') ? readFileSync(new URL(url)) : url)
