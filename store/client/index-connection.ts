/**
 * Connects a handle to the cluster, and declares its version again if that has been retired. A version that was dropped
 * stays dropped.
 *
 * Owns the wait for such a build, which ends with the client at the latest.
 */
import { delay } from '../../membership/environment/index.ts'
import { hasTrait } from '../base/error-traits.ts'
import { StoreError } from '../base/errors.ts'
import { stateOf, type VersionState } from '../protocol/indexes/catalog.ts'
import type { DeclaredVersion } from '../protocol/indexes/declaration.ts'
import type { CallOptions } from './base/options.ts'
import { RETRY_MS } from './base/outages.ts'
import type { ClientInternals } from './internals.ts'
import { Build, connectionTo } from './index-build.ts'
import { changeCatalog, readCatalog } from './indexes/catalog.ts'
import type { AskOptions, IndexConnection } from './indexes/handle.ts'

export class RevivingConnection implements IndexConnection {
  readonly #internals: () => ClientInternals
  readonly #version: DeclaredVersion
  readonly #onBehalfOf: string | undefined
  #isFinishing = false

  /** @param internals called for each query, because a client can be closed and opened again */
  constructor(internals: () => ClientInternals, version: DeclaredVersion, onBehalfOf: string | undefined) {
    this.#internals = internals
    this.#version = version
    this.#onBehalfOf = onBehalfOf
  }

  countdown(options: CallOptions | undefined): () => number {
    return this.#internals().runner.countdown(options)
  }

  async ask(input: Uint8Array, options: AskOptions): Promise<Uint8Array[]> {
    const internals = this.#internals()
    const remainingMs = internals.runner.countdown(options)
    const call = (): AskOptions => ({ ...options, onBehalfOf: this.#onBehalfOf, deadlineMs: remainingMs() })
    for (let attempt = 0; ; attempt++) {
      try {
        return await connectionTo(internals, this.#version).ask(input, call())
      } catch (error) {
        if (!(error instanceof StoreError && error.code === 'INDEX_UNKNOWN')) throw error
        const state = await this.#revive(internals, () => ({ signal: options.signal, deadlineMs: remainingMs() }))
        if (state === 'dropped' || state === 'absent' || remainingMs() <= 1) throw error
      }
      if (attempt > 0) await delay(internals.clock, Math.min(RETRY_MS, remainingMs()), options.signal)
    }
  }

  /** Returns the state of the version, after declaring it again if it was retired. */
  async #revive(internals: ClientInternals, call: () => CallOptions): Promise<VersionState> {
    const version = this.#version
    const found = stateOf(await readCatalog(internals.runner, call()), version.fingerprint)
    if (found !== 'retired') return found
    try {
      const state = await changeCatalog(internals.runner, { kind: 'revive', version }, call())
      void this.#finish(internals, state)
      return state
    } catch (cause) {
      if (!(cause instanceof StoreError && (hasTrait(cause, 'token') || cause.code === 'STORE_CHANGE_REFUSED')))
        throw cause
      const message = `this version of the index '${version.name}' was retired, and cannot be declared again: ${cause.message}`
      throw new StoreError('INDEX_UNKNOWN', message, { definite: true, cause })
    }
  }

  /** Marks the version ready once it is built, which may be long after the query's deadline. */
  async #finish(internals: ClientInternals, state: VersionState): Promise<void> {
    if (this.#isFinishing) return
    this.#isFinishing = true
    try {
      await new Build(internals, this.#version, undefined).finish(state)
    } catch (error) {
      // No caller is waiting. Queries report an index that has failed, and the next `createIndex` finishes the build.
      if (!(error instanceof StoreError)) throw error
    } finally {
      this.#isFinishing = false
    }
  }
}
