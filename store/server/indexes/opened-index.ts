/**
 * Calls the user's code of an index.
 *
 * Owns the user's store, from `open` to `close`, and the copy's ledger.
 */
import { isUtf8 } from 'node:buffer'
import { asBuffer, describeValue } from '../../../membership/base/index.ts'
import { optionChecks } from '../../base/validation.ts'
import { describeThrown } from '../../protocol/command-outcome.ts'
import { tagOf } from '../../protocol/indexes/prefix.ts'
import { decodeUserValue, encodeUserValue } from '../../protocol/records/user-values.ts'
import { WIRE_LIMITS } from '../../protocol/records/wire-limits.ts'
import {
  describeKey,
  type IndexCalls,
  type IndexDescription,
  type QueryCall,
  type StoredUpdate,
  type Tally
} from './calls.ts'
import { BATCH_SIZE, type IndexChange, type IndexDefinition, type IndexStore } from './definition.ts'
import { discardCopies, prepareCopy } from './directory.ts'
import { Ledger, type Verdict } from './ledger.ts'
import { codeOfDefinition, fingerprintOf, type IndexCode, ModuleCode } from './module-code.ts'

/** Replacing invalid bytes would alter values, and give different keys the same text. */
function textOf(bytes: Uint8Array, what: string): string {
  if (!isUtf8(bytes)) throw new Error(`${what} is not UTF-8`)
  return asBuffer(bytes).toString()
}

export class OpenedIndex implements IndexCalls {
  readonly #code: IndexCode
  readonly #root: string | undefined
  #ledger: Ledger | undefined
  #opened: { readonly definition: IndexDefinition; readonly store: IndexStore } | undefined

  /**
   * @param source a definition, or the URL of its module
   * @param root the directory of the index, unless the node has no file system
   */
  constructor(source: IndexDefinition | string, root: string | undefined) {
    this.#code = typeof source === 'string' ? new ModuleCode(source) : codeOfDefinition(source)
    this.#root = root
  }

  async load(): Promise<{ isProven: boolean }> {
    const { proof } = (this.#ledger ??= Ledger.open(this.#root))
    return { isProven: proof !== undefined && this.#code.matches(proof) }
  }

  async open(): Promise<IndexDescription> {
    const [code, root] = [this.#code, this.#root]
    const ledger = (this.#ledger ??= Ledger.open(root))
    const definition = await code.load()
    const copy = fingerprintOf(code, definition)
    if (ledger.fingerprint !== copy) {
      // A copy that has lost its ledger cannot tell what it has left out.
      if (root !== undefined) discardCopies(root)
      ledger.begin(copy)
    }
    const directory = root === undefined ? undefined : prepareCopy(root, copy)
    const context = {
      get directory(): string {
        return (
          directory ?? optionChecks.fail('an index has a directory only with startNode, createNode or a test world')
        )
      }
    }
    const store = await code.during(() => definition.open(context))
    optionChecks.object(store, 'the result of open', 'a store', ['apply', 'drop', 'query'])
    this.#opened = { definition, store }
    const positions = store.positions === undefined ? new Map<number, string>() : pairsOf(await store.positions())
    ledger.forget(partition => !positions.has(partition))
    if (ledger.code !== code.hash()) await this.#adoptCode(copy, positions)
    const { prefix, version = 1, batchSize = BATCH_SIZE } = definition
    return {
      prefix,
      // It differs from the copy's if `open` has imported more files.
      fingerprint: fingerprintOf(code, definition),
      version,
      batchSize,
      concurrent: store.concurrent ?? definition.concurrent ?? false,
      positions: [...positions],
      isUnproven: ledger.proof === undefined,
      tally: ledger.tally()
    }
  }

  /** Other code has taken over the copy, and may accept the keys that were rejected, so it gets them again. */
  async #adoptCode(copy: string, positions: Map<number, string>): Promise<void> {
    const ledger = this.#ledger!
    for (const [partition] of ledger.tally().rejected) {
      await this.drop(partition)
      positions.delete(partition)
    }
    // Unless the module has its own fingerprint, all other positions are invalid too, and the code must be proven.
    if (ledger.code !== undefined && this.#opened!.definition.fingerprint === undefined) ledger.begin(copy)
    ledger.setCode(this.#code.hash())
  }

  async apply(updates: readonly StoredUpdate[]): Promise<Tally> {
    const ledger = this.#ledger!
    let example: Tally['example']
    const parsed = updates.map(({ partition, changes: stored, position }) => {
      const changes: IndexChange[] = []
      const verdicts: [Uint8Array, Verdict][] = []
      for (const [keyBytes, bytes] of stored) {
        let key: string | undefined
        let value: unknown
        let verdict: Verdict = 'accepted'
        try {
          key = textOf(keyBytes, 'the key')
          if (bytes !== null) value = this.#parse(bytes, key)
        } catch (error) {
          verdict = 'rejected'
          if (bytes !== null) example ??= { key: describeKey(keyBytes), reason: describeThrown(error).message }
        }
        if (value instanceof Promise) refusePromise(value)
        verdicts.push([keyBytes, bytes === null ? 'deleted' : verdict])
        // A rejected value still replaces the key's earlier one.
        if (key !== undefined) changes.push({ key, tag: tagOf(key), value })
      }
      return { update: { partition, changes, position }, partition, verdicts }
    })
    ledger.record(parsed)
    await this.#opened!.store.apply(parsed.map(({ update }) => update))
    return { ...ledger.tally(updates.map(({ partition }) => partition)), example }
  }

  #parse(bytes: Uint8Array, key: string): unknown {
    const { definition } = this.#opened!
    // A copy, because the bytes may be those of the replica's log, and the store may keep or change its value.
    return definition.parse === undefined ? textOf(bytes, 'the value') : definition.parse(Buffer.from(bytes), key)
  }

  async drop(partition: number): Promise<Tally> {
    await this.#opened!.store.drop(partition)
    this.#ledger!.forget(other => other === partition)
    return this.#ledger!.tally([])
  }

  async query(input: Uint8Array, partitions: readonly number[], { tag, signal }: QueryCall): Promise<Uint8Array> {
    const result = await this.#opened!.store.query(decodeUserValue(input) as never, [...partitions], { tag, signal })
    return encodeUserValue(result ?? null, 'the result of the query', WIRE_LIMITS.queryResultBytesMax)
  }

  async prove(): Promise<void> {
    this.#ledger!.prove(this.#code.proof())
  }

  async close(): Promise<void> {
    this.#ledger?.close()
    await this.#opened?.store.close?.()
  }
}

/** A `parse` that can wait can also fail for reasons that pass, and the key would then stay out of the index. */
function refusePromise(promise: Promise<unknown>): never {
  void Promise.allSettled([promise])
  return optionChecks.fail('parse returned a promise: do asynchronous work in apply instead')
}

/** Database drivers may return a partition as a bigint or as text. */
function pairsOf(positions: unknown): Map<number, string> {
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
  return pairs
}
