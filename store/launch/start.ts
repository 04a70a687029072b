/**
 * Creates and starts nodes on this machine. They use the system clock, and WebSockets and LevelDB unless the user
 * passes plugins for these.
 *
 * A node owns its transport and its database, and closes them when it closes.
 */
import { networkInterfaces } from 'node:os'
import { resolve } from 'node:path'
import {
  type Clock,
  createJsonLog,
  createRealClock,
  createSystemRandom,
  guardedLog,
  parseAddress,
  type Transport
} from '../../membership/environment/index.ts'
import { type Fold, StandIn } from '../../membership/index.ts'
import { createWebSocketTransport, isExposedAt, NODE_GUARDS, reloadingTls } from '../../membership/transport/index.ts'
import { refuseExposure, resolveNodeAccess, transportOptionsOf } from '../server/access/node-access.ts'
import { optionChecks, refuseUnknownNames } from '../base/validation.ts'
import { parseBoolean, unquote } from '../base/setting-text.ts'
import { HttpServer } from '../http/server.ts'
import { startable, wrapDetector } from '../server/node/setup/detector.ts'
import { openDiskGauge, openPluginDiskGauge } from '../server/node/setup/disk-gauge.ts'
import { withMemoryDefaults } from '../server/node/setup/machine-memory.ts'
import { ACCESS_OPTIONS, type NodeOptions, resolveNodeOptions } from '../server/node/setup/options.ts'
import { ownAddress } from '../server/node/setup/own-address.ts'
import {
  checkedBroadcasters,
  checkedDetectors,
  checkPlugins,
  type NodePlugins,
  PLUGIN_NAMES,
  type StartPlugins,
  type StorageHooks
} from '../server/node/setup/plugins.ts'
import { checkRuntime } from '../base/runtime.ts'
import { type CoterieNode, SystemNode, type SystemNodeSetup } from './system-node.ts'
import { parseListenAddress } from '../protocol/cluster/address.ts'
import { CLIENT_HEAP_BYTES_MAX } from '../protocol/records/wire-limits.ts'
import { type AgreedState, createAgreedStateFold } from '../protocol/agreed-state.ts'
import { saveDisplacedKeys } from '../server/storage/directory/displaced-keys.ts'
import { writeScratchFile } from '../server/storage/directory/disk-tests.ts'
import { guardLevelDirectory, guardPluginDirectory } from '../server/storage/directory/engine-guard.ts'
import { levelStorage } from '../server/storage/leveldb/level-storage.ts'
import { readBootId, syncLevelLogs, syncPluginLogs } from '../server/storage/directory/power-loss.ts'
import { SegmentFiles } from '../server/storage/leveldb/segment-files.ts'
import { selfTestStorage } from '../server/storage/directory/self-test.ts'
import { lockIfUsed } from '../server/storage/directory/storage-lock.ts'
import { lockStore } from '../server/storage/directory/store-lock.ts'
import { watchLogWrites } from '../server/storage/base/thread-pool.ts'
import type { PoolCall } from '../server/storage/base/pool-monitor.ts'

export type { CoterieNode } from './system-node.ts'
export { DirectoryLock } from '../server/storage/locks/directory-lock.ts'
export { quarantine } from '../server/storage/directory/quarantine.ts'
export { levelStorage }

/** The options that apply only to the built-in transport. */
export const TRANSPORT_OPTIONS = Object.freeze([
  'listen',
  'advertise',
  'connectionsMax',
  'allowedOrigins',
  'standIn',
  'http',
  ...ACCESS_OPTIONS
] as const)

/**
 * The transport may queue this many bytes on top of `answerBytesMax`. That leaves room for responses that the limit
 * does not count, such as errors and status reports, and for a single oversized response.
 */
const OUTBOUND_MARGIN_BYTES = 128 * 1024 * 1024

/** The transport plugins that already belong to a node in this process. */
const claimedTransports = new WeakSet<Transport>()

/**
 * Creates a node and starts it. Resolves when the node is a member of its cluster.
 * @throws the errors of `createNode` and `StoreNode.start`
 */
export async function startNode(options: NodeOptions, plugins: StartPlugins = {}): Promise<CoterieNode> {
  refuseUnknownNames(plugins, [...PLUGIN_NAMES, 'signal'], 'plugin')
  const { signal, ...nodePlugins } = plugins
  const node = createNode(options, nodePlugins)
  await node.start(signal)
  return node
}

/**
 * Creates a node without starting it, so that you can add event listeners before you call `start()`.
 * @throws {StoreError} STORE_INVALID_OPTIONS, also if the node would listen beyond loopback without a secret, mutual
 * TLS or `anonymous`; STORE_NOT_SUPPORTED on a Node.js before 26.1
 * @throws {TransportError} TRANSPORT_ADDRESS_INVALID if `listen` is a wildcard that needs `advertise`
 */
export function createNode(options: NodeOptions, plugins: NodePlugins = {}): CoterieNode {
  return createNodeWithHooks(options, plugins, {})
}

/** Like `createNode`, but `hooks` replace some of the ways in which the node uses the file system. */
export function createNodeWithHooks(options: NodeOptions, plugins: NodePlugins, hooks: StorageHooks): CoterieNode {
  checkRuntime()
  const given = checkPlugins(plugins)
  const { directory, connectionsMax, allowedOrigins, standIn, http, ...resolved } = resolveNodeOptions(options)
  const { bytesInFlightMax, answerBytesMax } = resolveNodeOptions(withMemoryDefaults(options))
  const { storage = levelStorage, commands } = given
  const log = guardedLog(given.log ?? createJsonLog({ level: 'warn' }))
  const fold = resolveFold(given)
  if (given.transport !== undefined) claimTransport(given.transport, options, given)
  const detector = startable(typeof given.detector === 'function' ? checkedDetectors(given.detector) : given.detector)
  const broadcaster = given.broadcaster && checkedBroadcasters(given.broadcaster)

  const clock = createRealClock()
  const random = createSystemRandom()
  const tls = given.tls === undefined ? undefined : reloadingTls(given.tls, log, optionChecks)
  const access = resolveNodeAccess(options, { log, tls })
  if (options.anonymous === undefined)
    refuseExposure(typeof http === 'string' ? [resolved.listen, http] : [resolved.listen], access, tls)
  const listen = parseListenAddress(resolved.listen)
  const advertise = resolved.advertise ?? ownAddress(listen, networkInterfaces)
  const ownHost = advertise === undefined ? listen.host : parseAddress(advertise).host
  let httpServer: HttpServer | undefined
  const webSockets =
    given.transport !== undefined
      ? undefined
      : createWebSocketTransport({
          listen,
          ...(advertise === undefined ? {} : { advertise }),
          ...(tls === undefined ? {} : { tls }),
          ...transportOptionsOf(access),
          connectionsMax,
          allowedOrigins,
          [NODE_GUARDS]: { defersContinue: true, clientHeapBytesMax: CLIENT_HEAP_BYTES_MAX },
          inboundBytesMax: bytesInFlightMax,
          outboundBytesMax: answerBytesMax + OUTBOUND_MARGIN_BYTES,
          ...(http === true ? { onHttpRequest: (request, response) => httpServer?.handle(request, response) } : {}),
          clock,
          random,
          log
        })
  if (webSockets !== undefined && typeof http === 'string')
    webSockets.access.isExposed ||= isExposedAt(parseListenAddress(http).host, access, tls)
  const createOwnTransport = (ownClock: Clock): Transport =>
    createWebSocketTransport({ clock: ownClock, log, tls, ...transportOptionsOf(access) })
  const createHttpServer: SystemNodeSetup['createHttpServer'] = parts => {
    if (http === false || webSockets === undefined) return undefined
    const limits = { connectionsMax, allowedOrigins, bytesInFlightMax, answerBytesMax }
    httpServer = new HttpServer(
      { ...parts, transport: webSockets, clock, log, tls },
      { listen: http === true ? undefined : parseListenAddress(http), ownHost, ...limits }
    )
    return httpServer
  }
  const standInDetector =
    standIn === false
      ? undefined
      : new StandIn(
          { clock, random, log },
          {
            host: listen.host,
            ...(standIn === true ? {} : { port: standIn.port }),
            ...(advertise === undefined ? {} : { advertise: ownHost }),
            secret: transportOptionsOf(access).secret,
            acceptsUnsigned: access.anonymous === 'all'
          }
        )
  const usesLevel = storage === levelStorage
  const hasTransportPlugin = webSockets === undefined
  return new SystemNode(
    {
      environment: { clock, random, log, transport: given.transport ?? webSockets!, storage },
      detector: standInDetector === undefined ? detector : wrapDetector(standInDetector, detector),
      broadcaster,
      fold,
      ...(commands === undefined ? {} : { commands }),
      indexes: given.indexes,
      ...systemStorageHooks(usesLevel, hasTransportPlugin, watchLogWrites(log)),
      ...hooks
    },
    withMemoryDefaults({
      ...options,
      awaitRestore: options.awaitRestore ?? awaitRestoreVariable(),
      standIn: false,
      ...Object.fromEntries(ACCESS_OPTIONS.map(name => [name, undefined])),
      // Resolve the path now, in case the process changes its working directory later.
      directory: usesLevel ? resolve(directory) : directory
    }),
    {
      createHttpServer,
      tls,
      hasTransportPlugin,
      createOwnTransport,
      hasAccessControl: webSockets?.access.authenticator.isEnabled === true
    }
  )
}

/**
 * The only option that a library's node takes from the environment, because a recovery must not need a new build.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
function awaitRestoreVariable(): boolean {
  const text = process.env['COTERIE_AWAIT_RESTORE'] ?? ''
  if (unquote(text) === '') return false
  return parseBoolean(text) ?? optionChecks.fail(`COTERIE_AWAIT_RESTORE must be true or false, not '${text}'`)
}

function systemStorageHooks(usesLevel: boolean, hasTransportPlugin: boolean, logWrite: PoolCall): StorageHooks {
  return {
    bootId: readBootId(),
    saveDisplacedKeys,
    lockDirectory: lockIfUsed,
    writeScratch: writeScratchFile,
    indexDirectory: path => resolve(path, 'indexes'),
    // The lock is a socket. Other processes cannot open an in-memory database, so a node that uses neither the network
    // nor the disk does without it.
    lockStore: async (database, path) =>
      hasTransportPlugin && database.supports.permanence === false ? undefined : await lockStore(database, path),
    segmentFiles: {
      open: (path, locate) => new SegmentFiles(resolve(path), locate, logWrite),
      isPreferred: usesLevel,
      logWrite
    },
    ...(usesLevel
      ? { guardDirectory: guardLevelDirectory, diskGauge: openDiskGauge, syncEarlier: syncLevelLogs }
      : {
          guardDirectory: guardPluginDirectory,
          diskGauge: openPluginDiskGauge,
          checkStorage: selfTestStorage,
          syncEarlier: syncPluginLogs
        })
  }
}

/**
 * Checks that a transport plugin is unused and that no option conflicts with it.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
function claimTransport(transport: Transport, options: NodeOptions, { tls }: NodePlugins): void {
  const { fail } = optionChecks
  const option = TRANSPORT_OPTIONS.find(name => options[name] !== undefined && options[name] !== false)
  if (option === 'standIn') {
    fail('the option standIn cannot be used with the plugin transport: pass a StandIn as the plugin detector instead')
  }
  const advice = 'leave it out, and configure that transport'
  if (option !== undefined) fail(`the option ${option} has no effect with the plugin transport: ${advice}`)
  if (tls !== undefined) fail(`the plugin tls has no effect with the plugin transport: ${advice}`)
  if (claimedTransports.has(transport)) {
    fail('the plugin transport was given to another node before: create a new transport for each node')
  }
  claimedTransports.add(transport)
}

/**
 * Returns the plugin `fold`, or creates a fold for the plugin `placement`.
 * @throws {StoreError} STORE_INVALID_OPTIONS if both are given, or the strategy fails its test
 */
export function resolveFold({ fold, placement }: NodePlugins): Fold<AgreedState> {
  if (fold !== undefined && placement !== undefined) {
    optionChecks.fail(
      'the plugin placement has no effect with the plugin fold: pass it to createAgreedStateFold instead'
    )
  }
  if (fold !== undefined) return fold
  try {
    return createAgreedStateFold(placement)
  } catch (cause) {
    return optionChecks.fail((cause as Error).message, cause)
  }
}
