/**
 * Builds the package from scratch. npm runs this as `prepare`: after `npm ci` in a clone, before `npm pack` and
 * `npm publish`, and on installation from a git URL.
 *
 * After `npm ci` it runs the whole build. Otherwise it builds only what is published, without checking types. That
 * build has only the declarations that the exports refer to.
 *
 * Old output is removed first, so that the output of deleted sources is not published.
 */
import { execSync } from 'node:child_process'
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { checkNodeVersion, installIfNeeded, isNested, NESTED_ENV } from './dependencies.js'

const root = resolve(fileURLToPath(new URL('../..', import.meta.url)))
const dist = join(root, 'dist')
const { env } = process
const run = command => execSync(command, { cwd: root, env: NESTED_ENV, stdio: ['ignore', 'inherit', 'inherit'] })
const hasCompiler = () => existsSync(`${root}/node_modules/typescript-native`)

const omitsCompiler = (env.npm_config_omit ?? '').split(/[\s,]+/).includes('dev') || env.NODE_ENV === 'production'
const isPacking = ['pack', 'publish'].includes(env.npm_command ?? '')
/** For a git URL, npm runs `npm install` in a clone with this variable, and then runs `prepare` a second time. */
const isInGitClone = env._PACOTE_NO_PREPARE_ !== undefined
/** Tells that second run that the first has built the package. */
const BUILT_MARKER = join(dist, '.built-for-git')

const filesIn = folder =>
  readdirSync(folder, { withFileTypes: true }).flatMap(entry =>
    entry.isDirectory() ? filesIn(join(folder, entry.name)) : join(folder, entry.name)
  )

function removeUnusedDeclarations(folders) {
  const { exports } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
  const used = new Set(Object.values(exports).flatMap(({ types }) => (types === undefined ? [] : join(root, types))))
  for (const file of used) {
    for (const [, path] of readFileSync(file, 'utf8').matchAll(/(?:from |import[ (])['"](\.[^'"]*)\.[jt]s['"]/g))
      used.add(join(dirname(file), `${path}.d.ts`))
  }
  for (const file of folders.flatMap(filesIn)) if (file.endsWith('.d.ts') && !used.has(file)) rmSync(file)
}

/**
 * The compiler writes inferred types as `Uint8Array<ArrayBufferLike>`, which TypeScript rejects before 5.7. The argument
 * is the default, so the type is the same without it.
 */
const withoutDefaultBuffer = declarations => declarations.replace(/(?<=\dArray|Buffer)<ArrayBufferLike>/g, '')

const withTabs = text => text.replace(/^(?: {4})+/gm, spaces => '\t'.repeat(spaces.length / 4))

/** Keeps the built tests and examples of a clone. The next `npm run build` rebuilds everything. */
function buildPublished() {
  const folders = ['membership', 'ring', 'store'].map(name => join(dist, name))
  for (const path of [...folders, join(dist, '.tsbuildinfo')]) rmSync(path, { recursive: true, force: true })
  run('node node_modules/typescript-native/bin/tsc -p test/build-scripts/tsconfig.package.json --emitDeclarationOnly')
  removeUnusedDeclarations(folders)
  for (const file of folders.flatMap(filesIn))
    writeFileSync(file, withTabs(withoutDefaultBuffer(readFileSync(file, 'utf8'))))
  run('npm run bundle --silent')
}

if (isNested) process.exit()
if (hasCompiler()) checkNodeVersion()
else if (isPacking) installIfNeeded()
if (existsSync(BUILT_MARKER)) {
  rmSync(BUILT_MARKER)
} else if (hasCompiler() && (isPacking || isInGitClone)) {
  buildPublished()
  if (!isPacking) writeFileSync(BUILT_MARKER, '')
} else if (hasCompiler()) {
  rmSync(dist, { recursive: true, force: true })
  run('npm run build --silent')
} else if (omitsCompiler) {
  console.error(
    'coterie is not built, since the development dependencies are left out. Run `npm ci --include=dev`, then `npm prune --omit=dev`.'
  )
} else {
  console.error('The TypeScript compiler is missing. Run `npm ci` first.')
  process.exitCode = 1
}
