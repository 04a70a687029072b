/**
 * `CoterieLevel`: a client that is constructed like a `Level` database, for libraries that take such a class.
 *
 * These libraries assume that each location is a separate database, and some of them clear it. A location can therefore
 * end in a name, which selects a sublevel.
 */
import { describeValue, misspelledNameProblem } from '../../membership/base/index.ts'
import { openDespiteFakeTimers, type Seeds } from '../../membership/environment/index.ts'
import { optionChecks } from '../base/validation.ts'
import { checkDeclaration } from '../protocol/indexes/declaration.ts'
import { Client } from './client.ts'
import type { AnyCommands } from './requests/commands.ts'
import { clientArguments, type ConnectOptions, opened } from './connect.ts'
import { CONNECT_NAMES, foreignOptions } from './base/options.ts'
import { END_RESTORE_WAIT } from './restore-wait.ts'
import { SUBLEVEL_METHODS } from './sublevel.ts'

/** The options of `CoterieLevel`: those of `connect`. Options that are meant for other databases are ignored. */
export interface CoterieLevelOptions<K = string, V = string> extends ConnectOptions<K, V> {
  /**
   * The seeds, as for `connect`. With this option, the location is only a name.
   * @default the seeds in the location
   */
  readonly seeds?: Seeds | undefined
}

const EXAMPLE = "such as '127.0.0.1:7000,127.0.0.1:7001' or '127.0.0.1:7000/name'"

/** @throws {StoreError} STORE_INVALID_OPTIONS */
function parseLocation(location: string | Seeds, seeds: Seeds | undefined): { seeds: Seeds; name: string } {
  if (typeof location !== 'string') {
    if (seeds === undefined && (Array.isArray(location) || typeof location === 'function'))
      return { seeds: location, name: '' }
    return optionChecks.fail(`the location must be a string, ${EXAMPLE}, not ${describeValue(location)}`)
  }
  if (seeds !== undefined) return { seeds, name: location }
  const text = location.replace(/^coterie:\/\//, '')
  // The slashes of a seed file belong to its path.
  if (text.startsWith('file:')) return { seeds: [text], name: '' }
  const [addresses = '', ...name] = text.split('/')
  if (!/:./.test(addresses))
    optionChecks.fail(`the location '${location}' names no node: use addresses, ${EXAMPLE}, or set the option seeds`)
  return { seeds: addresses.split(',').map(address => address.trim()), name: name.join('/') }
}

/**
 * abstract-level rejects an operation that has waited for a failed opening without the reason. This adds the `cause`.
 */
function explainFailedOpening<K, V>(database: Client<K, V>, client: Client<K, V>): void {
  const deferAsync = database.deferAsync.bind(database)
  database.deferAsync = (operation, options) =>
    deferAsync(operation, options).catch((error: unknown) => {
      if ((error as { code?: unknown }).code === 'LEVEL_DATABASE_NOT_OPEN') (error as Error).cause ??= client.openError
      throw error
    })
}

/**
 * Creates a sublevel that opens and closes its client, and also has the methods that only a client has. The client
 * changes its status inside `_open` and `_close`, so abstract-level orders overlapping calls of `open` and `close`.
 */
function owningSublevel<K, V>(client: Client<K, V>, name: string, options: object): Client<K, V> {
  // These two options of a sublevel would change its prefix and its features.
  const { separator: _, manifest: __, ...forwarded } = foreignOptions(options)
  const encodings = { keyEncoding: client.keyEncoding(), valueEncoding: client.valueEncoding() }
  const sublevel = client.sublevel<K, V>(name, { ...forwarded, ...encodings }) as unknown as Client<K, V>
  const [open, close] = [sublevel._open.bind(sublevel), sublevel._close.bind(sublevel)]
  let hasStarted = false
  sublevel._open = async () => {
    hasStarted = true
    await (client.status === 'opening' ? client.whenOpen() : opened(client))
    await open()
  }
  sublevel._close = async () => {
    await close()
    // A client that is closing closes its sublevels, and waits for them.
    if (client.status !== 'closing') await client.close()
  }
  const closeSublevel = sublevel.close.bind(sublevel)
  sublevel.close = () => {
    client[END_RESTORE_WAIT]()
    return closeSublevel()
  }
  // abstract-level skips `_close` if the database is closed before it has begun to open. So it does for the client.
  sublevel.once('closing', () => {
    if (!hasStarted) void client.close()
  })
  explainFailedOpening(sublevel, client)
  for (const method of Object.keys(client.supports.additionalMethods)) {
    if (method in SUBLEVEL_METHODS) continue
    Object.assign(sublevel, { [method]: (Reflect.get(client, method) as () => unknown).bind(client) })
  }
  confineIndexes(sublevel, (sublevel as unknown as { readonly prefix: string }).prefix)
  return Object.defineProperty(sublevel, 'view', { get: () => client.view })
}

/** An index covers stored keys. A prefix without that of the sublevel would select none of its keys, or another's. */
function confineIndexes<K, V>(sublevel: Client<K, V>, own: string): void {
  const createIndex = sublevel.createIndex.bind(sublevel)
  sublevel.createIndex = async (name, declaration, options) => {
    const { prefix } = checkDeclaration(declaration)
    if (!prefix.startsWith(own))
      optionChecks.fail(`the prefix of an index is that of the stored keys, so here it must begin with '${own}'`)
    return await createIndex(name, declaration, options)
  }
}

/** Makes closing wait for the reads and writes in flight, as LevelDB does. Libraries close without awaiting them. */
function finishBeforeClosing<K, V>(client: Client<K, V>): void {
  const inFlight = new Set<Promise<unknown>>()
  for (const name of ['_get', '_getMany', '_getEntries', '_put', '_del', '_batch'] as const) {
    const method = client[name].bind(client) as (...args: unknown[]) => Promise<never>
    client[name] = (...args: unknown[]) => {
      const operation = method(...args)
      const forget = (): boolean => inFlight.delete(operation)
      inFlight.add(operation)
      operation.then(forget, forget)
      return operation
    }
  }
  const close = client._close.bind(client)
  client._close = async () => {
    await Promise.allSettled(inFlight)
    await close()
  }
}

/**
 * A {@link Client} that is created like `new Level(location, options)`. It connects in the background, and operations
 * wait until it has. Pass the class to a library that takes a `Level` class, or use it where you cannot await
 * `connect`.
 *
 * To handle a failure to connect, await `open()`. It rejects with LEVEL_DATABASE_NOT_OPEN, whose `cause` is the error
 * that `connect` would throw. `close()` waits for the gets, puts, deletions and batches that are in flight.
 *
 * Await `open()` before you call `snapshot()`. A subclass must use a location without a name, because a sublevel lacks
 * its methods.
 */
export class CoterieLevel<K = string, V = string, C = AnyCommands> extends Client<K, V, C> {
  /** The location that was passed to the constructor. */
  declare readonly location: string | Seeds

  /**
   * @param location seeds, separated by commas and optionally followed by `/name`; or a list or function as for
   * `connect`. With a name, the result is the sublevel of that name, so other keys are out of its reach. Locks,
   * commands and the names of indexes are not confined to it.
   * @throws {StoreError} STORE_INVALID_OPTIONS
   */
  constructor(location: string | Seeds, options?: CoterieLevelOptions<K, V> | null) {
    const { seeds: given, ...rest } = optionChecks.record(options ?? {}, 'options') as CoterieLevelOptions<K, V>
    const problem = misspelledNameProblem(options ?? {}, [...CONNECT_NAMES, 'seeds'])
    if (problem !== undefined) optionChecks.fail(problem)
    const { seeds, name } = parseLocation(location, given)
    if (!/^[#-~]*$/.test(name))
      optionChecks.fail(`the name '${name}' must consist of ASCII characters other than spaces, ! and "`)
    const [components, coreOptions] = clientArguments(seeds, rest)
    super(components, coreOptions)
    openDespiteFakeTimers(this)
    // Whether the compiler accepts `this` as a `Client` depends on the order in which it checks the files.
    const client = this as unknown as Client<K, V>
    explainFailedOpening(client, client)
    finishBeforeClosing(client)
    // A subclass may have an accessor of that name.
    if (!Reflect.has(this, 'location')) this.location = location
    if (name !== '') return Object.assign(owningSublevel(client, name, coreOptions), { location }) as this
  }
}
