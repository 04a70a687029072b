/** The environment that a `Client` is constructed with, and its validation. */
import { isClass } from '../../membership/base/index.ts'
import {
  checkEnvironment,
  type Clock,
  type HostLookup,
  type Log,
  type Random,
  type Transport
} from '../../membership/environment/index.ts'
import type { ReportOfNode } from '../health/reach.ts'
import { optionChecks } from '../base/validation.ts'
import type { OwnNode } from './first-view.ts'

export interface ClientComponents {
  /**
   * A transport that has not been started. It does not need to listen. The client starts and closes it. To reopen the
   * client after closing it, pass a function that creates a transport for each `open()`.
   */
  readonly transport: Transport | (() => Transport)
  readonly clock: Clock
  readonly random: Random
  readonly log: Log
  /**
   * Resolves seeds such as `dns:coterie.svc:7000`.
   * @default the resolver of the operating system
   */
  readonly lookup?: HostLookup | undefined
  /** Aborts `open()`. It has no effect once the client is open. */
  readonly signal?: AbortSignal | undefined
  /**
   * Lets `open()` wait beyond the deadline for a seed that is joining or busy.
   * @internal
   */
  readonly ownNode?: OwnNode | undefined
  /**
   * Lets the garbage collector take dropped sublevels and iterators. A simulation must not depend on its timing.
   * @internal
   */
  readonly collectsDropped?: boolean | undefined
  /**
   * Fetches a node's own report of its cluster, for `waitFor`. Absent with a custom transport.
   * @internal
   */
  readonly fetchReport?:
    | ((node: string, signal: AbortSignal, rebalances: 'recent' | 'all') => Promise<ReportOfNode | undefined>)
    | undefined
}

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export function validateComponents(components: ClientComponents): void {
  const {
    transport,
    clock = null,
    random = null,
    log = null,
    lookup,
    signal
  } = optionChecks.record(components, 'components') as Partial<ClientComponents>
  validateTransport(transport)
  checkEnvironment({ clock, random, log }, '', optionChecks)
  if (lookup !== undefined) optionChecks.callable(lookup, 'lookup', 'looks up the addresses of a host')
  optionChecks.signal(signal)
}

export function validateTransport(transport: unknown): void {
  const isTransport =
    typeof transport === 'function' || typeof (transport as { send?: unknown } | null | undefined)?.send === 'function'
  const expected = 'transport must be a transport, or a function that creates one'
  if (isClass(transport)) optionChecks.fail(`${expected}, not a class`)
  if (!isTransport) optionChecks.fail(expected)
}
