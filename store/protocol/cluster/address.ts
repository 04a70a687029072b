/**
 * Validates addresses in the options of nodes, clients and the CLI, so that a malformed address fails at once instead
 * of timing out.
 *
 * Pure.
 */
import { type Address, type HostPort, isAddress, parseAddress } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'

/**
 * @param name the option's name, for the error message
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function checkAddress(name: string, value: unknown): asserts value is Address {
  if (!isAddress(value)) refuse(name, value)
}

/** Like `checkAddress`, but also accepts port 0, which means any free port. */
export function checkListenAddress(name: string, value: unknown): asserts value is Address {
  if (typeof value !== 'string' || !isAddress(value.replace(/:0+$/, ':1'))) refuse(name, value)
}

/** Like `parseAddress`, but also accepts port 0. */
export function parseListenAddress(address: Address): HostPort {
  const withPort = address.replace(/:0+$/, ':1')
  return withPort === address ? parseAddress(address) : { host: parseAddress(withPort).host, port: 0 }
}

function refuse(name: string, value: unknown): never {
  throw new StoreError(
    'STORE_INVALID_OPTIONS',
    `${name} must be 'host:port', not ${typeof value === 'string' ? `'${value}'` : String(value)}`
  )
}
