/**
 * The abstract-level snapshot that `db.snapshot()` returns: its public types, and the class behind them.
 *
 * Owns: its share of a `SharedSnapshot`.
 */
import { AbstractSnapshot } from '#abstract-level'
import { describeValue } from '../../../membership/base/index.ts'
import { optionChecks } from '../../base/validation.ts'
import { callDeadlineMs } from '../base/options.ts'
import { type FetchOptions, PageFetcher, type Pages, type ScanComponents } from '../requests/page-fetcher.ts'
import { checkKey } from '../requests/requests.ts'
import type { Runner } from '../calls/runner.ts'
import { SnapshotPages, type SnapshotSource } from './reads.ts'
import type { SharedSnapshot, SnapshotQueue } from './shared-snapshot.ts'
import { OPERATIONS, traced } from '../base/tracing.ts'
import { clientCall } from '../requests/level-call.ts'
import { OPTIONS } from '../requests/method-options.ts'

/** The options of `snapshot`. */
export interface SnapshotOptions {
  /**
   * Limits the snapshot to the keys with this `{tag}`, given without the braces. Such a snapshot involves only the
   * tag's partition, so it is much cheaper, and it works while other partitions are unavailable.
   * @default all keys
   */
  readonly tag?: string | Uint8Array | undefined
  /**
   * The time limit for taking the snapshot in milliseconds, including retries. From 1 to 2^31-1.
   * @default the client's `deadlineMs`
   */
  readonly deadlineMs?: number | undefined
}

/**
 * The state of the database at one moment, as returned by `snapshot`. Pass it as the `snapshot` option of a read, and
 * close it when you are done: until then, the nodes keep the values that have changed since.
 *
 * `getEntry` returns the TTL that remained at that moment, or 1 ms for a key that had expired but was not deleted yet.
 * The keys of a transaction that was committing may have lower versions than outside the snapshot, so a write with such
 * an `ifVersion` fails. With a snapshot, `clear` deletes the keys that exist in it.
 */
export interface Snapshot extends AbstractSnapshot {
  /**
   * Resolves once the snapshot has been taken. No write that starts afterwards is in it, from any client. Reads wait
   * for this by themselves.
   * @throws {StoreError} SNAPSHOT_FAILED; PARTITION_UNAVAILABLE; STORE_DEADLINE_EXCEEDED; STORE_CLOSED
   */
  ready(): Promise<void>
}

const BRACES = Object.freeze([0x7b, 0x7d])

/** The declared constructor takes no arguments, but the real constructor needs the owner. */
const LevelSnapshot = AbstractSnapshot as unknown as new (options: object) => AbstractSnapshot

export class ClientSnapshot extends LevelSnapshot implements Snapshot {
  /** Makes `get(key, snapshot)` mean `get(key, { snapshot })`, instead of silently reading the current value. */
  readonly snapshot: Snapshot = this
  readonly #shared: SharedSnapshot

  /** @throws {StoreError} STORE_INVALID_OPTIONS; STORE_INVALID_KEY for a tag that is longer than any key */
  constructor(queue: SnapshotQueue, runner: Runner, defaultDeadlineMs: number, options: SnapshotOptions) {
    OPTIONS.snapshot.check(options)
    const tag = options.tag === undefined ? undefined : tagBytes(options.tag)
    const deadlineMs = callDeadlineMs(options, defaultDeadlineMs)
    super(options)
    this.#shared = queue.request(runner, tag, deadlineMs)
  }

  /**
   * Returns the source of a read's `snapshot` option.
   * @throws {StoreError} STORE_INVALID_OPTIONS
   */
  static sourceOf(snapshot: unknown, runner: Runner): SnapshotSource {
    if (snapshot instanceof ClientSnapshot && snapshot.#shared.runner === runner) return snapshot.#shared
    return optionChecks.fail("snapshot must be the result of this client's snapshot()")
  }

  async ready(): Promise<void> {
    await clientCall({ operation: 'snapshot.ready' }, undefined, () => this.#shared.taken)
  }

  _close(): Promise<void> {
    return traced(OPERATIONS, { operation: 'snapshot.close' }, () => this.#shared.leave())
  }
}

/**
 * abstract-level ignores options that are not an object, so `snapshot('tag')` would stop the commits of the whole
 * cluster.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export const snapshotOptions = (options: unknown): unknown => optionChecks.record(options ?? {}, 'options')

/**
 * Returns the pages of a range: those of the snapshot in the options if there is one, and otherwise the current pages.
 * @throws {StoreError} STORE_INVALID_KEY for a bound; STORE_INVALID_OPTIONS
 */
export const pagesFor = (components: ScanComponents, options: FetchOptions): Pages =>
  options.snapshot == null
    ? new PageFetcher(components, options)
    : new SnapshotPages(ClientSnapshot.sourceOf(options.snapshot, components.runner), options)

function tagBytes(tag: unknown): Uint8Array {
  const bytes = typeof tag === 'string' || tag instanceof Uint8Array ? Buffer.from(tag) : Buffer.alloc(0)
  if (bytes.length === 0 || BRACES.some(brace => bytes.includes(brace)))
    optionChecks.fail(`tag must be the text between the braces of a {tag}, not ${describeValue(tag)}`)
  checkKey(bytes)
  return bytes
}
