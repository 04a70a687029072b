/** Checks and installs the dependencies of a clone. It runs before they exist, so it imports none of them. */
import { spawnSync } from 'node:child_process'
import { existsSync, lstatSync, readFileSync, unlinkSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

const root = fileURLToPath(new URL('../..', import.meta.url))
const has = path => existsSync(join(root, path))
const read = path => JSON.parse(readFileSync(join(root, path), 'utf8'))

/**
 * An install runs the build, and the build runs an install. Whichever comes first passes this environment to the other,
 * which then does not call back.
 */
export const NESTED_ENV = { ...process.env, COTERIE_SETUP_ROOT: root }
export const isNested = process.env.COTERIE_SETUP_ROOT === root

/** The flags override what npm would inherit from `NODE_ENV=production`, `--omit`, `--dry-run` and `--silent`. */
const INSTALL = 'npm ci --include=dev --include=optional --no-dry-run --loglevel=error --no-audit --no-fund'

const isInstalled = ([path, { version }]) =>
  has(`${path}/package.json`) && read(`${path}/package.json`).version === version

/** Returns why an install is needed, if it is. Additional packages, as from `npm install --no-save`, are no reason. */
function reasonToInstall() {
  if (!has('node_modules')) return 'node_modules is missing'
  // npm writes this file last.
  if (!has('node_modules/.package-lock.json')) return 'node_modules is incomplete'
  const locked = Object.entries(read('package-lock.json').packages).filter(([path]) => path !== '')
  const [wrong] = locked.filter(([, { optional }]) => !optional).find(entry => !isInstalled(entry)) ?? []
  if (wrong !== undefined) return `${wrong} does not match package-lock.json`
  // The build tools have their executables in optional packages, of which npm selects some.
  const native = locked.filter(([, { os, cpu }]) => os?.includes(process.platform) && cpu?.includes(process.arch))
  if (native.length > 0 && !native.some(isInstalled)) return 'node_modules has no executables for this platform'
  return undefined
}

/** Writes only to standard error, because standard output may carry JSON. Ends the process if the install fails. */
export function installIfNeeded() {
  const reason = reasonToInstall()
  if (reason === undefined) return
  console.error(`Installing the dependencies with npm ci, because ${reason}. This can take a few minutes.`)
  // If node_modules is a link to that of another checkout, npm would empty that one.
  const modules = join(root, 'node_modules')
  if (lstatSync(modules, { throwIfNoEntry: false })?.isSymbolicLink()) unlinkSync(modules)
  const { status, error } = spawnSync(INSTALL, { cwd: root, env: NESTED_ENV, shell: true, stdio: ['ignore', 2, 2] })
  if (error !== undefined) throw error
  if (status !== 0) {
    console.error('The dependencies were not installed. Correct the error above, and run the same command again.')
    process.exit(status ?? 1)
  }
  console.error('Building.')
}
