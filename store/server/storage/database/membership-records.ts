/**
 * Membership's part of a node's database. Its keys have the prefix of the sublevel `membership`, but the engine needs
 * no working `sublevel()`.
 *
 * Owns nothing.
 */
import { type Database, readRecord } from '../../../../membership/environment/index.ts'
import { BINARY } from '../base/layout.ts'

const NAME = 'membership'

type Operation =
  | { readonly type: 'put'; readonly key: string; readonly value: Uint8Array }
  | { readonly type: 'del'; readonly key: string }

/** The methods that membership calls on its storage. */
export interface MembershipRecords {
  get(key: string, options: object): Promise<unknown>
  getMany(keys: string[], options: object): Promise<unknown[]>
  batch(operations: Operation[], options: object): Promise<void>
}

/** The database failed, as opposed to returning a record that cannot be decoded. */
export class RecordAccessError extends Error {}

function accessFailed(cause: unknown): never {
  throw new RecordAccessError(cause instanceof Error ? cause.message : String(cause), { cause })
}

const keyOf = (key: string): Uint8Array => Buffer.from(`!${NAME}!${key}`)

const prefixed = (database: Database): MembershipRecords => ({
  get: key => database.get(keyOf(key), BINARY),
  getMany: keys => database.getMany(keys.map(keyOf), BINARY),
  batch: (operations, options) =>
    database.batch(
      operations.map(operation => ({ ...operation, key: keyOf(operation.key) })),
      { ...options, ...BINARY }
    )
})

/**
 * @param wasMember true if the directory has been in a cluster, and so must have records
 * @param watch is given each call, and returns its result
 */
export function membershipRecords(
  database: Database,
  wasMember: boolean,
  watch: <Result>(call: Promise<Result>) => Promise<Result>
): MembershipRecords {
  let records = prefixed(database)
  const getMany: MembershipRecords['getMany'] = async (keys, options) => {
    const values = await records.getMany(keys, options)
    if (!wasMember || values.some(value => value !== undefined) || typeof database.sublevel !== 'function')
      return values
    // Reads stored data: earlier releases called `sublevel()`, and an engine may keep its sublevels elsewhere.
    records = database.sublevel(NAME, BINARY) as unknown as MembershipRecords
    return await records.getMany(keys, options)
  }
  return {
    get: key => watch(readRecord(records as unknown as Database, key).catch(accessFailed)),
    getMany: (keys, options) => watch(getMany(keys, options).catch(accessFailed)),
    batch: (operations, options) => watch(records.batch(operations, options).catch(accessFailed))
  }
}
