/**
 * A Vitest plugin that runs tests against the built code instead of the sources. That is faster, because Node.js loads
 * the built code without Vitest's wrappers.
 *
 * Use it with `vitest run --mode built`, right after a build.
 */
import { existsSync, readFileSync } from 'node:fs'
import { sep } from 'node:path'
import { fileURLToPath } from 'node:url'
import type { Plugin } from 'vitest/config'

/** Vite's module ids have forward slashes on Windows too. */
const ROOT = fileURLToPath(new URL('../', import.meta.url)).replaceAll(sep, '/')

/** The modules that Node.js loads directly, bypassing Vitest. */
export const BUILT = /\/dist\//

/** Tests that locate files by their own path run from source. So does the setup file, which Node.js would cache. */
const staysInPlace = (path: string): boolean =>
  path === `${ROOT}test/cpu-time.ts` ||
  (path.endsWith('.test.ts') && readFileSync(path, 'utf8').includes('import.meta'))

/** Redirects each module and test to its build output. */
export function builtCode(): Plugin {
  return {
    name: 'built-code',
    enforce: 'pre',
    async resolveId(source, importer, options) {
      const found = await this.resolve(source, importer, { ...options, skipSelf: true })
      if (found === null || !found.id.startsWith(ROOT) || !found.id.endsWith('.ts') || staysInPlace(found.id))
        return found
      const built = `${ROOT}dist/${found.id.slice(ROOT.length, -'.ts'.length)}.js`
      return existsSync(built) ? { id: built } : found
    }
  }
}
