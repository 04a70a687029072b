/**
 * The read set and write set of one run of a command.
 *
 * Each key is read from the replica only once, so reads are repeatable. Writes are buffered until the command returns.
 * A range is read each time, and is checked at the commit up to the last key that was returned.
 * Values are copied, because the log's buffers must not be modified. A key is validated once, and keeps its text for
 * the leader's maps.
 */
import { asBuffer, describeValue, joinsMoreThan } from '../../../membership/base/index.ts'
import { partitionOf, routingKey } from '../../../ring/index.ts'
import { anyValue, bound, flag, optional, type OptionRule, optionTables, rangeLimit } from '../../base/option-table.ts'
import { copyOfBytes, refusePromise, textForm } from '../../base/stored-form.ts'
import { optionChecks } from '../../base/validation.ts'
import { StoreError } from '../../base/errors.ts'
import type { Ballot } from '../../protocol/records/log-position.ts'
import { compareBallots, NO_BALLOT } from '../log/entries.ts'
import type { CommandReadResult } from '../replication/protocol/effects.ts'
import { type Operation, operationBytes, WIRE_LIMITS } from '../../protocol/client-messages.ts'
import { checkNotInternalKey, isInternalKeyText } from '../../protocol/records/internal-keys.ts'
import { JOB_NAMES } from '../../protocol/queue/job-options.ts'
import { clampRange } from '../../protocol/key-limit.ts'
import {
  after,
  compareKeys,
  isEmpty,
  isWithin,
  type KeyRange,
  keyOfText,
  keyText,
  rangeOf,
  rest,
  tagOfRange,
  upTo
} from '../../protocol/records/key-range.ts'
import { entriesOf, PAGE_BYTES_MAX, type PageSpec } from '../../protocol/scan-messages.ts'
import type { ExecutedCommand } from '../replication/state/inputs.ts'
import type {
  CommandEncoding,
  CommandPutOptions,
  CommandRangeOptions,
  CommandReadOptions,
  CommandStore
} from './command.ts'

export interface CommandScope {
  readonly partition: number
  /** The number of partitions in the cluster. */
  readonly partitions: number
  readonly keyBytesMax: number
}

type RunScope = CommandScope & { readonly tag: Uint8Array }
type ReadFromReplica = (keys: readonly Uint8Array[], range?: PageSpec) => Promise<CommandReadResult>
type RangeCheck = NonNullable<ExecutedCommand['ranges']>[number]
type RangeEntry = readonly [key: Uint8Array, value: Uint8Array]

/** A value that the command has read. Its writes commit only if the key still has this version. */
interface ReadValue {
  readonly key: Uint8Array
  readonly value: Uint8Array | null
  readonly version: number
  readonly ttlMs: number
}

const RANGE_BYTES_MAX = 16 * 1024 * 1024

const BOUND_NAMES = Object.freeze(['prefix', 'gt', 'gte', 'lt', 'lte'] as const)

const oneOf = (...names: string[]): OptionRule =>
  optional(
    (value, name) =>
      names.includes(value as string) ||
      optionChecks.fail(`${name} must be one of ${names.join(', ')}, not ${describeValue(value)}`)
  )
const valueEncoding = oneOf('utf8', 'json', 'view', 'buffer')
const CONDITIONS = [[/^(?:if.*|nx|xx)$/, 'read the key and decide, because a command is atomic']] as const

export const COMMAND_OPTIONS = optionTables({
  get: { options: { valueEncoding } },
  getRange: {
    options: {
      ...Object.fromEntries(BOUND_NAMES.map(name => [name, bound])),
      reverse: flag,
      limit: rangeLimit,
      keyEncoding: oneOf('utf8', 'view', 'buffer'),
      valueEncoding
    }
  },
  put: {
    options: {
      valueEncoding,
      ttlMs: optional((value, name) => optionChecks.integer(value, name, 1, WIRE_LIMITS.ttlMsMax)),
      keepTtl: flag
    },
    advice: CONDITIONS
  },
  del: { options: {}, unlisted: { valueEncoding }, advice: CONDITIONS },
  enqueue: { options: Object.fromEntries([...JOB_NAMES, 'onDuplicate'].map(name => [name, anyValue])) }
})

export class CommandRun implements Omit<CommandStore, 'enqueue' | 'signal'> {
  readonly #scope: RunScope
  readonly #readKeys: ReadFromReplica
  readonly #hasInternalKeys: boolean
  readonly #reads = new Map<string, ReadValue>()
  readonly #writes = new Map<string, Operation>()
  #ranges: RangeCheck[] = []
  /** The keys that ranges have returned, as text. */
  readonly #listed = new Set<string>()
  /** The keys and bytes that ranges have returned. A range without keys counts as one. */
  readonly #ranged = { keys: 0, bytes: 0 }
  /** The total size of the writes. */
  #bytes = 0
  /** The routing key of the last valid key, as text. */
  #validTag: string | undefined
  #ballot: Ballot | undefined
  /** True if the reads came from two different leader terms, and so may be inconsistent. */
  #spansLeaders = false

  /**
   * @param hasInternalKeys true for the commands of locks, jobs and queues, which use internal keys and no others
   * @param readKeys reads from the replica; rejects if this node cannot continue the command
   */
  constructor(scope: RunScope, hasInternalKeys: boolean, readKeys: ReadFromReplica) {
    this.#scope = scope
    this.#hasInternalKeys = hasInternalKeys
    this.#readKeys = readKeys
  }

  /** Clears the read set, for a failure that does not depend on the values that were read. */
  forget(): void {
    this.#reads.clear()
    this.#ranges = []
    this.#spansLeaders = false
  }

  get operations(): readonly Operation[] {
    return [...this.#writes.values()]
  }
  get bytes(): number {
    return this.#bytes
  }

  /** The outcome, with the read set that it depends on. Undefined if the command has to run again. */
  result(outcome: Uint8Array): ExecutedCommand | undefined {
    if (this.#spansLeaders) return undefined
    const reads = [...this.#reads.values()].map(({ key, version }) => ({ key, ifVersion: version }))
    return {
      ballot: this.#ballot ?? NO_BALLOT,
      reads,
      outcome,
      ...(this.#ranges.length > 0 && { ranges: this.#ranges })
    }
  }

  async get<V = string>(key: string | Uint8Array, options?: CommandReadOptions): Promise<V | undefined> {
    const [value] = await this.getMany<V>([key], options)
    return value
  }

  async getMany<V = string>(
    keys: readonly (string | Uint8Array)[],
    options?: CommandReadOptions
  ): Promise<(V | undefined)[]> {
    COMMAND_OPTIONS.get.check(options)
    const encoding = options?.valueEncoding ?? 'utf8'
    if (!Array.isArray(keys)) throw new StoreError('STORE_INVALID_KEY', 'getMany takes an array of keys')
    const wanted = Array.from(keys as readonly unknown[], key => this.#key(key))
    const missing = new Map<string, Uint8Array>()
    for (const key of wanted) {
      const name = keyText(key)
      if (!this.#writes.has(name) && !this.#reads.has(name)) missing.set(name, key)
    }
    if (missing.size > 0) await this.#read([...missing.values()])
    return wanted.map(key => {
      const name = keyText(key)
      const write = this.#writes.get(name)
      const value = write === undefined ? this.#reads.get(name)!.value : write.kind === 'put' ? write.value : null
      return value === null ? undefined : (decode(value, encoding) as V)
    })
  }

  async #read(keys: readonly Uint8Array[]): Promise<void> {
    this.#checkCount(keys.length)
    const { values, versions, ttlsMs } = await this.#fetch(keys)
    keys.forEach((key, index) => {
      const name = keyText(key)
      // A concurrent read of the same key may have finished first.
      if (!this.#reads.has(name))
        this.#reads.set(name, { key, value: values[index]!, version: versions[index]!, ttlMs: ttlsMs?.[index] ?? 0 })
    })
  }

  async #fetch(keys: readonly Uint8Array[], range?: PageSpec): Promise<CommandReadResult> {
    const result = await this.#readKeys(keys, range)
    this.#ballot ??= result.ballot
    if (compareBallots(result.ballot, this.#ballot) !== 0) this.#spansLeaders = true
    return result
  }

  ttlOf(key: string | Uint8Array): number {
    return this.#reads.get(this.#nameOf(key))!.ttlMs
  }

  async getRange<V = string, K = string>(options: CommandRangeOptions): Promise<[K, V][]> {
    COMMAND_OPTIONS.getRange.check(optionChecks.record(options, 'the options of getRange'))
    const { keyEncoding = 'utf8', valueEncoding = 'utf8', reverse = false, limit: given = Infinity } = options
    const limit = given === -1 ? Infinity : given
    const entries: RangeEntry[] = []
    let range: KeyRange | undefined = this.#range(options)
    if (isEmpty(range) || limit === 0) return []
    while (range !== undefined && !isEmpty(range) && entries.length < limit)
      range = await this.#readPage(range, reverse, limit - entries.length, entries)
    if (entries.length === 0) this.#ranged.keys++
    this.#checkCount(0)
    return entries.map(([key, value]) => [decode(key, keyEncoding) as K, decode(value, valueEncoding) as V])
  }

  #range(options: CommandRangeOptions): KeyRange {
    const [encodedPrefix, gt, gte, lt, lte] = BOUND_NAMES.map(name =>
      options[name] === undefined ? undefined : bytesOf(options[name])
    )
    const range = rangeOf({ encodedPrefix, gt, gte, lt, lte })
    if (isEmpty(range)) return range
    const tag = tagOfRange(range)
    if (tag !== undefined && compareKeys(tag, routingKey(this.#scope.tag)) === 0)
      return clampRange(range, this.#scope.keyBytesMax)
    throw new StoreError(
      'STORE_INVALID_KEY',
      "a range in a command must stay within the command's {tag}, such as { prefix: 'orders/{ada}/' }"
    )
  }

  /** Adds up to `limit` entries from the start of a range to `entries`. @returns the rest of the range */
  async #readPage(
    range: KeyRange,
    reverse: boolean,
    limit: number,
    entries: RangeEntry[]
  ): Promise<KeyRange | undefined> {
    const spec: PageSpec = {
      ...range,
      reverse,
      returns: 'entries',
      limit: Math.min(limit, WIRE_LIMITS.scanItemsMax),
      bytesMax: PAGE_BYTES_MAX,
      ...(this.#hasInternalKeys && { only: 'records' })
    }
    const page = (await this.#fetch([], spec)).page!
    const covered = upTo(range, reverse, page.next)
    const found = new Map<string, RangeEntry>(entriesOf(page).map(entry => [keyText(entry[0]), entry]))
    for (const [name, write] of this.#writes) {
      if (write.kind === 'del') found.delete(name)
      else if (isWithin(write.key, covered)) found.set(name, [write.key, write.value])
    }
    const taken = [...found.values()]
      .sort(([a], [b]) => (reverse ? compareKeys(b, a) : compareKeys(a, b)))
      .slice(0, limit)
    const { from, to } = taken.length < limit ? covered : upTo(range, reverse, after(taken.at(-1)![0], reverse))
    this.#ranges.push({ kind: 'checkRange', key: from, to, since: page.since })
    this.#ranged.keys += taken.length
    this.#ranged.bytes += page.bytes.length
    this.#checkCount(0)
    if (this.#ranged.bytes > RANGE_BYTES_MAX)
      throw new StoreError(
        'STORE_INVALID_VALUE',
        `a command reads at most ${RANGE_BYTES_MAX} bytes from ranges: set a limit`
      )
    entries.push(...taken)
    if (!this.#hasInternalKeys) for (const [key] of taken) this.#listed.add(keyText(key))
    return page.next === null ? undefined : rest(range, reverse, page.next)
  }

  put(key: string | Uint8Array, value: unknown, options?: CommandPutOptions): void {
    COMMAND_OPTIONS.put.check(options)
    const { valueEncoding: encoding = 'utf8', ttlMs, keepTtl = false } = options ?? {}
    const expiring = ttlMs === undefined ? {} : { ttlMs }
    const put = { kind: 'put', key: this.#key(key), value: encode(value, encoding, this.#hasInternalKeys) } as const
    if (!keepTtl) {
      this.#write({ ...put, ...expiring })
      return
    }
    // Only the last write of a key is logged, so it inherits the TTL settings of an earlier put.
    const earlier = this.#writes.get(keyText(put.key))
    // The commit checks that a key which the run has found is still there.
    if (ttlMs === undefined && !(earlier === undefined ? this.#hasFound(put.key) : earlier.kind === 'put'))
      optionChecks.fail(
        'keepTtl alone would make the key permanent if it has expired: add ttlMs for that case, or read the key ' +
          'first and use keepTtl only if it exists'
      )
    if (earlier === undefined) this.#write({ ...put, ...expiring, keepTtl: true })
    else this.#write(earlier.kind === 'put' ? { ...earlier, ...put } : { ...put, ...expiring })
  }

  #hasFound(key: Uint8Array): boolean {
    const name = keyText(key)
    return this.#reads.get(name)?.value != null || this.#listed.has(name)
  }

  del(key: string | Uint8Array, options?: unknown): void {
    COMMAND_OPTIONS.del.check(options)
    this.#write({ kind: 'del', key: this.#key(key) })
  }

  #write(operation: Operation): void {
    const name = keyText(operation.key)
    const before = this.#writes.get(name)
    if (before === undefined) this.#checkCount(1)
    this.addBytes(operationBytes(operation) - (before === undefined ? 0 : operationBytes(before)))
    this.#writes.set(name, operation)
  }

  /** Counts a write, or the records of a job. @throws {StoreError} STORE_INVALID_VALUE */
  addBytes(more: number): void {
    const bytes = this.#bytes + more
    if (bytes > WIRE_LIMITS.commandWriteBytesMax)
      throw new StoreError('STORE_INVALID_VALUE', `a command writes at most ${WIRE_LIMITS.commandWriteBytesMax} bytes`)
    this.#bytes = bytes
  }

  #checkCount(more: number): void {
    if (this.#reads.size + this.#writes.size + this.#ranged.keys + more <= WIRE_LIMITS.commandKeysMax) return
    throw new StoreError('STORE_INVALID_KEY', `a command reads and writes at most ${WIRE_LIMITS.commandKeysMax} keys`)
  }

  /** Returns the run's own copy of a valid key. */
  #key(given: unknown): Uint8Array {
    const name = this.#nameOf(given)
    return (this.#reads.get(name) ?? this.#writes.get(name))?.key ?? this.#newKey(name)
  }

  /** Checks the type and the length of a key, and returns its `keyText`. */
  #nameOf(given: unknown): string {
    checkKeyType(given)
    const { keyBytesMax } = this.#scope
    const length = Buffer.byteLength(given)
    if (length > keyBytesMax)
      throw new StoreError('STORE_INVALID_KEY', `a key has at most ${keyBytesMax} bytes, this one ${length}`)
    if (typeof given !== 'string') return keyText(given)
    // Only ASCII has one byte per character.
    return length === given.length ? given : keyText(Buffer.from(given))
  }

  #newKey(name: string): Uint8Array {
    const key = keyOfText(name)
    if (!this.#hasInternalKeys) checkNotInternalKey(key)
    // Such keys contain IDs from the input, and the caller's permission for a lock or a queue covers no user's key.
    else if (!isInternalKeyText(name))
      throw new StoreError('STORE_INVALID_KEY', 'the command of a lock, a job or a queue may use only its own records')
    const tag = routingKey(name)
    if (tag !== this.#validTag && partitionOf(key, this.#scope.partitions) !== this.#scope.partition)
      throw new StoreError(
        'STORE_INVALID_KEY',
        `the key ${JSON.stringify(Buffer.from(key).toString().slice(0, 100))} is in another partition than the command's tag: give both the same {tag}`
      )
    this.#validTag = tag
    return key
  }
}

function checkKeyType(given: unknown): asserts given is string | Uint8Array {
  if (typeof given === 'string') return void textForm(given, 'key')
  if (given instanceof Uint8Array) return
  throw new StoreError('STORE_INVALID_KEY', `a key is a string or bytes, not ${given === null ? 'null' : typeof given}`)
}

/** Returns a copy of the bytes of a bound. */
function bytesOf(given: unknown): Uint8Array {
  checkKeyType(given)
  return new Uint8Array(typeof given === 'string' ? Buffer.from(given) : given)
}

function decode(value: Uint8Array, encoding: CommandEncoding): unknown {
  switch (encoding) {
    case 'utf8':
      return asBuffer(value).toString()
    case 'json':
      return JSON.parse(asBuffer(value).toString()) as unknown
    case 'view':
      return new Uint8Array(value)
    case 'buffer':
      return Buffer.from(value)
  }
}

const tooLarge = (): StoreError =>
  new StoreError('STORE_INVALID_VALUE', `a value has at most ${WIRE_LIMITS.valueBytesMax} bytes, this one far more`)

/** Refuses an array that is too long before its text is built. A command's input of a few bytes can contain one. */
function textOf(value: unknown): string {
  if (joinsMoreThan(value, 2 * WIRE_LIMITS.valueBytesMax)) throw tooLarge()
  return textForm(value, 'value')
}

/** Like `textOf`. Each item of an array takes at least two bytes of JSON. */
function jsonOf(value: unknown): string | undefined {
  refusePromise(value, 'value')
  let items = 0
  return JSON.stringify(value, (_name, item: unknown) => {
    if (Array.isArray(item) && 2 * (items += item.length) > WIRE_LIMITS.valueBytesMax) throw tooLarge()
    return item
  })
}

/** @param isRecord true for a record of a lock or a queue. It has no long arrays, and checking would slow it down. */
function encode(value: unknown, encoding: CommandEncoding, isRecord: boolean): Uint8Array {
  if (value === undefined || value === null)
    throw new StoreError('STORE_INVALID_VALUE', `a value cannot be ${String(value)}: delete the key instead`)
  const text =
    encoding === 'json'
      ? (isRecord ? JSON.stringify : jsonOf)(value)
      : !ArrayBuffer.isView(value)
        ? textOf(value)
        : undefined
  if (encoding === 'json' && text === undefined)
    throw new StoreError('STORE_INVALID_VALUE', `a ${typeof value} cannot be encoded as JSON`)
  const bytes = text === undefined ? copyOfBytes(value as ArrayBufferView) : Buffer.from(text)
  if (bytes.length <= WIRE_LIMITS.valueBytesMax) return bytes
  throw new StoreError(
    'STORE_INVALID_VALUE',
    `a value has at most ${WIRE_LIMITS.valueBytesMax} bytes, this one ${bytes.length}`
  )
}
