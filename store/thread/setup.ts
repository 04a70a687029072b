/** Checks the arguments of `startNodeInThread`, and turns them into data that can be posted to the thread. */
import { isAbsolute } from 'node:path'
import { pathToFileURL } from 'node:url'
import { workerData } from 'node:worker_threads'
import { describeValue, messageOf, RELEASE_VERSION } from '../../membership/base/index.ts'
import type { TlsSource } from '../../membership/index.ts'
import { filesOfTls } from '../../membership/transport/index.ts'
import { ACCESS_OPTIONS, type NodeOptions, resolveNodeOptions } from '../server/node/setup/options.ts'
import { checkPlugins, PLUGIN_NAMES, type StartPlugins } from '../server/node/setup/plugins.ts'
import { optionChecks, refuseUnknownNames } from '../base/validation.ts'
import type { ThreadSetup } from './messages.ts'

/** The second argument of `startNodeInThread`. */
export interface ThreadPlugins extends Pick<StartPlugins, 'log' | 'signal'> {
  /**
   * The URL or absolute path of a module that the thread imports, such as `new URL('./plugins.js', import.meta.url)`.
   * It exports the plugins of `startNode` by their names, or as one default object. It can also export functions for
   * the options `seeds` and `secret`.
   *
   * The module shares no variables with your program, and must not start a node. A test runner's transforms and mocks
   * do not apply to it, so in a CommonJS package, name a TypeScript module `.mts`. Code preloaded with `--import` or
   * `--require`, such as `tsx`, runs in the thread too, so it should check `isMainThread` before it opens a port.
   * @default none
   */
  readonly module?: URL | string | undefined
  /**
   * TLS options, or the result of `tlsFromFiles`. Any other function has to come from `module`.
   * @default plain TCP
   */
  readonly tls?: TlsSource | undefined
}

const OWN_NAMES: readonly string[] = Object.freeze(['module', 'log', 'tls', 'signal'])
const EXAMPLE = "{ module: new URL('./plugins.js', import.meta.url) }"

const refuse = (name: string): never =>
  optionChecks.fail(
    `functions cannot be passed to a thread, nor can plugins: export ${name} from a module, and name that module by its URL in the second argument, as in ${EXAMPLE}`
  )

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export function threadSetup(options: NodeOptions, plugins: ThreadPlugins): ThreadSetup {
  // Otherwise each thread would start another, without end.
  if ((workerData as Partial<ThreadSetup> | null)?.coterieRelease !== undefined)
    optionChecks.fail(
      "startNodeInThread cannot be called in a node's thread: keep it out of plugin and preloaded modules"
    )
  if (typeof plugins === 'function') refuse('the plugins')
  if (typeof plugins === 'string' || plugins instanceof URL)
    optionChecks.fail(`the second argument must be an object, such as ${EXAMPLE}`)
  const given = optionChecks.record(plugins, 'the plugins') as StartPlugins
  const inEither = { ...options, ...given }
  for (const name of PLUGIN_NAMES) if (!OWN_NAMES.includes(name) && inEither[name] != null) refuse(name)
  refuseUnknownNames(
    Object.fromEntries(Object.entries(given).filter(([, value]) => value != null)),
    OWN_NAMES,
    'plugin'
  )
  const { log, tls } = checkPlugins({ log: plugins.log, tls: plugins.tls })
  resolveNodeOptions(options)
  for (const name of ['seeds', 'secret'] as const) if (typeof options[name] === 'function') refuse(name)
  const tlsData =
    typeof tls === 'function'
      ? { files: filesOfTls(tls) ?? refuse('tls') }
      : tls && { options: withFields(tls, ['requestCert', 'rejectUnauthorized']) }
  return {
    coterieRelease: RELEASE_VERSION,
    options: plainCopy(withFields(options, ['directory', ...ACCESS_OPTIONS]), 'options'),
    module: moduleUrl(plugins.module),
    tls: plainCopy(tlsData, 'tls'),
    hasLog: log !== undefined
  }
}

/** @throws {StoreError} STORE_INVALID_OPTIONS if the value cannot be posted */
export function plainCopy<Value>(value: Value, name: string): Value {
  try {
    return structuredClone(withoutProxies(value)) as Value
  } catch (cause) {
    return optionChecks.fail(
      `${name} must be plain data, because functions cannot be passed between threads: ${messageOf(cause)}`,
      cause
    )
  }
}

/** A node reads these fields by name, so they may be inherited getters. Dropping one would turn off access control. */
function withFields<Fields extends object>(fields: Fields, names: readonly (keyof Fields)[]): Fields {
  const entries = names.map(name => [name, fields[name]]).filter(([, value]) => value !== undefined)
  return { ...fields, ...Object.fromEntries(entries) }
}

/** Configuration libraries return proxies, which cannot be cloned. */
function withoutProxies(value: unknown): unknown {
  if (Array.isArray(value)) return Array.from(value, withoutProxies)
  if (Object.prototype.toString.call(value) !== '[object Object]') return value
  return Object.fromEntries(Object.entries(value as object).map(([name, field]) => [name, withoutProxies(field)]))
}

function moduleUrl(module: unknown): string | undefined {
  if (module === undefined || module === null) return undefined
  if (module instanceof URL) return module.href
  if (typeof module === 'string' && isAbsolute(module)) return pathToFileURL(module).href
  if (typeof module === 'string' && URL.canParse(module)) return module
  return optionChecks.fail(`module must be a URL or an absolute path, as in ${EXAMPLE}, not ${describeValue(module)}`)
}
