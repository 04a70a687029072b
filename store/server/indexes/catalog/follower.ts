/**
 * Keeps a node's declared indexes equal to the catalog (../../../docs/internals/declared-indexes.md).
 *
 * The agreed controls have the digest of the catalog, so every member hears of a change with a view change, and one that
 * joins or returns hears of it with its first view. A node reads the catalog while its own digest differs, and proposes
 * its digest if the controls remain behind. The leader of the catalog's partition notices changes in its log. It does
 * not look while there is no index, because the first one announces itself with the queries of `createIndex`.
 *
 * The reads are linearizable and never overlap, so a node never goes back to an older catalog.
 *
 * Owns the reads, the timer that repeats them, and the copy on disk.
 */
import { backoff } from '../../../../membership/base/index.ts'
import type { CancelTimer, Environment } from '../../../../membership/environment/index.ts'
import { StoreError } from '../../../base/errors.ts'
import type { AgreedState } from '../../../protocol/agreed-state.ts'
import type { ClusterChange } from '../../../protocol/cluster/cluster-change.ts'
import { ERA_NUMBERS } from '../../../protocol/cluster/force-order.ts'
import { digestOf, EMPTY_CATALOG, liveVersions, stateOf } from '../../../protocol/indexes/catalog.ts'
import { isCatalogKey } from '../../../protocol/indexes/catalog-record.ts'
import type { DeclaredVersion } from '../../../protocol/indexes/declaration.ts'
import type { PartitionHost } from '../../partitions/host.ts'
import { loadCopy, saveCopy } from './copy.ts'
import type { LeaderLink } from '../../peers/leader-link.ts'
import { CatalogLink, type CatalogReading } from './link.ts'
import { UseRecorder } from './use-recorder.ts'

export interface CatalogFollowerComponents {
  readonly environment: Pick<Environment, 'clock' | 'log'>
  readonly host: Pick<PartitionHost, 'replica' | 'self'>
  readonly leaders: LeaderLink
  /** Where the indexes keep their files, unless the node has no file system. */
  readonly directory: string | undefined
  /** Makes the node maintain exactly these versions. */
  readonly declare: (versions: DeclaredVersion[]) => void
  readonly configure: (change: ClusterChange) => Promise<void>
}

type Leader = NonNullable<NonNullable<ReturnType<PartitionHost['replica']>>['leader']>

/** The pauses between reads that have failed, or that disagree with the controls. */
const PAUSE = Object.freeze({ startMs: 250, maxMs: 8000 })
/** Other nodes than the catalog's leader propose only after this many pauses, so that one proposal is normally enough. */
const PAUSES_BEFORE_PROPOSAL = 3

const NO_READING: CatalogReading = Object.freeze({ catalog: EMPTY_CATALOG, version: 0, seq: 0 })

export class CatalogFollower {
  readonly #components: CatalogFollowerComponents
  readonly #link: CatalogLink
  readonly #uses: UseRecorder
  #copy = NO_READING
  /** Invariant: `digestOf(#copy.catalog)`. */
  #digest: string | undefined
  #agreedDigest: string | undefined
  /** The partition of the catalog, while this node knows of any index. */
  #watched: number | undefined
  /** The term that is being watched, and the commit index up to which its entries have been examined. */
  #seen: { readonly leader: Leader; readonly commit: number } | undefined
  /** Resolves when the latest read has ended. */
  #reading: Promise<unknown> = Promise.resolve()
  /** The read that follows the current one. */
  #nextRead: Promise<void> | undefined
  #pauses = 0
  #cancelPause: CancelTimer | undefined
  #isProposing = false
  #isStopped = false

  constructor(components: CatalogFollowerComponents) {
    const { environment, leaders } = components
    this.#components = components
    this.#link = new CatalogLink(leaders)
    this.#uses = new UseRecorder(environment, this.#link)
  }

  /** Declares the versions of the copy on disk. */
  start(): void {
    const { environment, host, directory, declare } = this.#components
    try {
      if (directory !== undefined) this.#copy = loadCopy(directory, host.self) ?? NO_READING
    } catch (error) {
      environment.log.warn({ error }, 'the copy of the catalog cannot be read, so the declared indexes are built again')
    }
    this.#digest = digestOf(this.#copy.catalog)
    declare(liveVersions(this.#copy.catalog))
  }

  stop(): void {
    this.#isStopped = true
    this.#cancelPause?.()
    this.#uses.stop()
  }

  changeView({ placement, partitions, controls }: AgreedState): void {
    if (placement === undefined) return
    this.#link.setPartitions(partitions)
    this.#agreedDigest = controls.catalogDigest
    // The view may have ended what made a read fail, such as a restore.
    if (this.#digest !== this.#agreedDigest || this.#cancelPause !== undefined) {
      this.#pauses = 0
      this.#refreshSoon()
    }
    this.#watchIfNeeded()
  }

  replicaChanged(partition: number): void {
    if (partition !== this.#watched) return
    const leader = this.#leader
    const seen = this.#seen
    this.#seen = leader && { leader, commit: leader.data.commit }
    // An earlier leader may have ended before it could announce a change.
    if (leader !== undefined && (seen?.leader !== leader || mayHaveChangedCatalog(leader, seen.commit)))
      this.#refreshSoon()
  }

  /** Notes a query of a version. */
  used(fingerprint: string): void {
    if (stateOf(this.#copy.catalog, fingerprint) !== 'absent') this.#uses.used(fingerprint)
  }

  /**
   * Resolves when this node has the versions of a read that began after this call.
   * @throws {StoreError} if the catalog cannot be read now
   */
  refresh(): Promise<void> {
    if (this.#nextRead === undefined) {
      this.#nextRead = this.#reading.then(() => {
        this.#nextRead = undefined
        return this.#read()
      })
      this.#reading = Promise.allSettled([this.#nextRead])
    }
    return this.#nextRead
  }

  get #leader(): Leader | undefined {
    const leader = this.#watched === undefined ? undefined : this.#components.host.replica(this.#watched)?.leader
    return leader?.serving === true ? leader : undefined
  }

  #refreshSoon(): void {
    this.refresh().catch((error: unknown) => {
      if (!(error instanceof StoreError)) throw error
      this.#components.environment.log.debug({ error }, 'the catalog of indexes could not be read yet')
    })
  }

  async #read(): Promise<void> {
    this.#cancelPause?.()
    this.#cancelPause = undefined
    try {
      this.#checkRunning()
      let reading = await this.#link.read()
      if (this.#digest !== undefined && mayHaveLostChanges(reading, this.#copy)) {
        this.#checkRunning()
        await this.#link.change({ kind: 'merge', copy: this.#copy.catalog, seq: this.#copy.seq })
        reading = await this.#link.read()
      }
      this.#checkRunning()
      this.#adopt(reading)
    } catch (error) {
      if (this.#watched !== undefined) this.#readAgainLater()
      throw error
    }
    if (this.#digest === this.#agreedDigest) return
    if (this.#leader !== undefined || this.#pauses >= PAUSES_BEFORE_PROPOSAL) void this.#propose()
    this.#readAgainLater()
  }

  #checkRunning(): void {
    if (this.#isStopped) throw new StoreError('STORE_CLOSED', 'the node has stopped')
  }

  #readAgainLater(): void {
    if (this.#isStopped) return
    const pauseMs = backoff(this.#pauses++, PAUSE.startMs, PAUSE.maxMs)
    this.#cancelPause = this.#components.environment.clock.setTimer(pauseMs, () => this.#refreshSoon())
  }

  #adopt(reading: CatalogReading): void {
    const digest = digestOf(reading.catalog)
    const hasChanged = digest !== this.#digest
    // The copy comes first. A restart with an older one would delete the files of the newer versions.
    if (hasChanged || (digest !== undefined && eraOf(reading) !== eraOf(this.#copy))) this.#save(reading)
    this.#copy = reading
    this.#digest = digest
    if (hasChanged || digest === this.#agreedDigest) this.#pauses = 0
    if (hasChanged) this.#components.declare(liveVersions(reading.catalog))
    this.#watchIfNeeded()
  }

  #save(reading: CatalogReading): void {
    const { environment, host, directory } = this.#components
    try {
      if (directory !== undefined) saveCopy(directory, host.self, reading)
    } catch (error) {
      const message = 'the copy of the catalog cannot be written, so a restart may build the declared indexes again'
      environment.log.warn({ error }, message)
    }
  }

  #watchIfNeeded(): void {
    this.#watched = (this.#digest ?? this.#agreedDigest) === undefined ? undefined : this.#link.partition
    if (this.#watched === undefined) this.#seen = undefined
    else this.replicaChanged(this.#watched)
  }

  /** A late proposal does no harm, because it makes the nodes read the catalog and propose again. */
  async #propose(): Promise<void> {
    if (this.#isProposing) return
    const { environment, configure } = this.#components
    this.#isProposing = true
    try {
      await configure({ kind: 'catalog', digest: this.#digest })
    } catch (error) {
      environment.log.debug({ error }, 'a change of the catalog of indexes could not be announced yet')
    } finally {
      this.#isProposing = false
    }
  }
}

const eraOf = ({ seq }: CatalogReading): number => Math.floor(seq / ERA_NUMBERS)

/**
 * A restore and a forced recovery continue a partition in a later era, possibly without the record. A power failure
 * with `durability: 'os'` can take the record back.
 */
const mayHaveLostChanges = (reading: CatalogReading, copy: CatalogReading): boolean =>
  eraOf(reading) > eraOf(copy) || reading.version < copy.version

/** True if a committed entry after `seq` has changed the catalog, or has left memory. */
function mayHaveChangedCatalog({ data: { log, commit } }: Leader, seq: number): boolean {
  let hasChanged = seq < log.archivedIndex
  const visit = (bytes: Uint8Array, start: number, end: number): void => {
    hasChanged ||= isCatalogKey(bytes.subarray(start, end))
  }
  for (let next = seq + 1; next <= commit && !hasChanged; next++) if (!log.forEachKey(next, visit)) return true
  return hasChanged
}
