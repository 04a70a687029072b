/**
 * Checks that the seeds of a restarted process belong to the same cluster as its data directory.
 *
 * A seed in another cluster means that either the directory or the seed is wrong, and only the user knows which. The
 * process could join through the members stored in the directory, but the mistake would then go unnoticed. So if all
 * seeds belong to other clusters, the process refuses to start. If at least one seed belongs to the right cluster or
 * does not respond, the process logs the wrong seeds and continues, because a reused address must not keep it from
 * returning.
 *
 * If a name has addresses in two families, a family without listeners is ignored once the other family has responded.
 * Silent seeds are probed several times, since a response may be late or lost.
 *
 * Pure: time is an argument.
 */
import type { Mailbox } from '../protocol/effects.ts'
import { responsiveFamilies, type SeedGroup } from '../environment/address.ts'
import type { Address } from '../environment/environment.ts'
import { MembershipError } from '../base/errors.ts'
import { describeCluster, type ClusterProbe } from './cluster-probe.ts'
import type { ProbeReply } from '../protocol/messages.ts'

/** Maximum number of seeds to check. With more, at least one is assumed to be right. */
const ASKED_MAX = 64

/** How many times a silent seed is probed. */
const ROUNDS = 4

export class SeedGuard {
  readonly #probe: ClusterProbe
  readonly #out: Mailbox
  readonly #groups: readonly SeedGroup[]
  readonly #seeds: readonly Address[]
  readonly #refused = new Set<Address>()
  readonly #roundMs: number
  #rounds = 1
  #nextAtMs: number
  /** True if at least one seed may belong to the right cluster. */
  #hasPlausibleSeed: boolean

  /** @param roundMs how long to wait for a response before probing again */
  constructor(probe: ClusterProbe, groups: readonly SeedGroup[], out: Mailbox, now: number, roundMs: number) {
    const seeds = [...new Set(groups.flat())]
    this.#groups = groups
    this.#probe = probe
    this.#out = out
    this.#seeds = seeds
    this.#hasPlausibleSeed = seeds.length === 0 || seeds.length > ASKED_MAX
    this.#roundMs = roundMs
    this.#nextAtMs = now + roundMs
    if (!this.#hasPlausibleSeed) for (const seed of seeds) probe.ask(seed)
  }

  /** When to probe the silent seeds again, or to stop waiting. */
  get nextAtMs(): number {
    return this.#nextAtMs
  }

  answered(reply: ProbeReply): void {
    this.#probe.answered(reply)
    if (this.#seeds.some(seed => this.#probe.isOwnClusterAddress(seed))) this.#hasPlausibleSeed = true
  }

  /** Called when a connection attempt fails. */
  refused(address: Address): void {
    if (this.#seeds.includes(address)) this.#refused.add(address)
  }

  /** Returns true to continue, an error if all seeds are wrong, or undefined while responses are outstanding. */
  verdict(now: number): true | MembershipError | undefined {
    const probe = this.#probe
    const groups = this.#groups.map(group => responsiveFamilies(group, seed => probe.isForeignAddress(seed)))
    if (groups.some(families => families.every(family => family.some(seed => this.#refused.has(seed)))))
      this.#hasPlausibleSeed = true
    if (!this.#hasPlausibleSeed && groups.flat(2).every(seed => probe.isForeignAddress(seed))) {
      const text =
        `No seed belongs to the cluster of this directory, ${describeCluster(probe.cluster)}: ${probe.describe()}. ` +
        'Specify seeds of that cluster, or use another directory.'
      return new MembershipError('MEMBERSHIP_JOIN_REFUSED', text)
    }
    if (!this.#hasPlausibleSeed) {
      if (now < this.#nextAtMs) return undefined
      if (this.#rounds < ROUNDS) {
        this.#rounds++
        this.#nextAtMs = now + this.#roundMs
        for (const seed of this.#seeds) if (!probe.isForeignAddress(seed)) probe.ask(seed)
        return undefined
      }
    }
    if (probe.foreignCount > 0)
      this.#out.warn('ignored seeds that belong to other clusters', {
        cluster: describeCluster(probe.cluster),
        seeds: probe.describe(),
        next: 'list only nodes of this cluster as seeds'
      })
    return true
  }
}
