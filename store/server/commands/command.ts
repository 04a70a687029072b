/**
 * The public types for writing commands, and the check of the commands that a user registers.
 *
 * Pure.
 */
import type { Operation } from '../../protocol/client-messages.ts'
import { optionChecks } from '../../base/validation.ts'
import { BUILT_IN } from '../../protocol/records/built-in-inputs.ts'
import { WIRE_LIMITS } from '../../protocol/client-messages.ts'
import type { RestoreState } from '../../protocol/cluster/restore-state.ts'
import type { JobOptions } from '../../protocol/queue/job-options.ts'
import type { LongRuns } from './long-runs.ts'

/**
 * How a command encodes a value. The names match the client's encodings, so a value that a client wrote with
 * `valueEncoding: 'json'` is read with `'json'`.
 */
export type CommandEncoding = 'utf8' | 'json' | 'view' | 'buffer'

/** The options of `get` and `getMany` in a command. */
export interface CommandReadOptions {
  /**
   * How the value is encoded.
   * @default 'utf8'
   */
  readonly valueEncoding?: CommandEncoding | undefined
}

/** The options of `put` in a command. */
export interface CommandPutOptions extends CommandReadOptions {
  /**
   * The key's time to live in milliseconds, as in the client's `put`.
   * @default the key never expires
   */
  readonly ttlMs?: number | undefined
  /**
   * If true, an existing key keeps its lifetime, and `ttlMs` applies only if this put creates the key. Without `ttlMs`,
   * the command must have read the key and found it.
   * @default false
   */
  readonly keepTtl?: boolean | undefined
}

/** The options of `getRange` in a command. The prefix, or the common start of the bounds, must include the `{tag}`. */
export interface CommandRangeOptions extends CommandReadOptions {
  /** Selects the keys that start with this prefix. */
  readonly prefix?: string | Uint8Array
  /** Selects the keys greater than this. */
  readonly gt?: string | Uint8Array
  /** Selects the keys greater than or equal to this. It takes precedence over `gt`. */
  readonly gte?: string | Uint8Array
  /** Selects the keys less than this. */
  readonly lt?: string | Uint8Array
  /** Selects the keys less than or equal to this. It takes precedence over `lt`. */
  readonly lte?: string | Uint8Array
  /**
   * Starts at the last key.
   * @default false
   */
  readonly reverse?: boolean | undefined
  /**
   * The maximum number of entries. Writes beyond the last returned key are no conflict. -1 means no limit.
   * @default Infinity
   */
  readonly limit?: number | undefined
  /**
   * How the returned keys are decoded.
   * @default 'utf8'
   */
  readonly keyEncoding?: Exclude<CommandEncoding, 'json'> | undefined
}

/** Fixes the encoding, which determines the type of the values. */
interface ReadAs<Encoding extends CommandEncoding> extends CommandReadOptions {
  readonly valueEncoding: Encoding
}

// eslint-disable-next-line @typescript-eslint/no-explicit-any -- as of JSON.parse
type Json = any

/**
 * A command's access to the keys of its partition. All reads and writes of a command take effect at a single instant.
 * If a key that the command has read changes before its writes are committed, the command runs again.
 */
export interface CommandStore {
  /**
   * Reads a key. The command sees its own earlier writes.
   * @returns undefined if the key does not exist
   * @throws {StoreError} STORE_INVALID_KEY if the key is invalid or belongs to another partition
   */
  get<V = Json>(key: string | Uint8Array, options: ReadAs<'json'>): Promise<V | undefined>
  get<V = Uint8Array>(key: string | Uint8Array, options: ReadAs<'view'>): Promise<V | undefined>
  get<V = Buffer>(key: string | Uint8Array, options: ReadAs<'buffer'>): Promise<V | undefined>
  get<V = string>(key: string | Uint8Array, options?: CommandReadOptions): Promise<V | undefined>
  /**
   * Reads several keys at once.
   * @throws {StoreError} the same errors as `get`
   */
  getMany<V = Json>(keys: readonly (string | Uint8Array)[], options: ReadAs<'json'>): Promise<(V | undefined)[]>
  getMany<V = Uint8Array>(keys: readonly (string | Uint8Array)[], options: ReadAs<'view'>): Promise<(V | undefined)[]>
  getMany<V = Buffer>(keys: readonly (string | Uint8Array)[], options: ReadAs<'buffer'>): Promise<(V | undefined)[]>
  getMany<V = string>(keys: readonly (string | Uint8Array)[], options?: CommandReadOptions): Promise<(V | undefined)[]>
  /**
   * Reads the entries of a range in key order, including the command's own writes. The command runs again if a key in
   * the range is created, changed or deleted before it commits.
   * @throws {StoreError} STORE_INVALID_KEY if the range is not within the command's tag, or has too
   * many keys; STORE_INVALID_VALUE if it has too many bytes; STORE_INVALID_OPTIONS
   */
  getRange<V = Json, K = string>(options: CommandRangeOptions & ReadAs<'json'>): Promise<[K, V][]>
  getRange<V = Uint8Array, K = string>(options: CommandRangeOptions & ReadAs<'view'>): Promise<[K, V][]>
  getRange<V = Buffer, K = string>(options: CommandRangeOptions & ReadAs<'buffer'>): Promise<[K, V][]>
  getRange<V = string, K = string>(options: CommandRangeOptions): Promise<[K, V][]>
  /**
   * Writes a key. The write is buffered, and is committed when the command returns.
   * @throws {StoreError} STORE_INVALID_KEY, STORE_INVALID_VALUE or STORE_INVALID_OPTIONS
   */
  put(key: string | Uint8Array, value: unknown, options?: CommandPutOptions): void
  /**
   * Deletes a key. The delete is buffered, and is committed when the command returns.
   * @throws {StoreError} STORE_INVALID_KEY
   */
  del(key: string | Uint8Array): void
  /**
   * Adds a job to a queue if and only if the command commits, like `Queue.add`. If the call fails, so does the command,
   * whether or not the call was awaited.
   * @returns the ID of the job. A generated ID differs from run to run.
   * @throws {StoreError} STORE_INVALID_OPTIONS, STORE_INVALID_KEY or STORE_INVALID_VALUE; STORE_UPGRADE_REQUIRED below
   * cluster level 7; otherwise as `Queue.add`
   */
  enqueue(queue: string, value: unknown, options?: JobOptions): Promise<string>
  /**
   * Aborted when this run of the command is over, for example because it timed out or the node lost leadership of the
   * partition. Anything that the command does with the store after that has no effect.
   */
  readonly signal: AbortSignal
}

/** The workers that the leader of a queue's shard can wake. */
export interface ShardWorkers {
  readonly count: number
  /** Says that a worker did not get the job at this position, and must be woken when the shard is past it. */
  withheld(position: number): void
}

/** What the built-in commands get in addition. */
export interface BuiltInStore extends CommandStore {
  readonly tag: Uint8Array
  /** The cluster's level. */
  readonly level: number
  /** The cluster's latest restore. */
  readonly restore?: RestoreState | undefined
  readonly wallNow: () => number
  /** The wall clocks of this node and of the partition's other witnesses, as far as they are known. */
  readonly nodeClocks: () => readonly number[]
  /** Set for the command of a queue's shard that has workers. */
  readonly workers?: ShardWorkers | undefined
  /** Takes the rounds of workers, for the node's status. */
  readonly longRuns?: Pick<LongRuns, 'record'> | undefined
  /** The remaining TTL of a key when it was read, or 0 if it had none. The command must have read the key. */
  readonly ttlOf: (key: string | Uint8Array) => number
  /**
   * Commits writes in a transaction of their own, which may include other partitions besides the command's. If that
   * fails, the run ends without a result, and the client retries the command.
   */
  readonly commitNow: (writes: readonly Operation[]) => Promise<void>
}

/**
 * A function that reads and writes the keys of one partition atomically, and returns a result to the client. If it
 * throws, nothing is written and the client gets the error.
 *
 * Its writes are applied once, but the function itself may run more than once, so keep it free of side effects.
 *
 * In an input or a result, an instance of a class arrives as the result of its `toJSON`. Without one, it arrives as its
 * own enumerable properties, or as the `Map`, `Set`, `Date` or array that it extends. If that would lose its state, as
 * with private fields, an `Error` or a `RegExp`, the call fails with STORE_INVALID_VALUE.
 */
export type Command = (store: CommandStore, input: never) => unknown

/** A node's commands, by name. */
export type Commands = Readonly<Record<string, Command>>

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export function checkCommands(commands: Commands): void {
  if (Array.isArray(commands))
    optionChecks.fail('commands must be an object that maps names to functions, not an array')
  for (const [name, command] of Object.entries(commands)) {
    if (name === '' || name.length > WIRE_LIMITS.commandNameMax)
      optionChecks.fail(
        `the name of a command has 1 to ${WIRE_LIMITS.commandNameMax} characters, '${name.slice(0, 50)}' has ${name.length}`
      )
    if (name.startsWith(BUILT_IN))
      optionChecks.fail(
        `the command '${name}' has a reserved name: choose a name that does not start with '${BUILT_IN}'`
      )
    if (typeof command !== 'function')
      optionChecks.fail(`the command '${name}' must be a function, not ${typeof command}`)
  }
}
