/** Builds the dashboard into one module, which the sources import as `#page-texts`. */
import { extname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { build } from 'vite'
import { licenses } from './licenses.js'
import { writeIfChanged } from './output.js'

const root = fileURLToPath(new URL('../..', import.meta.url))
const { output } = await build({ configFile: join(root, 'store/http/page/vite.config.js') })

// Browsers receive copies of the libraries, so the notices are part of the files that are served.
const moduleIds = output.flatMap(file => file.moduleIds ?? [])
const notices = {
  '.js': licenses({ moduleIds }),
  '.css': licenses({ moduleIds: moduleIds.filter(id => id.endsWith('.css')) })
}
const texts = output.map(({ fileName, code, source }) => [
  `/${fileName}`,
  (notices[extname(fileName)] ?? '') + Buffer.from(code ?? source)
])

const escaped = character => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`
const json = JSON.stringify(Object.fromEntries(texts), null, 2).replace(/[^\n -~]/g, escaped)
writeIfChanged(join(root, 'dist/store/http/page/texts.js'), `export const PAGE_TEXTS = ${json}\n`)
