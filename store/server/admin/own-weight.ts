/**
 * Keeps track of this member's weight while drains, cancellations and new weights overlap.
 *
 * A member's metadata changes all come from that member and are agreed in request order, so the last request wins. A
 * weight that is set during a drain is accepted at once, and takes effect when the drain ends. A request that fails has
 * no effect on the others, so that weight also takes effect if the drain never begins.
 *
 * Owns the update that applies such a weight. It lives as long as the membership.
 */
import type { Membership } from '../../../membership/index.ts'

/** Has the cluster agree on `change`, together with whatever else the caller changes. */
export type SendWeight = (change: { readonly weight?: number }) => Promise<void>

interface Wish {
  /** The weight outside of a drain. */
  readonly weight: number
  readonly isDrained: boolean
  /** True if `weight` was accepted without having been sent to the cluster. */
  readonly isDeferred: boolean
}

interface Request {
  readonly change: Partial<Wish>
  isAccepted: boolean
}

export class OwnWeight {
  readonly #membership: Pick<Membership<unknown>, 'self' | 'update'>
  /** The result of the requests before `#requests`. */
  #accepted: Wish = { weight: 0, isDrained: false, isDeferred: false }
  /** The requests from the oldest unfinished one on, without those that have failed. */
  #requests: Request[] = []
  readonly #update: SendWeight = change => this.#membership.update(change)

  constructor(membership: Pick<Membership<unknown>, 'self' | 'update'>) {
    this.#membership = membership
  }

  /** True if no request is waiting for the cluster. */
  get isSettled(): boolean {
    return this.#requests.length === 0
  }

  /** True if the last request was to drain. */
  get isDrained(): boolean {
    return this.#wish().isDrained
  }

  /** True if the weight is 0 even without a drain. */
  get isZero(): boolean {
    return this.#wish().weight === 0
  }

  /** Asks for weight 0. */
  drain(send = this.#update): Promise<void> {
    return this.#request({ isDrained: true }, () => send({ weight: 0 }))
  }

  /** Ends a drain. */
  restore(send = this.#update): Promise<void> {
    const { weight } = this.#wish()
    return this.#request({ isDrained: false, isDeferred: false }, () => send({ weight }))
  }

  /** Sets the weight. During a drain, `send` gets none. */
  set(weight: number, send = this.#update): Promise<void> {
    const isDeferred = this.isDrained
    return this.#request({ weight, isDeferred }, () => send(isDeferred ? {} : { weight }))
  }

  /** Call it with every view change. A drain fails if this process is not a member, so the next one is its rejoin. */
  changeView(): void {
    const { weight, isDrained, isDeferred } = this.#wish()
    if (isDrained || !isDeferred || !this.isSettled) return
    this.set(weight).catch(() => {
      // This process is not a member again. If it rejoins, the view change triggers another attempt.
    })
  }

  /** The result if all requests succeed. */
  #wish(): Wish {
    const { weight } = this.#membership.self.metadata
    const { isDrained, isDeferred } = this.#accepted
    // The weight comes from the options at first, and a program may also change it on the membership itself.
    if (this.isSettled && (isDrained ? weight > 0 : !isDeferred))
      this.#accepted = { weight, isDrained: false, isDeferred: false }
    return this.#requests.reduce((wish, { change }) => ({ ...wish, ...change }), this.#accepted)
  }

  async #request(change: Partial<Wish>, send: () => Promise<void>): Promise<void> {
    this.#wish()
    const request = { change, isAccepted: false }
    this.#requests.push(request)
    try {
      await send()
      request.isAccepted = true
    } finally {
      if (!request.isAccepted) this.#requests = this.#requests.filter(other => other !== request)
      while (this.#requests[0]?.isAccepted === true)
        this.#accepted = { ...this.#accepted, ...this.#requests.shift()!.change }
    }
  }
}
