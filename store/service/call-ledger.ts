/**
 * Remembers the calls that an instance has received, so that a call runs at most once however many copies of it arrive
 * (rule T11). A later copy gets the result of the first.
 *
 * Results are forgotten after a while. A caller numbers its calls in increasing order, so two numbers per caller then
 * tell which calls may have been seen. Such a call is refused, and its outcome is unknown.
 *
 * Pure: time is an argument.
 */
import { Fifo } from '../../membership/base/index.ts'
import type { MemberId } from '../../membership/model/index.ts'
import { type CallResult, payloadBytes, type RepeatableCall } from '../protocol/service/service-messages.ts'

/** Maximum number of results per caller, and maximum bytes of all results. */
const RESULTS_MAX = 4096
const BYTES_MAX = 64 * 1024 * 1024
/** A caller repeats a call within a few seconds of a cut. */
const RESULT_MS_MAX = 30_000

interface Caller {
  readonly running: Map<number, Promise<CallResult>>
  readonly results: Map<number, CallResult>
  /** The keys of `results`, oldest first. */
  readonly finished: Fifo<{ readonly call: number; readonly at: number }>
  /** Invariant: the sum over `results`. */
  bytes: number
  /** The highest number of a call whose result has been forgotten. */
  forgottenMax: number
  /** The highest number of a call that has been repeated. */
  repeatedMax: number
}

export class CallLedger {
  readonly #now: () => number
  readonly #callers = new Map<MemberId, Caller>()
  /** Invariant: the sum over all callers. */
  #bytes = 0

  constructor(now: () => number) {
    this.#now = now
  }

  /**
   * Calls `start` unless another copy of the call has arrived before, and resolves with the result of the first copy.
   * @returns undefined if another copy may have arrived, but its result is no longer known
   */
  once(
    { caller: member, call, isRepeat }: Pick<RepeatableCall, 'caller' | 'call' | 'isRepeat'>,
    start: () => Promise<CallResult>
  ): Promise<CallResult> | undefined {
    const caller = this.#callers.get(member) ?? this.#addCaller(member)
    if (isRepeat) caller.repeatedMax = Math.max(caller.repeatedMax, call)
    const finished = caller.results.get(call)
    const known = finished === undefined ? caller.running.get(call) : Promise.resolve(finished)
    if (known !== undefined) return known
    // A first copy that many later calls have overtaken is still new, unless a repeat may have overtaken it too.
    if (call <= caller.forgottenMax && call <= caller.repeatedMax) return undefined
    const running = start().then(result => {
      caller.running.delete(call)
      if (this.#callers.get(member) === caller) this.#remember(caller, call, result)
      return result
    })
    caller.running.set(call, running)
    return running
  }

  /** Forgets old results, and the callers that have left the cluster. Their calls must be refused from now on. */
  prune(isMember: (member: MemberId) => boolean): void {
    const oldestAt = this.#now() - RESULT_MS_MAX
    for (const [member, caller] of this.#callers) {
      const isGone = !isMember(member)
      while (caller.finished.size > 0 && (isGone || caller.finished.peek()!.at <= oldestAt)) this.#forgetOldest(caller)
      if (isGone) this.#callers.delete(member)
    }
  }

  #addCaller(member: MemberId): Caller {
    const caller: Caller = {
      running: new Map(),
      results: new Map(),
      finished: new Fifo(),
      bytes: 0,
      forgottenMax: -1,
      repeatedMax: -1
    }
    this.#callers.set(member, caller)
    return caller
  }

  #remember(caller: Caller, call: number, result: CallResult): void {
    caller.results.set(call, result)
    caller.finished.push({ call, at: this.#now() })
    caller.bytes += payloadBytes(result)
    this.#bytes += payloadBytes(result)
    if (caller.results.size > RESULTS_MAX) this.#forgetOldest(caller)
    while (this.#bytes > BYTES_MAX)
      this.#forgetOldest([...this.#callers.values()].reduce((one, other) => (other.bytes > one.bytes ? other : one)))
  }

  #forgetOldest(caller: Caller): void {
    const { call } = caller.finished.shift()!
    const bytes = payloadBytes(caller.results.get(call)!)
    caller.results.delete(call)
    caller.bytes -= bytes
    this.#bytes -= bytes
    caller.forgottenMax = Math.max(caller.forgottenMax, call)
  }
}
