/**
 * The "What if?" panel, which previews how much data a membership change would move.
 *
 * A preview holds for one form and one view. It is removed when the form is edited, and requested again when the view
 * changes.
 */
import { html, nothing, render, type TemplateResult } from 'lit-html'
import { repeat } from 'lit-html/directives/repeat.js'
import type { Forecast } from '../forecast.ts'
import type { Overview } from '../overview.ts'
import { getJson, RequestError } from './api.ts'
import { binarySize, count, list, number } from './format.ts'
import { failureNotice } from './sign-in.ts'

/** Planning for a thousand new nodes takes several seconds. */
const TIMEOUT_MS = 30_000

interface Preview {
  readonly query: string
  /** The dashboard's epoch when it sent the request. */
  readonly epoch: number
  /** Undefined while the request is in flight. */
  result?: Forecast | RequestError
}

export class WhatIfPanel {
  readonly #element: HTMLElement
  #overview: Overview | undefined
  #preview: Preview | undefined

  constructor(element: HTMLElement) {
    this.#element = element
  }

  show(overview: Overview): void {
    this.#overview = overview
    this.#render()
    const preview = this.#preview
    if (preview === undefined || preview.epoch === overview.epoch) return
    // The form changes by itself if a node that it names has left.
    if (this.#query() === preview.query) void this.#request()
    else this.#clear()
  }

  #query(): string | undefined {
    const form = this.#element.querySelector('form')
    if (form === null) return undefined
    const fields = [...new FormData(form)].filter(([, value]) => value !== '' && value !== '0')
    return new URLSearchParams(fields as [string, string][]).toString()
  }

  async #request(): Promise<void> {
    const preview: Preview = { query: this.#query()!, epoch: this.#overview!.epoch }
    this.#preview = preview
    this.#render()
    preview.result = await getJson<Forecast>(`forecast?${preview.query}`, { timeoutMs: TIMEOUT_MS })
    this.#render()
  }

  readonly #submit = (event: SubmitEvent): void => {
    event.preventDefault()
    void this.#request()
  }

  readonly #clear = (): void => {
    this.#preview = undefined
    this.#render()
  }

  #render(): void {
    render(this.#panel(this.#overview!), this.#element)
  }

  #panel({ nodes, leaders }: Overview): TemplateResult {
    if (leaders.length === 0) return html`<h2>What if?</h2><p class="quiet">There is nothing to move yet.</p>`
    // The options are keyed, so that a selection stays with its node when the list changes.
    const options = html`<option value="">none</option>${repeat(
      nodes,
      ({ address }) => address,
      ({ address }) => html`<option value=${address}>${address}</option>`
    )}`
    // The field named 'remove' shadows the form's `remove()` method, which lit calls, so wrap the form in a div.
    return html`
      <h2>What if? <small>a preview, which changes nothing</small></h2>
      <div>
        <form @submit=${this.#submit} @input=${this.#clear}>
          <label>add nodes <input type="number" name="join" min="0" max="1000" value="3"></label>
          <label>crash <select name="remove">${options}</select></label>
          <label>drain <select name="drain">${options}</select></label>
          <label>double the weight of <select name="double">${options}</select></label>
          <button>Preview</button>
        </form>
        <div aria-live="polite">${this.#result()}</div>
      </div>`
  }

  #result(): TemplateResult | typeof nothing {
    const forecast = this.#preview?.result
    if (forecast === undefined) return nothing
    if (forecast instanceof RequestError) return failureNotice(forecast, 'previews')
    const { epoch, moves, lowerBound, bytes: moved, fewestLiveReplicas, withoutMajority, withoutRoom } = forecast
    return html`<p>From epoch ${epoch}, ${count(moves, 'replica')} would move${lowerBound === moves ? ' (the minimum possible)' : ` (minimum ${number(lowerBound)})`}${
      moved === undefined ? '' : `: about ${binarySize(moved)}`
    }. During the change each partition keeps at least ${count(fewestLiveReplicas, 'live replica')}${
      withoutMajority === 0
        ? ''
        : `; ${count(withoutMajority, 'partition')} would be unavailable until the missing node returns`
    }. Fault tolerance afterwards: ${forecast.faultTolerance.summary}.</p>${
      withoutRoom.length === 0
        ? nothing
        : html`<p class="problem">Not enough disk space on ${list(withoutRoom)}: the handovers would wait.</p>`
    }${(forecast.lossWarnings ?? []).map(warning => html`<p class="problem">Afterwards, ${warning}.</p>`)}${
      forecast.drainRefusal === undefined
        ? nothing
        : html`<p class="problem">The drain would be refused: ${forecast.drainRefusal}.</p>`
    }`
  }
}
