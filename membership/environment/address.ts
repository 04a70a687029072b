/**
 * Parses and formats addresses: `host:port` strings, with IPv6 hosts in brackets.
 *
 * Pure.
 */
import { describeValue } from '../base/validation.ts'
import type { Address } from './environment.ts'
import { TransportError } from '../base/errors.ts'

export interface HostPort {
  readonly host: string
  readonly port: number
}

/** Maximum length of an address in characters. */
const LENGTH_MAX = 255
/** A host, a colon, and a port of at most five digits. */
const ADDRESS = /^(?:\[[0-9a-fA-F:.]+(?:%[\w.-]+)?\]|[^\s:/?#@[\]]+):\d{1,5}$/
const [COLON, ZERO] = [0x3a, 0x30]

/** Reads the digits after the last colon. Allocates nothing, because every membership message contains addresses. */
function portOf(address: Address): number {
  let port = 0
  for (let at = address.length - 1, weight = 1; address.charCodeAt(at) !== COLON; at--, weight *= 10)
    port += (address.charCodeAt(at) - ZERO) * weight
  return port
}

/** @throws {TransportError} TRANSPORT_ADDRESS_INVALID */
export function parseAddress(address: Address): HostPort {
  if (!isAddress(address)) {
    throw new TransportError(
      'TRANSPORT_ADDRESS_INVALID',
      `${describeValue(address)} is not an address: expected host:port, as in 10.0.0.1:7000 or [::1]:7000`
    )
  }
  const host = address.slice(0, address.lastIndexOf(':'))
  return { host: host.startsWith('[') ? host.slice(1, -1) : host, port: portOf(address) }
}

export function isAddress(value: unknown): value is Address {
  if (typeof value !== 'string' || value.length > LENGTH_MAX || !ADDRESS.test(value)) return false
  const port = portOf(value)
  return port >= 1 && port <= 65_535
}

/** Maximum number of addresses that `listAddresses` prints. */
const LISTED_MAX = 8

/**
 * Formats addresses for a message.
 * @param count the total number, if `addresses` is only a sample
 */
export function listAddresses(addresses: readonly string[], count = addresses.length): string {
  const listed = addresses.slice(0, LISTED_MAX)
  return `${listed.join(', ')}${count > listed.length ? ` and ${count - listed.length} more` : ''}`
}

/** Removes the zone of an IPv6 address, as in `fe80::1%eth0`. A zone has no meaning on another machine. */
export const withoutZone = (host: string): string => host.replace(/%.*/, '')

/** Whether an IP address or host name is on the loopback interface. */
export const isLoopback = (host: string): boolean => /^((::ffff:)?127(\.\d+)+|::1|localhost)$/i.test(withoutZone(host))

export function formatAddress({ host, port }: HostPort): Address {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
}

/**
 * The addresses of one seed: a single address, or all addresses of a DNS name. Empty for a name, file or function that
 * has not resolved yet.
 */
export type SeedGroup = readonly Address[]

/**
 * Splits a group into its IPv4 and IPv6 addresses, and returns the families with a responsive address, or both if
 * neither has one. Processes often listen on only one of the families that their name resolves to.
 */
export function responsiveFamilies(group: SeedGroup, responds: (address: Address) => boolean): Address[][] {
  const families = [false, true]
    .map(isV6 => group.filter(address => address.startsWith('[') === isV6))
    .filter(family => family.length > 0)
  const responsive = families.filter(family => family.some(responds))
  return responsive.length > 0 ? responsive : families
}
