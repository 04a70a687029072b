/**
 * Wraps a process's transport so that a test can observe, change or drop membership messages.
 *
 * It produces faults that random runs would rarely hit, such as losing exactly the first response, or a peer with
 * another protocol version.
 */
import { CHANNELS, type Channel, type Transport } from '../../../../membership/environment/environment.ts'
import type { MembershipMessage } from '../../../../membership/protocol/messages.ts'

export interface Tampering {
  /** Replaces an incoming message. Returning undefined drops it. */
  readonly incoming?: (message: MembershipMessage) => unknown
  /** Replaces an outgoing message other than a response. Returning undefined drops it. */
  readonly outgoing?: (message: MembershipMessage) => unknown
}

const unchanged = (message: MembershipMessage): unknown => message

export function tampered(transport: Transport, { incoming = unchanged, outgoing = unchanged }: Tampering): Transport {
  const change = (channel: Channel, message: unknown): unknown =>
    channel === CHANNELS.membership ? outgoing(message as MembershipMessage) : message
  return {
    get address() {
      return transport.address
    },
    start: () => transport.start(),
    send(to, channel, message, stream) {
      const changed = change(channel, message)
      if (changed !== undefined) transport.send(to, channel, changed, stream)
    },
    sendToAll(to, channel, message) {
      const changed = change(channel, message)
      if (changed !== undefined) transport.sendToAll(to, channel, changed)
    },
    receive(channel, receiver) {
      transport.receive(channel, (message, from) => {
        const changed = channel === CHANNELS.membership ? incoming(message as MembershipMessage) : message
        if (changed !== undefined) receiver(changed, from)
      })
    },
    receives: channel => transport.receives?.(channel) === true,
    onLink: listener => transport.onLink(listener),
    isBusy: (to, channel, stream) => transport.isBusy(to, channel, stream),
    queuedBytes: to => transport.queuedBytes(to),
    ...(transport.sinceProgressMs && { sinceProgressMs: transport.sinceProgressMs.bind(transport) }),
    connect: to => {
      transport.connect(to)
    },
    close: () => transport.close()
  }
}
