/**
 * `coterie start`: runs a node in this process until it is interrupted, leaves the cluster or fails.
 *
 * On SIGINT, SIGTERM or SIGHUP the node hands over the partitions it leads and shuts down gracefully. It keeps its
 * data, and rejoins the cluster when it is restarted with the same directory. With `--leave-on-stop`, it first tries to
 * leave the cluster.
 *
 * If a running node finds its directory damaged and the cluster can do without it, a new store takes its place.
 *
 * Owns: the node.
 */
import { createSystemClock, type Log, nextTurn, unlessAborted } from '../../../membership/environment/index.ts'
import { LOG_OPTIONS, createLog, withoutViewChanges } from '../base/logs.ts'
import { NodeLog } from '../cluster/node-log.ts'
import { modesIn } from '../../base/file-modes.ts'
import type { CoterieNode } from '../../launch/start.ts'
import type { NodeOptions } from '../../server/node/setup/options.ts'
import type { NodePlugins } from '../../server/node/setup/plugins.ts'
import { StartNotices } from '../../server/node/setup/start-notices.ts'
import { list, plainCount } from '../../../membership/base/index.ts'
import {
  type Arguments,
  codeOf,
  type CliCommand,
  DEFAULT_ADDRESS,
  formatError,
  EXIT,
  type Terminal
} from '../base/command.ts'
import { loadCommands } from '../base/commands-file.ts'
import { addressWarnings, checkRepair, directoryOf, withOrigin, startOptions } from '../options/start.ts'
import { ENGINE_NAMES, engineFilesOf, loadStorage, storageModuleOf } from '../base/storage.ts'
import { RejoinFile } from '../cluster/rejoin-file.ts'
import { jsonLine } from '../base/text.ts'
import { NODE_ACCESS_OPTIONS } from '../options/access.ts'
import { parseIndexes } from '../options/indexes.ts'
import { NODE_TLS_OPTIONS, parseTls } from '../options/tls.ts'
import { ReplaceableDamage } from '../../server/scrub/replacement.ts'

/**
 * Prints one line on standard output per lifecycle event. Scripts parse these lines, so their text must not change.
 * Everything else, such as which nodes a new cluster is waiting for, goes to the log.
 */
class Reporter {
  readonly #node: CoterieNode
  readonly #terminal: Terminal
  readonly #json: boolean
  #joined = false
  #ready = false

  constructor(node: CoterieNode, terminal: Terminal, json: boolean) {
    this.#node = node
    this.#terminal = terminal
    this.#json = json
  }

  /** Reports the join. If the node became ready in the same tick, `ready` is printed afterwards. */
  joined(): void {
    this.#joined = true
    const { address, storeId, epoch, members, clusterId } = this.#node.status()
    const { expect } = this.#node.membership.state
    this.#print(
      { event: 'joined', address, storeId, clusterId, epoch, members, expect },
      `joined at ${address}: store ${storeId}, epoch ${epoch}, ${plainCount(members, 'member')}`
    )
    if (this.#ready) this.#printReady()
    else this.waiting()
  }

  /**
   * Reports that a new cluster is still short of `--expect` members, and again on every view change. Printed only with
   * `--json`; people read the log instead.
   */
  waiting(): void {
    if (!this.#joined || this.#ready || !this.#json) return
    const { address, members } = this.#node.status()
    const { expect } = this.#node.membership.state
    // Once the last member joins, `ready` is printed in the same tick.
    if (members < expect) this.#terminal.out(jsonLine({ event: 'waiting', address, members, expect }))
  }

  ready(): void {
    this.#ready = true
    if (this.#joined) this.#printReady()
  }

  left(): void {
    this.#print({ event: 'left', address: this.#node.address }, 'left the cluster')
  }

  /** @param reason why the node did not leave, with `--leave-on-stop` */
  closed(reason: string | undefined): void {
    this.#print({ event: 'closed', address: this.#node.address, ...(reason === undefined ? {} : { reason }) }, 'closed')
  }

  #printReady(): void {
    const {
      address,
      epoch,
      partitions: { total, seats }
    } = this.#node.status()
    this.#print(
      { event: 'ready', address, epoch, partitions: total, seats },
      `ready at ${address}: replica of ${seats} of ${plainCount(total, 'partition')}`
    )
  }

  #print(event: Readonly<Record<string, unknown>>, line: string): void {
    this.#terminal.out(this.#json ? jsonLine(event) : line)
  }
}

/** The most members that a replacement store tries as seeds. */
const SEEDS_MAX = 128

const importNode = () => import('../../launch/start.ts')
let nodeModule: ReturnType<typeof importNode> | undefined

/** Loaded lazily so that the other commands start faster, and kept because a repair starts a second node. */
const loadNode = () => (nodeModule ??= importNode())

/**
 * Waits until the signals that have arrived are handled. Node.js loads modules without returning to the event loop, and
 * the current turn may already have polled.
 */
async function pendingSignals(): Promise<void> {
  await nextTurn()
  await nextTurn()
}

async function start(given: Arguments, terminal: Terminal): Promise<number> {
  const { log } = withOrigin(given, args => createLog(args, terminal))
  // Warn first: an ignored environment variable may be the cause of an error below.
  for (const warning of given.warnings) log.warn({}, warning)
  const options = { directory: directoryOf(given), ...startOptions(given) }
  for (const warning of addressWarnings(options)) log.warn({}, warning)
  checkRepair(given)
  // Storage engines create their files in native code, where only the umask can restrict them.
  terminal.restrictFiles?.(modesIn(options.directory).directory)
  const indexes = withOrigin(given, parseIndexes)
  const file = given.text('commands')
  const notices = new StartNotices({ clock: createSystemClock(), log })
  const commands = file === undefined ? {} : await notices.during(`the module ${file} to load`, loadCommands(file))
  const engine = given.text('storage')
  const storage = loadStorage(engine ?? 'level', options.directory)
  const loaded = {
    commands,
    indexes,
    storage: await notices.during(`the storage ${engine ?? 'level'} to load`, storage)
  }
  const rejoin = new RejoinFile(options.directory)
  // The recorded addresses may be outdated by now, so `--seed` applies too.
  let seeds = rejoin.read()?.concat(given.texts('seed')).slice(-SEEDS_MAX)
  if (seeds !== undefined) log.warn({}, 'continuing to replace a damaged store: this node joins its earlier cluster')
  for (let mayRepair = given.flag('repair') || seeds !== undefined; ; mayRepair = false) {
    try {
      if (seeds === undefined) return await run(given, options, loaded, terminal)
      // The new store must join the cluster, even if the flags tell it to bootstrap one or to wait for a restore.
      const joining = { ...options, found: false, dev: false, restored: false, expect: undefined, seeds }
      return await run(given, joining, loaded, terminal, () => rejoin.remove())
    } catch (error) {
      // The files of a storage module are unknown, so they cannot be moved.
      if (storageModuleOf(engine) !== undefined) throw error
      const isReplaceable = error instanceof ReplaceableDamage
      if (!isReplaceable && (!mayRepair || codeOf(error) !== 'STORE_DIRECTORY_DAMAGED')) throw error
      const { DirectoryLock, quarantine } = await loadNode()
      // Another process may have taken the directory since the node released it.
      const lock = await DirectoryLock.take(options.directory, log)
      try {
        if (isReplaceable) rejoin.write((seeds = error.seeds.slice(0, SEEDS_MAX)))
        const target = quarantine(options.directory, engineFilesOf(engine))
        terminal.error(`${formatError(error)}; moved to ${target}, starting with an empty directory`)
      } finally {
        await lock.release()
      }
    }
  }
}

/** Runs a node until it is interrupted or leaves the cluster. Throws if the node fails. */
async function run(
  given: Arguments,
  options: NodeOptions,
  { commands = {}, indexes, storage }: NodePlugins,
  terminal: Terminal,
  onJoined?: () => void
): Promise<number> {
  terminal.outliveReaders?.()
  const { log, logsLifecycle } = createLog(given, terminal)
  const tls = parseTls(given)
  const plugins = {
    log: logsLifecycle ? withoutViewChanges(log) : log,
    commands,
    indexes,
    storage,
    ...(tls === undefined ? {} : { tls })
  }
  const node = (await loadNode()).createNode(options, plugins)
  terminal.tuneHeap?.()
  await pendingSignals()
  const names = Object.keys(commands)
  if (names.length > 0) log.info({ commands: names }, `loaded commands: ${list(names)}`)
  const reporter = new Reporter(node, terminal, given.flag('json'))
  const nodeLog = new NodeLog(node, { log, clock: createSystemClock({ unref: true }) })
  if (logsLifecycle) nodeLog.start()
  node.on('ready', () => {
    reporter.ready()
    if (options.http !== false)
      log.info(
        {},
        `dashboard at ${tls === undefined ? 'http' : 'https'}://${typeof options.http === 'string' ? options.http : node.address}/`
      )
  })
  node.on('view-change', () => {
    reporter.waiting()
  })
  const interrupted = terminal.interruption()
  // Attach these listeners before `start()`, because a node can fail in the same tick in which it joins.
  const ended = new Promise<Error | undefined>(resolve => {
    node.on('failed', resolve)
    node.on('left', () => {
      reporter.left()
      resolve(undefined)
    })
    interrupted.addEventListener(
      'abort',
      () => {
        // Log the signal, since it may be unexpected: SIGHUP arrives when the parent shell exits.
        log.info({}, `${(interrupted.reason as Error).message}: shutting down`)
        resolve(undefined)
      },
      { once: true }
    )
    if (interrupted.aborted) resolve(undefined)
  })
  let reason: string | undefined
  try {
    await node.start(interrupted)
    onJoined?.()
    reporter.joined()
    const failure = await ended
    if (failure !== undefined) throw failure
  } catch (error) {
    if (!interrupted.aborted) throw error
  } finally {
    if (interrupted.aborted && given.flag('leave-on-stop')) reason = await leaveOrClose(node, terminal, log)
    nodeLog.stop()
    await node.close()
  }
  reporter.closed(reason)
  return EXIT.ok
}

/** Resolves with the reason if the node closed without leaving, as it does at a second signal. */
async function leaveOrClose(node: CoterieNode, terminal: Terminal, log: Log): Promise<string | undefined> {
  log.info({}, 'trying to leave the cluster first; a second signal closes this node at once')
  const result = node.leaveOrClose()
  const second = terminal.secondInterruption?.()
  if (second !== undefined) {
    await unlessAborted<unknown>(result, { signal: second, onAbort: () => {} })
    await node.close()
  }
  return (await result).reason
}

export const startCommand: CliCommand = {
  name: 'start',
  usage: '',
  summary: 'run a node until interrupted',
  positionals: [0, 0],
  configurable: true,
  options: {
    directory: {
      type: 'string',
      value: 'path',
      help: 'data directory of this node, created if missing; required'
    },
    storage: {
      type: 'string',
      value: 'engine',
      choices: ENGINE_NAMES,
      help: 'storage engine: level, sqlite, lmdb (needs the package lmdb), or the path of a module that exports a storage function. A directory cannot change engines (default level)'
    },
    dev: {
      type: 'boolean',
      help: 'run a single node for development, which is healthy on its own. It implies --found unless --seed or --expect is given. When other nodes join, the data is replicated to them'
    },
    found: {
      type: 'boolean',
      help: 'bootstrap a new cluster from this node. Pass it to one node only, or pass --expect to all nodes instead. After a restart the node rejoins its existing cluster'
    },
    seed: {
      type: 'string',
      multiple: true,
      value: 'host:port',
      help: 'address of a cluster member, or of another node that is starting; repeatable. dns:host:port expands to every address of a name, and file:path to the addresses listed in a file; both are refreshed while the node is joining'
    },
    listen: {
      type: 'string',
      value: 'host:port',
      help: `address to listen on; port 0 picks a free port (default ${DEFAULT_ADDRESS})`
    },
    advertise: {
      type: 'string',
      value: 'host:port',
      help: 'address that other nodes and clients connect to (default: the --listen address; for 0.0.0.0, the address of this machine if it has only one)'
    },
    cluster: {
      type: 'string',
      value: 'name',
      help: 'cluster name, which must match on all nodes (default coterie)'
    },
    expect: {
      type: 'string',
      value: 'n',
      help: 'initial size of a new cluster. Nodes started with the same --expect and --seed bootstrap the cluster together, or join it if it already exists. With --found: the number of nodes to wait for before accepting data (default 1)'
    },
    partitions: {
      type: 'string',
      value: 'n',
      help: 'number of partitions, a power of two; fixed when the cluster is created (default 256). Use 1024 for more than 100 nodes'
    },
    replicas: {
      type: 'string',
      value: 'n',
      help: 'replication factor: the number of nodes that store each key in a new cluster; change it later with coterie replicas (default 3)'
    },
    zone: {
      type: 'string',
      value: 'name',
      help: 'failure zone of this node, such as a rack or data centre; replicas are spread across zones'
    },
    weight: {
      type: 'string',
      value: 'n',
      help: 'relative share of the data: a node of weight 2 holds twice as much as one of weight 1 (default 1)'
    },
    durability: {
      type: 'string',
      value: 'name',
      help: 'when to acknowledge a write. sync: after fsync; os: once the operating system has it, which is faster but can lose recent writes if several nodes lose power at once (default sync)'
    },
    role: {
      type: 'string',
      value: 'name',
      help: 'voter or agent. Agents store data like any other node but do not vote on membership changes (default voter)'
    },
    tag: { type: 'string', multiple: true, value: 'name=value', help: 'custom metadata; repeatable' },
    commands: {
      type: 'string',
      value: 'file',
      help: 'module of server-side commands, which clients run atomically with db.run or coterie run. Use the same module on all nodes. It exports each command by name, or a default object of commands'
    },
    index: {
      type: 'string',
      multiple: true,
      value: 'name=file',
      help: 'module of an index, which clients query with db.query or coterie query; repeatable. Use the same indexes on all nodes. Without name=, the index has the name of the file'
    },
    'command-timeout': {
      type: 'string',
      value: 'time',
      time: 'seconds',
      help: 'time limit for a server-side command (default 1s)'
    },
    'slow-request': {
      type: 'string',
      value: 'time',
      time: 'seconds',
      help: 'log and list the requests that take longer (default 100ms)'
    },
    'leave-on-stop': {
      type: 'boolean',
      help: 'on SIGTERM or SIGINT, hand over the data and leave the cluster, for deploys in which the directory ends with the process. A node that cannot leave safely closes and keeps its data. A second signal closes at once'
    },
    repair: {
      type: 'boolean',
      help: 'if the directory is damaged, move its files aside, start with a new store ID and recover the data from other nodes'
    },
    'await-restore': {
      type: 'boolean',
      help: 'make a new cluster, and the applications that connect to it, wait until coterie restore has filled it. Pass it to all first nodes. It has no effect on a cluster that exists'
    },
    restored: {
      type: 'boolean',
      help: 'the directories of all nodes were restored from file-system snapshots: wait for coterie force --restored instead of serving. Pass it for this start only'
    },
    'confirm-date': {
      type: 'string',
      value: 'YYYY-MM-DD',
      help: "confirm today's date after an outage of over a year, so that the keys whose TTL has ended are deleted"
    },
    'rereplicate-after': {
      type: 'string',
      value: 'time',
      time: 'seconds',
      help: 'how long a node may be missing before its data is re-replicated to other nodes, such as 10m (default 60s)'
    },
    'scrub-interval': {
      type: 'string',
      value: 'time',
      time: 'seconds',
      help: 'how often to verify all data in the background, such as 168h; 0 turns it off (default 23h)'
    },
    'when-slow': {
      type: 'string',
      value: 'name',
      help: 'what to do when this node is found much slower than its peers. yield: let other nodes lead; report: only say so in status and the log (default yield)'
    },
    'join-timeout': {
      type: 'string',
      value: 'time',
      time: 'seconds',
      help: 'timeout for joining the cluster, such as 90s (default 60s; with --expect, none until a cluster exists)'
    },
    preset: {
      type: 'string',
      value: 'name',
      help: 'timeout preset for the network between nodes: lan, wan or test (default lan)'
    },
    'stand-in': {
      type: 'boolean',
      help: 'answer failure detector probes from a second thread over UDP, so that a busy node is not mistaken for a crashed one'
    },
    'stand-in-port': {
      type: 'string',
      value: 'n',
      help: 'like --stand-in, but on this UDP port instead of a random one'
    },
    'connections-max': {
      type: 'string',
      value: 'n',
      help: 'maximum number of incoming connections (default 10000, or fewer if the open file limit is low)'
    },
    'allow-origin': {
      type: 'string',
      multiple: true,
      value: 'origin',
      help: 'allow browser connections from this origin, such as https://admin.example; repeatable'
    },
    http: {
      type: 'string',
      value: 'where',
      help: 'where to serve the dashboard, health checks, metrics and HTTP API: on (the --listen port), off, or a separate host:port (default on)'
    },
    ...NODE_ACCESS_OPTIONS,
    ...NODE_TLS_OPTIONS,
    ...LOG_OPTIONS,
    config: {
      type: 'string',
      value: 'file',
      help: 'JSON file of options, such as { "seed": ["10.0.0.1:7000"] }. Flags override environment variables such as COTERIE_SEED, which override the file'
    },
    json: { type: 'boolean', help: 'print events as JSON, one object per line' }
  },
  examples: [
    'coterie start --dev --directory data',
    'coterie start --directory data --listen 10.0.0.1:7000 --secret-file secret --expect 3 --seed 10.0.0.1:7000 --seed 10.0.0.2:7000 --seed 10.0.0.3:7000',
    'coterie start --directory data --listen 10.0.0.4:7000 --secret-file secret --seed 10.0.0.1:7000',
    'coterie start --dev --directory data --commands ./commands.mjs --index search=./search.mjs'
  ],
  run: start
}
