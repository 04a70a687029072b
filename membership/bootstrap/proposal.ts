/**
 * The proposer's state for one bootstrap ballot: the promises, the acceptances, and the configuration to propose.
 *
 * Lamport, "Paxos Made Simple", section 2.2 (rule M15).
 *
 * If the proposer is lost before it announces the decision, the others need a full quorum again.
 *
 * Pure.
 */
import {
  type ClusterId,
  type Configuration,
  foundingConfiguration,
  isVoter,
  type Member,
  type Settings,
  type StoreId
} from '../model/configuration.ts'
import {
  type AcceptedFounding,
  compareFoundingBallots,
  type FoundingBallot,
  type FoundingPromise
} from '../protocol/founding-messages.ts'
import type { BootstrapQuorum } from './quorum.ts'

/**
 * The maximum size of a first configuration, which is sent to every voter in full. Additional processes join right
 * afterwards.
 */
const FIRST_MEMBERS_MAX = 256

/** The cluster to propose if no earlier ballot can have decided. */
export interface ProposedCluster {
  readonly clusterId: ClusterId
  readonly clusterName: string
  readonly settings: Settings
}

export class BootstrapProposal {
  readonly ballot: FoundingBallot
  readonly startedMs: number
  /** The quorum for both phases. */
  readonly #quorum: BootstrapQuorum
  readonly #cluster: ProposedCluster
  readonly #asked: readonly Member[]
  readonly #promises = new Map<StoreId, { readonly member: Member; readonly accepted: AcceptedFounding | null }>()
  readonly #accepted = new Set<StoreId>()
  #configuration: Configuration | undefined

  constructor(
    ballot: FoundingBallot,
    quorum: BootstrapQuorum,
    asked: readonly Member[],
    cluster: ProposedCluster,
    now: number
  ) {
    this.ballot = ballot
    this.#quorum = quorum
    this.startedMs = now
    this.#asked = asked
    this.#cluster = cluster
  }

  /** The proposed configuration. Undefined in phase 1. */
  get configuration(): Configuration | undefined {
    return this.#configuration
  }

  /** The processes that have not responded in the current phase. Phase 2 only involves processes that promised. */
  get missing(): Member[] {
    if (this.#configuration === undefined) return this.#asked.filter(({ storeId }) => !this.#promises.has(storeId))
    return [...this.#promises.values()]
      .map(({ member }) => member)
      .filter(({ storeId }) => !this.#accepted.has(storeId))
  }

  hasAccepted({ storeId }: Member): boolean {
    return this.#accepted.has(storeId)
  }

  /** The processes that must be informed of the decision. */
  get participants(): Member[] {
    const members = new Map(this.#asked.map(member => [member.storeId, member]))
    for (const { member } of this.#promises.values()) members.set(member.storeId, member)
    return [...members.values()]
  }

  promised(member: Member, { accepted }: FoundingPromise): void {
    if (this.#configuration === undefined) this.#promises.set(member.storeId, { member, accepted })
  }

  /** Whether a quorum has promised and the proposed configuration would contain a voter. */
  get isPromised(): boolean {
    if (!this.#quorum.isMetBy(this.#promises)) return false
    return this.#latest !== undefined || [...this.#promises.values()].some(({ member }) => isVoter(member))
  }

  /**
   * Ends phase 1 and returns the configuration to propose. That is the one accepted in the highest ballot, since it may
   * have been decided, or else a new one made of the processes that promised.
   */
  choose(): Configuration {
    this.#configuration = this.#latest?.configuration ?? this.#newConfiguration()
    return this.#configuration
  }

  accepted({ storeId }: Member): void {
    if (this.#configuration !== undefined) this.#accepted.add(storeId)
  }

  get isDecided(): boolean {
    return this.#quorum.isMetBy(this.#accepted)
  }

  get #latest(): AcceptedFounding | undefined {
    let latest: AcceptedFounding | undefined
    for (const { accepted } of this.#promises.values()) {
      if (accepted !== null && (latest === undefined || compareFoundingBallots(accepted.ballot, latest.ballot) > 0))
        latest = accepted
    }
    return latest
  }

  /**
   * Voters take priority if there are too many processes. If two processes share an address, the later promise wins.
   */
  #newConfiguration(): Configuration {
    const byAddress = new Map([...this.#promises.values()].map(({ member }) => [member.address, member]))
    const members = [...byAddress.values()]
      .sort((a, b) => Number(isVoter(b)) - Number(isVoter(a)))
      .slice(0, FIRST_MEMBERS_MAX)
    const { clusterId, clusterName, settings } = this.#cluster
    return foundingConfiguration(clusterId, clusterName, settings, ...members)
  }
}
