/**
 * The polls of a client, for code that schedules them itself instead of running a watch for each consumer. Not part of the public interface.
 *
 * Owns nothing.
 */
import { StoreError } from '../errors.ts'
import type { ChangedEntry, WatchSpec } from '../protocol/client-messages.ts'
import { checkKey } from './requests.ts'
import type { Runner } from './runner.ts'
import type { WatchScope } from './watch-cursor.ts'

/** The name of the client's method that returns its `ChangeSource`. */
export const CHANGE_SOURCE = Symbol('changeSource')

/** The changes up to the position `upTo`. `seq` is the commit index of the partition. */
export interface Changes {
  readonly entries: readonly ChangedEntry[]
  readonly upTo: number
  readonly seq: number
}

export interface ChangeSource {
  /** A random id for shared polls. */
  readonly id: string
  /** @throws {StoreError} STORE_INVALID_KEY; STORE_CLOSED */
  readonly scope: (prefix: Uint8Array) => WatchScope
  /** A poll after a position has no deadline. @throws {StoreError} WATCH_TOO_OLD, and the errors of a read */
  readonly poll: (partition: number, watch: WatchSpec, signal: AbortSignal) => Promise<Changes>
}

export function changeSource (runner: Runner, id: string): ChangeSource {
  return {
    id,
    scope: prefix => {
      const { router } = runner
      if (router.view === undefined) throw new StoreError('STORE_CLOSED', 'the client is not open yet')
      checkKey(prefix)
      return { clusterId: router.view.clusterId, prefix, partitions: router.partitionsOfPrefix(prefix) }
    },
    poll: async (partition, watch, signal) => {
      const response = await runner.perform({ kind: 'watch', watch }, partition, 0, { signal })
      if (response.kind !== 'changes') throw new Error(`a watch was answered by '${response.kind}'`)
      return response
    }
  }
}
