/** Creates, opens, lists and drops the versions of declared indexes. */
import { describeValue } from '../../membership/base/index.ts'
import { unlessAborted } from '../../membership/environment/index.ts'
import { StoreError } from '../base/errors.ts'
import { callSignal, optionChecks } from '../base/validation.ts'
import { INDEX_NAME_RULE, isIndexName } from '../protocol/indexes/names.ts'
import { type LiveVersion, liveVersions, newestReady } from '../protocol/indexes/catalog.ts'
import { isFingerprint } from '../protocol/indexes/catalog-record.ts'
import { checkDeclaration, type DeclaredVersion, fingerprintOf } from '../protocol/indexes/declaration.ts'
import type { CallOptions } from './base/options.ts'
import type { Runner } from './calls/runner.ts'
import { type ClientInternals, INTERNALS } from './internals.ts'
import { OPTIONS } from './requests/method-options.ts'
import { Build } from './index-build.ts'
import { changeCatalog, checkLevel, levelRefusal, noticeCatalog, readCatalog } from './indexes/catalog.ts'
import { IndexHandle } from './indexes/handle.ts'
import { RevivingConnection } from './index-connection.ts'

/** The options of `createIndex`. */
export interface CreateIndexOptions {
  /** Ends the wait. The nodes continue to build the index, and the next call finishes it. */
  readonly signal?: AbortSignal | null | undefined
}

/** The options of `dropIndex`. */
export interface DropIndexOptions extends CallOptions {
  /**
   * The version to drop.
   * @default all versions
   */
  readonly fingerprint?: string
}

/** The part of a client that this module uses. */
export interface IndexClient {
  readonly status: string
  whenOpen(): Promise<void>
  [INTERNALS](): ClientInternals
}

/** @throws {StoreError} as `Client.createIndex` */
export async function createIndex<T>(
  client: IndexClient,
  name: string,
  given: unknown,
  options: CreateIndexOptions | undefined
): Promise<IndexHandle<T>> {
  OPTIONS.createIndex.check(options)
  checkName(name)
  const declaration = checkDeclaration(given)
  const version = { name, fingerprint: fingerprintOf(name, declaration), declaration }
  const signal = callSignal(options)
  await new Build(await opened(client, signal), version, signal).create()
  return indexOf(client, version)
}

/** @throws {StoreError} as `Client.openIndex` */
export async function openIndex<T>(
  client: IndexClient,
  name: string,
  options: CallOptions | undefined
): Promise<IndexHandle<T>> {
  OPTIONS['this call'].check(options)
  checkName(name)
  const { runner, call } = await startCall(client, options)
  await checkLevel(runner, call())
  const versions = liveVersions(await readCatalog(runner, call()))
  const version = newestReady(versions, name)
  if (version !== undefined) return indexOf(client, version)
  const isBuilding = versions.some(other => other.name === name)
  const advice = isBuilding ? 'it is still being built, and createIndex waits for that' : 'create it with createIndex'
  throw new StoreError('INDEX_UNKNOWN', `there is no ready index '${name}': ${advice}`, { definite: true })
}

/** @throws {StoreError} as `Client.dropIndex` */
export async function dropIndex(
  client: IndexClient,
  name: string,
  options: DropIndexOptions | undefined
): Promise<void> {
  OPTIONS.dropIndex.check(options)
  checkName(name)
  const fingerprint = options?.fingerprint
  // A fingerprint that is undefined by mistake must not drop all versions.
  if (options != null && 'fingerprint' in options && !isFingerprint(fingerprint))
    optionChecks.fail(`a fingerprint has 16 hexadecimal digits, not ${describeValue(fingerprint)}`)
  const { runner, call } = await startCall(client, options)
  await checkLevel(runner, call())
  await changeCatalog(runner, { kind: 'drop', name, fingerprint }, call())
  await noticeCatalog(runner, call())
}

/**
 * Lists the versions that the client could query, oldest first.
 * @throws {StoreError} as `Client.get`
 */
export async function listIndexVersions(client: IndexClient, options?: CallOptions): Promise<LiveVersion[]> {
  const { runner, call } = await startCall(client, options)
  if ((await levelRefusal(runner, call())) !== undefined) return []
  return liveVersions(await readCatalog(runner, call()))
}

/**
 * Returns the handle of a version that has been ready.
 * @param onBehalfOf for a node's own client, the name of the token to report its queries under
 */
export const indexOf = <T>(client: IndexClient, version: DeclaredVersion, onBehalfOf?: string): IndexHandle<T> =>
  new IndexHandle(version, new RevivingConnection(() => client[INTERNALS](), version, onBehalfOf))

function checkName(name: unknown): void {
  if (!isIndexName(name)) optionChecks.fail(`the name of an index is ${INDEX_NAME_RULE}, not ${describeValue(name)}`)
}

/** A client can take long to open, because it waits for the restore of a new cluster. */
async function opened(client: IndexClient, signal: AbortSignal | undefined): Promise<ClientInternals> {
  const onAbort = (): never => {
    throw new StoreError('STORE_ABORTED', 'the operation was aborted before it started', { cause: signal!.reason })
  }
  if (client.status === 'opening') await unlessAborted(client.whenOpen(), { signal, onAbort })
  return client[INTERNALS]()
}

/** `call` returns the options for the next of several requests that share a deadline. */
async function startCall(
  client: IndexClient,
  options: CallOptions | undefined
): Promise<{ readonly runner: Runner; readonly call: () => CallOptions }> {
  const signal = callSignal(options)
  const { runner } = await opened(client, signal)
  const remainingMs = runner.countdown(options)
  return { runner, call: () => ({ signal, deadlineMs: remainingMs() }) }
}
