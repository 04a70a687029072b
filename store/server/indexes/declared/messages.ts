/**
 * The messages between a node and the host of its declared indexes, which is usually in another thread.
 *
 * Pure.
 */
import type { Clock } from '../../../../membership/environment/index.ts'
import type { CommandError } from '../../../protocol/command-outcome.ts'
import type { StoredUpdate } from '../calls.ts'

export type Call =
  /** The declaration is JSON. */
  | { readonly kind: 'open'; readonly declaration: string; readonly file: string }
  | { readonly kind: 'apply'; readonly updates: PackedUpdates }
  | { readonly kind: 'drop'; readonly partition: number }
  | {
      readonly kind: 'query'
      /** The input and the answer are text, because a message clones the whole buffer that bytes are a view of. */
      readonly input: string
      readonly partitions: readonly number[]
      readonly tag: string | undefined
    }
  /** Ends the store's other calls first. */
  | { readonly kind: 'close' }

/** A call gets one reply. `abort` makes the call with that ID end at its next pause. */
export type Request = { readonly id: number; readonly store: number } & (Call | { readonly kind: 'abort' })

export type Reply = { readonly id: number } & (
  | { readonly value: unknown }
  | { readonly error: CommandError; readonly isDamage: boolean }
)

/** The way to a host. */
export interface Channel {
  post(request: Request): void
  /** Resolves when the host has ended. All its stores must be closed. */
  end(): Promise<void>
}

export interface ChannelListener {
  reply(reply: Reply): void
  /** The host has ended by itself, and has released its files. */
  crashed(error: Error): void
}

export type StartHost = (listener: ChannelListener, clock: Clock) => Channel

/** All keys and values are in one buffer. Cloning them one by one would copy the whole buffer that each is a view of. */
export interface PackedUpdates {
  readonly heads: readonly (readonly [partition: number, position: string, changes: number])[]
  /** The length of each key and each value, which is -1 for a deletion. */
  readonly lengths: Int32Array
  // The published declarations include this file, and TypeScript 5.6 rejects `Uint8Array<ArrayBuffer>`.
  readonly bytes: Uint8Array & { readonly buffer: ArrayBuffer }
}

export function packUpdates(updates: readonly StoredUpdate[]): PackedUpdates {
  const pieces = updates.flatMap(({ changes }) => changes).flat()
  const lengths = new Int32Array(pieces.map(piece => piece?.length ?? -1))
  const bytes = Buffer.allocUnsafeSlow(pieces.reduce((sum, piece) => sum + (piece?.length ?? 0), 0))
  let end = 0
  for (const piece of pieces) {
    if (piece === null) continue
    bytes.set(piece, end)
    end += piece.length
  }
  return {
    heads: updates.map(({ partition, position, changes }) => [partition, position, changes.length]),
    lengths,
    bytes
  }
}

export function unpackUpdates({ heads, lengths, bytes }: PackedUpdates): StoredUpdate[] {
  let at = 0
  let end = bytes.byteOffset
  const next = (): Uint8Array | null => {
    const length = lengths[at++]!
    if (length < 0) return null
    end += length
    return Buffer.from(bytes.buffer, end - length, length)
  }
  return heads.map(([partition, position, length]) => ({
    partition,
    position,
    changes: Array.from({ length }, () => [next()!, next()] as const)
  }))
}
