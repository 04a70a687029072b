/**
 * A node's write-ahead log: one chain of segments, shared by all partitions. Each group commit appends one frame
 * (frames.ts).
 *
 * A segment is created before its predecessor's last frame is written, and that frame is synced before anything follows
 * it. Recovery can therefore distinguish a crash from damage (rule S8):
 * - An invalid frame is damage if a later frame, a later segment or the checkpoint shows that it had been synced.
 * - Any other invalid frame is a torn tail, and the log is truncated there.
 * - If a segment ends with a last frame, the next segment must exist.
 *
 * After a failed sync, Linux keeps the bytes in its cache and marks them clean. They can still be read, and the next
 * sync succeeds without writing them. So no sync follows a failed one, and recovery writes again the frames that
 * nothing shows to have been synced.
 *
 * Owns: the appender of the newest segment.
 */
import type { Clock } from '../../../../membership/environment/index.ts'
import { damaged } from '../base/checksum.ts'
import { asError, type Completion, completeWith } from '../base/completions.ts'
import { retryTransient } from '../base/disk-errors.ts'
import type { LargeWrites } from '../base/large-writes.ts'
import { type FrameBuilder, frameAt, isLastFrame, syncedBefore, wasSynced } from './frames.ts'
import type { AppliedEntries } from './logged-entries.ts'
import { isLogSegment, type SegmentAppender, segmentName, type SegmentStore } from '../segments/segment-store.ts'

export interface WalPosition {
  readonly segment: number
  readonly offset: number
}

export interface WalComponents {
  readonly segments: SegmentStore
  readonly clock: Clock
  readonly largeWrites: LargeWrites
  /** Derived from the store ID. It seeds the frame checksums. */
  readonly salt: number
  /** Receives every appended frame once it is written. The frame is valid only during the call. */
  readonly written: (frame: Buffer, position: WalPosition, applied: readonly AppliedEntries[]) => void
}

/** Receives every frame that recovery finds, in order, with the contents of its segment. */
export type Replay = (frame: Buffer, position: WalPosition, segmentBytes: Buffer) => Promise<void>

/** The position after a frame. */
export const positionAfter = ({ segment, offset }: WalPosition, length: number, isLast: boolean): WalPosition =>
  isLast ? { segment: segment + 1, offset: 0 } : { segment, offset: offset + length }

/** @throws {StoreError} STORE_DIRECTORY_DAMAGED if the segment is shorter than `size` */
export async function readSegment(segments: SegmentStore, segment: number, size: number): Promise<Buffer> {
  const bytes = Buffer.allocUnsafeSlow(size)
  if ((await segments.read(segment, 0, bytes)) < size) throw damaged(`${segmentName(segment)} is cut off`)
  return bytes
}

export class Wal {
  readonly #components: WalComponents
  #appender: SegmentAppender
  #end: WalPosition
  /** The newest segment is durable up to this offset. Invariant: `#synced <= #end.offset`. */
  #synced: number
  /** The latest sync. Syncs run one at a time, because only one of two overlapping syncs would report a failure. */
  #syncs = Promise.resolve()
  #hasFailedSync = false

  private constructor(components: WalComponents, appender: SegmentAppender, end: WalPosition) {
    this.#components = components
    this.#appender = appender
    this.#end = end
    this.#synced = end.offset
  }

  /**
   * Replays the log from the start of the checkpoint's segment, and opens it for appending. All replayed frames are
   * durable on return.
   * @param sizes the size of every existing segment
   * @throws {StoreError} STORE_DIRECTORY_DAMAGED, before anything is changed
   */
  static async recover(
    components: WalComponents,
    checkpoint: WalPosition,
    sizes: ReadonlyMap<number, number>,
    replay: Replay
  ): Promise<Wal> {
    const { segments, salt } = components
    let position: WalPosition = { segment: checkpoint.segment, offset: 0 }
    /** The replayed frames that neither a later frame nor the checkpoint shows to have been synced. */
    let unproven: (WalPosition & { readonly bytes: Buffer }) | undefined
    for (let segment = checkpoint.segment; position.segment === segment; segment++) {
      const size = sizes.get(segment)
      if (size === undefined) throw damaged(`${segmentName(segment)} is missing (it holds the latest writes)`)
      const bytes = await readSegment(segments, segment, size)
      for (let frame; position.segment === segment && (frame = frameAt(bytes, { salt, ...position })) !== undefined;) {
        await replay(frame, position, bytes)
        const offset = Math.max(syncedBefore(frame), segment === checkpoint.segment ? checkpoint.offset : 0)
        unproven = { segment, offset, bytes: bytes.subarray(offset, position.offset + frame.length) }
        position = positionAfter(position, frame.length, isLastFrame(frame))
      }
      if (position.segment > segment) continue
      const isContinued = [...sizes].some(
        ([later, laterSize]) => isLogSegment(later) && later > segment && laterSize > 0
      )
      const isCheckpointed = segment === checkpoint.segment && position.offset < checkpoint.offset
      if (isContinued || isCheckpointed || wasSynced(bytes, { salt, ...position })) {
        throw damaged(
          `${segmentName(segment)} ${position.offset === size ? 'is cut off' : 'has an invalid frame'} at offset ${position.offset}`
        )
      }
    }
    if (unproven !== undefined && unproven.bytes.length > 0)
      await segments.rewrite?.(unproven.segment, unproven.offset, unproven.bytes)
    return new Wal(components, await segments.append(position.segment, position.offset), position)
  }

  /** Where the next frame goes. */
  get end(): WalPosition {
    return this.#end
  }

  /**
   * The durable end of the log as one number, which never falls (../../peers/write-marks.ts). The offset is counted in
   * units of 32 bytes, so that 2^30 segments fit in a safe integer.
   */
  get mark(): number {
    return this.#end.segment * 2 ** 23 + Math.min(this.#synced >>> 5, 2 ** 23 - 1)
  }

  /** True if a power failure could lose frames that have been written. */
  get hasUnsynced(): boolean {
    return this.#synced < this.#end.offset
  }

  /** True if frames that have been written may be lost even without a power failure. */
  get hasFailedSync(): boolean {
    return this.#hasFailedSync
  }

  /**
   * Appends a frame. Calls must not overlap.
   * @param sync whether to make this frame and all earlier frames durable
   * @param isLast ends the segment, which implies `sync`
   */
  append(builder: FrameBuilder, sync: boolean, isLast: boolean, done: Completion): void {
    if (!isLast) return this.#write(builder, sync, undefined, done)
    const { segments, clock } = this.#components
    retryTransient(clock, () => segments.append(this.#end.segment + 1, 0))
      .then(next => this.#write(builder, true, next, done))
      .catch((error: unknown) => done(asError(error)))
  }

  /** @param next the appender of the next segment, if the frame ends this one */
  #write(builder: FrameBuilder, sync: boolean, next: SegmentAppender | undefined, done: Completion): void {
    const { largeWrites, salt, written } = this.#components
    const position = this.#end
    const isLast = next !== undefined
    const frame = builder.finish({ salt, segment: position.segment, offset: position.offset }, this.#synced, isLast)
    const syncsAll = sync && this.hasUnsynced
    const publish: Completion = error => {
      if (error !== null) return done(error)
      this.#end = positionAfter(position, frame.length, isLast)
      if (sync) this.#synced = this.#end.offset
      this.#appender = next ?? this.#appender
      try {
        written(frame, position, builder.appliedEntries)
      } catch (error) {
        return done(asError(error))
      }
      done(null)
    }
    const large = largeWrites.begin(frame.length)
    const onWritten: Completion = error => {
      large?.end()
      if (syncsAll || isLast) completeWith(this.#afterWrite(error, syncsAll, next), publish)
      else publish(error)
    }
    this.#appender.write(position.offset, frame, sync && !syncsAll, onWritten, large)
  }

  /**
   * Syncs the earlier frames, and closes a finished segment. Both precede the frame's publication. Waiting afterwards
   * would let the collector act on the frame before the caller has told the engine which entries are applied.
   */
  async #afterWrite(failure: Error | null, syncsAll: boolean, next: SegmentAppender | undefined): Promise<void> {
    try {
      if (failure !== null) throw failure
      if (syncsAll) await this.#sync(true)
      if (next !== undefined) await this.#appender.close()
    } catch (error) {
      await next?.close()
      throw error
    }
  }

  /** Makes every written frame durable. It may be called during an `append`. */
  async sync(): Promise<void> {
    if (this.hasUnsynced) await this.#sync(false)
  }

  /**
   * Once a sync has failed, all later calls fail with the same error.
   * @param isAppending true if `append` has written a frame after `#end`
   */
  #sync(isAppending: boolean): Promise<void> {
    return (this.#syncs = this.#syncs.then(async () => {
      if (!isAppending && !this.hasUnsynced) return
      const { offset } = this.#end
      try {
        await this.#appender.sync()
      } catch (error) {
        this.#hasFailedSync = true
        throw error
      }
      this.#synced = offset
    }))
  }

  close(): Promise<void> {
    return this.#appender.close()
  }
}
