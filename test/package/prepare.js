/**
 * Builds the package from scratch. npm runs this as `prepare`: after `npm ci` in a clone, before `npm pack` and
 * `npm publish`, and on installation from a git URL.
 *
 * It empties `dist/` first, so that the output of deleted sources is not published.
 */
import { execSync } from 'node:child_process'
import { existsSync, rmSync } from 'node:fs'
import { fileURLToPath } from 'node:url'

const root = fileURLToPath(new URL('../..', import.meta.url))
const run = command => execSync(command, { cwd: root, stdio: ['ignore', 'inherit', 'inherit'] })
const hasCompiler = () => existsSync(`${root}/node_modules/typescript-native`)

const omitsCompiler =
  (process.env.npm_config_omit ?? '').split(/[\s,]+/).includes('dev') || process.env.NODE_ENV === 'production'
const isPacking = ['pack', 'publish'].includes(process.env.npm_command ?? '')

if (!hasCompiler() && isPacking) run('npm ci --ignore-scripts --include=dev --no-audit --no-fund --loglevel=error')
if (hasCompiler()) {
  rmSync(`${root}/dist`, { recursive: true, force: true })
  run('npm run build --silent')
} else if (omitsCompiler) {
  console.error(
    'coterie is not built, since the development dependencies are left out. Run `npm ci --include=dev`, then `npm prune --omit=dev`.'
  )
} else {
  console.error('The TypeScript compiler is missing. Run `npm ci` first.')
  process.exitCode = 1
}
