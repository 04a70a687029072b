/**
 * Loads the code of an index, and identifies it. Its own files make its fingerprint (rule I7). With the files of its
 * packages, they tell whether it is the code that has been proven (rule I6).
 *
 * Only the contents of files count, so that nodes agree wherever the program is installed.
 */
import { hash } from 'node:crypto'
import { readFileSync, realpathSync } from 'node:fs'
import { dirname, relative, resolve, sep } from 'node:path'
import { fileURLToPath } from 'node:url'
import { ifReadable } from '../../base/files.ts'
import { importUserModule } from '../../base/import-module.ts'
import { exportsOf } from '../../base/module-exports.ts'
import { checkDefinition, type IndexDefinition } from './definition.ts'

/** What had been loaded when a copy caught up. */
export interface Proof {
  /** Relative to the module's directory. */
  readonly files: readonly string[]
  readonly hash: string
}

export interface IndexCode {
  /** Runs none of the code, which may hang or crash. */
  matches(proof: Proof): boolean
  load(): Promise<IndexDefinition>
  /** The files that `work` imports count as code too. */
  during<Result>(work: () => Result | Promise<Result>): Promise<Result>
  /** Identifies the module's own files that have been loaded. */
  hash(): string
  proof(): Proof
}

const FINGERPRINT_DIGITS = 16

const digest = (value: unknown): string => hash('sha256', JSON.stringify(value)).slice(0, FINGERPRINT_DIGITS)

export const fingerprintOf = (
  code: IndexCode,
  { prefix, version = 1, fingerprint = code.hash() }: IndexDefinition
): string => digest([prefix, version, fingerprint])

/** A definition that is given as an object has no files, so the text of its functions stands for them. */
export function codeOfDefinition(definition: IndexDefinition): IndexCode {
  const { prefix, version, fingerprint } = definition
  const own = digest([definition.parse?.toString(), definition.open.toString()])
  const proof = { files: [], hash: digest([own, prefix, version, fingerprint]) }
  return {
    matches: other => other.hash === proof.hash,
    load: () => Promise.resolve(definition),
    during: async work => await work(),
    hash: () => own,
    proof: () => proof
  }
}

export class ModuleCode implements IndexCode {
  readonly #url: string
  /** The module's real path, or else its URL, as for one with the scheme `data:`. */
  readonly #entry: string
  /** The hash of each file at the time when it was imported. */
  readonly #files = new Map<string, string>()

  constructor(url: string) {
    this.#url = url
    this.#entry = (url.startsWith('file:') ? ifReadable(() => realpathSync(fileURLToPath(url))) : undefined) ?? url
    this.#files.set(this.#entry, this.#contentHashOf(this.#entry))
  }

  matches({ files, hash: proven }: Proof): boolean {
    const others = files.map(file => resolve(dirname(this.#entry), file))
    return digest([this.#entry, ...others].map(path => this.#contentHashOf(path))) === proven
  }

  async load(): Promise<IndexDefinition> {
    return checkDefinition(exportsOf(await this.during(() => importUserModule(this.#url))), 'its module')
  }

  async during<Result>(work: () => Result | Promise<Result>): Promise<Result> {
    const hooks = process.getBuiltinModule('node:module').registerHooks({
      resolve: (specifier, context, next) => {
        const resolved = next(specifier, context)
        if (resolved.url.startsWith('file:'))
          this.#files.getOrInsertComputed(fileURLToPath(resolved.url), path => this.#contentHashOf(path))
        return resolved
      }
    })
    try {
      return await work()
    } finally {
      hooks.deregister()
    }
  }

  hash(): string {
    const own = [...this.#files].filter(([path]) => ['', packageOf(this.#entry)].includes(packageOf(path)))
    return digest(own.map(([, content]) => content).sort())
  }

  proof(): Proof {
    const [, ...others] = this.#files.keys()
    return { files: others.map(path => relative(dirname(this.#entry), path)), hash: digest([...this.#files.values()]) }
  }

  #contentHashOf(path: string): string {
    return hash('sha256', path === this.#url ? path : (ifReadable(() => readFileSync(path)) ?? 'absent'))
  }
}

/** The directory of the installed package that a file belongs to, or the empty string. */
const packageOf = (path: string): string =>
  /^.*\/node_modules\/(?:@[^/]+\/)?[^/]+\//.exec(path.replaceAll(sep, '/'))?.[0] ?? ''
