/** Lists and reads the files of the repository, for the tests of its structure and its manual. */
import { readdirSync, readFileSync } from 'node:fs'
import { posix, sep } from 'node:path'
import ts from 'typescript'

/** Vitest runs in the root of the repository. Forward slashes work on Windows too, and the compiler reports them. */
export const ROOT = process.cwd().replaceAll(sep, '/')
export const LAYERS = ['membership', 'ring', 'store'] as const

const IGNORED = new Set(['node_modules', 'dist', 'coverage', '.git'])

function filesIn(folder: string): string[] {
  return readdirSync(posix.join(ROOT, folder), { withFileTypes: true }).flatMap(entry => {
    const path = posix.join(folder, entry.name)
    return IGNORED.has(entry.name) ? [] : entry.isDirectory() ? filesIn(path) : [path]
  })
}

/** Every file of the repository, relative to the root and with forward slashes. */
export const paths = filesIn('.').sort()
export const read = (path: string): string => readFileSync(posix.join(ROOT, path), 'utf8')
export const parse = (path: string): ts.SourceFile => ts.createSourceFile(path, read(path), ts.ScriptTarget.ESNext)
export const within =
  (folder: string) =>
  (path: string): boolean =>
    path.startsWith(`${folder}/`)
