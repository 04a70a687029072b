/**
 * Connects user-defined services (store/service) to a node's clock, log and transport.
 *
 * Service messages share the client channel of the transport, and are routed by the name of their service. Only nodes
 * may send them.
 *
 * Owns the receivers of the services that run in this process.
 */
import {
  type Address,
  CHANNELS,
  type Clock,
  type Environment,
  type LinkEvent,
  type Log,
  LogThrottle,
  type Random,
  type Remote
} from '../../membership/environment/index.ts'
import { AccessGate } from '../access/gate.ts'
import { optionChecks } from '../base/validation.ts'
import { StoreError } from '../base/errors.ts'
import { type ServiceMessage, validateServiceMessage, encodeServiceMessage } from '../protocol/service-messages.ts'
import type { ServiceStatus } from '../protocol/service-status.ts'
import { noHandoverPending } from '../protocol/ownership-messages.ts'

export interface ServiceReceiver {
  /** Handles a message from another instance of the service. */
  receive(message: ServiceMessage, remote: Remote): void
  status(): ServiceStatus
  /**
   * Called before the node leaves or closes. Resolves when the states have been handed over.
   * @param isUrgent true if the node waits only a few seconds
   */
  closing?(isUrgent: boolean): Promise<void>
  /** Called when the node has closed and nothing more can be sent. */
  closed(): void
}

/** A service's access to its node. */
export interface ServicePort {
  readonly clock: Clock
  readonly random: Random
  readonly log: Log
  /** @param stream messages in different streams can overtake each other */
  send(to: Address, message: ServiceMessage, stream: number): void
  /** True while a large message in this stream is being sent. */
  isBusy(to: Address, stream: number): boolean
  /**
   * Returns a call number that is unique on this node, so that a late response to an earlier instance of a service
   * cannot match a call of a later instance.
   */
  nextCall(): number
  /** Opens a connection unless one is already open. */
  connect(to: Address): void
  /** Adds a listener for link events, and returns a function that removes it. */
  onLink(listener: (event: LinkEvent) => void): () => void
  /** Unregisters the service. */
  close(): void
}

/** The name of the service that a message is for; undefined if it is not a service message. */
export function serviceOf(message: unknown): string | undefined {
  const service = (message as { readonly service?: unknown } | null | undefined)?.service
  return typeof service === 'string' ? service : undefined
}

/** How long a closing node waits for its services to hand over their states. */
const CLOSE_MS_MAX = 5000

export class ServiceRouter {
  readonly #environment: Pick<Environment, 'transport' | 'log' | 'clock' | 'random'>
  readonly #receivers = new Map<string, ServiceReceiver>()
  readonly #gate: AccessGate
  readonly #lines: LogThrottle
  #calls = 0
  #isClosed = false

  constructor(environment: Pick<Environment, 'transport' | 'log' | 'clock' | 'random'>) {
    this.#environment = environment
    this.#gate = new AccessGate(environment)
    this.#lines = new LogThrottle(environment)
  }

  /** @throws {StoreError} STORE_INVALID_OPTIONS if the name is already in use; STORE_CLOSED */
  open(name: string, receiver: ServiceReceiver): ServicePort {
    if (this.#isClosed) throw new StoreError('STORE_CLOSED', 'the node was closed')
    if (this.#receivers.has(name))
      optionChecks.fail(`this node already has a service '${name}': each service needs its own name`)
    this.#receivers.set(name, receiver)
    const { clock, random, log, transport } = this.#environment
    return {
      clock,
      random,
      log,
      send: (to, message, stream) => {
        transport.send(to, CHANNELS.client, encodeServiceMessage(message), stream)
      },
      isBusy: (to, stream) => transport.isBusy(to, CHANNELS.client, stream),
      nextCall: () => ++this.#calls,
      connect: to => {
        transport.connect(to)
      },
      onLink: listener => transport.onLink(listener),
      close: () => {
        if (this.#receivers.get(name) === receiver) this.#receivers.delete(name)
      }
    }
  }

  /** True if any service is open. */
  get isInUse(): boolean {
    return this.#receivers.size > 0
  }

  /** The status of each open service, sorted by name. */
  statuses(): ServiceStatus[] {
    return [...this.#receivers.keys()].sort().map(name => this.#receivers.get(name)!.status())
  }

  /**
   * Closes all services gracefully, so that they hand over their states, and refuses new services.
   * @param isUrgent if true, stops any service that is still closing after `CLOSE_MS_MAX`
   */
  async closeServices(isUrgent: boolean): Promise<void> {
    this.#isClosed = true
    const cancel = isUrgent
      ? this.#environment.clock.setTimer(CLOSE_MS_MAX, () => {
          this.close()
        })
      : undefined
    await Promise.allSettled(
      Array.from(this.#receivers.values(), async receiver => {
        await receiver.closing?.(isUrgent)
      })
    )
    cancel?.()
  }

  /** Stops all services immediately. */
  close(): void {
    this.#isClosed = true
    for (const receiver of [...this.#receivers.values()]) receiver.closed()
  }

  receive(raw: unknown, remote: Remote): void {
    if (!this.#gate.admitsService(remote)) return
    let message: ServiceMessage
    try {
      message = validateServiceMessage(raw)
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      remote.reportInvalid?.()
      this.#lines.write(
        'warn',
        { from: remote.connectionId, reason: error.message },
        'rejected an invalid service message'
      )
      return
    }
    const { service } = message
    const receiver = this.#receivers.get(service)
    if (receiver !== undefined) receiver.receive(message, remote)
    else if (message.kind === 'call')
      remote.reply(encodeServiceMessage({ service, kind: 'elsewhere', call: message.call, owner: null }), message.call)
    else if (message.kind === 'ownership' && message.message.kind === 'handoverRequest') {
      remote.reply(encodeServiceMessage({ service, kind: 'ownership', message: noHandoverPending(message.message) }))
    }
  }
}
