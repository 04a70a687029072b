/**
 * Builds the error for an operation whose deadline has passed. The message reports what the operation was waiting for,
 * which nodes did not respond, the last error response, and what the caller can do.
 *
 * Pure.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import type { Address } from '../../../membership/environment/index.ts'
import type { StoreError } from '../../base/errors.ts'
import { RESTORE_UNFINISHED } from '../../protocol/cluster/restore-state.ts'
import type { Call, ErrorResponse } from './call.ts'
import { findRejection } from '../routing/lockout.ts'
import type { NodeHealth, FailureKind } from '../routing/node-health.ts'
import type { Router } from '../routing/router.ts'

interface DeadlineContext {
  readonly now: number
  readonly router: Router
  readonly health: NodeHealth
  /** A node counts as down if a request has timed out and it has not responded for this long. */
  readonly silenceMs: number
  /** The number of this client's operations in flight. */
  readonly inFlight: number
  /** True if the nodes are refusing this client's calls because of a restore. */
  readonly isRestoring: boolean
}

/** Maximum number of nodes that a message lists. */
const LISTED_MAX = 5

const FAILURES: Readonly<Record<FailureKind, string>> = Object.freeze({
  refused: 'refuses connections: no node runs there',
  unreachable: 'cannot be reached',
  closed: 'closed the connection',
  silent: 'does not respond',
  foreign: 'belongs to another cluster'
})

/** Descriptions of the error codes that the client handles internally. Other errors keep their own message. */
const INTERNAL_ERRORS: Readonly<Partial<Record<ErrorResponse['code'], string>>> = Object.freeze({
  NOT_LEADER: 'another node leads the partition',
  NOT_OWNER: 'other nodes hold the partition',
  NOT_READY: 'it cannot serve the partition yet',
  BASE_REQUIRED: 'the write must be sent again'
})

function listSome(items: readonly string[]): string {
  const named = items.slice(0, LISTED_MAX)
  if (items.length > LISTED_MAX) named.push(`${items.length - LISTED_MAX} more`)
  return named.length < 2 ? named.join('') : `${named.slice(0, -1).join(', ')} and ${named.at(-1)!}`
}

/** The transport's explanation of why there is no connection to an address. */
const reasonAt = (address: Address, health: NodeHealth): string | undefined =>
  health.reason(address) ?? health.obstacle(address)

/** Describes the latest failure at an address, as the predicate of a sentence. Undefined if there was none. */
function describeFailure(address: Address, health: NodeHealth): string | undefined {
  const failure = health.lastFailure(address)
  return failure === undefined ? health.obstacle(address) : (reasonAt(address, health) ?? FAILURES[failure])
}

/** Returns one sentence for each address that has failed since its last response. */
export const describeFailures = (addresses: readonly Address[], health: NodeHealth): string[] =>
  addresses.flatMap(address => {
    const failure = describeFailure(address, health)
    return failure === undefined ? [] : [`${address} ${failure}`]
  })

function describeError({ code, message }: ErrorResponse): string {
  const description = INTERNAL_ERRORS[code]
  if (description === undefined) return `${code}: ${message}`
  return description === message ? message : `${description} (${message})`
}

/** A replica of the partition that is missing or failing. */
interface MissingReplica {
  readonly storeId: StoreId
  /** Its address, or the last one that the client knows. */
  readonly address: Address | undefined
  readonly failure: string | undefined
}

const describeReplica = ({ storeId, address, failure }: MissingReplica): string =>
  `${address ?? `store ${storeId}`} (${failure ?? 'did not respond'})`

export function deadlineError(call: Call, context: DeadlineContext): StoreError {
  const { lastError } = call
  const late = 'the operation did not complete before its deadline'
  const last = lastError === undefined ? '' : `; the last response was: ${describeError(lastError)}`
  const fail = (why: string, waitingFor: readonly StoreId[] = []): StoreError =>
    call.error('STORE_DEADLINE_EXCEEDED', `${late}: ${why}${last}`, { waitingFor })
  const { router, health } = context
  const rejection = findRejection(router, health)
  // STORE_CLOSED would tell the caller that the client is closed, but it works again if the node is started again.
  if (rejection !== undefined && rejection.code !== 'STORE_CLOSED') return call.error(rejection.code, rejection.message)
  if (call.address !== undefined) return nodeError(call.address, context, fail)
  if (lastError?.code === 'STORE_RESTORING') return call.error(lastError.code, lastError.message)
  const isPartOfRestore = call.payload.kind === 'write' && call.payload.restore !== undefined
  if (lastError === undefined && context.isRestoring && !isPartOfRestore)
    return call.error('STORE_RESTORING', RESTORE_UNFINISHED)
  if (!router.ready) {
    return fail(
      'the cluster is still waiting for its first nodes. ' +
        `${router.members.length} of them have joined; start the others`
    )
  }
  if (call.state === 'waiting') {
    return fail(
      `it was still waiting for earlier operations of this client, of which ${context.inFlight} are in flight. Start fewer at a time, or set a longer deadline`
    )
  }
  return partitionError(call, context, fail)
}

function nodeError(address: Address, { health }: DeadlineContext, fail: (why: string) => StoreError): StoreError {
  const advice =
    reasonAt(address, health) === undefined ? '. Check that it is running, and that this is its address' : ''
  return fail(`the node at ${address} ${describeFailure(address, health) ?? 'did not respond'}${advice}`)
}

function partitionError(
  call: Call,
  { now, router, health, silenceMs }: DeadlineContext,
  fail: (why: string, waitingFor?: readonly StoreId[]) => StoreError
): StoreError {
  const { lastError, partition } = call
  const slots = router.slots(partition)
  const absent: MissingReplica[] = slots
    .filter(({ address }) => address === undefined || health.isDown(now, address, silenceMs))
    .map(({ storeId, address }) => ({
      storeId,
      address: router.lastAddress(storeId),
      failure: address === undefined ? 'not in the cluster' : describeFailure(address, health)
    }))
  const waitingFor = absent.map(({ storeId }) => storeId)
  if (lastError?.code === 'PARTITION_UNAVAILABLE') {
    // A replica knows its peers only by their store IDs.
    const stores = lastError.waitingFor ?? waitingFor
    const message = stores.reduce(
      (text, store) => text.replace(store, () => router.lastAddress(store) ?? store),
      lastError.message
    )
    return call.error('PARTITION_UNAVAILABLE', message, { waitingFor: stores })
  }
  // A client that gets no response from any node cannot tell whether the replicas are down or it is cut off itself.
  const reachesOthers =
    health.respondedAt >= call.submittedAt && router.members.some(address => health.lastFailure(address) === undefined)
  const all = absent.length === slots.length && absent.every(({ address }) => address === undefined)
  if (all || (reachesOthers && absent.length > (slots.length - 1) / 2)) {
    const [missing, needed] =
      slots.length === 1
        ? ['the only replica', 'that replica']
        : [`${absent.length} of the ${slots.length} replicas`, 'a majority of them']
    const message =
      `${missing} of the partition ${absent.length === 1 ? 'is' : 'are'} missing: ` +
      `${listSome(absent.map(describeReplica))}. It becomes available again when ${needed} is running and reachable`
    return call.error('PARTITION_UNAVAILABLE', message, { waitingFor })
  }
  const silent = slots.filter(({ address }) => address !== undefined && health.lastFailure(address) !== undefined)
  const failures = describeFailures(
    silent.map(({ address }) => address!),
    health
  )
  if (!reachesOthers && silent.length > 0) {
    const advice = router.members.some(address => reasonAt(address, health) !== undefined)
      ? ''
      : '. Check that the nodes are running, and that this machine can reach them'
    return fail(
      `no node responds to this client: ${listSome(describeFailures(router.members, health))}${advice}`,
      silent.map(({ storeId }) => storeId)
    )
  }
  const target = call.attempt?.to
  const obstacle = target === undefined ? undefined : health.obstacle(target)
  if (obstacle !== undefined)
    return fail(
      `${target!} ${obstacle}`,
      silent.map(({ storeId }) => storeId)
    )
  const waits = target === undefined ? '' : `${target} did not respond for ${Math.round(now - call.attempt!.sentAt)} ms`
  if (silent.length > 0)
    return fail(
      `${[listSome(failures), waits].filter(text => text !== '').join('; ')}`,
      silent.map(({ storeId }) => storeId)
    )
  return fail(
    waits === ''
      ? 'no node could serve it in time. Set a longer deadline, or try again'
      : `${waits}. It may be busy (see 'coterie slow'): set a longer deadline, or start fewer operations at a time`
  )
}
