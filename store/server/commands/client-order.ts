/**
 * Makes a node log the writes and commands of one client in the order in which the client sent them (rule S19).
 *
 * A client sends a small write without waiting for its earlier ones. A leader logs most writes as they arrive, but one
 * may have to wait for a disk read or a lock, or be sent again. Such a request takes a place here, and the client's later
 * requests for its keys wait behind it. The keys of a user's command are unknown, so it waits for every place in its tag.
 * Requests that are logged at once take no place.
 *
 * Operation numbers define the order, so waiting cannot form a cycle. It is not kept if a request is refused because the
 * node is overloaded, or if the leader changes. The records of locks, queues and services are not ordered.
 *
 * Owns a timer for each place whose request is waiting or has been sent back.
 */
import { Fifo } from '../../../membership/base/index.ts'
import { type CancelTimer, type Clock, inMicrotask, TimerSet } from '../../../membership/environment/index.ts'
import { routingKey } from '../../../ring/index.ts'
import { BUILT_IN } from '../../protocol/records/built-in-inputs.ts'
import type { Operation, OperationId } from '../../protocol/client-messages.ts'
import { isInternalKey } from '../../protocol/records/internal-keys.ts'
import { keyText } from '../../protocol/records/key-range.ts'
import type { ReplicaResponse } from '../replication/protocol/effects.ts'

/** As long as a request waits for a lock. It is then sent back, so that requests do not pile up behind a stuck one. */
const WAIT_MS_MAX = 2000
/** How long a place is kept for a request that was sent back. That is four times a client's longest default backoff. */
const RETRY_MS_MAX = 1000
/** How many waiting operations may share a write's disk read. A leader caches 1000 versions. */
const FOLLOWING_MAX = 256

export const STILL_BEHIND = 'the request is waiting for an earlier write of its client to the same key'

export type OrderedRequest = { readonly id: OperationId } & (
  | { readonly operations: readonly Operation[] }
  | { readonly command: string; readonly tag: Uint8Array }
)

/** Called with true when it is the request's turn, and with false if it must be rejected with NOT_READY. */
type Resume = (isDue: boolean) => void

interface Place {
  readonly line: Line
  readonly number: number
  readonly names: QueueNames
  /** One for each attempt of the request that is waiting. */
  waiters: Resume[]
  /** Empty unless it is a write that is waiting. */
  operations: readonly Operation[]
  cancelTimer: CancelTimer | undefined
}

/** The places of one client. */
interface Line {
  readonly client: string
  readonly places: Map<number, Place>
  /** The places that have waiters. */
  readonly waiting: Set<Place>
  /** By key and by tag. Invariant: each is sorted by number, and not empty. */
  readonly queues: Map<string, Place[]>
}

interface QueueNames {
  /** The queues in which a request must be the first, and all those that list it. */
  readonly awaited: readonly string[]
  readonly listed: readonly string[]
}

/** The text of a key has only characters below U+0100. */
const tagName = (key: Uint8Array): string => `\u0100${keyText(routingKey(key))}`
const isUserCommand = (request: OrderedRequest): boolean =>
  'command' in request && !request.command.startsWith(BUILT_IN)

function awaitedBy(request: OrderedRequest): string[] {
  if ('operations' in request) return request.operations.map(({ key }) => keyText(key))
  return [isUserCommand(request) ? tagName(request.tag) : keyText(request.tag)]
}

function withTags(names: readonly string[], request: OrderedRequest): string[] {
  const keys = 'operations' in request ? request.operations.map(({ key }) => key) : [request.tag]
  return names.concat(keys.map(tagName))
}

const isFirst = ({ queues }: Line, number: number, awaited: readonly string[]): boolean =>
  awaited.every(name => (queues.get(name)?.[0]!.number ?? number) >= number)

function operationsBehind({ line, names }: Place): Operation[] {
  const found: Operation[] = []
  for (const name of names.awaited)
    for (const { operations } of line.queues.get(name) ?? [])
      if (found.push(...operations.slice(0, FOLLOWING_MAX - found.length)) === FOLLOWING_MAX) return found
  return found
}

export class ClientOrder {
  readonly #timers: TimerSet
  readonly #hasUserCommands: boolean
  readonly #lines = new Map<string, Line>()
  /** The places that have moved to the front of a queue. */
  readonly #advanced = new Fifo<Place>()
  #isStopped = false

  /** @param hasUserCommands without them, places need not be listed by tag, which would double their cost */
  constructor(clock: Pick<Clock, 'setTimer'>, hasUserCommands = true) {
    this.#hasUserCommands = hasUserCommands
    this.#timers = new TimerSet(clock)
  }

  /** True if no request has a place. */
  get isEmpty(): boolean {
    return this.#lines.size === 0
  }

  /** True if the request must `wait`. */
  isBehind(request: OrderedRequest): boolean {
    const line = this.isEmpty ? undefined : this.#lines.get(request.id.client)
    return line !== undefined && !isFirst(line, request.id.number, awaitedBy(request))
  }

  /** Calls `resume` once, unless the node stops. The request keeps its place until it is logged or has a response. */
  wait(request: OrderedRequest, resume: Resume): void {
    const place = this.#enter(request)
    if ('operations' in request) place.operations = request.operations
    place.line.waiting.add(place)
    if (place.waiters.push(resume) === 1) this.#setTimer(place, WAIT_MS_MAX, () => this.#resume(place, false))
  }

  /** Makes later requests wait for one that could not be logged at once. */
  delayed(request: OrderedRequest): void {
    const key = 'operations' in request ? request.operations[0]?.key : request.tag
    if (key === undefined || isInternalKey(key) || this.#isStopped) return
    const place = this.#enter(request)
    if (place.waiters.length === 0) place.cancelTimer?.()
  }

  /**
   * Returns a function that lists the next operations behind a request, if it has a place. Otherwise a chain of
   * conditions would take one disk read after another.
   */
  following(request: OrderedRequest): (() => Operation[]) | undefined {
    const place = this.#placeOf(request)
    return place && operationsBehind.bind(undefined, place)
  }

  logged(request: OrderedRequest): void {
    const place = this.#placeOf(request)
    if (place?.waiters.length === 0) this.#leave(place)
  }

  /** Ends a request's place, or keeps it for a while if the client will send the request to this node again. */
  responded(request: OrderedRequest, response: ReplicaResponse): void {
    const code = response.kind === 'error' ? response.code : undefined
    // A client whose base is older than the partition remembers repeats the write with a new one.
    if (code === 'OPERATION_EXPIRED') this.delayed(request)
    const place = this.#placeOf(request)
    if (place?.waiters.length !== 0) return
    if (code === 'NOT_READY' || code === 'STORE_OVERLOADED' || code === 'OPERATION_EXPIRED')
      this.#setTimer(place, RETRY_MS_MAX, () => this.#expire(place))
    else this.#leave(place)
  }

  /** Drops all places without resuming their requests. */
  stop(): void {
    this.#isStopped = true
    this.#timers.cancelAll()
    this.#lines.clear()
  }

  #placeOf({ id }: OrderedRequest): Place | undefined {
    return this.isEmpty ? undefined : this.#lines.get(id.client)?.places.get(id.number)
  }

  #enter(request: OrderedRequest): Place {
    const known = this.#placeOf(request)
    if (known !== undefined) return known
    const { client, number } = request.id
    const line: Line = this.#lines.get(client) ?? { client, places: new Map(), waiting: new Set(), queues: new Map() }
    const awaited = awaitedBy(request)
    const listed = this.#hasUserCommands ? withTags(awaited, request) : awaited
    const place: Place = {
      line,
      number,
      names: { awaited, listed: listed.length > 1 ? [...new Set(listed)] : listed },
      waiters: [],
      operations: [],
      cancelTimer: undefined
    }
    this.#lines.set(client, line)
    line.places.set(number, place)
    for (const name of place.names.listed) {
      const queue = line.queues.get(name)
      if (queue === undefined) line.queues.set(name, [place])
      else queue.splice(queue.findLastIndex(earlier => earlier.number < number) + 1, 0, place)
    }
    return place
  }

  #leave(place: Place): void {
    const { line } = place
    place.cancelTimer?.()
    line.places.delete(place.number)
    if (line.places.size === 0) this.#lines.delete(line.client)
    for (const name of place.names.listed) {
      const queue = line.queues.get(name)!
      if (queue.length === 1 && line.queues.delete(name)) continue
      const index = queue.indexOf(place)
      queue.splice(index, 1)
      if (index > 0 || queue[0]!.waiters.length === 0) continue
      // A response is one of a replica's effects, and the replica must not get its next input before all of them.
      if (this.#advanced.size === 0) inMicrotask(() => this.#resumeAdvanced())
      this.#advanced.push(queue[0]!)
    }
  }

  /** Only the client knows whether the request will still be resent, so those that may be behind it go back too. */
  #expire(place: Place): void {
    for (const waiting of place.line.waiting) this.#resume(waiting, false)
    this.#leave(place)
  }

  #resumeAdvanced(): void {
    for (let place; !this.#isStopped && (place = this.#advanced.peek()) !== undefined; this.#advanced.shift())
      if (place.waiters.length > 0 && isFirst(place.line, place.number, place.names.awaited)) this.#resume(place, true)
  }

  #resume(place: Place, isDue: boolean): void {
    place.cancelTimer?.()
    place.line.waiting.delete(place)
    place.operations = []
    for (const resume of place.waiters.splice(0)) resume(isDue)
  }

  #setTimer(place: Place, ms: number, fire: () => void): void {
    place.cancelTimer?.()
    place.cancelTimer = this.#timers.set(ms, fire)
  }
}
