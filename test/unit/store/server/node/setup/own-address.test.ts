/** The address that a node advertises when it listens on all interfaces. */
import type { networkInterfaces } from 'node:os'
import { expect, test } from 'vitest'
import { ownAddress } from '../../../../../../store/server/node/setup/own-address.ts'

type Interfaces = ReturnType<typeof networkInterfaces>

const entry = (address: string, internal = false): NonNullable<Interfaces[string]>[number] => {
  const common = { address, netmask: '', mac: '', internal, cidr: null }
  return address.includes(':') ? { ...common, family: 'IPv6', scopeid: 0 } : { ...common, family: 'IPv4' }
}

const LOOPBACK = [entry('127.0.0.1', true), entry('::1', true)]
const CONTAINER: Interfaces = { lo: LOOPBACK, eth0: [entry('10.1.2.3'), entry('fd00::3'), entry('fe80::3')] }

test.each([
  ['the one address of a container', '0.0.0.0', 7000, CONTAINER, '10.1.2.3:7000'],
  ['the same where IPv6 is taken, too', '::', 7000, CONTAINER, '10.1.2.3:7000'],
  [
    'an IPv6 address where there is no other',
    '::',
    7000,
    { lo: LOOPBACK, eth0: [entry('fd00::3'), entry('fe80::3')] },
    '[fd00::3]:7000'
  ],
  [
    'none where only IPv4 is taken and there is none',
    '0.0.0.0',
    7000,
    { lo: LOOPBACK, eth0: [entry('fd00::3')] },
    undefined
  ],
  ['none of several', '0.0.0.0', 7000, { eth0: [entry('10.1.2.3')], eth1: [entry('192.168.0.3')] }, undefined],
  ['none where there is only loopback', '0.0.0.0', 7000, { lo: LOOPBACK }, undefined],
  ['none for a host that was named', '10.1.2.3', 7000, CONTAINER, undefined],
  ['none for a host named like a property of objects', 'constructor', 7000, CONTAINER, undefined],
  ['none for a port that is not known yet', '0.0.0.0', 0, CONTAINER, undefined]
] satisfies [string, string, number, Interfaces, string | undefined][])(
  '%s',
  (_name, host, port, interfaces, address) => {
    expect(ownAddress({ host, port }, () => interfaces)).toBe(address)
  }
)
