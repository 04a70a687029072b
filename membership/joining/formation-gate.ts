/**
 * The formation gate: the only member of a cluster holds joiners until the expected number is present, and then admits
 * them in one cut.
 *
 * Rule M8; in the paper, clusters grow in several steps. With the gate, a cluster forms in exactly two configurations:
 * the first process alone, then all processes. A sole member decides alone, so it probes every joiner again just before
 * it votes (rule M6). A two-member cluster with one dead member could never decide again.
 *
 * Pure: time is an argument.
 */
import type { Address } from '../environment/environment.ts'
import type { Member, MemberId, StoreId } from '../model/configuration.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { ProbeReply } from '../protocol/messages.ts'
import { ProbeRound } from '../protocol/probe-round.ts'

/** Maximum number of joiners that the gate holds. */
export const HELD_MAX = 65_536
/**
 * The maximum length of a probe round in probe timeouts, and so the maximum age of a response when the vote is cast.
 * With 30 % message loss, a live joiner misses all 16 probes of a round once in 50,000 rounds. A longer round would
 * wait longer for dead joiners.
 */
const ROUND_TIMEOUTS_MAX = 4

export interface GateCallbacks {
  probe(joiner: Member, sequence: number): void
  /** Admits joiners that have just responded. Returns false if none of them can be admitted. */
  admit(joiners: readonly Member[]): boolean
}

export class FormationGate {
  readonly #tuning: MembershipTuning
  readonly #callbacks: GateCallbacks
  /** The number of joiners to wait for, or undefined to admit any number. */
  readonly #expected: number | undefined
  readonly #deadlineMs: number
  /** In arrival order. Invariant: size <= HELD_MAX, and addresses and store IDs are unique. */
  readonly #held = new Map<MemberId, Member>()
  readonly #byAddress = new Map<Address, MemberId>()
  readonly #byStore = new Map<StoreId, MemberId>()
  #firstHeldMs: number | undefined
  /** The probe round in progress. Joiners that arrive during a round wait for the next. */
  #round: { readonly probes: ProbeRound; readonly begunMs: number } | undefined
  #rounds = 0
  /** True once the vote is cast. The gate outlives this configuration only if the member is still alone afterwards. */
  #voted = false

  constructor(expected: number | undefined, deadlineMs: number, tuning: MembershipTuning, callbacks: GateCallbacks) {
    this.#expected = expected
    this.#deadlineMs = deadlineMs
    this.#tuning = tuning
    this.#callbacks = callbacks
  }

  /**
   * Reopens the gate in a configuration where the member is still alone, because the cut was only a metadata update
   * (rule M13).
   */
  stay(): void {
    this.#voted = false
  }

  get size(): number {
    return this.#held.size
  }

  /** The number of joiners that the gate waits for, or 0 if any number is enough. */
  get expected(): number {
    return this.#expected ?? 0
  }

  /** Holds a joiner, replacing any joiner with the same address or store ID. Returns false if the gate is full. */
  hold(now: number, joiner: Member): boolean {
    if (this.#held.has(joiner.id)) return true
    if (this.#held.size >= HELD_MAX) return false
    for (const rival of [this.#byAddress.get(joiner.address), this.#byStore.get(joiner.storeId)]) {
      if (rival !== undefined) this.#release(rival)
    }
    this.#held.set(joiner.id, joiner)
    this.#byAddress.set(joiner.address, joiner.id)
    this.#byStore.set(joiner.storeId, joiner.id)
    this.#firstHeldMs ??= now
    this.advance(now)
    return true
  }

  replied(now: number, reply: ProbeReply): void {
    const answer = this.#round?.probes.replied(reply)
    if (answer === undefined) return
    if (answer === 'replaced') this.#release(reply.to)
    if (now >= this.#concludesAtMs) this.#conclude(now)
  }

  advance(now: number): void {
    if (this.#round === undefined) {
      if (now >= this.#opensAtMs(now)) this.#beginRound(now)
    } else if (now >= this.#concludesAtMs) {
      this.#conclude(now)
    } else {
      this.#round.probes.advance(now)
    }
  }

  get nextAtMs(): number {
    return this.#round === undefined
      ? this.#opensAtMs(-Infinity)
      : Math.min(this.#concludesAtMs, this.#round.probes.nextAtMs)
  }

  /**
   * A round ends immediately if all joiners have responded, after one probe timeout if enough have, and otherwise after
   * the maximum length.
   */
  get #concludesAtMs(): number {
    if (this.#round === undefined) return Infinity
    const {
      probes: { missing, present },
      begunMs
    } = this.#round
    if (missing.size === 0) return -Infinity
    const timeouts = present.size >= (this.#expected ?? 1) ? 1 : ROUND_TIMEOUTS_MAX
    return begunMs + timeouts * this.#tuning.probeTimeoutMs
  }

  /** When the next round starts. */
  #opensAtMs(now: number): number {
    if (this.#voted || this.#held.size === 0) return Infinity
    if (this.#expected === undefined) return this.#firstHeldMs! + this.#tuning.batchWindowMs
    return this.#held.size >= this.#expected ? now : this.#deadlineMs
  }

  #beginRound(now: number): void {
    const probes = new ProbeRound(now, this.#held.values(), {
      sequence: ++this.#rounds,
      probeTimeoutMs: this.#tuning.probeTimeoutMs,
      send: (joiner, sequence) => {
        this.#callbacks.probe(joiner, sequence)
      }
    })
    this.#round = { probes, begunMs: now }
    probes.advance(now)
  }

  /** Drops the joiners that did not respond, and admits the rest if there are enough. */
  #conclude(now: number): void {
    const { missing, present } = this.#round!.probes
    this.#round = undefined
    for (const id of missing.keys()) this.#release(id)
    const joiners = [...this.#held.values()].filter(({ id }) => present.has(id))
    const complete = this.#expected === undefined || joiners.length >= this.#expected || now >= this.#deadlineMs
    if (complete && joiners.length > 0) this.#voted = this.#callbacks.admit(joiners)
    this.#firstHeldMs = this.#held.size > 0 ? now : undefined
  }

  #release(id: MemberId): void {
    const joiner = this.#held.get(id)
    if (joiner === undefined) return
    this.#held.delete(id)
    if (this.#byAddress.get(joiner.address) === id) this.#byAddress.delete(joiner.address)
    if (this.#byStore.get(joiner.storeId) === id) this.#byStore.delete(joiner.storeId)
    this.#round?.probes.drop(id)
  }
}
