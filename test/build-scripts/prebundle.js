/**
 * Writes the self-contained files in `dist/prebundled/`.
 *
 * `#ws` and `#abstract-level` are the client's CommonJS dependencies. Node.js resolves these names to the installed
 * packages. esbuild and webpack apply the `module` condition in the `imports` of package.json, and get the ES modules
 * written here. With the installed packages, an ES module from esbuild would fail at its first `require('events')`, and
 * webpack would warn about the optional native addons of `ws`.
 *
 * `#prometheus-client` always resolves to the file written here, since the package would add about 80 files to every
 * import.
 *
 * So does `#exodus-bytes`, of whose package clients and nodes need one function. Only imports need its text decoder,
 * `#exodus-encodings`, whose tables stay a string until a file uses them.
 *
 * The scripts of the stand-in and of the index thread need no other file, so that a process can keep their text and run
 * it later.
 */
import { readFileSync } from 'node:fs'
import { createRequire, isBuiltin } from 'node:module'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { build } from 'rolldown'
import { licenses } from './licenses.js'
import { ASCII_ONLY, writeIfChanged } from './output.js'

const root = fileURLToPath(new URL('../..', import.meta.url))
const require = createRequire(import.meta.url)

const pathOf = name => JSON.stringify(require.resolve(name))
const allOf = name => `import all from ${pathOf(name)}\nexport const { ${Object.keys(require(name)).join(', ')} } = all`

/** Prometheus's default metrics, without the three whose monitors cannot be stopped (see process-monitors.ts). */
const COLLECTORS = [
  ...['processCpuTotal', 'processStartTime', 'osMemoryHeap', 'processOpenFileDescriptors', 'processMaxFileDescriptors'],
  ...['processResources', 'processHandles', 'processRequests', 'heapSizeAndUsed', 'heapSpacesSizeAndUsed', 'version']
]

/** The code of each package's entry. */
const ENTRIES = {
  'abstract-level': allOf('abstract-level'),
  'exodus-bytes': `export { getBOMEncoding } from ${pathOf('@exodus/bytes/encoding-lite.js')}`,
  'exodus-encodings': `export { getBOMEncoding, TextDecoder } from ${pathOf('@exodus/bytes/encoding.js')}`,
  ws: allOf('ws'),
  'prometheus-client': `export { default as Registry } from ${pathOf('@prometheus-io/client/lib/registry')}
    export { default as Gauge } from ${pathOf('@prometheus-io/client/lib/gauge')}
    export { default as Histogram } from ${pathOf('@prometheus-io/client/lib/histogram')}
    ${COLLECTORS.map(name => `import ${name} from ${pathOf(`@prometheus-io/client/lib/metrics/${name}`)}`).join('\n')}
    export const collectDefaultMetrics = ({ register }) => [${COLLECTORS}].forEach(collect => collect(register, {}))`
}

/** These switches keep `ws` from loading native code. */
const define = { 'process.env.WS_NO_BUFFER_UTIL': 'true', 'process.env.WS_NO_UTF_8_VALIDATE': 'true' }

/** Supplies the entry's code, and turns `require` of a built-in module into an import. */
const toEsm = entry => ({
  name: 'to-esm',
  resolveId(id, _importer, { kind }) {
    if (id === 'entry') return '\0entry'
    if (!isBuiltin(id)) return null
    return kind === 'require-call' ? `\0builtin:${id.replace('node:', '')}` : { id, external: true }
  },
  load(id) {
    if (id === '\0entry') return entry
    if (id.endsWith('multi-byte.encodings.json')) {
      const text = JSON.stringify(JSON.parse(readFileSync(id, 'utf8')))
      return { code: `module.exports = JSON.parse(${JSON.stringify(text)})`, moduleType: 'js' }
    }
    // Importing this module would call all its getters, and so open the standard streams.
    if (id === '\0builtin:process') return 'module.exports = globalThis.process'
    if (!id.startsWith('\0builtin:')) return null
    return `import builtin from 'node:${id.slice('\0builtin:'.length)}'\nexport { builtin as 'module.exports' }`
  }
})

async function bundle(file, options) {
  const output = { comments: false, minify: ASCII_ONLY, postBanner: licenses, ...options.output }
  const result = await build({ ...options, cwd: root, write: false, output })
  writeIfChanged(join(root, 'dist/prebundled', file), result.output[0].code)
}

for (const [name, entry] of Object.entries(ENTRIES)) {
  await bundle(`${name}.js`, {
    input: 'entry',
    platform: 'neutral',
    resolve: { mainFields: ['main'] },
    external: ['bufferutil', 'utf-8-validate'],
    transform: { define },
    plugins: [toEsm(entry)]
  })
}

const threadScript = {
  platform: 'node',
  transform: { target: 'es2025' },
  // A worker evaluates text in the global scope, where the script's names could hide those of Node.js.
  output: { format: 'cjs', intro: "(() => {\n'use strict'", outro: '})()' }
}
await bundle('stand-in.cjs', { ...threadScript, input: 'membership/detection/stand-in/worker.ts' })
await bundle('index-thread.cjs', {
  ...threadScript,
  input: 'store/server/indexes/declared/worker.ts',
  treeshake: { moduleSideEffects: false }
})

// Node.js gets the installed `ws` through this file. The package's own ES module wrapper makes it scan eight files for
// their exports, which takes longer than running them.
const code = "const { WebSocket, WebSocketServer } = require('ws')\nmodule.exports = { WebSocket, WebSocketServer }\n"
writeIfChanged(join(root, 'dist/prebundled/ws.cjs'), code)
