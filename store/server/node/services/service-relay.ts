/**
 * What a node does for the services of other nodes, whether or not it runs any: it passes their messages on (rule T10),
 * and confirms the configuration for a granter that cannot reach the voters (rule T12).
 *
 * Owns the timers of the confirmations in progress.
 */
import type { wire } from '../../../../membership/base/index.ts'
import { type Address, type Clock, RENEWAL_STREAM } from '../../../../membership/environment/index.ts'
import { payloadBytes, type ServiceMessage } from '../../../protocol/service/service-messages.ts'
import type { Transmit } from './service-link.ts'
import { RECEIPT_MS_MAX, type ServicePacer } from './service-pacer.ts'
import type { ServicePaths } from './service-paths.ts'

/** A granter repeats its request, so a confirmation that takes longer is dropped. */
const CONFIRM_MS_MAX = 2000

interface ServiceRelayComponents {
  readonly clock: Clock
  readonly paths: ServicePaths
  readonly pacer: ServicePacer
  readonly transmitTo: (address: Address) => Transmit
  /** Logs that a message was not passed on. */
  readonly dropped: (to: Address, reason: string) => void
}

export class ServiceRelay {
  readonly #components: ServiceRelayComponents

  constructor(components: ServiceRelayComponents) {
    this.#components = components
  }

  forward({ service, to, stream, receipt, message }: wire.OfKind<ServiceMessage, 'relay'>, from: Address): void {
    const { paths, pacer, transmitTo, dropped } = this.#components
    // The sender's configuration differs from this node's. It gets no receipt, and so looks for another relay.
    if (!paths.isMember(to)) return
    const send = (): void => {
      try {
        transmitTo(to)({ service, kind: 'relayed', from, stream, receipt, message }, stream)
      } catch (error) {
        if (!(error instanceof RangeError)) throw error
        dropped(to, error.message)
      }
    }
    // Only calls and answers are paced. The ownership protocol has its own window, and relies on the order of a stream.
    if (receipt === 0 || stream === RENEWAL_STREAM) return send()
    const expired = (): void => dropped(to, 'the link is congested')
    const bytes = payloadBytes(message)
    pacer.send({ address: to, relay: undefined }, { stream, bytes, waitMs: RECEIPT_MS_MAX, send, expired })
  }

  /** Does not respond if this node cannot confirm either. */
  async confirm(request: wire.OfKind<ServiceMessage, 'confirmRequest'>, reply: Transmit): Promise<void> {
    const { clock, paths } = this.#components
    const timeout = new AbortController()
    const cancel = clock.setTimer(CONFIRM_MS_MAX, () => timeout.abort())
    const configuration = await paths.confirm(timeout.signal).catch(() => undefined)
    cancel()
    if (configuration !== undefined) reply({ ...request, kind: 'confirmResponse', configuration }, RENEWAL_STREAM)
  }
}
