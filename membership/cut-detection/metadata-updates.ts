/**
 * Updates this member's metadata by announcing the new values in every configuration until one contains them.
 *
 * Rule M13; in the paper (Suresh et al., ATC '18) metadata is fixed at join time. An update is decided like any other
 * change: it is sent as an alert, becomes part of a cut, and takes effect in the same configuration everywhere.
 *
 * A member announces at most one update per configuration, so two versions of its metadata never compete. Later
 * requests are merged and wait for the next configuration. Every announcement has a higher version than the last.
 *
 * Nothing is announced during the first batch window of a configuration. An update is stable immediately, whereas joins
 * and failures need reports from several observers, so a member that updates continuously could otherwise starve them.
 *
 * Pure: time is an argument.
 */
import { isSameMetadata, type Metadata, type Update } from '../model/configuration.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { View } from '../model/view.ts'

export interface MetadataUpdatesCallbacks {
  /** Sends the update to the members of the current configuration. */
  announce(update: Update): void
  /** The current configuration contains the changes requested with these tokens. */
  completed(tokens: readonly number[]): void
}

/** The metadata fields to change, and the tokens of the requests. */
interface UpdateRequest {
  readonly change: Partial<Metadata>
  readonly tokens: readonly number[]
}

const NOTHING: UpdateRequest = Object.freeze({ change: Object.freeze({}), tokens: Object.freeze([]) })

const merge = (earlier: UpdateRequest, later: UpdateRequest): UpdateRequest => ({
  change: { ...earlier.change, ...later.change },
  tokens: [...earlier.tokens, ...later.tokens]
})

export class MetadataUpdates {
  readonly #tuning: Pick<MembershipTuning, 'batchWindowMs'>
  readonly #callbacks: MetadataUpdatesCallbacks
  #view!: View
  /** Changes not yet announced in this configuration. */
  #waiting: UpdateRequest = NOTHING
  /** The update announced in this configuration. */
  #announced: { readonly version: number; readonly request: UpdateRequest } | undefined
  /** The highest version announced so far. Invariant: at least the version in the configuration. */
  #version = 0
  /** The end of the first batch window of this configuration. */
  #openAtMs = Infinity

  constructor(tuning: Pick<MembershipTuning, 'batchWindowMs'>, callbacks: MetadataUpdatesCallbacks) {
    this.#tuning = tuning
    this.#callbacks = callbacks
  }

  /** @param change validated fields; omitted fields keep their values */
  request(now: number, token: number, change: Partial<Metadata>): void {
    this.#waiting = merge(this.#waiting, { change, tokens: [token] })
    this.advance(now)
  }

  /** Enters a new configuration. */
  enter(now: number, view: View): void {
    const announced = this.#announced
    this.#view = view
    this.#version = Math.max(this.#version, view.self.metadataVersion)
    this.#announced = undefined
    this.#openAtMs = now + this.#tuning.batchWindowMs
    if (announced !== undefined) {
      if (view.self.metadataVersion >= announced.version) this.#callbacks.completed(announced.request.tokens)
      else this.#waiting = merge(announced.request, this.#waiting)
    }
  }

  advance(now: number): void {
    if (now >= this.nextAtMs) this.#announce()
  }

  get nextAtMs(): number {
    return this.#waiting.tokens.length > 0 && this.#announced === undefined ? this.#openAtMs : Infinity
  }

  #announce(): void {
    const request = this.#waiting
    this.#waiting = NOTHING
    const { id, metadata } = this.#view.self
    const wanted = { ...metadata, ...request.change }
    if (isSameMetadata(metadata, wanted)) {
      this.#callbacks.completed(request.tokens)
      return
    }
    this.#version++
    this.#announced = { version: this.#version, request }
    this.#callbacks.announce({ member: id, version: this.#version, metadata: wanted })
  }
}
