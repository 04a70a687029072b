/**
 * Sees the build of a version through: declares it, waits until every partition answers, and records the outcome. Any
 * number of callers may do so at once, and the next one finishes what another has abandoned.
 */
import { backoff, plainCount } from '../../membership/base/index.ts'
import { delay } from '../../membership/environment/index.ts'
import { hasTrait } from '../base/error-traits.ts'
import { StoreError } from '../base/errors.ts'
import { type CatalogChange, stateOf, type VersionState } from '../protocol/indexes/catalog.ts'
import type { DeclaredVersion } from '../protocol/indexes/declaration.ts'
import { isTransient, RETRY_MS } from './base/outages.ts'
import type { ClientInternals } from './internals.ts'
import { askDeclared } from './query.ts'
import { changeCatalog, checkLevel, readCatalog } from './indexes/catalog.ts'
import { type IndexConnection, IndexHandle } from './indexes/handle.ts'
import type { IndexReport } from './indexes/types.ts'

/** The deadline of each request. The client's own may be too short for a status of all partitions. */
const REQUEST_MS = 30_000
const PAUSE_MS_MAX = 2000

/** Sends the queries of a version as they are, whether or not it still exists. */
export function connectionTo(internals: ClientInternals, version: DeclaredVersion): IndexConnection {
  const { name, fingerprint, declaration } = version
  return {
    ask: (input, options) => askDeclared(internals, { name, fingerprint, prefix: declaration.prefix }, input, options),
    countdown: options => internals.runner.countdown(options)
  }
}

export class Build {
  readonly #internals: ClientInternals
  readonly #version: DeclaredVersion
  readonly #call: { readonly signal: AbortSignal | undefined; readonly deadlineMs: number }

  constructor(internals: ClientInternals, version: DeclaredVersion, signal: AbortSignal | undefined) {
    this.#internals = internals
    this.#version = version
    this.#call = { signal, deadlineMs: REQUEST_MS }
  }

  /** Resolves when the version is ready. @throws {StoreError} as `Client.createIndex` */
  async create(): Promise<void> {
    await this.#throughOutages(() => checkLevel(this.#internals.runner, this.#call))
    let state = await this.#readState()
    while (state !== 'ready') {
      state = await this.finish(await this.#change({ kind: 'declare', version: this.#version }))
      // In any other state, it has been replaced, rejected by another caller, or discarded by a restore.
      if (state === 'dropped')
        throw new StoreError('INDEX_UNKNOWN', `the index '${this.#version.name}' was dropped while it was being built`)
    }
  }

  /**
   * Waits for as long as the version is being built, and returns its state after that.
   * @throws {StoreError} as `Client.createIndex`
   */
  async finish(declared: VersionState): Promise<VersionState> {
    const { name, fingerprint } = this.#version
    let state = declared
    while (state === 'building' || state === 'rebuilding') {
      const report = await this.#throughOutages(() => this.#report())
      if (report === undefined) {
        await this.#pause(0)
        state = await this.#readState()
        continue
      }
      const isRejected = state === 'building' && 2 * report.invalid > report.keys
      state = await this.#change({ kind: isRejected ? 'reject' : 'finish', name, fingerprint })
      if (isRejected && state === 'absent') throw mostlyInvalid(name, report)
    }
    return state
  }

  /** Resolves once every partition has answered, or with undefined if the nodes do not have the version. */
  async #report(): Promise<IndexReport | undefined> {
    try {
      return await new IndexHandle(this.#version, connectionTo(this.#internals, this.#version)).report(this.#call)
    } catch (error) {
      if (error instanceof StoreError && error.code === 'INDEX_UNKNOWN') return undefined
      throw error
    }
  }

  async #readState(): Promise<VersionState> {
    const catalog = await this.#throughOutages(() => readCatalog(this.#internals.runner, this.#call))
    return stateOf(catalog, this.#version.fingerprint)
  }

  #change(change: CatalogChange): Promise<VersionState> {
    return this.#throughOutages(() => changeCatalog(this.#internals.runner, change, this.#call))
  }

  /** Repeats a step, which ends with an error once the signal is aborted or the client is closed. */
  async #throughOutages<Result>(step: () => Promise<Result>): Promise<Result> {
    for (let attempt = 0; ; attempt++) {
      try {
        return await step()
      } catch (error) {
        if (!mayPass(error)) throw error
      }
      await this.#pause(attempt)
    }
  }

  async #pause(attempt: number): Promise<void> {
    const { clock, closing } = this.#internals
    const { signal = closing } = this.#call
    await delay(clock, backoff(attempt, RETRY_MS, PAUSE_MS_MAX), AbortSignal.any([signal, closing]))
  }
}

const mayPass = (error: unknown): boolean =>
  isTransient(error) || (hasTrait(error, 'oneNode') && !hasTrait(error, 'refusal'))

/** Unlike the other causes of INDEX_FAILED, this one does not pass by itself, so HTTP must not invite a retry. */
export const isMostlyInvalid = (error: unknown): error is StoreError =>
  error instanceof StoreError && 'invalidKeys' in error

function mostlyInvalid(name: string, { keys, invalid, examples: [example] }: IndexReport): StoreError {
  const instance = example === undefined ? '' : `, such as ${JSON.stringify(example.key)}: ${example.reason}`
  const message = `the index '${name}' was not created, because ${invalid} of its ${plainCount(keys, 'key')} are invalid${instance}`
  return Object.assign(new StoreError('INDEX_FAILED', message, { definite: true }), { invalidKeys: invalid })
}
