/** The interface for state that is derived from the sequence of configurations. */
import type { Configuration, Member } from './configuration.ts'

/**
 * Derives state, such as the ring's placement, from the sequence of configurations.
 *
 * Membership calls `next` once per configuration, in order. Joiners, and members that are too far behind to catch up
 * from decisions, receive the encoded state along with the configuration. All methods must be deterministic, so that
 * every process computes the same state.
 */
export interface Fold<State> {
  /** Computes the state of the first configuration. */
  initial(configuration: Configuration): State
  /** Computes the state of `configuration` from the state of the previous configuration. */
  next(state: State, configuration: Configuration): State
  /** Serializes a state for joiners and for storage. */
  encode(state: State): Uint8Array
  /**
   * Restores a state from the output of `encode`.
   * @throws If this version of the fold cannot read the bytes.
   */
  decode(bytes: Uint8Array): State
  /**
   * Returns a reason to refuse a joiner, or undefined to allow it. A member calls this before it reports the joiner.
   * Without this method, every joiner is allowed.
   */
  objection?(state: State, joiner: Member): string | undefined
  /**
   * Whether a failed voter keeps its vote if its removal leaves fewer than three voters. Any two of the three can then
   * continue the cluster. Return true only if every process has storage. Without this
   * method, a removed voter loses its vote.
   */
  keepsVote?(state: State, voter: Member): boolean
  /**
   * Whether the application can do without these members. If two groups of members cannot reach each other, one group
   * is removed only if this returns true for it. Otherwise both stay. Without this method, any group can be removed.
   */
  canRemove?(state: State, members: readonly Member[]): boolean
  /**
   * Whether members relay a join request to a member that cannot reach the joiner, so that a process can join beside a
   * broken link. Without this method, a joiner needs
   * a link to every member of a cluster of up to nine.
   */
  relaysJoins?(state: State): boolean
}
