/** `coterie index`: creates, lists and drops declared indexes. */
import { readFileSync } from 'node:fs'
import { count, list, number } from '../../../membership/base/index.ts'
import { StoreError } from '../../base/errors.ts'
import type { Client } from '../../client/client.ts'
import { isMostlyInvalid } from '../../client/index-build.ts'
import { indexOf, listIndexVersions } from '../../client/index-versions.ts'
import type { IndexHandle } from '../../client/indexes/handle.ts'
import type { IndexReport } from '../../client/indexes/types.ts'
import { type LiveVersion, newestReady } from '../../protocol/indexes/catalog.ts'
import { checkDeclaration, type Declaration } from '../../protocol/indexes/declaration.ts'
import { type Action, runAction } from '../base/actions.ts'
import {
  type Arguments,
  CLIENT_OPTIONS,
  type CliCommand,
  EXIT,
  type Terminal,
  UsageError,
  withAdvice
} from '../base/command.ts'
import { table } from '../base/table.ts'
import { jsonLine, printableLine } from '../base/text.ts'
import { parseTarget, withClient } from '../cluster/connection.ts'
import { indexNameOf } from '../options/indexes.ts'
import { type JsonFileKind, readJsonFile } from '../options/json-file.ts'

const DECLARATION_FILE: JsonFileKind = Object.freeze({
  name: 'declaration',
  argument: 'path',
  example: '{ "prefix": "users/", "fields": { "age": "number" }, "by": [["age"]], "search": ["name"] }'
})

const OPTIONS = {
  fingerprint: { type: 'string', value: 'text', help: 'drop: only this version (default: all)' }
} as const

/** Returns the newest ready version. @throws {StoreError} INDEX_UNKNOWN */
export async function openDeclared(client: Client<string, Buffer>, name: string): Promise<IndexHandle> {
  const versions = await listIndexVersions(client)
  const version = newestReady(versions, name)
  if (version !== undefined) return indexOf(client, version)
  const error = new StoreError('INDEX_UNKNOWN', `there is no declared index '${name}' that is ready`, {
    definite: true
  })
  const names = [...new Set(versions.map(other => other.name))]
  if (names.includes(name))
    throw withAdvice(error, `it is being built: coterie index create ${name} <file> waits for that`)
  const others = names.length === 0 ? 'coterie index create makes one' : `the declared indexes are ${list(names, 32)}`
  throw withAdvice(error, `${others}; for an index module, use coterie query`)
}

/** @throws {UsageError} */
function readDeclaration(path: string): Declaration {
  const content = readJsonFile(path, DECLARATION_FILE, file => readFileSync(file))
  try {
    return checkDeclaration(content)
  } catch (error) {
    if (!(error instanceof StoreError)) throw error
    throw new UsageError(`${path}: ${error.message}`, `write a declaration such as ${DECLARATION_FILE.example}`)
  }
}

async function create(given: Arguments, terminal: Terminal, word: string, path: string | undefined): Promise<number> {
  const name = indexNameOf(word)
  const declaration = readDeclaration(path!)
  const { fingerprint, newest, report } = await withClient(parseTarget(given, terminal), async client => {
    if (terminal.interactiveErrors === true) terminal.error('building the index; coterie status shows the progress')
    const index = await client.createIndex(name, declaration).catch((error: unknown) => {
      throw isMostlyInvalid(error)
        ? withAdvice(error, 'correct the prefix or the types in the declaration, or the data')
        : error
    })
    const newest = newestReady(await listIndexVersions(client), name)?.fingerprint ?? index.fingerprint
    return { fingerprint: index.fingerprint, newest, report: await index.status() }
  })
  const { keys, invalid } = report
  if (given.flag('json')) terminal.out(jsonLine({ name, fingerprint, keys, invalid }))
  else {
    terminal.out(`the index '${name}' is ready, as version ${fingerprint}, with ${count(keys, 'key')}`)
    if (keys === 0) terminal.error(printableLine(`no key has the prefix '${declaration.prefix}' yet`))
    if (invalid > 0) terminal.error(`${count(invalid, 'key')} with invalid data: see coterie index list ${name}`)
  }
  if (newest !== fingerprint)
    terminal.error(
      `coterie find uses a newer version, until you run coterie index drop ${name} --fingerprint ${newest}`
    )
  return EXIT.ok
}

async function listVersions(given: Arguments, terminal: Terminal, word: string): Promise<number> {
  const only = word === '' ? undefined : indexNameOf(word)
  const { versions, report } = await withClient(parseTarget(given, terminal), async client => {
    const versions = (await listIndexVersions(client)).filter(({ name }) => name === (only ?? name))
    const newest = only === undefined ? undefined : newestReady(versions, only)
    return { versions, report: newest && (await indexOf(client, newest).status()) }
  })
  const indexes = versions.map(({ name, fingerprint, state, declaration }) => ({
    name,
    fingerprint,
    state,
    declaration
  }))
  if (given.flag('json')) terminal.out(jsonLine({ indexes, ...report }))
  else if (versions.length === 0) terminal.error(only === undefined ? 'no declared indexes' : `no index '${only}'`)
  else for (const line of describe(versions, report, terminal.columns)) terminal.out(line)
  return only !== undefined && versions.length === 0 ? EXIT.absent : EXIT.ok
}

function describe(versions: readonly LiveVersion[], report: IndexReport | undefined, columns?: number): string[] {
  const rows = versions.map(version => {
    const { name, fingerprint, state, declaration } = version
    const isNewest = version === newestReady(versions, name)
    return [name, fingerprint, isNewest ? 'ready, newest' : state, declaration.prefix]
  })
  const lines = table(['INDEX', 'VERSION', 'STATE', 'PREFIX'], rows, columns)
  if (report === undefined) return lines
  const { declaration } = newestReady(versions, versions[0]!.name)!
  const { keys, invalid, examples } = report
  return [
    ...lines,
    '',
    jsonLine(declaration),
    `${count(keys, 'key')}, ${number(invalid)} with invalid data`,
    ...examples.map(({ key, reason }) => `${printableLine(key)}\t${printableLine(reason)}`)
  ]
}

async function drop(given: Arguments, terminal: Terminal, word: string): Promise<number> {
  const name = indexNameOf(word)
  const fingerprint = given.text('fingerprint')
  const dropped = await withClient(parseTarget(given, terminal), async client => {
    const before = await listIndexVersions(client)
    await client.dropIndex(name, fingerprint === undefined ? {} : { fingerprint })
    const fingerprints = before.filter(version => version.name === name).map(version => version.fingerprint)
    return fingerprints.filter(one => one === (fingerprint ?? one))
  })
  if (given.flag('json')) terminal.out(jsonLine({ name, dropped }))
  else if (dropped.length === 0) terminal.error('nothing was dropped: coterie index list shows the versions')
  else terminal.out(`dropped ${count(dropped.length, 'version')} of the index '${name}'`)
  return EXIT.ok
}

const ACTIONS: ReadonlyMap<string, Action<keyof typeof OPTIONS>> = new Map(
  Object.entries<Action<keyof typeof OPTIONS>>({
    list: { usage: '[name]', options: [], run: listVersions },
    create: { usage: '<name> <file>', options: [], run: create },
    drop: { usage: '<name>', options: ['fingerprint'], run: drop }
  })
)

export const indexCommand: CliCommand = {
  name: 'index',
  usage: '[action ...]',
  summary: 'create a declared index from a JSON file, list its versions and invalid keys, or drop it',
  positionals: [0, 3],
  choices: [...ACTIONS.keys()],
  options: { ...CLIENT_OPTIONS, ...OPTIONS },
  examples: [
    'coterie index create issues issues.json',
    'coterie index list',
    'coterie index list issues',
    'coterie index drop issues'
  ],
  run: (given, terminal) => runAction({ name: 'index', actions: ACTIONS, options: OPTIONS }, given, terminal)
}
