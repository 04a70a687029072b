/**
 * The indexes of a node, as the rest of the node sees them: it reports changes of replicas and of the catalog, and passes
 * on queries.
 *
 * Owns a runner for each module, and for each version of a declared index.
 */
import { join } from 'node:path'
import { list } from '../../../membership/base/index.ts'
import { StoreError } from '../../base/errors.ts'
import type { IndexStatus } from '../../protocol/cluster/index-status.ts'
import type { IndexQuery } from '../../protocol/index-messages.ts'
import type { Declaration, DeclaredVersion } from '../../protocol/indexes/declaration.ts'
import { WIRE_LIMITS } from '../../protocol/records/wire-limits.ts'
import type { ReplicaResponse } from '../replication/protocol/effects.ts'
import type { IndexRuntime, QueryShape } from './calls.ts'
import type { CheckedIndexes } from './definition.ts'
import { namesIn, prepareCopy, removeRoot } from './directory.ts'
import { IndexRunner, type IndexRunnerComponents } from './index-runner.ts'
import { type QueryCaller, type QueryTarget, serveQuery } from './query-service.ts'
import { statusOf } from './runner-status.ts'
import { runInProcess, runInThread } from './runtime.ts'
import { StartReview, type StartReviewComponents } from './start-review.ts'

export interface NodeIndexesComponents
  extends Pick<IndexRunnerComponents, 'environment' | 'host' | 'reader'>,
    Pick<StartReviewComponents, 'hasItsData'> {
  /** Where the indexes keep their files, unless the node has no file system. */
  readonly directory: string | undefined
  /** The store keeps its files in `directory`, which it creates. */
  readonly launchDeclared: (version: DeclaredVersion, directory: string | undefined) => IndexRuntime
  /** It must not throw, whatever the input is. */
  readonly describeQuery: (declaration: Declaration, input: Uint8Array) => QueryShape
  readonly catalog: {
    /** Reads the catalog, and passes it to `declare`. */
    refresh(): Promise<void>
    used(fingerprint: string): void
  }
}

interface Entry {
  readonly name: string
  readonly runner: IndexRunner
  /** Undefined for a module. */
  readonly version: DeclaredVersion | undefined
}

/** The name of a declared version's root. That of a module's root has no dot. */
const DECLARED_ROOT = /^[\w-]+\.[\da-f]{16}$/

const rootName = (name: string, fingerprint: string | undefined): string =>
  fingerprint === undefined ? name : `${name}.${fingerprint}`

export class NodeIndexes {
  readonly #components: NodeIndexesComponents
  readonly #review: StartReview
  /** By the name of the root. */
  readonly #entries = new Map<string, Entry>()
  /** The versions whose runners are being stopped, and whose files are then deleted. */
  readonly #removals = new Map<string, Promise<void>>()
  #state: 'new' | 'started' | 'stopped' = 'new'

  constructor(components: NodeIndexesComponents, indexes: CheckedIndexes) {
    const { clock } = components.environment
    this.#components = components
    this.#review = new StartReview(components)
    for (const [name, index] of [...indexes].sort(([a], [b]) => (a < b ? -1 : 1)))
      this.#add(name, undefined, root =>
        typeof index === 'string' ? runInProcess(index, root!, clock) : runInThread(index, root)
      )
  }

  /** Must run before a replica can catch up, which removes the evidence of a power failure (rule I1). */
  start(): void {
    const { directory, host } = this.#components
    const hasLostWrites = host.replicas.values().some(({ state }) => state.mayLackEntries)
    this.#state = 'started'
    for (const name of directory === undefined ? [] : namesIn(directory))
      if (DECLARED_ROOT.test(name) && !this.#entries.has(name)) this.#removeFiles(name)
    for (const { runner } of this.#entries.values()) runner.start(hasLostWrites ? 'discard' : 'resume')
    this.#review.start()
  }

  async stop(): Promise<void> {
    this.#state = 'stopped'
    this.#review.stop()
    await Promise.all([...this.#entries.values().map(({ runner }) => runner.stop()), ...this.#removals.values()])
  }

  /** Runs exactly these versions of declared indexes from now on, and deletes the files of all others. */
  declare(versions: readonly DeclaredVersion[]): void {
    if (this.#state === 'stopped') return
    const wanted = new Map(versions.map(version => [rootName(version.name, version.fingerprint), version]))
    for (const [name, entry] of this.#entries)
      if (entry.version !== undefined && !wanted.has(name)) this.#remove(name, entry)
    for (const [name, version] of wanted) {
      if (this.#entries.has(name)) continue
      const runner = this.#add(version.name, version, root =>
        this.#components.launchDeclared(version, root && prepareCopy(root, version.fingerprint))
      )
      if (this.#state === 'started') runner.startAfter(this.#removals.get(name))
    }
  }

  #add(name: string, version: DeclaredVersion | undefined, launch: IndexRunnerComponents['launch']): IndexRunner {
    const { directory, environment, host, reader, describeQuery } = this.#components
    const own = rootName(name, version?.fingerprint)
    const runner = new IndexRunner({
      name,
      environment,
      host,
      reader,
      launch,
      root: directory === undefined ? undefined : join(directory, own),
      shapeOf: version && (input => describeQuery(version.declaration, input)),
      hasCaughtUp: feed => this.#review.hasCaughtUp(feed)
    })
    this.#entries.set(own, { name, runner, version })
    if (this.#state === 'new') this.#review.add(runner, name)
    return runner
  }

  #remove(name: string, { runner }: Entry): void {
    this.#entries.delete(name)
    this.#review.delete(runner)
    const removal = runner.stop().then(() => {
      this.#removeFiles(name)
      if (this.#removals.get(name) === removal) this.#removals.delete(name)
    })
    this.#removals.set(name, removal)
  }

  #removeFiles(name: string): void {
    const { directory, environment } = this.#components
    try {
      if (directory !== undefined) removeRoot(join(directory, name))
    } catch (error) {
      environment.log.warn({ index: name, error }, 'the files of a dropped index stay until the next start')
    }
  }

  replicaChanged(partition: number): void {
    if (this.#entries.size > 0) for (const { runner } of this.#entries.values()) runner.replicaChanged(partition)
  }

  /** Positions that were read before the first view can now be checked. */
  viewChanged(): void {
    for (const { runner } of this.#entries.values()) runner.wake()
  }

  isWarming(partition: number): boolean {
    return this.#entries.values().some(({ runner }) => runner.isWarming(partition))
  }

  /** Builds the module and the declared versions with this name again. @throws {StoreError} INDEX_UNKNOWN */
  async reindex(name: string): Promise<void> {
    const all = [...this.#entries.values()]
    const named = all.filter(entry => entry.name === name)
    if (named.length === 0)
      throw new StoreError('INDEX_UNKNOWN', `there is no index '${name}': ${describeNames(all)}`, { definite: true })
    await Promise.all(named.map(({ runner }) => runner.reindex()))
  }

  query(query: IndexQuery, caller: QueryCaller): Promise<ReplicaResponse> {
    const { environment, host, reader } = this.#components
    const components = { clock: environment.clock, host, reader, find: () => this.#find(query) }
    return serveQuery(components, query, caller)
  }

  async #find({ index, declared }: IndexQuery): Promise<QueryTarget> {
    const { catalog } = this.#components
    const name = rootName(index, declared?.fingerprint)
    if (declared === undefined) {
      const modules = (): Entry[] => [...this.#entries.values().filter(({ version }) => version === undefined)]
      return this.#entries.get(name)?.runner ?? { unknown: describeNames(modules()) }
    }
    if (!this.#entries.has(name)) {
      const [refreshed] = await Promise.allSettled([catalog.refresh()])
      if (refreshed.status === 'rejected') return undefined
    }
    const entry = this.#entries.get(name)
    // The caller's permission was judged by the prefix that it has stated.
    if (entry?.version?.declaration.prefix !== declared.prefix) return { unknown: 'it has been dropped' }
    catalog.used(declared.fingerprint)
    return entry.runner
  }

  status(): IndexStatus[] {
    const { host, environment } = this.#components
    return Array.from(this.#entries.values(), ({ name, runner, version }) => {
      const kind =
        version === undefined
          ? { kind: 'module' as const }
          : { kind: 'declared' as const, fingerprint: version.fingerprint }
      return statusOf(
        { name, ...kind, starting: this.#review.isStarting(runner) },
        runner,
        host,
        environment.clock.now()
      )
    })
  }
}

function describeNames(entries: readonly Entry[]): string {
  if (entries.length === 0) return 'the node was started without the plugin indexes'
  const names = new Set(entries.map(({ name }) => `'${name}'`))
  return `the node has only ${list([...names])}`.slice(0, WIRE_LIMITS.textMax)
}
