/**
 * Records in the catalog which versions this node's queries use, at most once a minute. Without queries, it does
 * nothing.
 *
 * Owns one timer, which runs for a minute after each record.
 */
import type { CancelTimer, Environment } from '../../../../membership/environment/index.ts'
import { StoreError } from '../../../base/errors.ts'
import { CATALOG_LIMITS } from '../../../protocol/indexes/catalog.ts'
import type { CatalogLink } from './link.ts'

export class UseRecorder {
  readonly #environment: Pick<Environment, 'clock' | 'log'>
  readonly #link: Pick<CatalogLink, 'change'>
  readonly #unrecorded = new Set<string>()
  #activity: 'idle' | 'pausing' | 'stopped' = 'idle'
  #cancelPause: CancelTimer | undefined

  constructor(environment: Pick<Environment, 'clock' | 'log'>, link: Pick<CatalogLink, 'change'>) {
    this.#environment = environment
    this.#link = link
  }

  used(fingerprint: string): void {
    this.#unrecorded.add(fingerprint)
    if (this.#activity === 'idle') void this.#record()
  }

  stop(): void {
    this.#activity = 'stopped'
    this.#cancelPause?.()
  }

  async #record(): Promise<void> {
    const { clock, log } = this.#environment
    const fingerprints = [...this.#unrecorded]
    this.#unrecorded.clear()
    this.#activity = 'pausing'
    this.#cancelPause = clock.setTimer(CATALOG_LIMITS.useIntervalMs, () => {
      this.#activity = 'idle'
      if (this.#unrecorded.size > 0) void this.#record()
    })
    try {
      await this.#link.change({ kind: 'use', fingerprints })
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      log.debug({ error }, 'the use of indexes could not be recorded yet')
      for (const fingerprint of fingerprints) this.#unrecorded.add(fingerprint)
    }
  }
}
