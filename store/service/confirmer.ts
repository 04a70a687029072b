/**
 * Gets a granter's configuration confirmed (rule T2). A granter that reaches no majority of the voters may still reach
 * a member that does, so it also asks other members once its own attempt is overdue (rule T12).
 *
 * Owns the pending confirmation, and the timer of those requests.
 */
import type { Moment, wire } from '../../membership/base/index.ts'
import { type Address, type CancelTimer, RENEWAL_STREAM } from '../../membership/environment/index.ts'
import type { Membership } from '../../membership/index.ts'
import type { ServicePort } from '../server/node/services/service-router.ts'
import type { ServiceMessage } from '../protocol/service/service-messages.ts'
import type { OwnershipInput } from './ownership-protocol.ts'

/** Other members are asked at intervals of this fraction of `leaseMs`. */
const ASK_FRACTION = 1 / 8

interface ConfirmerComponents {
  readonly membership: Pick<Membership<unknown>, 'configuration' | 'self' | 'confirm'>
  readonly port: ServicePort
  readonly moment: () => Moment
  readonly apply: (input: OwnershipInput) => void
}

export class Confirmer {
  readonly #components: ConfirmerComponents
  readonly #service: string
  readonly #askMs: number
  /** Marks the requests of this instance, whose clocks no other process may use. */
  readonly #number: number
  readonly #stopped = new AbortController()
  #isAskingVoters = false
  /** The member that gave the last confirmation. */
  #helper: Address | undefined
  #cancelAsk: CancelTimer | undefined

  constructor(components: ConfirmerComponents, { name, leaseMs }: { readonly name: string; readonly leaseMs: number }) {
    this.#components = components
    this.#service = name
    this.#askMs = leaseMs * ASK_FRACTION
    this.#number = components.port.nextCall()
  }

  /** Applies `confirmed` or `unconfirmed` later, perhaps more than once. */
  request(): void {
    if (this.#isAskingVoters) return this.#askMembers()
    this.#askMembersLater()
    void this.#askVoters()
  }

  onResponse({ call, now, wall, configuration }: wire.OfKind<ServiceMessage, 'confirmResponse'>, from: Address): void {
    const { membership, apply } = this.#components
    const { id, epoch } = membership.configuration
    if (call !== this.#number || configuration !== id) return
    this.#helper = from
    this.#cancelAsk?.()
    apply({ kind: 'confirmed', requested: { now, wall }, epoch })
  }

  stop(): void {
    this.#stopped.abort()
    this.#cancelAsk?.()
  }

  async #askVoters(): Promise<void> {
    const { membership, moment, apply } = this.#components
    const requested = moment()
    this.#isAskingVoters = true
    // Confirmation fails while this process is not a member. The protocol retries.
    const configuration = await membership.confirm({ signal: this.#stopped.signal }).catch(() => undefined)
    this.#isAskingVoters = false
    this.#cancelAsk?.()
    apply(
      configuration === undefined
        ? { kind: 'unconfirmed' }
        : { kind: 'confirmed', requested, epoch: configuration.epoch }
    )
  }

  #askMembersLater(): void {
    const { port } = this.#components
    this.#cancelAsk?.()
    if (port.routes !== undefined) this.#cancelAsk = port.clock.setTimer(this.#askMs, () => this.#askMembers())
  }

  #askMembers(): void {
    const { membership, port, moment } = this.#components
    const { now, wall } = moment()
    // Rounding down only shortens the confirmation.
    const request = { service: this.#service, call: this.#number, now: Math.floor(now), wall: Math.floor(wall) }
    const members = this.#helper === undefined ? port.routes?.candidates(membership.self.address) : [this.#helper]
    this.#helper = undefined
    for (const member of members ?? []) port.send(member, { ...request, kind: 'confirmRequest' }, RENEWAL_STREAM)
    this.#askMembersLater()
  }
}
