/** The notices of bundled packages, whose licenses require that they accompany the code. */
import { readdirSync, readFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'

const root = fileURLToPath(new URL('../..', import.meta.url))
const PACKAGE_FOLDER = /^.*node_modules[\\/](?:@[^\\/]+[\\/])?[^\\/]+/

function noticeOf(folder) {
  const read = file => readFileSync(join(root, folder, file), 'utf8')
  const { name, version } = JSON.parse(read('package.json'))
  const files = readdirSync(join(root, folder)).filter(entry => /^(?:licen[cs]e|notice)/i.test(entry))
  if (files.length === 0) throw new Error(`${name} cannot be bundled, because it has no license file`)
  return [`${name} ${version}`, ...files.map(read)].join('\n\n')
}

/** Returns a comment with the license of every package among the modules, or an empty string if there is none. */
export function licenses({ moduleIds }) {
  const folders = new Set(moduleIds.flatMap(id => PACKAGE_FOLDER.exec(relative(root, id)) ?? []))
  return folders.size === 0 ? '' : `/*!\n${[...folders].map(noticeOf).join('\n\n')}*/\n`
}
