/** Imports the user's module with the plugins, inside the node's thread. */
import { messageOf, misspelledNameProblem } from '../../membership/base/index.ts'
import { importUserModule } from '../base/import-module.ts'
import { exportsOf } from '../base/module-exports.ts'
import type { NodeOptions } from '../server/node/setup/options.ts'
import { type NodePlugins, PLUGIN_NAMES } from '../server/node/setup/plugins.ts'
import { optionChecks } from '../base/validation.ts'
import type { ThreadSetup } from './messages.ts'

export type PluginModule = NodePlugins & Pick<NodeOptions, 'seeds' | 'secret'>

const NAMES: readonly string[] = Object.freeze([...PLUGIN_NAMES, 'seeds', 'secret'])

/**
 * Returns the known exports. The application may import the module too, so others are ignored unless they look
 * misspelled.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export async function loadPluginModule({ module: url, options, tls, hasLog }: ThreadSetup): Promise<PluginModule> {
  if (url === undefined) return {}
  const { fail } = optionChecks
  // A data URL can be long, and can contain a secret.
  const subject = url.startsWith('data:') ? 'the plugin module' : `the plugin module ${url}`
  const namespace = await importUserModule(url).catch((cause: unknown) =>
    fail(`${subject} cannot be loaded: ${messageOf(cause)}`, cause)
  )
  const all = { ...namespace, ...(exportsOf(namespace) as object) }
  const known = Object.entries(all).filter(
    ([name, value]) => NAMES.includes(name) && value !== undefined && value !== null
  )
  const misspelling = misspelledNameProblem(all, NAMES, '')
  if (misspelling !== undefined) fail(`${subject} has a misspelled export: ${misspelling}`)
  if (!NAMES.some(name => name in all)) fail(`${subject} exports none of ${NAMES.join(', ')}`)
  const fromHost: Readonly<Record<string, unknown>> = { ...options, tls, log: hasLog || undefined }
  for (const [name] of known)
    if (fromHost[name] !== undefined) fail(`${name} is both an argument and an export of ${subject}: remove one`)
  return Object.fromEntries(known)
}
