/**
 * Validates the keys of a request against the agreed state. Each key is hashed once: here, or when its transaction is
 * split.
 *
 * Pure.
 */
import { partitionOf } from '../../../../ring/index.ts'
import type { StoreErrorCode } from '../../../base/errors.ts'
import type { AgreedState } from '../../../protocol/agreed-state.ts'
import { isIncrement, stepsBytes, type TransactionStep, WIRE_LIMITS } from '../../../protocol/client-messages.ts'
import { featureRefusal, INCREMENT_STEP_LEVEL } from '../../../protocol/cluster/levels.ts'
import { isClockKey } from '../../../protocol/records/clock-record.ts'
import { PART_BYTES_MAX, type SizedPart } from '../../../protocol/transaction-parts.ts'
import { isRecordKey } from '../../../protocol/transaction-records.ts'
import type { PartitionRequest } from '../calls/client-relay.ts'

export type Rejection = readonly [code: StoreErrorCode, message: string]

const NOT_FORMED: Rejection = ['NOT_READY', 'the cluster has not reached its expected size yet']
const RECORD_KEY: Rejection = ['STORE_INVALID_KEY', 'a key is reserved for the records of transactions']
const CLOCK_KEY: Rejection = ['STORE_INVALID_KEY', 'a key is reserved for the clock record of its partition']
const WRITE_TOO_LARGE: Rejection = ['STORE_INVALID_VALUE', `a write has at most ${WIRE_LIMITS.writeBytesMax} bytes`]
const PART_TOO_LARGE = 'a part of a transaction is too large: make the partition with the most bytes its home'

const notInPartition = (partition: number): string => `a key of this request is not in partition ${partition}`

/** The steps or operations of a request, if its kind has any. */
export function stepsOf(request: PartitionRequest): readonly TransactionStep[] | undefined {
  switch (request.kind) {
    case 'write':
      return request.operations
    case 'transaction':
    case 'validate':
    case 'reserve':
      return request.steps
    case 'twoPhase':
      return request.message.kind === 'prepare' ? request.message.steps : undefined
    default:
      return undefined
  }
}

/** Returns the reason to reject a request, if there is any. A transaction must also pass `problemOfParts`. */
export function stateRejection(request: PartitionRequest, state: AgreedState): Rejection | undefined {
  const { kind, partition } = request
  if (state.placement === undefined) return NOT_FORMED
  if (partition >= state.partitions) return ['STORE_INVALID_MESSAGE', notInPartition(partition)]
  if (kind === 'run') return keyRejection(request.tag, partition, state, state.keyBytesMax)
  if (kind === 'read') {
    for (const key of request.keys) {
      const rejection = keyRejection(key, partition, state, state.keyBytesMax)
      if (rejection !== undefined) return rejection
    }
    return undefined
  }
  const steps = stepsOf(request)
  if (steps === undefined) return undefined
  // The limits of a key and a value suffice for a single operation.
  if (kind === 'write' && steps.length > 1 && stepsBytes(steps) > WIRE_LIMITS.writeBytesMax) return WRITE_TOO_LARGE
  if (kind === 'transaction' && state.controls.level < INCREMENT_STEP_LEVEL && steps.some(isIncrement)) {
    const { code, message } = featureRefusal(state.controls, INCREMENT_STEP_LEVEL, 'an increment in a transaction')!
    return [code, message]
  }
  const required = kind === 'transaction' ? undefined : partition
  for (const step of steps) {
    // The bound of a range is not stored as a key, and may be longer.
    const rejection = keyRejection(step.key, required, state, step.kind === 'checkRange' ? Infinity : state.keyBytesMax)
    if (rejection !== undefined) return rejection
  }
  const problem = kind === 'twoPhase' ? problemOfPrepare(request, state.partitions) : undefined
  return problem === undefined ? undefined : ['STORE_INVALID_MESSAGE', problem]
}

/** @param partition the one that the key must belong to, or undefined for any */
function keyRejection(
  key: Uint8Array,
  partition: number | undefined,
  { partitions }: AgreedState,
  keyBytesMax: number
): Rejection | undefined {
  if (partition !== undefined && partitionOf(key, partitions) !== partition)
    return ['STORE_INVALID_MESSAGE', notInPartition(partition)]
  if (isRecordKey(key)) return RECORD_KEY
  if (isClockKey(key)) return CLOCK_KEY
  if (key.length > keyBytesMax) {
    const message = `a key has ${key.length} bytes, but the storage engine of some nodes in this cluster allows at most ${keyBytesMax}`
    return ['STORE_INVALID_KEY', message]
  }
  return undefined
}

/** Finds what would leave a participant with a record that it cannot replicate, or a lock that no home can release. */
function problemOfPrepare(
  { partition, message }: PartitionRequest & { readonly kind: 'twoPhase' },
  partitions: number
): string | undefined {
  if (message.kind !== 'prepare') return undefined
  const { home, steps } = message
  if (home >= partitions || home === partition) return `partition ${home} cannot be the home of this part`
  return stepsBytes(steps) > PART_BYTES_MAX ? PART_TOO_LARGE : undefined
}

/** The parts that the home's node leads itself never arrive as prepares, so their size is checked here. */
export function problemOfParts(parts: readonly SizedPart[], home: number): string | undefined {
  let hasHome = parts.length === 0
  for (const { partition, bytes } of parts) {
    if (partition === home) hasHome = true
    else if (bytes > PART_BYTES_MAX) return PART_TOO_LARGE
  }
  return hasHome ? undefined : notInPartition(home)
}
