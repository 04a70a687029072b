/**
 * What a member's failure detector knows about another member (rule M20).
 *
 * - `lost`: it is failing, or its connection has closed.
 * - `observed`: nothing has failed yet.
 * - `shielded`: the same, and it has a stand-in, so it may be alive although it leaves a probe unanswered.
 * - `unknown`: this member does not observe it.
 */
export type Standing = 'lost' | 'observed' | 'shielded' | 'unknown'

/** The name of the metadata tag that holds the address of a member's stand-in. */
export const STAND_IN_TAG = 'coterie.stand-in'
