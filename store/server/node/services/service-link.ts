/**
 * A way to send the messages of services to one peer: directly, or in envelopes through a relay.
 *
 * Owns nothing.
 */
import type { Address } from '../../../../membership/environment/index.ts'
import type { Relayable, ServiceMessage } from '../../../protocol/service/service-messages.ts'

export interface ServiceLink {
  readonly address: Address
  /** The member that passes the messages on. Undefined on the direct path. */
  readonly relay: Address | undefined
  /**
   * Sends at once. The message is lost if the transport's queue is full.
   * @param stream messages in different streams can overtake each other
   * @param receipt the number with which the peer acknowledges a relayed message
   * @throws {RangeError} if the message is too large for the transport
   */
  send(message: Relayable, stream: number, receipt?: number): void
}

/** Sends a message to the next node on a path. */
export type Transmit = (message: ServiceMessage, stream: number) => void

export const directLink = (address: Address, transmit: Transmit): ServiceLink => ({
  address,
  relay: undefined,
  send: (message, stream) => transmit(message as ServiceMessage, stream)
})

export const relayedLink = (address: Address, relay: Address, transmit: Transmit): ServiceLink => ({
  address,
  relay,
  send: (message, stream, receipt = 0) =>
    transmit({ service: message.service, kind: 'relay', to: address, stream, receipt, message }, stream)
})

/** The same for two links that take the same path. */
export const pathName = ({ address, relay }: Pick<ServiceLink, 'address' | 'relay'>): string =>
  relay === undefined ? address : `${address} ${relay}`
