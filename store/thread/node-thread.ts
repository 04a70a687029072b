/**
 * The host's end of a node's thread: makes calls, acknowledges notices, and reports how the thread ended.
 *
 * Owns the worker, which keeps the process alive until it has exited.
 */
import { Worker } from 'node:worker_threads'
import { messageOf, whenAborted } from '../../membership/base/index.ts'
import { createRealClock, delay, ioTimeouts } from '../../membership/environment/index.ts'
import { StoreError } from '../base/errors.ts'
import { codeOf } from '../base/files.ts'
import { BUNDLE_ADVICE } from '../base/import-module.ts'
import { recountInNewThreads } from '../server/storage/base/thread-pool.ts'
import {
  ABORT_REASON,
  type CallArguments,
  type Method,
  type Notice,
  type ThreadSetup,
  type ToHost,
  type ToThread
} from './messages.ts'
import { unpack } from './packing.ts'

/** How long `close` waits for a thread whose event loop is blocked, as by an endless loop in a command. */
const STUCK_SECONDS = 15

type Outcome = Exclude<ToHost, { kind: 'notice' }>

export class NodeThread {
  /** Resolves when the thread has released its port and its directory: with an error, unless the node had closed. */
  readonly exited: Promise<StoreError | undefined>
  readonly #worker: Worker
  readonly #calls = new Map<number, (outcome: Outcome | undefined) => void>()
  /** Why the thread ends, unless it does so by itself. */
  #cause: unknown
  #lastCall = 0
  #hasExited = false

  constructor(setup: ThreadSetup, notify: (notice: Notice, skipped: number) => void) {
    const worker = (this.#worker = spawn(setup))
    let hasClosed = false
    // Loaders and the user's module can post on this port too.
    worker.on('message', (message: ToHost | undefined) => {
      if (message?.kind === 'result' || message?.kind === 'error') this.#calls.get(message.call)?.(message)
      if (message?.kind !== 'notice') return
      hasClosed ||= message.notice.topic === 'closed'
      this.#post({ kind: 'acknowledge', topic: message.notice.topic })
      notify(message.notice, message.skipped)
    })
    worker.on('error', error => {
      this.#cause ??= error
    })
    this.exited = new Promise(resolve => {
      worker.once('exit', code => {
        this.#hasExited = true
        if (!hasClosed) recountInNewThreads()
        resolve(hasClosed ? undefined : crashError(code, this.#cause))
        for (const settle of this.#calls.values()) settle(undefined)
      })
    })
  }

  get hasExited(): boolean {
    return this.#hasExited
  }

  /**
   * Calls a method of the node, and throws what it throws.
   * @param ifExited provides the result if the thread exits without one
   */
  async call<Result>(
    method: Method,
    ifExited: () => Result | Promise<Result>,
    { signal, ...args }: CallArguments & { readonly signal?: AbortSignal | undefined } = {}
  ): Promise<Result> {
    if (this.#hasExited) return await ifExited()
    const call = ++this.#lastCall
    this.#post({ kind: 'call', call, method, args, isAborted: signal?.aborted === true })
    const unlisten = signal && whenAborted(signal, () => this.#post({ kind: 'abort', call }))
    const outcome = await new Promise<Outcome | undefined>(resolve => this.#calls.set(call, resolve))
    this.#calls.delete(call)
    unlisten?.()
    if (outcome === undefined) return await ifExited()
    if (outcome.kind === 'result') return outcome.value as Result
    const error = unpack(outcome.error)
    if (error instanceof Error && error.cause === ABORT_REASON) error.cause = signal!.reason
    throw error === ABORT_REASON ? signal!.reason : error
  }

  /** Closes the node. Terminates the thread instead if it does not even read the call, which is as safe as a crash. */
  async close(): Promise<void> {
    const responded = new AbortController()
    const probe = this.call('status', () => undefined).finally(() => responded.abort())
    await Promise.all([probe, this.call('close', () => undefined), this.#terminateUnless(responded.signal)])
  }

  async #terminateUnless(responded: AbortSignal): Promise<void> {
    await delay(ioTimeouts(createRealClock()), STUCK_SECONDS * 1000, responded)
    if (responded.aborted) return
    this.#cause ??= new Error(`it did not respond to close() for ${STUCK_SECONDS} s, and was terminated`)
    await this.#worker.terminate()
  }

  #post(message: ToThread): void {
    this.#worker.postMessage(message)
  }
}

/** @throws {StoreError} STORE_NOT_SUPPORTED */
function spawn(workerData: ThreadSetup): Worker {
  // The thread inherits the flags of the process, such as loaders, but Node.js refuses to run a file with this one.
  const flags = process.execArgv.some(flag => flag.startsWith('--input-type')) ? { execArgv: [] } : {}
  const options = { workerData, name: 'coterie', ...flags }
  try {
    // webpack and file tracers find the script only by this form. It is the built script even if the sources are run.
    return new Worker(new URL('../../dist/store/thread/main.js', import.meta.url), options)
  } catch (cause) {
    const message = `the node's thread cannot be started (${messageOf(cause)}): ${BUNDLE_ADVICE}`
    throw new StoreError('STORE_NOT_SUPPORTED', message, { cause })
  }
}

function crashError(exitCode: number, cause: unknown): StoreError {
  const reason = cause === undefined ? `it exited with code ${exitCode}` : messageOf(cause)
  const advice = String(codeOf(cause)).endsWith('MODULE_NOT_FOUND') ? `; ${BUNDLE_ADVICE}` : ''
  return new StoreError('STORE_FAILED', `the node's thread has ended: ${reason}${advice}`, { cause, definite: false })
}
