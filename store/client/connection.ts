/**
 * A client's connection to its cluster. It opens and closes, possibly several times, and gives the client's methods the
 * parts that exist only while it is open.
 *
 * Owns: the transport, one timer in `Runner`, and the session of the ephemeral keys.
 */
import type { EventEmitter } from 'node:events'
import {
  createRealClock,
  guardedLog,
  inMicrotask,
  type Log,
  silentLog,
  type Transport
} from '../../membership/environment/index.ts'
import { StoreError } from '../base/errors.ts'
import type { ClusterView } from '../protocol/client-messages.ts'
import type { FilledCoreOptions } from './base/options.ts'
import { Runner, tokenOf } from './calls/runner.ts'
import type { ClientComponents } from './components.ts'
import { firstView } from './first-view.ts'
import type { CoordinationComponents } from './locks/coordination.ts'
import { Producer } from './queue/producer.ts'
import type { QueueComponents } from './queue/worker.ts'
import type { CommandEntry, RunOptions } from './requests/commands.ts'
import type { ScanComponents } from './requests/page-fetcher.ts'
import { isHeldByRestore, untilRestored } from './restore-wait.ts'
import { EphemeralKeys } from './sessions/ephemeral-keys.ts'
import { TokenWatch } from './token-watch.ts'
import { Interrupter } from './transactions/interrupter.ts'
import { type Companion, RetryLoop, type TransactionComponents } from './transactions/retry-loop.ts'
import type { Level, TransactionOptions } from './transactions/transaction.ts'
import { startLockFeed } from './watch/create-source.ts'
import type { Writer } from './writes/batches.ts'
import { Increments } from './writes/increments.ts'

type OpenParts = Writer &
  QueueComponents & { readonly increments: Increments; readonly transactions: TransactionComponents }

/** The client, and the two of its calls that locks and queues make. */
interface Owner extends Pick<CoordinationComponents, 'run' | 'read'> {
  readonly level: Level & EventEmitter
}

export class Connection {
  readonly #components: ClientComponents
  readonly #options: FilledCoreOptions
  readonly #owner: Owner
  readonly #log: Log
  #transport: Transport | undefined
  /** Aborted when the client starts to close. */
  #closing = new AbortController()
  /** Ends the wait for a restore, which would otherwise hold up `close`. */
  #restoreWait = new AbortController()
  /** Set while the client is open or opening. */
  #runner: Runner | undefined
  /** The parts that last as long as `#runner`. */
  #opened: OpenParts | undefined
  #tokenWatch: TokenWatch | undefined
  /** The reason why the last attempt to open has failed. */
  #openError: Error | undefined
  /** The lock releases that closing has started, and that it waits for. */
  readonly #closingCalls = new Set<Promise<unknown>>()
  /** By partition, the highest log index in any response, for session reads. It survives closing and reopening. */
  readonly #seenIndexes = new Map<number, number>()
  /** The cluster that `#seenIndexes` belongs to. */
  #clusterId: string | undefined
  /** The number of the last transaction. It starts at a random value. */
  #transactions: number | undefined

  constructor(components: ClientComponents, options: FilledCoreOptions, owner: Owner) {
    this.#components = components
    this.#options = options
    this.#owner = owner
    this.#log = guardedLog(components.log)
    // Abort as soon as closing starts, so that iterators do not wait for a response that may never come.
    owner.level.on('closing', () => {
      this.#closing.abort()
    })
    owner.level.on('opening', () => {
      if (this.#closing.signal.aborted) this.#closing = new AbortController()
    })
  }

  get closing(): AbortSignal {
    return this.#closing.signal
  }

  get view(): ClusterView | undefined {
    return this.#runner?.router.view
  }

  get openError(): Error | undefined {
    return this.#openError
  }

  async open(): Promise<void> {
    const { transport: given, clock, random, lookup, signal, ownNode } = this.#components
    if (typeof given !== 'function' && this.#transport !== undefined) {
      throw new StoreError('STORE_CLOSED', 'this client was closed with its transport: make a new one')
    }
    const transport = typeof given === 'function' ? given() : given
    this.#transport = transport
    const restoreWait = (this.#restoreWait = new AbortController())
    // This fails the view request that opening is waiting for.
    const abort = (): void => {
      restoreWait.abort()
      this.#runner?.close()
      this.#runner = undefined
    }
    signal?.addEventListener('abort', abort)
    try {
      await transport.start()
      if (signal?.aborted === true) throw signal.reason as Error
      this.#runner = new Runner(
        { transport, clock, random, log: this.#log, lookup, seenIndexes: this.#seenIndexes },
        this.#options
      )
      const { clusterId } = await firstView(this.#runner, { log: this.#log, ownNode, signal }, this.#options.deadlineMs)
      if (this.#options.awaitRestore && isHeldByRestore(this.#runner))
        await untilRestored(this.#runner, { clock, warn: message => this.#warn(message), signal: restoreWait.signal })
      if (clusterId !== this.#clusterId) this.#seenIndexes.clear()
      this.#clusterId = clusterId
      this.#opened = this.#createParts(this.#runner)
      this.#openError = undefined
      const token = tokenOf(transport)
      this.#tokenWatch =
        token && new TokenWatch(token, createRealClock({ unref: true }), message => this.#warn(message))
      this.#tokenWatch?.start()
    } catch (error) {
      await this.close()
      this.#openError =
        signal?.aborted === true
          ? new StoreError('STORE_ABORTED', 'connecting was aborted by its signal', { cause: signal.reason })
          : (error as Error)
      throw this.#openError
    } finally {
      signal?.removeEventListener('abort', abort)
    }
  }

  #createParts(runner: Runner): OpenParts {
    const warn = (message: string): void => this.#warn(message)
    // A listener runs outside the write or the heartbeat that has noticed the loss.
    const lost = (error: StoreError): void =>
      inMicrotask(() => {
        if (!this.#owner.level.emit('ephemeralLost', error))
          warn(`${error.message}. Listen for the event 'ephemeralLost' to do so`)
      })
    const { clock } = this.#components
    const ephemeral = new EphemeralKeys(runner, { lost, warn }, this.#options)
    const producer = new Producer(runner)
    return {
      ...this.coordinationComponents(),
      runner,
      ephemeral,
      producer,
      transactions: {
        ...this.scanComponents(),
        client: this.#owner.level,
        ephemeral,
        enqueuer: producer,
        interrupter: new Interrupter(clock, this.#closing.signal),
        clock,
        warn,
        nextNumber: () => this.#nextTransactionNumber()
      },
      increments: new Increments(runner),
      transact: (body, options, companion) => this.transact(body, options, companion)
    }
  }

  endRestoreWait(): void {
    this.#restoreWait.abort()
  }

  async close(): Promise<void> {
    this.#tokenWatch?.stop()
    await Promise.all([...this.#closingCalls, this.#opened?.ephemeral.close()])
    this.#runner?.close()
    this.#runner = this.#opened = undefined
    await this.#transport?.close()
  }

  /** @throws {StoreError} STORE_CLOSED */
  runner(): Runner {
    if (this.#runner === undefined) throw new StoreError('STORE_CLOSED', 'the client is not open')
    return this.#runner
  }

  /** @throws {StoreError} STORE_CLOSED */
  parts(): OpenParts {
    if (this.#opened === undefined) throw new StoreError('STORE_CLOSED', 'the client is not open')
    return this.#opened
  }

  scanComponents(): ScanComponents {
    return { runner: this.runner(), closing: this.#closing.signal, deadlineMs: this.#options.deadlineMs }
  }

  coordinationComponents(): CoordinationComponents {
    const { clock, random } = this.#components
    const closing = this.#closing.signal
    const { deadlineMs, attemptTimeoutMs } = this.#options
    const runner = this.#runner
    return {
      clock,
      random,
      closing,
      clusterId: this.#clusterId,
      deadlineMs,
      attemptTimeoutMs,
      run: (name, input, options) =>
        closing.aborted ? this.#runWhileClosing(name, input, options) : this.#owner.run(name, input, options),
      read: this.#owner.read,
      watch: (prefix, after, wake) => startLockFeed(this.runner().watches, prefix, after, wake),
      onLockout: listener => runner?.onLockout(listener) ?? ((): void => {}),
      rejection: () => runner?.rejection(),
      warn: message => {
        this.#warn(message)
      }
    }
  }

  /** Runs a command while the client is closing. Closing waits for it, for at most `attemptTimeoutMs`. */
  #runWhileClosing<Result>(name: string, input: unknown, options: RunOptions): Promise<CommandEntry<Result>> {
    const call = this.#owner.run<Result>(name, input, {
      ...options,
      deadlineMs: this.#options.attemptTimeoutMs
    })
    const ended = call
      .catch(() => {})
      .finally(() => {
        this.#closingCalls.delete(ended)
      })
    this.#closingCalls.add(ended)
    return call
  }

  transact<T>(body: (tx: never) => T | Promise<T>, options?: TransactionOptions, companion?: Companion): Promise<T> {
    return new RetryLoop(this.parts().transactions, body as (tx: unknown) => T | Promise<T>, options, companion).run()
  }

  #nextTransactionNumber(): number {
    this.#transactions ??= Math.floor(this.#components.random.next() * 2 ** 30)
    return ++this.#transactions
  }

  checkInvariants(): void {
    this.#runner?.checkInvariants()
  }

  #warn(message: string): void {
    const log = this.#log
    if (log === silentLog) process.emitWarning(message, 'StoreWarning')
    else log.warn({}, message)
  }
}
