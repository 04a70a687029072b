/**
 * A member's durable state: the last configuration, the decision that produced it, and the acceptor's record.
 *
 * Rule M4: votes, promises and acceptances are durable before they are sent, and decisions before they take effect.
 * Without storage, a cluster cannot recover from losing its majority. A process that has no cluster yet stores its
 * bootstrap vote instead (rule M15).
 *
 * Owns: five keys of the given database.
 */
import type { Database } from '../environment/environment.ts'
import { readRecord } from '../environment/read-record.ts'
import type { Fold } from '../model/fold.ts'
import type { DurableRecord, StoredState } from '../protocol/effects.ts'
import { type FoundingRecord, validateFoundingRecord } from '../protocol/founding-messages.ts'
import { decodeConfigurationSnapshot, encodeConfigurationSnapshot } from '../protocol/snapshot.ts'
import { validateConsensusRecord } from '../protocol/consensus-messages.ts'
import { validateDecisionRecord } from '../protocol/messages.ts'

const CONFIGURATION_KEY = 'configuration'
/** The fold's state for that configuration. */
const STATE_KEY = 'state'
/** The decision that produced that configuration. */
const ORIGIN_KEY = 'origin'
const ACCEPTOR_KEY = 'acceptor'
/** This store's promise and acceptance in the bootstrap vote (rule M15). */
const BOOTSTRAP_KEY = 'founding'

const KEY_ENCODING = 'utf8'
const VALUE_ENCODING = 'view'

const encode = (value: unknown): Uint8Array => Buffer.from(JSON.stringify(value))

function decode<Value>(bytes: Uint8Array | undefined, validate: (value: unknown) => Value): Value | undefined {
  return bytes === undefined ? undefined : validate(JSON.parse(Buffer.from(bytes).toString('utf8')))
}

export class MemberStorage<State> {
  readonly #database: Database
  readonly #fold: Fold<State> | undefined

  constructor(database: Database, fold: Fold<State> | undefined) {
    this.#database = database
    this.#fold = fold
  }

  /**
   * Reads the persisted state. Returns undefined if this database has never been in a cluster.
   * @throws if the stored data cannot be decoded
   */
  async load(): Promise<StoredState<State> | undefined> {
    const [configuration, state, origin, acceptor] = await this.#database.getMany(
      [CONFIGURATION_KEY, STATE_KEY, ORIGIN_KEY, ACCEPTOR_KEY],
      { keyEncoding: KEY_ENCODING, valueEncoding: VALUE_ENCODING }
    )
    if (configuration === undefined) return undefined
    const decoded = decodeConfigurationSnapshot(
      { kind: 'snapshot', configuration, state: state ?? new Uint8Array(0) },
      this.#fold
    )
    if (decoded instanceof Error) throw decoded
    const record = decode(acceptor, validateConsensusRecord)
    return {
      ...decoded,
      origin: decode(origin, validateDecisionRecord),
      acceptor: record?.configurationId === decoded.configuration.id ? record : undefined
    }
  }

  /**
   * Reads the persisted bootstrap vote.
   * @throws if the stored data cannot be decoded
   */
  async loadBootstrap(): Promise<FoundingRecord | undefined> {
    return decode(await readRecord(this.#database, BOOTSTRAP_KEY), validateFoundingRecord)
  }

  /** Writes a record with fsync. */
  async write(record: DurableRecord<State>): Promise<void> {
    const options = { keyEncoding: KEY_ENCODING, valueEncoding: VALUE_ENCODING, sync: true }
    if (record.kind !== 'configuration') {
      await this.#database.batch(
        [{ type: 'put', key: record.kind === 'acceptor' ? ACCEPTOR_KEY : BOOTSTRAP_KEY, value: encode(record.record) }],
        options
      )
      return
    }
    const { origin } = record
    const { configuration, state } = encodeConfigurationSnapshot(record.configuration, record.state, this.#fold)
    await this.#database.batch(
      [
        { type: 'put', key: CONFIGURATION_KEY, value: configuration },
        { type: 'put', key: STATE_KEY, value: state },
        origin === undefined
          ? { type: 'del', key: ORIGIN_KEY }
          : { type: 'put', key: ORIGIN_KEY, value: encode(origin) },
        { type: 'del', key: ACCEPTOR_KEY },
        { type: 'del', key: BOOTSTRAP_KEY }
      ],
      options
    )
  }
}
