/**
 * The plugins of a node: their types, and the checks of what a user passes in.
 *
 * Users pass `NodePlugins` to `startNode` or `createNode`, which add this machine's clock, network and disk to form the
 * `NodeComponents` that a `StoreNode` is built from.
 *
 * Pure.
 */
import { isClass } from '../../../../membership/base/index.ts'
import { checkEnvironment } from '../../../../membership/environment/index.ts'
import type {
  BroadcasterFactory,
  Database,
  DetectorFactory,
  Environment,
  Fold,
  Log,
  StorageFactory,
  TlsSource,
  Transport
} from '../../../../membership/index.ts'
import { factoryChecks } from '../../../../membership/internal.ts'
import type { PlacementStrategy, PlacementTable } from '../../../../ring/index.ts'
import { optionChecks, refuseUnknownNames } from '../../../base/validation.ts'
import type { Commands } from '../../commands/command.ts'
import type { StartHost } from '../../indexes/declared/messages.ts'
import type { Indexes } from '../../indexes/definition.ts'
import type { DiskGauge } from '../../partitions/disk/disk-monitor.ts'
import type { AgreedState } from '../../../protocol/agreed-state.ts'
import type { LevelRange } from '../../../protocol/cluster/levels.ts'
import type { EngineGuard } from '../../storage/directory/engine-guard.ts'
import type { OpenedStore, SegmentFilesAccess } from '../../storage/directory/open.ts'
import type { StorageTraits } from '../../storage/directory/self-test.ts'
import type { Unlock } from '../../storage/locks/socket-lock.ts'
import type { DirectoryLock } from '../../storage/locks/directory-lock.ts'
import type { StartableDetector } from './detector.ts'

/** The plugins that customize a node's membership. */
export interface MembershipPlugins {
  /**
   * The failure detector, which decides whether other members are alive. If you pass a function, it is called once for
   * a dummy member before the node starts, to catch mistakes early. With the option `standIn`, your detector's
   * `replied` is also called when a busy member's stand-in responds to a probe.
   * @default phiAccrual()
   */
  readonly detector?: DetectorFactory | StartableDetector | undefined
  /**
   * Disseminates alerts and votes to the other members. Use the same broadcaster on every node, because some depend on
   * all members relaying messages. Like the detector, it is called once as a test before the node starts.
   * @default gossip
   */
  readonly broadcaster?: BroadcasterFactory | undefined
  /**
   * Computes the placement from the sequence of configurations. Nodes in one process can share a fold from
   * `createAgreedStateFold`, so that each placement is computed only once.
   * @default a new fold for this node
   */
  readonly fold?: Fold<AgreedState> | undefined
}

/** The second argument of `createNode`. Every plugin is optional. */
export interface NodePlugins extends MembershipPlugins {
  /**
   * The strategy that assigns partitions to nodes: `tokenRing`, or your own, for example from `choosingPlacement` in
   * `coterie/ring`. It is tested before use. All nodes must use the same strategy for the life of the cluster, and a
   * node with a different strategy is refused.
   * @default foldPlacement
   */
  readonly placement?: PlacementStrategy<PlacementTable> | undefined
  /**
   * Returns the node's database: any abstract-level database with binary keys and values. It is tested before use. The
   * function receives the option `directory` unchanged, so that can be any name that your storage understands.
   * @default LevelDB in `directory`
   */
  readonly storage?: StorageFactory | undefined
  /**
   * The functions that clients can call by name with `db.run`. A command runs on the node that leads its partition, so
   * register the same commands on every node.
   * @default none
   */
  readonly commands?: Commands | undefined
  /**
   * The stores of your own that clients can query by name with `db.query`. Each node feeds them from its replicas, so
   * register the same indexes on every node.
   * @default none
   */
  readonly indexes?: Indexes | undefined
  /**
   * Receives the node's log messages.
   * @default warnings and errors, as JSON lines on standard error
   */
  readonly log?: Log | undefined
  /**
   * Enables TLS, which all other nodes and all clients must then use too. If you pass a function, it is called for each
   * new connection, so certificates can be rotated while the node runs. `tlsFromFiles` returns such a function.
   * @default plain TCP
   */
  readonly tls?: TlsSource | undefined
  /**
   * Carries all messages to and from other nodes and clients. The node starts and closes the transport, so each node
   * needs a new instance.
   *
   * The options `listen`, `advertise`, `connectionsMax`, `allowedOrigins`, `http` and `standIn`, the options of access
   * control and the plugin `tls` configure the built-in transport and cannot be combined with this plugin. Instead of
   * `standIn`, pass a `StandIn` as `detector`. The node trusts every sender, unless the transport sets
   * `Remote.principal`.
   * @default WebSockets
   */
  readonly transport?: Transport | undefined
}

/** The second argument of `startNode`: the plugins, and a signal that cancels the start. */
export interface StartPlugins extends NodePlugins {
  /**
   * Aborts the start: `startNode` rejects with the signal's reason, leaves nothing open, and can be called again on the
   * same directory. The signal has no effect on a started node, so `AbortSignal.timeout` works as a startup timeout. To
   * stop a node, call `close()`.
   * @default none
   */
  readonly signal?: AbortSignal | null | undefined
}

/** The steps of opening a data directory that depend on the machine and on the storage engine. */
export interface StorageHooks {
  /**
   * A string that changes whenever the machine reboots. It says whether the uptime can measure downtime, and with
   * durability `'os'`, whether a crash was a power loss.
   * @default unknown, so every unclean shutdown is treated as a power loss
   */
  readonly bootId?: string | undefined
  /**
   * With durability `'os'`, makes all earlier unsynced writes to a directory durable. Needed if a synced write to the
   * storage does not also flush earlier writes.
   * @default a synced write is assumed to flush all earlier writes
   */
  readonly syncEarlier?: (directory: string) => Promise<void>
  /**
   * Tests the open database before the node writes to it, and returns the database's limits.
   * @default no test, and the database is assumed to accept keys of the maximum size
   */
  readonly checkStorage?: (database: Database, directory: string) => Promise<StorageTraits | void>
  /**
   * Inspects a directory before it is opened, to refuse a directory that a different storage engine wrote.
   * @default no directory is refused
   */
  readonly guardDirectory?: (directory: string) => Promise<EngineGuard>
  /**
   * Saves and reports the user's keys whose names have become reserved, before the node serves requests.
   * @default such keys are not looked for
   * @internal
   */
  readonly saveDisplacedKeys?: (directory: string, database: Database, store: OpenedStore, log: Log) => Promise<void>
  /**
   * Locks a directory before anything opens it. If it returns undefined, it is called again once the store exists.
   * @default the directory is neither locked nor watched
   * @internal
   */
  readonly lockDirectory?: (storage: StorageFactory, directory: string, log: Log) => Promise<DirectoryLock | undefined>
  /**
   * Locks an open database against other processes. It is called before anything is written. If the database has no
   * store ID yet, it should return undefined, and is called again once the ID exists.
   * @default the storage is assumed to lock itself
   */
  readonly lockStore?: (database: Database, directory: string) => Promise<Unlock | undefined>
  /**
   * Lets the node keep its write-ahead log and large values in files.
   * @default everything is kept in the database
   */
  readonly segmentFiles?: SegmentFilesAccess
  /**
   * Returns a gauge for the disk that holds the open directory, or undefined if the data is not on a disk. `openedAtMs`
   * is the wall-clock time just before the storage was opened.
   * @default disk space is not measured, and the disk never counts as nearly full
   */
  readonly diskGauge?: (directory: string, openedAtMs: number) => Promise<DiskGauge | undefined>
  /**
   * Tests the disk of a directory with a write that bypasses the storage. It is not used if `lockDirectory` has found
   * no directory.
   * @default only the storage is tested
   * @internal
   */
  readonly writeScratch?: ((directory: string, sync: boolean) => Promise<void>) | undefined
  /**
   * Returns the path under which the indexes of a data directory keep their files.
   * @default indexes have no directory, and cannot be modules
   */
  readonly indexDirectory?: ((directory: string) => string) | undefined
  /**
   * Starts what runs the declared indexes.
   * @default a worker thread, which virtual time does not wait for
   * @internal
   */
  readonly indexHost?: StartHost | undefined
}

/** The first argument of the `StoreNode` constructor: everything that the node depends on. */
export interface NodeComponents extends MembershipPlugins, StorageHooks {
  /** The clock, random source, log, transport and storage that the node runs on. */
  readonly environment: Environment
  /**
   * The functions that clients can call by name with `db.run`.
   * @default none
   */
  readonly commands?: Commands
  /**
   * The stores that clients can query by name with `db.query`.
   * @default none
   */
  readonly indexes?: Indexes | undefined
  /**
   * The cluster levels that the node offers, so that a simulation can mix releases.
   * @internal
   */
  readonly levels?: LevelRange
}

const COMPONENT_NAMES: readonly (keyof NodeComponents)[] = Object.freeze([
  'environment',
  'detector',
  'broadcaster',
  'fold',
  'bootId',
  'syncEarlier',
  'checkStorage',
  'guardDirectory',
  'saveDisplacedKeys',
  'lockDirectory',
  'lockStore',
  'diskGauge',
  'writeScratch',
  'segmentFiles',
  'indexDirectory',
  'indexHost',
  'commands',
  'indexes',
  'levels'
])

interface PluginShape {
  /** Describes a valid plugin, for the error message. */
  readonly expected: string
  /** True if the plugin can be a function. */
  readonly callable?: true
  /** The methods that the plugin needs if it is an object. Absent if it cannot be an object. */
  readonly methods?: readonly string[]
}

const PLUGIN_SHAPES: Readonly<Record<keyof NodePlugins, PluginShape>> = Object.freeze({
  placement: {
    expected: 'a strategy, such as tokenRing or the result of choosingPlacement',
    methods: ['first', 'next', 'encode', 'decode']
  },
  fold: { expected: 'a fold', methods: ['initial', 'next', 'encode', 'decode'] },
  storage: { expected: 'a function that returns the database of a directory, such as levelStorage', callable: true },
  commands: { expected: 'an object that maps names to functions', methods: [] },
  indexes: { expected: 'an object that maps names to the URLs of modules', methods: [] },
  log: { expected: 'a log', methods: ['debug', 'info', 'warn', 'error'] },
  tls: { expected: 'an object, or a function that returns one', callable: true, methods: [] },
  transport: {
    expected: 'a transport',
    methods: ['start', 'send', 'isBusy', 'sendToAll', 'receive', 'onLink', 'queuedBytes', 'connect', 'close']
  },
  detector: {
    expected:
      'a function that creates a detector, such as phiAccrual(), or an object that can be started, such as a StandIn',
    callable: true,
    methods: ['start', 'close', 'detector']
  },
  broadcaster: { expected: 'a function that creates a broadcaster, such as gossip or unicastToAll', callable: true }
})

export const PLUGIN_NAMES = Object.freeze(Object.keys(PLUGIN_SHAPES)) as readonly (keyof NodePlugins)[]

/** Membership's checks of detector and broadcaster factories, set up to throw STORE_INVALID_OPTIONS. */
export const { checkedDetectors, checkedBroadcasters } = factoryChecks(optionChecks, 'plugin')

/**
 * Checks the names and shapes of a user's plugins, and drops entries that are null or undefined.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function checkPlugins(plugins: NodePlugins): NodePlugins {
  refuseUnknownNames(plugins, PLUGIN_NAMES, 'plugin')
  refuseStorageClass(plugins.storage, 'the plugin storage')
  const given = Object.entries(plugins).filter(([, plugin]) => plugin !== undefined && plugin !== null)
  for (const [name, plugin] of given as [keyof NodePlugins, unknown][]) {
    const { expected, callable = false, methods } = PLUGIN_SHAPES[name]
    if (callable && typeof plugin === 'function') continue
    const missing =
      typeof plugin === 'object'
        ? methods?.filter(method => typeof (plugin as Record<string, unknown>)[method] !== 'function')
        : undefined
    if (missing?.length === 0) continue
    const actual = missing === undefined ? typeof plugin : `an object without ${missing.join(', ')}`
    optionChecks.fail(`the plugin ${name} must be ${expected}, not ${actual}`)
  }
  return Object.fromEntries(given)
}

/** @throws {StoreError} STORE_INVALID_OPTIONS */
function refuseStorageClass(storage: unknown, what: string): void {
  if (!isClass(storage)) return
  const example = `directory => new ${storage.name || 'Database'}(directory)`
  optionChecks.fail(`${what} must be a function that returns the database of a directory, not a class: pass ${example}`)
}

/**
 * Checks the first argument of the `StoreNode` constructor, and replaces plugins that are null with undefined.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function checkComponents(components: NodeComponents): NodeComponents {
  const { callable, object, record } = optionChecks
  refuseUnknownNames(components ?? null, COMPONENT_NAMES, 'component')
  const { environment, bootId, segmentFiles, syncEarlier, checkStorage, guardDirectory, lockStore, diskGauge } =
    components
  const { clock = null, random = null, log = null, transport, storage } = record(environment, 'environment')
  checkEnvironment({ clock, random, log }, 'environment.', optionChecks)
  object(transport, 'environment.transport', 'a transport', PLUGIN_SHAPES.transport.methods as readonly never[])
  callable(storage, 'environment.storage', 'returns the database of a directory')
  refuseStorageClass(storage, 'environment.storage')
  const { detector, broadcaster, fold, commands, indexes } = components
  const plugins = checkPlugins({ detector, broadcaster, fold, commands, indexes })
  const hooks = {
    syncEarlier,
    checkStorage,
    guardDirectory,
    lockStore,
    diskGauge,
    lockDirectory: components.lockDirectory,
    saveDisplacedKeys: components.saveDisplacedKeys,
    writeScratch: components.writeScratch,
    indexDirectory: components.indexDirectory,
    indexHost: components.indexHost
  }
  for (const [name, hook] of Object.entries(hooks)) if (hook !== undefined) callable(hook, name, 'gets the directory')
  return { environment, bootId, segmentFiles, levels: components.levels, ...hooks, ...plugins } as NodeComponents
}
