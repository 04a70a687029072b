/**
 * Imports a user's module for an option such as `--commands` or `--storage`, and explains why an import has failed.
 *
 * Owns: a short-lived child process that locates a syntax error.
 */
import { spawnSync } from 'node:child_process'
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { basename, dirname, relative } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { createSystemClock, unlessAborted } from '../../../membership/environment/index.ts'
import { exportsOf } from '../../base/module-exports.ts'
import { UsageError } from './command.ts'
import { suggestWord } from './text.ts'

/** Timeout for loading the module, whose top-level `await` may never settle. */
const LOAD_MS_MAX = 60_000

/** Timeout for the child process that locates a syntax error. */
const CHECK_MS_MAX = 10_000

const FIX_MODULE = 'fix the module and restart the node'

/** The CLI option that names a module, and how messages refer to the module and its contents. */
interface ModuleKind {
  /** As in "the commands module", and the flag `--commands`. */
  readonly option: string
  /** As in "cannot load the commands". */
  readonly contents: string
}

/** @throws {UsageError} unless `file` is a regular file */
export function checkFile(file: string, { option }: Pick<ModuleKind, 'option'>): void {
  let problem = 'is not a file'
  try {
    if (statSync(file).isFile()) return
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    problem = code === 'ENOENT' || code === 'ENOTDIR' ? 'does not exist' : `cannot be read: ${message}`
  }
  let names: readonly string[] = []
  try {
    names = readdirSync(dirname(file))
  } catch {
    // The directory is unreadable too, so no similar name can be suggested.
  }
  const meant = suggestWord(
    basename(file),
    names.filter(name => /\.[cm]?[jt]s$/.test(name))
  )
  throw new UsageError(
    `the ${option} module ${problem}: ${file}${meant === undefined ? '' : `; did you mean ${meant}?`}`,
    `pass --${option} a file path, absolute or relative to ${process.cwd()}`
  )
}

/**
 * Finds the line of a syntax error in an ES module by running `node --check`, because `import()` does not report it.
 * @returns undefined if the error is in another file
 */
function lineOf(file: string, { message }: SyntaxError): string | undefined {
  const { stderr } = spawnSync(process.execPath, ['--check', '--input-type=module', '-'], {
    input: readFileSync(file),
    encoding: 'utf8',
    timeout: CHECK_MS_MAX
  })
  return stderr.includes(`SyntaxError: ${message}`) ? /^\[stdin\]:(\d+)$/m.exec(stderr)?.[1] : undefined
}

/** Returns the topmost stack frame outside Node.js internals, as `file:line`. */
function locationOf({ stack = '' }: Error): string | undefined {
  for (const line of stack.split('\n')) {
    const [, place, number] =
      /^(\S.*?):(\d+)$/.exec(line) ??
      /^ +at (?:async )?(?:.*\()?((?:file:\/\/|\/|[A-Za-z]:\\).*?):(\d+):\d+\)?$/.exec(line) ??
      []
    if (place !== undefined) return `${place.startsWith('file:') ? fileURLToPath(place) : place}:${number}`
  }
  return undefined
}

/** Turns an import failure into a `UsageError` with advice. */
function loadError(file: string, { contents }: ModuleKind, error: unknown): UsageError {
  const message = error instanceof Error ? error.message : String(error)
  const fail = (problem: string, next: string): UsageError =>
    new UsageError(`cannot load the ${contents} in ${file}: ${problem}`, next)
  const [, extension] = /^Unknown file extension "(.*?)"/.exec(message) ?? []
  if (extension !== undefined)
    return fail(
      `Node.js cannot import files that end in '${extension}'`,
      `put the ${contents} in a .mjs, .cjs, .js or .ts file`
    )
  if (!(error instanceof Error)) return fail(`it threw ${message}`, FIX_MODULE)
  const place = locationOf(error)
  if (!(error instanceof SyntaxError)) {
    return fail(place === undefined ? message : `${error.name}: ${message}, at ${place}`, FIX_MODULE)
  }
  const line = place === undefined ? lineOf(file, error) : undefined
  const where = place ?? (line === undefined ? undefined : `${file}:${line}`)
  return where === undefined
    ? fail(`${message}, in a file that it imports`, `run node ${relative('', file)} to see the file and line`)
    : fail(`${message}, at ${where}`, FIX_MODULE)
}

async function importModule(file: string, kind: ModuleKind): Promise<Readonly<Record<string, unknown>>> {
  const onTimeout = (): never => {
    const message = `the ${kind.contents} in ${file} did not load within ${LOAD_MS_MAX / 1000} s: a top-level await has not settled`
    throw new UsageError(message, FIX_MODULE)
  }
  try {
    const loading = import(pathToFileURL(file).href) as Promise<Readonly<Record<string, unknown>>>
    return await unlessAborted(loading, { deadline: { clock: createSystemClock(), ms: LOAD_MS_MAX, onTimeout } })
  } catch (error) {
    throw error instanceof UsageError ? error : loadError(file, kind, error)
  }
}

/**
 * Imports the module at the absolute path `file`.
 * @returns its default export, or else an object of its named exports
 * @throws {UsageError} if the file is missing or fails to load
 */
export async function loadUserModule(file: string, kind: ModuleKind): Promise<unknown> {
  checkFile(file, kind)
  return exportsOf(await importModule(file, kind))
}
