/**
 * Reads and writes the records of one service in the replicated store.
 *
 * All keys of a service have one tag, and so share a partition of the store: one request reads many of them, and a batch writes a record and the
 * state beside it at once.
 *
 * Owns nothing: the client belongs to the service.
 */
import type { StoreId } from '../../membership/model/configuration.ts'
import { optionChecks } from '../checks.ts'
import { StoreError } from '../errors.ts'
import type { AnyClient } from './options.ts'
import {
  checkRecord, checkSession, type FreeRecord, type OwnedRecord, parseValue, type Seen, type SessionRecord, type SessionSeen, type WriteResult
} from './record.ts'

const JSON_VALUES = Object.freeze({ keyEncoding: 'utf8', valueEncoding: 'json' })

interface Entry<Value> { readonly value: Value, readonly version: number }

export interface LedgerPart {
  readonly records: readonly (readonly [partition: number, seen: Seen])[]
  readonly sessions: ReadonlyMap<StoreId, SessionSeen>
}

export class ServiceLedger {
  readonly #client: AnyClient
  readonly #name: string
  readonly #prefix: string
  /** Deadline of each request, in milliseconds. */
  readonly #deadlineMs: number

  constructor (client: AnyClient, name: string, deadlineMs: number) {
    this.#client = client
    this.#name = name
    this.#prefix = `{coterie.service.${name}}`
    this.#deadlineMs = deadlineMs
  }

  #recordKey (partition: number): string { return `${this.#prefix}owner/${partition}` }
  #stateKey (partition: number): string { return `${this.#prefix}state/${partition}` }
  #sessionKey (storeId: StoreId): string { return `${this.#prefix}session/${storeId}` }

  /** @throws {StoreError} as `getEntries` of a client; STORE_INVALID_VALUE for a record that a service did not write */
  async read (partitions: readonly number[], stores: readonly StoreId[]): Promise<LedgerPart> {
    const keys = [...partitions.map(partition => this.#recordKey(partition)), ...stores.map(storeId => this.#sessionKey(storeId))]
    const options = { keyEncoding: 'utf8', valueEncoding: 'utf8', deadlineMs: this.#deadlineMs }
    const entries = await this.#client.getEntries(keys, options) as (Entry<string> | undefined)[]
    const records = partitions.map((partition, index): [number, Seen] => {
      const entry = entries[index]
      if (entry === undefined) return [partition, { version: 0, record: undefined }]
      return [partition, { version: entry.version, record: checkRecord(parseValue(entry.value)) }]
    })
    const sessions = new Map<StoreId, SessionSeen>()
    for (const [index, storeId] of stores.entries()) {
      const entry = entries[partitions.length + index]
      if (entry !== undefined) sessions.set(storeId, { version: entry.version, record: checkSession(parseValue(entry.value)) })
    }
    return { records, sessions }
  }

  /**
   * Says that the service runs at a store, under a session without witnesses. Returns the version of its record.
   * @throws {StoreError} STORE_INVALID_OPTIONS if the service has another number of partitions: one key would belong to two of them
   */
  async register (storeId: StoreId, session: string, partitions: number, deadlineMs = this.#deadlineMs): Promise<number> {
    const [options, key] = [{ ...JSON_VALUES, deadlineMs }, `${this.#prefix}partitions`]
    const known = await this.#client.get(key, options) as unknown ?? await this.#settlePartitions(key, partitions, options)
    if (known !== partitions) {
      optionChecks.fail(`the service '${this.#name}' has ${String(known)} partitions, not ${partitions}: give a service with another number another name, or end all its processes and delete the keys that begin with '${this.#prefix}'`)
    }
    return await this.#client.putEntry(this.#sessionKey(storeId), { id: session, witnesses: null } satisfies SessionRecord, options)
  }

  /** Writes the number of partitions, unless another process is faster. Returns what is written then. */
  async #settlePartitions (key: string, partitions: number, options: object): Promise<unknown> {
    try {
      await this.#client.put(key, partitions, { ...options, ifAbsent: true })
      return partitions
    } catch (error) {
      if (!(error instanceof StoreError && error.code === 'CONDITION_FAILED')) throw error
      return await this.#client.get(key, options) as unknown ?? partitions
    }
  }

  /** Names other witnesses of a session, if its record still has this version. */
  async listWitnesses (storeId: StoreId, record: SessionRecord, ifVersion: number): Promise<WriteResult> {
    const options = { ...JSON_VALUES, deadlineMs: this.#deadlineMs, ifVersion }
    return await this.#settle(async () => await this.#client.putEntry(this.#sessionKey(storeId), record, options))
  }

  /** Takes a witness off the list of a session. Returns a version of the record that does not list it. */
  async strike (storeId: StoreId, session: string, witness: string): Promise<number | 'unknown'> {
    const result = await this.#settle(async () => {
      const { version, record } = (await this.read([], [storeId])).sessions.get(storeId) ?? { version: 0, record: undefined }
      if (record?.id !== session || record.witnesses?.includes(witness) !== true) return version
      const result = await this.listWitnesses(storeId, { id: session, witnesses: record.witnesses.filter(other => other !== witness) }, version)
      return result
    })
    return typeof result === 'number' ? result : 'unknown'
  }

  async unregister (storeId: StoreId): Promise<void> {
    await this.#client.del(this.#sessionKey(storeId), { ...JSON_VALUES, deadlineMs: this.#deadlineMs })
  }

  /** Deletes the record of a session that has ended, unless another session of the same store has replaced it. Returns whether it is gone. */
  async forget (storeId: StoreId, session: string): Promise<boolean> {
    const result = await this.#settle(async () => {
      const seen = (await this.read([], [storeId])).sessions.get(storeId)
      if (seen?.record?.id === session) {
        await this.#client.del(this.#sessionKey(storeId), { ...JSON_VALUES, deadlineMs: this.#deadlineMs, ifVersion: seen.version })
      }
      return 0
    })
    return result === 0
  }

  /** Makes a process the owner, if the record still has the version `record.over`. Returns the state that the last owner left, too. */
  async claim (partition: number, record: OwnedRecord, hasState: boolean): Promise<{ result: WriteResult, state: Uint8Array | undefined }> {
    let state: Uint8Array | undefined
    const result = await this.#settle(async () => {
      if (hasState) {
        const key = this.#stateKey(partition)
        const options = { keyEncoding: 'utf8', valueEncoding: 'buffer', deadlineMs: this.#deadlineMs }
        const entry = await this.#client.getEntry(key, options) as Entry<Uint8Array> | undefined
        // Both were written at once. A state of another version means that the record has changed, too.
        if (entry?.version !== record.over) return 'conflict'
        state = entry.value
      }
      const condition = record.over === 0 ? { ifAbsent: true } : { ifVersion: record.over }
      return await this.#write([
        { type: 'put', key: this.#recordKey(partition), value: record, valueEncoding: 'json', ...condition },
        ...hasState ? [{ type: 'del', key: this.#stateKey(partition) }] : []
      ])
    })
    return { result, state }
  }

  /** Says that nobody owns a partition, and leaves the state for the next owner, if the record still has the version `token`. */
  async free (partition: number, token: number, record: FreeRecord, state: Uint8Array | undefined): Promise<WriteResult> {
    return await this.#settle(async () => await this.#write([
      { type: 'put', key: this.#recordKey(partition), value: record, valueEncoding: 'json', ifVersion: token },
      ...state === undefined ? [] : [{ type: 'put', key: this.#stateKey(partition), value: state, valueEncoding: 'buffer' }]
    ]))
  }

  async #write (operations: readonly object[]): Promise<number> {
    const batch = operations as Parameters<AnyClient['batchEntries']>[0]
    const versions = await this.#client.batchEntries(batch, { keyEncoding: 'utf8', deadlineMs: this.#deadlineMs })
    return versions[0]!
  }

  async #settle (write: () => Promise<WriteResult>): Promise<WriteResult> {
    try {
      return await write()
    } catch (error) {
      // A client that was closed throws errors of abstract-level.
      const isClosed = (error as { readonly code?: unknown }).code === 'LEVEL_DATABASE_NOT_OPEN'
      if (!(error instanceof StoreError) && !isClosed) throw error
      return (error as StoreError).code === 'CONDITION_FAILED' ? 'conflict' : 'unknown'
    }
  }
}
