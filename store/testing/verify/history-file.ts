/**
 * Writes the history of a `coterie verify` run as JSON Lines, for external checkers. Each line is one operation on one
 * key. Within a round, lines are sorted by start time.
 *
 * Each line has the following fields:
 * - `process`: the number of the worker that made the call.
 * - `type`, `key`: `put`, `del` or `get`, and its key.
 * - `input`, `output`: the value written or read, or null for no value.
 * - `start`, `end`: nanoseconds on this process's monotonic clock. `end` is null if no response arrived.
 * - `expires`: the earliest time at which the value may expire, or null if it has no TTL.
 * - `condition`: null, or `{ value }` if the write applies only when the key has that value (null means absent).
 * - `version`: the version that the write produced or the read returned, or null if unknown.
 * - `action`, `call`: the client method, and a call number that is unique per key prefix. A batch, a `getMany` and a
 *   scan have one line per key, including the keys that a scan did not find. The lines of a `scanTag` are a consistent
 *   view of one partition, and the writes of a `batchIf` are atomic.
 * - `outcome`: `ok`; `failed` if the operation definitely had no effect; or `unknown` for a read without a response,
 *   and for a write that may have taken effect at any time after its start, or never.
 *
 * When a condition fails, the call's writes are recorded as `failed`, together with a `get` of the value that the
 * condition observed, with the same times. If only that value's version is known, the `get` is `unknown` but has a
 * version and an end.
 *
 * Owns: the file.
 */
import { type FileHandle, open } from 'node:fs/promises'
import { resolve } from 'node:path'
import { StoreError } from '../../base/errors.ts'
import { diskMessage } from '../../server/storage/base/disk-errors.ts'
import type { HistoryOperation } from './history.ts'

const NS_PER_MS = 1e6

const nanoseconds = (milliseconds: number): number => Math.round(milliseconds * NS_PER_MS)

/** Formats an operation as one line, without the newline. */
export function historyLine(operation: HistoryOperation): string {
  const { process, kind, key, input = null, output = null, start, end, expiresAfter, version = null, call } = operation
  const { expected, valueUnknown, definiteFailure } = operation
  return JSON.stringify({
    process,
    type: kind,
    key,
    input,
    output,
    start: nanoseconds(start),
    end: end === undefined ? null : nanoseconds(end),
    expires: expiresAfter === undefined ? null : nanoseconds(expiresAfter),
    condition: expected === undefined ? null : { value: expected.value ?? null },
    version,
    action: call?.action ?? kind,
    call: call?.number ?? null,
    outcome: definiteFailure === true ? 'failed' : end === undefined || valueUnknown === true ? 'unknown' : 'ok'
  })
}

export class HistoryFile {
  readonly #file: FileHandle

  private constructor(file: FileHandle) {
    this.#file = file
  }

  /**
   * Creates or truncates the file.
   * @throws {StoreError} STORE_INVALID_OPTIONS if the file cannot be written
   */
  static async create(given: string): Promise<HistoryFile> {
    const path = resolve(given)
    try {
      return new HistoryFile(await open(path, 'w'))
    } catch (cause) {
      throw new StoreError(
        'STORE_INVALID_OPTIONS',
        `cannot write the history to ${path}: ${diskMessage(cause as Error)}`,
        { cause }
      )
    }
  }

  async append(operations: readonly HistoryOperation[]): Promise<void> {
    if (operations.length > 0)
      await this.#file.writeFile(operations.map(operation => `${historyLine(operation)}\n`).join(''))
  }

  async close(): Promise<void> {
    await this.#file.close()
  }
}
