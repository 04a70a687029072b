/**
 * Merges the package's modules into a few files in `dist/chunks/`. Node.js spends more time on finding, reading and
 * linking hundreds of small modules than on running them.
 *
 * Every module keeps its path in `dist/`, as a file that re-exports from its chunk. A process therefore has one copy of
 * each class, whichever paths it imports, and the tests run the code that is published.
 *
 * The compiler's output also works without this step, except for `startNodeInThread`.
 * `test/separate-modules.ts` relies on that.
 */
import { readdirSync, rmSync } from 'node:fs'
import { isAbsolute, join, posix, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { build } from 'rolldown'
import { ASCII_ONLY, writeIfChanged } from './output.js'

const root = fileURLToPath(new URL('../..', import.meta.url))
const dist = join(root, 'dist')

/**
 * What programs commonly load. Two modules share a chunk if the same uses need them, so no use loads more than it needs,
 * and chunks cannot import each other in a cycle. A module that none of them imports statically has a file of its own.
 */
const USES = {
  ring: 'ring/index',
  membership: 'membership/index',
  client: 'store/client/index',
  node: 'store/launch/start',
  thread: 'store/thread/node-server',
  store: 'store/index',
  cli: 'store/cli/run',
  launcher: 'store/cli/program'
}

/** These modules act as soon as they are loaded, so they must not share a file with others. */
const PROGRAMS = [USES.launcher, 'store/cli/base/signals']

/** These start a node's thread. In a shared file, they would add the node and that thread to the bundles of clients. */
const THREAD_HOST = ['store/thread/thread-node', 'store/thread/node-thread']

/** The path of a source file from the root, without its extension. */
const nameOf = file => relative(root, file).replaceAll('\\', '/').slice(0, -'.ts'.length)

const sources = ['membership', 'ring', 'store']
  .flatMap(folder => readdirSync(join(root, folder), { recursive: true }).map(file => join(root, folder, file)))
  .filter(file => file.endsWith('.ts') && !nameOf(file).startsWith('store/http/page/'))
  .sort()

const options = {
  input: Object.fromEntries(sources.map(file => [nameOf(file), file])),
  cwd: root,
  platform: 'node',
  external: id => !id.startsWith('.') && !isAbsolute(id),
  transform: { target: 'es2025' },
  treeshake: { moduleSideEffects: false },
  write: false
}

/** Returns the chunk of each module that has one. */
async function assignChunks() {
  // In this output, a module imports from the module that defines a name, not from an index that re-exports it.
  const { output } = await build({ ...options, output: { preserveModules: true, minify: false } })
  const importsOf = new Map(output.map(({ fileName, imports }) => [fileName, imports]))
  const chunks = new Map()
  for (const [use, entry] of Object.entries(USES)) {
    const needed = new Set([`${entry}.js`])
    for (const file of needed) {
      for (const imported of importsOf.get(file) ?? []) needed.add(imported)
      chunks.set(file, chunks.has(file) ? `${chunks.get(file)}-${use}` : use)
    }
  }
  for (const name of PROGRAMS) chunks.delete(`${name}.js`)
  for (const name of THREAD_HOST) chunks.set(`${name}.js`, 'thread-host')
  return id => chunks.get(`${nameOf(id)}.js`)
}

const chunkOf = await assignChunks()

/** After a double quote, the expression is an example in a message. */
const FILE_URL = /(?<!".*)new URL\(.*import\.meta\.url\)/g

/**
 * Adjusts the paths in `new URL('path', import.meta.url)` for a module that moves into `dist/chunks/`. The expression
 * keeps its form, by which webpack and file tracers find the file.
 */
const relativeUrls = {
  name: 'relative-urls',
  transform: {
    filter: { code: 'import.meta.url' },
    handler(code, id) {
      const fromChunks = path => `../${posix.join(nameOf(id), '..', path).replace(/^dist\//, '')}`
      const adjust = url => url.replace(/(?<=')\.\.?\/[^']*/g, fromChunks)
      return { code: code.replace(FILE_URL, adjust), map: null }
    }
  },
  renderChunk(code, { fileName }) {
    if (!fileName.startsWith('chunks/') && code.match(FILE_URL) !== null)
      this.error(`${fileName} has a URL that is relative to dist/chunks/, but is not in that folder`)
  }
}

const { output } = await build({
  ...options,
  plugins: [relativeUrls],
  preserveEntrySignatures: 'allow-extension',
  output: {
    dir: dist,
    chunkFileNames: 'chunks/[name].js',
    codeSplitting: { includeDependenciesRecursively: false, groups: [{ name: chunkOf, debugName: 'uses' }] },
    minifyInternalExports: false,
    comments: { legal: false, jsdoc: false },
    minify: ASCII_ONLY,
    sourcemap: true,
    sourcemapExcludeSources: true
  }
})

for (const { fileName, code, source } of output) writeIfChanged(join(dist, fileName), code ?? source)
const current = new Set(output.map(({ fileName }) => fileName))
for (const name of readdirSync(join(dist, 'chunks')))
  if (!current.has(`chunks/${name}`)) rmSync(join(dist, 'chunks', name))
