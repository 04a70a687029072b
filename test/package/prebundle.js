/**
 * Converts the client's CommonJS dependencies to ES modules in `dist/prebundled/`, for bundlers.
 *
 * The sources import them as `#ws` and `#abstract-level`. Node.js resolves these names to the installed packages.
 * esbuild and webpack apply the `module` condition in the `imports` of package.json, and get the files written here.
 * With the installed packages, an ES module from esbuild would fail at its first `require('events')`, and webpack would
 * warn about the optional native addons of `ws`.
 */
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { createRequire, isBuiltin } from 'node:module'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { build } from 'rolldown'

const root = fileURLToPath(new URL('../..', import.meta.url))
const require = createRequire(import.meta.url)

/** Each package, with the switches that keep it from loading native code. */
const PACKAGES = {
  'abstract-level': {},
  ws: { 'process.env.WS_NO_BUFFER_UTIL': 'true', 'process.env.WS_NO_UTF_8_VALIDATE': 'true' }
}

/** Supplies an entry that re-exports the package by name, and turns `require` of a built-in module into an import. */
const toEsm = name => ({
  name: 'to-esm',
  resolveId(id, _importer, { kind }) {
    if (id === 'entry') return '\0entry'
    if (!isBuiltin(id)) return null
    return kind === 'require-call' ? `\0builtin:${id.replace('node:', '')}` : { id, external: true }
  },
  load(id) {
    if (id === '\0entry') {
      const names = Object.keys(require(name)).join(', ')
      return `import all from ${JSON.stringify(require.resolve(name))}\nexport const { ${names} } = all`
    }
    if (!id.startsWith('\0builtin:')) return null
    return `import builtin from 'node:${id.slice('\0builtin:'.length)}'\nexport { builtin as 'module.exports' }`
  }
})

/** The license of every package in a chunk. The licenses require that they accompany the code. */
function licenses({ moduleIds }) {
  const folders = new Set(moduleIds.flatMap(id => /^.*node_modules[\\/][^\\/]+/.exec(id) ?? []))
  const texts = [...folders].map(folder => {
    const { name, version } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'))
    const file = readdirSync(folder).find(entry => /^licen[cs]e/i.test(entry))
    return `${name} ${version}\n\n${readFileSync(join(folder, file), 'utf8')}`
  })
  return `/*!\n${texts.join('\n\n')}*/`
}

for (const [name, define] of Object.entries(PACKAGES)) {
  await build({
    input: 'entry',
    cwd: root,
    platform: 'neutral',
    resolve: { mainFields: ['main'] },
    external: ['bufferutil', 'utf-8-validate'],
    transform: { define },
    plugins: [toEsm(name)],
    output: { file: join(root, `dist/prebundled/${name}.js`), comments: false, postBanner: licenses }
  })
}

// Node.js gets the installed `ws` through this file. The package's own ES module wrapper makes it scan eight files for
// their exports, which takes longer than running them.
const shim = join(root, 'dist/prebundled/ws.cjs')
const code = "const { WebSocket, WebSocketServer } = require('ws')\nmodule.exports = { WebSocket, WebSocketServer }\n"
if (!existsSync(shim) || readFileSync(shim, 'utf8') !== code) writeFileSync(shim, code)
