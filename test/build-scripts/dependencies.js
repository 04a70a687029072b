/** Checks and installs the dependencies of a clone. It runs before they exist, so it imports none of them. */
import { spawnSync } from 'node:child_process'
import { existsSync, lstatSync, readFileSync, unlinkSync, writeFileSync } from 'node:fs'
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

/**
 * Ends the process if this Node.js is older than `engines` allows. npm only warns. It may also skip the bundler's
 * executable, and the bundler would then advise deleting package-lock.json.
 */
export function checkNodeVersion() {
  const [major, minor] = process.versions.node.split('.').map(Number)
  if (major > 26 || (major === 26 && minor >= 1)) return
  console.error(
    `Building Coterie needs Node.js 26.1 or later, but this is ${process.versions.node}. ` +
      'Upgrade Node.js, and run the same command again.'
  )
  process.exit(1)
}

const lockedPackages = () => Object.entries(read('package-lock.json').packages).filter(([path]) => path !== '')

const isInstalled = ([path, { version }]) =>
  has(`${path}/package.json`) && read(`${path}/package.json`).version === version

function linuxLibc() {
  // Otherwise the report looks up the host name of every open socket.
  process.report.excludeNetwork = true
  return process.report.getReport().header.glibcVersionRuntime === undefined ? 'musl' : 'glibc'
}

/** The tools have their executables in optional packages. Returns those that fit this platform but are not installed. */
function missingExecutables() {
  return lockedPackages()
    .filter(([, { os, cpu }]) => os?.includes(process.platform) && cpu?.includes(process.arch))
    .filter(entry => !isInstalled(entry))
    .filter(([, { libc }]) => libc === undefined || libc.includes(linuxLibc()))
    .map(([path]) => path)
}

/** Lists the optional packages that the last install did not provide. Installing for them again would never end. */
const UNAVAILABLE = 'node_modules/.coterie-unavailable.json'

/** Returns why an install is needed, if it is. Additional packages, as from `npm install --no-save`, are no reason. */
function reasonToInstall() {
  if (!has('node_modules')) return 'node_modules is missing'
  // npm writes this file last.
  if (!has('node_modules/.package-lock.json')) return 'node_modules is incomplete'
  const required = lockedPackages().filter(([, { optional }]) => !optional)
  const [wrong] = required.find(entry => !isInstalled(entry)) ?? []
  if (wrong !== undefined) return `${wrong} does not match package-lock.json`
  const unavailable = has(UNAVAILABLE) ? read(UNAVAILABLE) : []
  const missing = missingExecutables().find(path => !unavailable.includes(path))
  return missing === undefined ? undefined : `${missing} is missing`
}

/** Writes only to standard error, because standard output may carry JSON. Ends the process on failure. */
export function installIfNeeded() {
  checkNodeVersion()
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
  const unavailable = missingExecutables()
  if (unavailable.length > 0) {
    writeFileSync(join(root, UNAVAILABLE), JSON.stringify(unavailable))
    console.error(`npm skipped ${unavailable.join(', ')}. If a tool fails to start, remove node_modules and try again.`)
  }
  console.error('Building.')
}
