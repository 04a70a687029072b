/** The names of indexes, and the option `--index` of `coterie start`. The node imports each module in its own process. */
import { parse, resolve } from 'node:path'
import type { Indexes } from '../../server/indexes/definition.ts'
import { INDEX_NAME_RULE, isIndexName } from '../../protocol/indexes/names.ts'
import { type Arguments, UsageError } from '../base/command.ts'
import { checkFile } from '../base/user-module.ts'

/** @throws {UsageError} */
export function indexNameOf(word: string | undefined): string {
  if (isIndexName(word)) return word
  throw new UsageError(`the name of an index is ${INDEX_NAME_RULE}`, 'coterie status lists the indexes')
}

/** @throws {UsageError} for a missing file, or a name that is invalid or repeated */
export function parseIndexes(given: Arguments): Indexes {
  const indexes = new Map<string, string>()
  for (const text of given.texts('index')) {
    const [, explicit, path = text] = /^([^=/\\]*)=(.*)$/s.exec(text) ?? []
    const file = resolve(path)
    checkFile(file, { option: 'index' })
    const name = explicit ?? parse(file).name
    const next = `name it yourself, as in --index search=${path}`
    if (!isIndexName(name))
      throw new UsageError(`the name of an index must be ${INDEX_NAME_RULE}, not '${String(name)}'`, next)
    if (indexes.has(name)) throw new UsageError(`two indexes have the name '${name}'`, next)
    indexes.set(name, file)
  }
  return Object.fromEntries(indexes)
}
