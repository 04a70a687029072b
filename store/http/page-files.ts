/**
 * Serves the dashboard's static files from `dist/store/http/page`.
 *
 * Owns: an in-memory copy of the files, loaded on first use.
 */
import { readdir, readFile } from 'node:fs/promises'
import type { ServerResponse } from 'node:http'
import { extname, join } from 'node:path'
import { fileURLToPath } from 'node:url'

/** Resolves to the same folder whether this module runs from source or from the build. */
const pageFolder = (): string =>
  fileURLToPath(new URL(import.meta.url.endsWith('.ts') ? '../../dist/store/http/page/' : './page/', import.meta.url))

const TYPES: Readonly<Record<string, string>> = Object.freeze({
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.css': 'text/css; charset=utf-8'
})

/** The dashboard may only run its own scripts and connect to its own node. The charts need inline styles. */
const POLICY =
  "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; connect-src 'self'; img-src data:; " +
  "frame-ancestors 'none'; base-uri 'none'; form-action 'self'"

let files: Promise<ReadonlyMap<string, Buffer>> | undefined

/** Recurses manually, because `readdir` lacks `recursive` before Node.js 20.1 and `parentPath` before 20.12. */
async function load(folder = '/'): Promise<(readonly [string, Buffer])[]> {
  const entries = await readdir(join(pageFolder(), folder), { withFileTypes: true })
  const loaded = await Promise.all(
    entries.map(async entry => {
      const name = folder + entry.name
      if (entry.isDirectory()) return await load(`${name}/`)
      return TYPES[extname(name)] === undefined ? [] : [[name, await readFile(join(pageFolder(), name))] as const]
    })
  )
  return loaded.flat()
}

/** Returns a function that sends the file at `path`, or undefined if there is no such file. */
export async function findPageFile(path: string): Promise<((response: ServerResponse) => void) | undefined> {
  const name = path === '/' ? '/index.html' : path
  files ??= load().then(loaded => new Map(loaded))
  const file = (
    await files.catch((error: unknown) => {
      files = undefined
      throw error
    })
  ).get(name)
  return file === undefined
    ? undefined
    : response => {
        send(response, name, file)
      }
}

/** All responses share the buffer of a file, so they need no memory budget. */
function send(response: ServerResponse, name: string, file: Buffer): void {
  response.writeHead(200, {
    'content-type': TYPES[extname(name)]!,
    'content-length': file.length,
    // Script and style file names contain a content hash.
    'cache-control': name === '/index.html' ? 'no-cache' : 'max-age=31536000, immutable',
    'content-security-policy': POLICY,
    'x-content-type-options': 'nosniff',
    'referrer-policy': 'no-referrer'
  })
  response.end(file)
}
