/**
 * Looks for abandoned stores that have come back, and sends them the configuration, which makes them stop (rule M17).
 *
 * A returning process normally contacts the survivors by itself. It does not if the survivors have moved, or if the
 * lost members have formed their old majority behind a network partition and have removed the survivors. So one member
 * keeps probing the addresses of the abandoned stores. It also probes the absent voters (rule M19) that were silent
 * during the recovery, because they may have continued the cluster with a lost member. They see the later epoch in the
 * probe, and rejoin.
 *
 * Pure: time is an argument.
 */
import { backoff } from '../base/backoff.ts'
import type { Address } from '../environment/environment.ts'
import { isAbandoned } from '../model/recovery.ts'
import type { View } from '../model/view.ts'
import type { Mailbox, Peer } from '../protocol/effects.ts'
import type { ConfigurationSnapshot, ProbeReply } from '../protocol/messages.ts'

/** The initial and the maximum delay between two rounds of probes. */
const PROBE_DELAY_MS = 1000
const PROBE_DELAY_MAX_MS = 15_000

export class AbandonedStores {
  readonly #out: Mailbox
  readonly #snapshot: () => ConfigurationSnapshot
  #view!: View
  /** The addresses that this member probes. Empty on all members but the first. */
  #addresses: readonly Address[] = []
  #rounds = 0
  #nextRoundMs = -Infinity

  /** @param snapshot returns the current configuration, encoded */
  constructor(out: Mailbox, snapshot: () => ConfigurationSnapshot) {
    this.#out = out
    this.#snapshot = snapshot
  }

  /** Enters a new configuration. */
  enter(view: View): void {
    const { members, recovery } = view.configuration
    const silent = recovery?.silent?.filter(({ storeId }) => view.holderOf(storeId) === undefined) ?? []
    const sought = members[0]!.id === view.self.id ? [...(recovery?.fenced ?? []), ...silent] : []
    this.#view = view
    this.#addresses = [...new Set(sought.map(({ address }) => address))].filter(
      address => view.memberAt(address) === undefined
    )
  }

  get nextAtMs(): number {
    return this.#addresses.length === 0 ? Infinity : this.#nextRoundMs
  }

  advance(now: number): void {
    if (now < this.nextAtMs) return
    const { sender, position } = this.#view
    // No other process has this member's ID, so a response is not mistaken for a member's or a joiner's.
    for (const address of this.#addresses)
      this.#out.send(address, { kind: 'probe', to: sender.id, sequence: 0, position, sender })
    this.#nextRoundMs = now + backoff(this.#rounds++, PROBE_DELAY_MS, PROBE_DELAY_MAX_MS)
  }

  /** Handles the response to a probe of `advance`. */
  replied(peer: Peer, { member }: ProbeReply): void {
    if (isAbandoned(this.#view.configuration, member.storeId)) this.#out.reply(peer, this.#snapshot())
  }
}
