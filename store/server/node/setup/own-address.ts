/**
 * Finds the address to advertise for a node that listens on all interfaces and has no `advertise` option. A container
 * usually has a single address, so all containers can use the same options.
 *
 * Pure.
 */
import type { networkInterfaces } from 'node:os'
import { formatAddress, type HostPort } from '../../../../membership/environment/index.ts'

/** The wildcard hosts, and the address families that each accepts. */
const WILDCARD_HOSTS: ReadonlyMap<string, readonly ('IPv4' | 'IPv6')[]> = new Map([
  ['0.0.0.0', ['IPv4']],
  ['::', ['IPv4', 'IPv6']]
])

/**
 * @param interfaces `networkInterfaces` from `node:os`. It needs a file descriptor, so it is called only for a wildcard
 * host.
 * @returns undefined if the host is not a wildcard, if the port is not known yet, or if the machine has several
 * addresses, in which case the operator has to choose
 */
export function ownAddress({ host, port }: HostPort, interfaces: typeof networkInterfaces): string | undefined {
  const families = WILDCARD_HOSTS.get(host)
  if (families === undefined || port === 0) return undefined
  const reachable = Object.values(interfaces())
    .flatMap(entries => entries ?? [])
    .filter(({ internal, address }) => !internal && !/^fe[89ab]/i.test(address))
  const family = families.find(candidate => reachable.some(entry => entry.family === candidate))
  const [first, ...others] = reachable.filter(entry => entry.family === family)
  return first === undefined || others.length > 0 ? undefined : formatAddress({ host: first.address, port })
}
