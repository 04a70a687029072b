/**
 * Holds the identity record of an open data directory, and persists changes to it. Writes are serialized, and each
 * writes the whole record.
 *
 * Owns: the record, until the directory is closed.
 */
import type { Database } from '../../../../membership/environment/index.ts'
import { StoreError } from '../../../base/errors.ts'
import { BINARY, encodeRecord, type Identity, identityKey } from '../base/layout.ts'

/** Differs from every boot ID. */
export const UNKNOWN_BOOT = ''

/** Resolves when the record is durable. */
export async function writeIdentity(database: Database, identity: Identity): Promise<void> {
  await database.put(identityKey, encodeRecord(identityKey, identity), { ...BINARY, sync: true } as object)
}

export class IdentityRecord {
  readonly #database: Database
  readonly #failed: (error: StoreError) => void
  #identity: Identity
  #writes: Promise<void> = Promise.resolve()

  /** @param failed called if a change cannot be written */
  constructor(database: Database, identity: Identity, failed: (error: StoreError) => void) {
    this.#database = database
    this.#identity = identity
    this.#failed = failed
  }

  get identity(): Identity {
    return this.#identity
  }

  /** Resolves when this change and all earlier changes are durable. */
  update(change: Partial<Identity>): Promise<void> {
    this.#identity = { ...this.#identity, ...change }
    const write = this.#writes.then(() => writeIdentity(this.#database, this.#identity))
    this.#writes = write.catch((cause: unknown) => {
      this.#failed(
        new StoreError('STORE_FAILED', `the identity record could not be written: ${(cause as Error).message}`, {
          cause
        })
      )
    })
    return write
  }

  /**
   * Records a clean shutdown, so that the next start can trust every acknowledged write. All acknowledged writes must
   * already be durable.
   */
  async endRun(): Promise<void> {
    if (this.#identity.unsynced === undefined) return
    const { unsynced: _, ...identity } = this.#identity
    this.#identity = identity
    await this.update({})
  }

  /** Makes the next start assume that the writes which were acknowledged without a sync are lost, as after a reboot. */
  async distrustRun(): Promise<void> {
    if (this.#identity.unsynced !== undefined) await this.update({ unsynced: UNKNOWN_BOOT })
  }

  /** Resolves when no write is in progress. */
  settled(): Promise<void> {
    return this.#writes
  }
}
