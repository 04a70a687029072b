/**
 * Lets a removed process pass the decision that removed it on to members that missed it (rule M12).
 *
 * A process that learns of its removal stops voting as that member, but members that missed the decision may still need
 * its vote. For example, if a cluster of four removes two members and the other two miss the decision, they have no
 * quorum to decide again. So while the removed process rejoins, it sends any member of an earlier configuration the
 * decision, or a configuration snapshot if more than one decision is missing. A member that leaves voluntarily instead
 * waits until the others know (`leaving/departure.ts`).
 *
 * Pure. With storage, everything it sends is already durable (rule M4).
 */
import type { StoredState, Mailbox, Peer } from '../protocol/effects.ts'
import type { Fold } from '../model/fold.ts'
import { type Position, positionOf, type Sender } from '../model/position.ts'
import { encodeConfigurationSnapshot } from '../protocol/snapshot.ts'
import type { ViewChange } from '../protocol/view-change.ts'

export class RemovalNotice<State> {
  readonly #kept: StoredState<State>
  readonly #sender: Sender
  readonly #fold: Fold<State> | undefined
  readonly #out: Mailbox

  /** @param kept the last known configuration, which does not contain this process */
  constructor(kept: StoredState<State>, sender: Sender, fold: Fold<State> | undefined, out: Mailbox) {
    this.#kept = kept
    this.#sender = sender
    this.#fold = fold
    this.#out = out
  }

  /** Sends a peer what it has missed, judging by the position in its message. */
  saw(peer: Peer, { clusterId, configurationId, epoch }: Position): void {
    const { configuration, origin, state } = this.#kept
    if (clusterId !== configuration.clusterId || epoch >= configuration.epoch) return
    const message =
      origin?.previousId === configurationId
        ? { kind: 'decisions' as const, sender: this.#sender, position: positionOf(configuration), decisions: [origin] }
        : encodeConfigurationSnapshot(configuration, state, this.#fold)
    this.#out.reply(peer, message)
  }
}

/** Builds the equivalent of the persisted state from the last view change, for a process without storage. */
export function keptOf<State>({
  configuration,
  previous,
  cut,
  reason: { ballot, voters },
  state
}: ViewChange<State>): StoredState<State> {
  const { epoch, id } = configuration
  const decided = previous !== undefined && cut !== undefined && ballot !== undefined
  return {
    configuration,
    state,
    origin: decided ? { previousId: previous.id, epoch, id, cut, ballot, voters } : undefined,
    acceptor: undefined
  }
}
