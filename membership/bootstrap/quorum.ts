/**
 * The quorum for deciding a cluster's first configuration (rule M15).
 *
 * Any number of processes may start with the same options, and each proposer sees only some of them, so a head count
 * alone cannot make quorums intersect. All processes do share the seeds, so a quorum must also contain most of the
 * seeds. `docs/protocol.md` has the proof.
 *
 * Pure.
 */
import type { StoreId } from '../model/configuration.ts'

/**
 * The minimum size of a quorum: 1 of 1, 2 of 2, 3 of 3, 3 of 4, 4 of 5, 4 of 6, 51 of 100.
 *
 * A simple majority is not enough: two of three processes could bootstrap a cluster, and one of them could lose its
 * disk and form a second majority with the third. If one of N processes has lost its disk, N + 1 stores have existed,
 * and two quorums intersect only if twice their size exceeds N + 1.
 */
export const bootstrapQuorumSize = (processes: number): number =>
  processes === 1 ? 1 : Math.floor((processes + 3) / 2)

/** The number of seeds that a quorum may leave out. */
export function seedsMissingMax(seeds: number, expect: number): number {
  const minority = Math.ceil(seeds / 2) - 1
  // The seed list may have grown. The omitted seeds must be too few to have formed a quorum of a shorter list, even
  // together with one process that has since lost its disk.
  const tooFewToBootstrap = bootstrapQuorumSize(expect) - 2
  return Math.max(0, Math.min(minority, tooFewToBootstrap))
}

/** The proposer's knowledge at the start of a ballot. */
export interface QuorumInput {
  readonly expect: number
  /** The voting stores that are present, including the proposer's. */
  readonly present: readonly StoreId[]
  /** The number of processes behind the seeds. */
  readonly seedCount: number
  /** The store of each seed that is present. A store named by two seeds appears twice. */
  readonly seedStores: readonly StoreId[]
}

export class BootstrapQuorum {
  /** The minimum number of stores. A missing seed may belong to a cluster, so it counts as an additional process. */
  readonly size: number
  /** The minimum number of seeds. */
  readonly seeds: number
  readonly #input: QuorumInput

  constructor(input: QuorumInput) {
    const { expect, present, seedCount, seedStores } = input
    this.#input = input
    this.size = bootstrapQuorumSize(Math.max(expect, present.length + seedCount - seedStores.length))
    this.seeds = seedCount - seedsMissingMax(seedCount, expect)
  }

  isMetBy(votes: { has(store: StoreId): boolean }): boolean {
    const count = (stores: readonly StoreId[]): number => stores.filter(store => votes.has(store)).length
    return count(this.#input.present) >= this.size && count(this.#input.seedStores) >= this.seeds
  }
}
