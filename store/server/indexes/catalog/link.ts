/**
 * Reads and changes the catalog for this node, at the leader of the catalog's partition.
 *
 * Owns nothing.
 */
import { partitionOf } from '../../../../ring/index.ts'
import { StoreError } from '../../../base/errors.ts'
import type { Catalog, CatalogChange } from '../../../protocol/indexes/catalog.ts'
import {
  CATALOG_COMMAND,
  CATALOG_KEY,
  type CatalogResult,
  decodeCatalog,
  encodeChange
} from '../../../protocol/indexes/catalog-record.ts'
import type { LeaderLink } from '../../peers/leader-link.ts'

/** What a linearizable read has found. */
export interface CatalogReading {
  readonly catalog: Catalog
  /** The version of the record, or 0 if there is none. */
  readonly version: number
  /** The log index of its partition. */
  readonly seq: number
}

export class CatalogLink {
  readonly #leaders: LeaderLink
  #partitions = 0

  constructor(leaders: LeaderLink) {
    this.#leaders = leaders
  }

  /** The partition of the catalog. Undefined before the first view. */
  get partition(): number | undefined {
    return this.#partitions === 0 ? undefined : partitionOf(CATALOG_KEY, this.#partitions)
  }

  setPartitions(partitions: number): void {
    this.#partitions = partitions
  }

  /** @throws {StoreError} the error of the last node that was asked */
  async read(): Promise<CatalogReading> {
    const { partition } = this
    if (partition === undefined) throw new StoreError('NOT_READY', 'this node is not a member of a cluster yet')
    const { values, versions, seq } = await this.#leaders.read(partition, [CATALOG_KEY])
    return { catalog: decodeCatalog(values[0]), version: versions[0]!, seq }
  }

  /** @throws {StoreError} as `read`; COMMAND_FAILED; the command's refusal */
  async change(change: CatalogChange): Promise<void> {
    const { seq } = await this.read()
    const command = { command: CATALOG_COMMAND, tag: CATALOG_KEY, input: encodeChange(change) }
    const result = (await this.#leaders.run(this.partition!, seq, command)) as CatalogResult
    if (result.kind === 'refused') throw new StoreError(result.code, result.message)
  }
}
