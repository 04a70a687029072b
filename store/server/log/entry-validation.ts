/**
 * Validates ballots, groups and entry bodies that were decoded from a message or read from disk.
 *
 * Pure.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import { commandOutcome, failedCondition, OperationId, WIRE_LIMITS } from '../../protocol/client-messages.ts'
import { wire } from '../../../membership/base/index.ts'
import { checks } from '../../base/validation.ts'
import { StoreError } from '../../base/errors.ts'
import type { Ballot, LogPosition } from '../../protocol/records/log-position.ts'
import { type EntryChange, type ChangedKeys, type EntryBody, type Group, NUMBER_MAX } from './entries.ts'

/** Maximum number of stores in a group. */
export const MEMBERS_MAX = 64
/** Maximum length of a list of keys. */
export const KEYS_MAX = 100_000

const check = checks(problem => new StoreError('STORE_INVALID_MESSAGE', `invalid replication data: ${problem}`))
const { fail, record } = check
const validateOperationId = wire.codec(OperationId, fail).decode
const validateFailedCondition = wire.codec(failedCondition, fail).decode
const validateOutcome = wire.codec(commandOutcome, fail).decode
const integer = (value: unknown, what: string, minimum = 0): number => check.integer(value, what, minimum, NUMBER_MAX)

const validateKey = (value: unknown): Uint8Array =>
  value instanceof Uint8Array && value.length <= WIRE_LIMITS.keyBytesMax ? value : fail('a key')

const validateValue = (value: unknown): Uint8Array =>
  value instanceof Uint8Array && value.length <= WIRE_LIMITS.valueBytesMax ? value : fail('a value')

const validateKeys = (value: unknown): Uint8Array[] =>
  Array.isArray(value) && value.length <= KEYS_MAX ? value.map(validateKey) : fail('a list of keys')

const number = wire.natural(NUMBER_MAX)

// Messages and records on disk share these schemas.
export const storeId = wire.text<StoreId>(128)
export const ballot: wire.Schema<Ballot> = wire.object({ epoch: number, attempt: number, store: storeId })
export const position: wire.Schema<LogPosition> = wire.object({ ballot, seq: number })
export const group: wire.Schema<Group> = wire.refine(
  wire.object({
    generation: number,
    members: wire.refine(
      wire.list(storeId, MEMBERS_MAX),
      members => members.length > 0 && new Set(members).size === members.length,
      'a group has no members, or one of them twice'
    ),
    base: number,
    previous: position,
    epoch: number,
    forced: wire.optional(wire.integer(1, NUMBER_MAX))
  }),
  ({ generation, base, previous }) => base === (generation === 0 ? 0 : previous.seq + 1),
  'a group does not start where the previous generation ends'
)

export const validateStoreId = wire.codec(storeId, fail).decode
export const validateBallot = wire.codec(ballot, fail).decode
export const validateGroup = wire.codec(group, fail).decode

function validateChanged(value: unknown): { changed?: ChangedKeys } {
  if (value === undefined || value === null) return {}
  const changed = record(value, 'the changed keys')
  return { changed: { keys: validateKeys(changed.keys), bytes: integer(changed.bytes, 'a number of bytes') } }
}

/** Returns `{ [name]: value }` for a valid partition time, or `{}` if `value` is undefined. */
function validateTime<Name extends string>(name: Name, value: unknown): { [Key in Name]?: number } {
  return (value === undefined ? {} : { [name]: integer(value, 'a time') }) as { [Key in Name]?: number }
}

function validateChange(value: unknown): EntryChange {
  const change = record(value, 'a change')
  if (change.kind === 'put')
    return {
      kind: 'put',
      key: validateKey(change.key),
      value: validateValue(change.value),
      ...validateTime('expires', change.expires)
    }
  if (change.kind === 'del') return { kind: 'del', key: validateKey(change.key) }
  return fail('the kind of a change')
}

/** @throws {StoreError} STORE_INVALID_MESSAGE */
export function validateBody(value: unknown): EntryBody {
  const body = record(value, 'the body of an entry')
  switch (body.kind) {
    case 'noop':
      return { kind: 'noop', ...validateTime('time', body.time) }
    case 'stop':
      return { kind: 'stop', next: validateGroup(body.next) }
    case 'write': {
      const id = validateOperationId(body.id)
      const failed = body.failed === undefined ? {} : { failed: validateFailedCondition(body.failed) }
      const outcome = body.outcome === undefined ? {} : { outcome: validateOutcome(body.outcome) }
      const times = { ...validateTime('time', body.time), ...validateTime('swept', body.swept) }
      if (body.operations === null)
        return {
          kind: 'write',
          id,
          operations: null,
          ...validateChanged(body.changed),
          ...failed,
          ...outcome,
          ...times
        }
      if (!Array.isArray(body.operations) || body.operations.length > WIRE_LIMITS.operationsPerWriteMax)
        return fail('operations')
      return { kind: 'write', id, operations: body.operations.map(validateChange), ...failed, ...outcome, ...times }
    }
    default:
      return fail('the kind of an entry')
  }
}
