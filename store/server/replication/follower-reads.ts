/**
 * Serves `stale` and `session` reads. Any replica does so from the entries that it knows to be committed, whether or
 * not it leads.
 *
 * Such a read names the lowest log index that it accepts, so that a client never sees older state than before (rule
 * S10). A replica whose commit index is lower redirects the client, to the leader first. It does not wait, because a
 * follower may learn the commit index much later than one more hop would take.
 *
 * Pure.
 */
import { whoMayLead } from '../liveness/evidence/who-may-lead.ts'
import type { StoredValues } from '../log/item-block.ts'
import { KeyLookup } from './leader/reads.ts'
import type { EffectQueue } from './protocol/effects.ts'
import type { ReadRequest } from './state/inputs.ts'
import type { ReplicaState } from './state/replica-state.ts'

export class FollowerReads {
  readonly #state: ReplicaState
  readonly #out: EffectQueue
  /** Bounded by the node's limit on requests in flight. */
  readonly #keyReads = new Map<number, KeyLookup>()

  constructor(state: ReplicaState, out: EffectQueue) {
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
    const lookup = new KeyLookup(request, data)
    const token = lookup.fetch(this.#out)
    if (token === undefined) this.#out.respond(request.ticket, lookup.response())
    else this.#keyReads.set(token, lookup)
    return true
  }

  /**
   * Handles the result of a disk read. Ignores a token that belongs to another module.
   * @param again called with the request if the replica's data was replaced during the read
   */
  keysRead(token: number, found: StoredValues, again: (request: ReadRequest) => void): void {
    const lookup = this.#keyReads.get(token)
    if (lookup === undefined) return
    this.#keyReads.delete(token)
    if (lookup.data !== this.#state.data) return again(lookup.request)
    lookup.keysRead(found)
    this.#out.respond(lookup.request.ticket, lookup.response())
  }
}
