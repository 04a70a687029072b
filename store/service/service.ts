/**
 * `Service`: one instance of a user-defined service whose partitions each have at most one owner.
 *
 * The ownership driver (ownership-driver.ts) decides which partitions this process owns. The service runs the user's
 * code for each of them in an activation (activation.ts), and sends calls to their owners (call-dispatcher.ts).
 *
 * Owns the driver, the activations, and the calls that are running or waiting in this process.
 */
import { plainCount } from '../../membership/base/index.ts'
import { type Address, type Remote, silentLog } from '../../membership/environment/index.ts'
import type { StoreId } from '../../membership/model/index.ts'
import { partitionOf } from '../../ring/index.ts'
import { callSignal, optionChecks, refuseUnknownNames } from '../base/validation.ts'
import type { AnyClient } from '../client/client.ts'
import { type CallOptions, callDeadlineMs } from '../client/options.ts'
import { forCaller } from '../base/caller-stack.ts'
import { StoreError } from '../base/errors.ts'
import type { ServicePort, ServiceReceiver } from '../node/service-router.ts'
import { describeThrown } from '../protocol/command-outcome.ts'
import { SERVICE_LIMITS } from '../protocol/service-limits.ts'
import {
  type CallMessage,
  type CallResult,
  type ServiceMessage,
  encodeServiceMessage
} from '../protocol/service-messages.ts'
import type { ServiceStatus } from '../protocol/service-status.ts'
import { decodeUserValue, encodeUserValue } from '../protocol/user-values.ts'
import { createWarnOnce, type WarnOnce } from '../base/warnings.ts'
import { Activation } from './activation.ts'
import { type CallFailure, failure, failureOf } from './call-failure.ts'
import { CallPacer } from './call-pacer.ts'
import { CallDispatcher } from './call-dispatcher.ts'
import { type ResolvedServiceOptions, SERVICE_DEFAULTS } from './options.ts'
import { type UserCodeEffect, OwnershipDriver, type ServiceMembership } from './ownership-driver.ts'
import { StateStore } from './state-store.ts'

interface ServiceComponents {
  readonly membership: ServiceMembership
  readonly open: (receiver: ServiceReceiver) => ServicePort
  /** The name of the tag that announces the service. */
  readonly tag: string
  /** The client for saved states; undefined if the service does not run on a node. */
  readonly client?: AnyClient
  /** True if the service closes the client when it stops. */
  readonly ownsClient?: boolean
  /** Returns the `epochOffset` of the cluster's latest restore. Absent if the service does not run on a node. */
  readonly epochOffset?: () => number
  /** Returns the service's entry in the agreed state. Absent if the service does not run on a node. */
  readonly agreedOwners?: () => readonly StoreId[] | undefined
  /** Returns the stores that are set aside. Absent if the service does not run on a node. */
  readonly storesAside?: () => readonly StoreId[]
}

/** `close` aborts the signals of user code that is still running after this many leases. */
const CLOSE_GRACE_LEASES = 4
/** When the node closes, the signals are aborted after this time instead. */
const NODE_CLOSE_GRACE_MS = 1000
/** The status has only the start of a longer error message, because it is polled. */
const ERROR_LENGTH_MAX = 500

/** @param from undefined for a call from this process */
const callName = (from: Address | undefined, call: number): string => `${from ?? ''}/${call}`

/** An instance of a service in this process, as returned by `createService`. */
// eslint-disable-next-line @typescript-eslint/no-explicit-any -- as in ServiceOptions
export class Service<Held = unknown, Message = any, Answer = unknown> {
  readonly #components: ServiceComponents
  readonly #options: ResolvedServiceOptions<Held>
  readonly #port: ServicePort
  readonly #driver: OwnershipDriver
  readonly #pacer: CallPacer
  readonly #calls: CallDispatcher
  readonly #warn: WarnOnce
  readonly #activations = new Map<number, Activation<Held>>()
  /** The number of consecutive `acquire` timeouts, by partition. */
  readonly #timeouts = new Map<number, number>()
  /** The latest error of `acquire` for each failing partition. The most recent error comes last. */
  readonly #failures = new Map<number, CallFailure>()
  /** Calls that wait until this process either serves their partition or no longer expects to. */
  readonly #waitingCalls = new Set<{ readonly partition: number; readonly wake: () => void }>()
  /** The calls that are running or waiting in this process, by `callName`. */
  readonly #callsInFlight = new Map<string, { readonly from: Address | undefined; isCancelled: boolean }>()
  #closing: Promise<void> | undefined
  #ended: Promise<void> | undefined
  /** Cancels the link listener, and the timers that `close` has set. */
  readonly #cancels: (() => void)[] = []
  /** Called when the last activation has finished, or when the service has stopped. */
  #drained = (): void => {}
  #isStopped = false

  /**
   * Use `createService` instead.
   * @internal
   */
  constructor(components: ServiceComponents, options: ResolvedServiceOptions<Held>) {
    const { membership, tag, client } = components
    const { name, partitions } = options
    this.#components = components
    this.#options = options
    const port = (this.#port = components.open({
      receive: (message, remote) => {
        this.#receive(message, remote)
      },
      status: () => this.status(),
      closing: async isUrgent => {
        if (isUrgent) this.#abortAfter(NODE_CLOSE_GRACE_MS, NODE_CLOSE_GRACE_MS / options.leaseMs)
        await this.close()
      },
      closed: () => {
        void this.#end()
      }
    }))
    this.#warn = createWarnOnce(port.log, { service: name })
    const driver = (this.#driver = new OwnershipDriver(
      {
        membership,
        port,
        tag,
        states: client === undefined ? undefined : new StateStore(client, port.clock, name, partitions),
        epochOffset: components.epochOffset ?? (() => 0),
        agreedOwners: components.agreedOwners,
        storesAside: components.storesAside ?? (() => []),
        runUserCode: effect => {
          this.#runUserCode(effect)
        },
        ownershipChanged: () => {
          for (const partition of this.#failures.keys())
            if (!driver.expects(partition)) this.#failures.delete(partition)
          this.#wakeCalls()
        },
        memberLeft: address => {
          this.#calls.memberLeft(address)
        },
        membershipEnded: () => {
          void this.#end()
        }
      },
      options as ResolvedServiceOptions<unknown>
    ))
    this.#pacer = new CallPacer(this.#port.clock, () => this.#callsInFlight.size > SERVICE_LIMITS.callsMax / 2)
    this.#calls = new CallDispatcher({
      port,
      service: name,
      get self() {
        return driver.self
      },
      ownerOf: partition => driver.ownerOf(partition),
      addressOf: storeId => driver.addressOf(storeId),
      callLocally: (partition, call) => this.#handleCall(partition, call, undefined),
      cancelLocally: call => this.#cancelCall(undefined, call)
    })
    this.#cancels.push(
      port.onLink(({ kind, address }) => {
        if (kind !== 'closed') return
        for (const call of this.#callsInFlight.values()) if (call.from === address) call.isCancelled = true
      })
    )
  }

  /**
   * Joins the service and resolves when the cluster has agreed. Called by `createService`.
   * @internal
   */
  async start(): Promise<void> {
    const { deadlineMs } = this.#options
    try {
      // A deadline that was chosen for calls may be too short for a view change.
      await this.#driver.start(
        this.#components.client === undefined ? deadlineMs : Math.max(deadlineMs, SERVICE_DEFAULTS.deadlineMs)
      )
    } catch (error) {
      const wasClosed = this.#isStopped || this.#closing !== undefined
      // Close gracefully: the announcement may have taken effect, and handovers to this instance may be in flight.
      await (this.#closing ??= this.#close(1))
      if (!wasClosed) throw error
    }
    if (this.#isStopped || this.#closing !== undefined)
      throw new StoreError('STORE_CLOSED', 'the node was closed before the service had started')
  }

  // Public interface

  /** The partitions that this process owns now. The set is a copy, and does not follow later changes. */
  get owned(): ReadonlySet<number> {
    return new Set([...this.#activations.keys()].filter(partition => this.#ownsPartition(partition)))
  }

  /** Counts the partitions of this process by their state. Each partition is in at most one of the counts. */
  status(): ServiceStatus {
    const { name, partitions } = this.#options
    const counts = { owned: 0, loading: 0, failing: 0, releasing: 0 }
    for (const partition of new Set([...this.#driver.involved, ...this.#activations.keys()])) {
      if (this.#serving(partition) !== undefined) counts.owned++
      else if (!this.#driver.expects(partition)) counts.releasing++
      else counts[this.#failures.has(partition) ? 'failing' : 'loading']++
    }
    const error = counts.failing === 0 ? undefined : [...this.#failures.values()].at(-1)?.message
    return { name, partitions, ...counts, ...(error === undefined ? {} : { error: error.slice(0, ERROR_LENGTH_MAX) }) }
  }

  /** Returns the partition of a key. Keys with the same `{tag}` are in the same partition. */
  partitionOf(key: string): number {
    return partitionOf(key, this.#options.partitions)
  }

  /**
   * Returns true if this process owns the key's partition right now. This is never true in two processes at the same
   * time. Ownership can end at any moment, so check immediately before you act.
   */
  owns(key: string): boolean {
    return this.#ownsPartition(this.partitionOf(key))
  }

  #ownsPartition(partition: number): boolean {
    return this.#activations.has(partition) && this.#driver.owns(partition)
  }

  /**
   * Runs the service's `call` function on the owner of `key`. If the partition is being handed over, the call waits for
   * the next owner.
   * @returns the result of the `call` function
   * @throws {StoreError} SERVICE_CALL_FAILED if the function threw, or if the owner was lost before it responded;
   * STORE_DEADLINE_EXCEEDED; STORE_ABORTED; STORE_INVALID_VALUE; STORE_CLOSED. The error's `definite` is true if the
   * call certainly had no effect.
   */
  async call(key: string, message: Message, options?: CallOptions): Promise<Answer> {
    try {
      refuseUnknownNames(options, ['deadlineMs', 'signal'])
      if (typeof key !== 'string') return optionChecks.fail('the key of a call must be a string')
      const limits = { deadlineMs: callDeadlineMs(options, this.#options.deadlineMs), signal: callSignal(options) }
      const bytes = encodeUserValue(message ?? null, 'the message', SERVICE_LIMITS.callBytesMax, this.#warn)
      return decodeUserValue(await this.#calls.call(this.partitionOf(key), key, bytes, limits)) as Answer
    } catch (error) {
      throw forCaller(error)
    }
  }

  /**
   * Releases all partitions and stops this instance. Resolves when the states have been handed over to the next owners,
   * or saved in the store if no other process runs the service. It also resolves if the cluster is unreachable, and the
   * states are then lost.
   *
   * Running calls are allowed to finish. After four leases their `signal` is aborted, and one lease later they are
   * abandoned.
   */
  close(): Promise<void> {
    return (this.#closing ??= this.#close())
  }

  /** Calls `close()`, for `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  /** @param leases how long to wait for the cluster to agree */
  async #close(leases?: number): Promise<void> {
    this.#abortAfter(this.#options.leaseMs * CLOSE_GRACE_LEASES, 1)
    await this.#driver.close(leases)
    // The user's code has to stop even if the cluster was unreachable.
    this.#stop()
    if (this.#activations.size > 0 && this.#ended === undefined)
      await new Promise<void>(resolve => {
        this.#drained = resolve
      })
    await this.#end()
  }

  /** Aborts all signals after `ms`, and then waits `leases` leases for the user's code. */
  #abortAfter(ms: number, leases: number): void {
    if (this.#ended !== undefined) return
    this.#cancels.push(
      this.#port.clock.setTimer(ms, () => {
        for (const activation of this.#activations.values()) activation.abort(leases)
      })
    )
  }

  #stop(): void {
    if (this.#isStopped) return
    this.#isStopped = true
    this.#driver.end()
    for (const activation of this.#activations.values()) activation.abort(1)
    this.#wakeCalls()
  }

  /** Stops immediately. Other processes take over as they would after a crash. */
  #end(): Promise<void> {
    return (this.#ended ??= this.#endNow())
  }

  async #endNow(): Promise<void> {
    const { client, ownsClient } = this.#components
    this.#stop()
    for (const cancel of this.#cancels) cancel()
    this.#calls.close()
    this.#port.close()
    this.#drained()
    if (ownsClient === true) await client?.close()
  }

  // Running the user's code

  #runUserCode(effect: UserCodeEffect): void {
    switch (effect.kind) {
      case 'acquire':
        if (!this.#isStopped) void this.#activate(effect)
        return
      case 'stop':
        this.#activations.get(effect.partition)?.stop()
        return
      case 'release':
        this.#activations.get(effect.partition)?.end(effect.to)
    }
  }

  async #activate({ partition, token, from, state }: UserCodeEffect & { kind: 'acquire' }): Promise<void> {
    const driver = this.#driver
    const { clock, log } = this.#port
    const timeouts = this.#timeouts.get(partition) ?? 0
    const activation = new Activation<Held>(
      {
        clock,
        pacer: this.#pacer,
        user: this.#options,
        warn: this.#warn,
        mayAct: () => driver.owns(partition),
        acquired: () => {
          this.#failures.delete(partition)
          for (const waiting of this.#waitingCalls) if (waiting.partition === partition) waiting.wake()
        },
        acquireFailed: error => {
          this.#failures.delete(partition)
          this.#failures.set(partition, failureOf(error))
        },
        failed: (error, message) => {
          log.error({ service: this.#options.name, error }, message)
          // A membership has no log by default, and the loss of a state must not go unnoticed.
          if (log === silentLog)
            this.#warn(
              message.replace(/\d+/g, ''),
              error === undefined ? message : `${message}: ${describeThrown(error).message}`
            )
        }
      },
      { partition, token, self: driver.self, from, state, timeouts }
    )
    this.#activations.set(partition, activation)
    const released = await activation.run()
    this.#activations.delete(partition)
    this.#timeouts.set(partition, activation.hasTimedOut ? timeouts + 1 : 0)
    driver.released(partition, released)
    if (this.#activations.size === 0) this.#drained()
  }

  // Calls

  #serving(partition: number): Activation<Held> | undefined {
    const activation = this.#activations.get(partition)
    return activation?.isServing === true && this.#driver.owns(partition) ? activation : undefined
  }

  #mustWait(partition: number): boolean {
    return this.#serving(partition) === undefined && this.#driver.expects(partition)
  }

  #wakeCalls(): void {
    for (const waiting of this.#waitingCalls) if (!this.#mustWait(waiting.partition)) waiting.wake()
  }

  #receive(message: ServiceMessage, remote: Remote): void {
    switch (message.kind) {
      case 'call':
        this.#handleCall(this.partitionOf(message.key), message, remote.address)
          .then(result => {
            this.#respond(message, result, remote)
          })
          .catch((error: unknown) => {
            this.#port.log.error({ error }, `could not respond to a call of the service '${this.#options.name}'`)
          })
        return
      case 'cancel':
        this.#cancelCall(remote.address, message.call)
        return
      case 'ownership':
        this.#driver.receive(message.message, remote)
        return
      default:
        this.#calls.onResponse(message, remote.address)
    }
  }

  #respond({ service, call }: CallMessage, result: CallResult, remote: Remote): void {
    try {
      remote.reply(encodeServiceMessage({ service, call, ...result }), call)
    } catch (error) {
      if (!(error instanceof RangeError)) throw error
      remote.reply(
        encodeServiceMessage({ service, call, ...failure(`the answer cannot be sent: ${error.message}`, false) }),
        call
      )
    }
  }

  #cancelCall(from: Address | undefined, number: number): void {
    const call = this.#callsInFlight.get(callName(from, number))
    if (call !== undefined) call.isCancelled = true
  }

  /** Runs a call if this process owns the partition or is about to. Otherwise redirects it. */
  async #handleCall(
    partition: number,
    { call, key, message, waitMs }: CallMessage,
    from: Address | undefined
  ): Promise<CallResult> {
    const { name, call: handler } = this.#options
    if (handler === undefined) return failure(`the service '${name}' has no function 'call'`, true)
    const { callsMax } = SERVICE_LIMITS
    if (this.#callsInFlight.size >= callsMax)
      return failure(`the owner already has ${plainCount(callsMax, 'call')} of the service '${name}' in flight`, true)
    const entry = { from, isCancelled: false }
    const isCancelled = (): boolean => entry.isCancelled
    this.#callsInFlight.set(callName(from, call), entry)
    const untilMs = this.#port.clock.now() + waitMs
    try {
      await this.#awaitOwnership(partition, waitMs)
      this.#pacer.advance()
      const result = isCancelled()
        ? undefined
        : await this.#serving(partition)?.call({ key, message, untilMs, isCancelled })
      if (result !== undefined) return result
      const owner = this.#driver.ownerOf(partition) ?? null
      return { kind: 'elsewhere', owner: owner === this.#driver.self ? null : owner }
    } finally {
      this.#callsInFlight.delete(callName(from, call))
    }
  }

  /** Waits until this process serves the partition or no longer expects to, for at most `waitMs`. */
  async #awaitOwnership(partition: number, waitMs: number): Promise<void> {
    if (!this.#mustWait(partition)) return
    await new Promise<void>(resolve => {
      const waiting = {
        partition,
        wake: () => {
          this.#waitingCalls.delete(waiting)
          cancel()
          resolve()
        }
      }
      const cancel = this.#port.clock.setTimer(waitMs, () => {
        waiting.wake()
      })
      this.#waitingCalls.add(waiting)
    })
  }
}
