/**
 * The messages with which nodes compare their delays (./slow-node-detector.ts).
 *
 * Pure.
 */
import { wire } from '../../../../membership/base/index.ts'
import { NUMBER_MAX } from '../../log/entries.ts'
import { storeId } from '../../log/entry-validation.ts'

export const DelayMessage = wire.union({
  /** Requests one `delay`. */
  ask: wire.object({
    /** A hint that replaces the request: `store` should not lead for this long. */
    probationMs: wire.optional(wire.natural(NUMBER_MAX)),
    /** By default the receiver, which has been removed too often. */
    store: wire.optional(storeId)
  }),
  delay: wire.object({
    /** The sender's mean delay over the last few seconds. */
    delayMs: wire.natural(NUMBER_MAX),
    /** The number of client requests that the sender served per second. */
    perSecond: wire.natural(NUMBER_MAX),
    /** Hints: for how long the sender was stalled in the last minute, and in the last 15 s. */
    stalledMs: wire.optional(wire.natural(NUMBER_MAX)),
    recentStalledMs: wire.optional(wire.natural(NUMBER_MAX)),
    /** A hint: for how long it was stalled per minute in the last five, apart from stalls that its load explains. */
    usualStalledMs: wire.optional(wire.natural(NUMBER_MAX)),
    /** A hint: for how long in the last minute short pauses of the sender may have delayed its responses. */
    hiccupMs: wire.optional(wire.natural(NUMBER_MAX)),
    /** A hint: the milliseconds of CPU time that the sender used per second. */
    cpuMsPerSecond: wire.optional(wire.natural(NUMBER_MAX)),
    /** A hint: the CPU time per second that its requests got when they last made it late, within the last hour. */
    capacityMs: wire.optional(wire.natural(NUMBER_MAX))
  }),
  /** The sender is too slow to lead. */
  slow: wire.object({
    /** A hint: the rest of the sender's probation. */
    forMs: wire.optional(wire.natural(NUMBER_MAX)),
    /** A hint: the sender has recovered, and only waits for the end of its probation. */
    onProbation: wire.flag,
    /** A hint: the receiver should tell all members. The sender may not reach all, or not know the latest joiners. */
    forward: wire.flag
  }),
  /** The sender can lead again. */
  recovered: wire.object({})
})
export type DelayMessage = wire.Infer<typeof DelayMessage>
