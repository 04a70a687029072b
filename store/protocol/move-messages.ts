/**
 * The messages with which a service with data moves a partition (store/docs/internals/homes.md).
 *
 * The source sends one frame at a time. Frame 0 has no chunks, and only opens the move.
 *
 * Pure.
 */
import { wire } from '../../membership/base/index.ts'
import { SERVICE_LIMITS } from './service-limits.ts'

const { natural, object } = wire

export const MOVE_LIMITS = Object.freeze({
  /** A frame is sent once it has this many bytes. Its last chunk may take it up to a call's size above that. */
  frameBytes: 1024 * 1024,
  chunksPerFrameMax: 4096,
  errorLengthMax: 1000
})

/** `attempt` counts the frames that the source has sent in this move, including repeated ones. */
const request = { move: natural(), attempt: natural() }

export const MoveMessage = wire.union({
  /** `isLast` ends an export. A later frame starts an incremental one. */
  frame: object({
    ...request,
    number: natural(),
    chunks: wire.list(wire.bytes(SERVICE_LIMITS.callBytesMax), MOVE_LIMITS.chunksPerFrameMax),
    isLast: wire.boolean
  }),
  /** Asks for `progress`. It follows the frames in their stream, so the response shows whether one was lost. */
  probe: object(request),
  progress: object({
    /** `attempt` is the highest that has arrived. */
    ...request,
    /** The number of frames that have arrived. */
    received: natural(),
    /** The number of frames that `import` has started to read. The last of an export counts once `import` has resolved. */
    taken: natural(),
    /** The number of chunks that `import` has read. */
    chunks: natural(),
    /** Why the move has failed at the target. */
    error: wire.nullable(wire.text(MOVE_LIMITS.errorLengthMax))
  }),
  /** The table records the end of the move, so the target should read it. */
  ended: object({ move: natural() })
})
export type MoveMessage = wire.Infer<typeof MoveMessage>

export type MoveFrame = wire.OfKind<MoveMessage, 'frame'>
export type MoveProgress = wire.OfKind<MoveMessage, 'progress'>
