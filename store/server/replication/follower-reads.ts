/**
 * Serves `stale` and `session` reads. Any replica does so from the entries that it knows to be committed, whether or
 * not it leads.
 *
 * Such a read names the lowest log index that it accepts, so that a client never sees older state than before (rule
 * S10). A replica whose commit index is lower redirects the client, to the leader first. It does not wait, because a
 * follower may learn the commit index much later than one more hop would take.
 *
 * A read that might miss a transaction which was acknowledged early is left to the leader, which waits for its locks
 * (rule X19).
 *
 * Pure.
 */
import { whoMayLead } from '../liveness/evidence/who-may-lead.ts'
import type { StoredValues } from '../log/item-block.ts'
import type { ReplicaData } from '../log/replica-data.ts'
import { EarlyParts } from './early-parts.ts'
import { KeyLookup } from './leader/reads.ts'
import type { EffectQueue } from './protocol/effects.ts'
import type { ReadRequest } from './state/inputs.ts'
import type { ReplicaState } from './state/replica-state.ts'

export class FollowerReads {
  readonly #state: ReplicaState
  readonly #out: EffectQueue
  readonly #earlyParts: EarlyParts
  readonly #again: (request: ReadRequest) => void
  /** The reads that have waited for `#earlyParts`. */
  readonly #reloaded = new WeakSet<ReadRequest>()
  /** Bounded by the node's limit on requests in flight. */
  readonly #keyReads = new Map<number, KeyLookup>()

  /** @param again handles a read from the start, after it has waited for the records, or its data was replaced */
  constructor(state: ReplicaState, out: EffectQueue, again: (request: ReadRequest) => void) {
    this.#earlyParts = new EarlyParts(state, out)
    this.#again = again
    this.#state = state
    this.#out = out
  }

  /** Returns false if this replica cannot serve the read. */
  request(request: ReadRequest): boolean {
    if (request.after === undefined) return false
    const { data, isMember, hasBase, superseded, isDamaged } = this.#state
    if (superseded || isDamaged || data?.readable !== true || !isMember || !hasBase || data.commit < request.after)
      return false
    const { self, slow } = this.#state
    if (slow.hasSlowDisk === true && whoMayLead(this.#state, { kind: 'relief', of: self }).length > 0) return false
    const isReloaded = this.#reloaded.has(request)
    // A sole replica has every acknowledged write, so even its stale reads never miss one.
    const after = this.#state.group!.members.length === 1 && !isReloaded ? data.commit : request.after
    const parts = this.#earlyParts.judge(request.keys, after, isReloaded)
    if (parts === 'open') return false
    if (parts === 'unknown') this.#reload({ ...request, after })
    else this.#read(request, data)
    return true
  }

  #reload(request: ReadRequest): void {
    this.#reloaded.add(request)
    this.#earlyParts.reload(() => this.#again(request))
  }

  #read(request: ReadRequest, data: ReplicaData): void {
    const lookup = new KeyLookup(request, data)
    const token = lookup.fetch(this.#out)
    if (token === undefined) this.#out.respond(request.ticket, lookup.response())
    else this.#keyReads.set(token, lookup)
  }

  /** Handles the result of a disk read. Ignores a token that belongs to another module. */
  keysRead(token: number, found: StoredValues): void {
    const lookup = this.#keyReads.get(token)
    if (lookup === undefined) return this.#earlyParts.keysRead(token, found)
    this.#keyReads.delete(token)
    if (lookup.data !== this.#state.data) return this.#again(lookup.request)
    lookup.keysRead(found)
    this.#out.respond(lookup.request.ticket, lookup.response())
  }
}
