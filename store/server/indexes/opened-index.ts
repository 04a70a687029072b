/**
 * Calls the user's code of an index. The calls take and return plain data, so they can also cross a process boundary.
 *
 * Owns the user's store, from `open` to `close`.
 */
import { isUtf8 } from 'node:buffer'
import { asBuffer, describeValue } from '../../../membership/base/index.ts'
import { optionChecks } from '../../base/validation.ts'
import { describeThrown } from '../../protocol/command-outcome.ts'
import { decodeUserValue, encodeUserValue } from '../../protocol/records/user-values.ts'
import { WIRE_LIMITS } from '../../protocol/records/wire-limits.ts'
import type { IndexChange, IndexDefinition, IndexStore } from './definition.ts'
import { prepareVersion } from './directory.ts'

/** An update as the replica has it. A null value is a deletion. */
export interface StoredUpdate {
  readonly partition: number
  readonly changes: readonly (readonly [key: Uint8Array, value: Uint8Array | null])[]
  readonly position: string
}

export interface IndexDescription {
  readonly prefix: string
  readonly version: number
  readonly positions: readonly (readonly [partition: number, position: string])[]
}

/** The keys that an `apply` has left out: their number, and the first of them. */
export interface Rejections {
  readonly count: number
  readonly key: string
  readonly reason: string
}

/** Each call rejects with what the user's code has thrown. `open` comes first. */
export interface IndexCalls {
  open(): Promise<IndexDescription>
  apply(updates: readonly StoredUpdate[]): Promise<Rejections | undefined>
  drop(partition: number): Promise<void>
  query(input: Uint8Array, partitions: readonly number[]): Promise<Uint8Array>
  close(): Promise<void>
}

/** The longest text of a key in a message. */
const KEY_TEXT_MAX = 200

export const describeKey = (key: Uint8Array): string => JSON.stringify(asBuffer(key).toString().slice(0, KEY_TEXT_MAX))

/** Replacing invalid bytes would alter values, and give different keys the same text. */
function textOf(bytes: Uint8Array, what: string): string {
  if (!isUtf8(bytes)) throw new Error(`${what} is not UTF-8`)
  return asBuffer(bytes).toString()
}

export class OpenedIndex implements IndexCalls {
  readonly #definition: IndexDefinition
  readonly #root: string | undefined
  #store: IndexStore | undefined

  /** @param root the directory of all versions of the index, unless the node has no file system */
  constructor(definition: IndexDefinition, root: string | undefined) {
    this.#definition = definition
    this.#root = root
  }

  async open(): Promise<IndexDescription> {
    const { prefix, version = 1 } = this.#definition
    const directory = this.#root === undefined ? undefined : prepareVersion(this.#root, version)
    const store = await this.#definition.open({
      get directory(): string {
        return (
          directory ?? optionChecks.fail('an index has a directory only with startNode, createNode or a test world')
        )
      }
    })
    optionChecks.object(store, 'the result of open', 'a store', ['apply', 'drop', 'query'])
    this.#store = store
    return { prefix, version, positions: store.positions === undefined ? [] : pairsOf(await store.positions()) }
  }

  async apply(updates: readonly StoredUpdate[]): Promise<Rejections | undefined> {
    let rejections: Rejections | undefined
    const parsed = updates.map(({ partition, changes: stored, position }) => {
      const changes: IndexChange[] = []
      for (const [keyBytes, bytes] of stored) {
        let key: string | undefined
        let value: unknown
        try {
          key = textOf(keyBytes, 'the key')
          if (bytes !== null) value = this.#parse(bytes, key)
        } catch (error) {
          const first = rejections ?? { count: 0, key: describeKey(keyBytes), reason: describeThrown(error).message }
          if (bytes !== null) rejections = { ...first, count: first.count + 1 }
        }
        if (value instanceof Promise) refusePromise(value)
        // A rejected value still replaces the key's earlier one.
        if (key !== undefined) changes.push({ key, value })
      }
      return { partition, changes, position }
    })
    await this.#store!.apply(parsed)
    return rejections
  }

  #parse(bytes: Uint8Array, key: string): unknown {
    const definition = this.#definition
    // A copy, because the bytes may be those of the replica's log, and the store may keep or change its value.
    return definition.parse === undefined ? textOf(bytes, 'the value') : definition.parse(Buffer.from(bytes), key)
  }

  async drop(partition: number): Promise<void> {
    await this.#store!.drop(partition)
  }

  async query(input: Uint8Array, partitions: readonly number[]): Promise<Uint8Array> {
    const result = await this.#store!.query(decodeUserValue(input) as never, [...partitions])
    return encodeUserValue(result ?? null, 'the result of the query', WIRE_LIMITS.queryResultBytesMax)
  }

  async close(): Promise<void> {
    await this.#store?.close?.()
  }
}

/** A `parse` that can wait can also fail for reasons that pass, and the key would then stay out of the index. */
function refusePromise(promise: Promise<unknown>): never {
  void Promise.allSettled([promise])
  return optionChecks.fail('parse returned a promise: do asynchronous work in apply instead')
}

/** Database drivers may return a partition as a bigint or as text. */
function pairsOf(positions: unknown): IndexDescription['positions'] {
  const refuse = (actual: string): never =>
    optionChecks.fail(
      `positions must return pairs of a partition and its position, as in [[0, position]], not ${actual}`
    )
  if (!(Symbol.iterator in Object(positions))) refuse(describeValue(positions))
  const pairs = new Map<number, string>()
  for (const pair of positions as Iterable<unknown>) {
    const [partition, position] = Array.isArray(pair) ? (pair as unknown[]) : []
    if (!/^\d+$/.test(String(partition)) || typeof position !== 'string') return refuse(`[${describeValue(pair)}]`)
    if (pairs.has(Number(partition)))
      optionChecks.fail(`positions has returned partition ${Number(partition)} twice: apply must replace its position`)
    pairs.set(Number(partition), position)
  }
  return [...pairs]
}
