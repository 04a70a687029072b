/** Helpers for tests that use real sockets and real time. */
import { vi } from 'vitest'
import { freePorts } from '../examples/hundred-nodes/ports.ts'
import { WAIT_TIMEOUT_MS } from '../store/testing/verify/eventually.ts'

/** Returns an unused port below the ephemeral range, so that the system does not give it to another test. */
export const freePort = async (): Promise<number> => (await freePorts(1))[0]!

/** Returns distinct loopback addresses that nothing listens on. */
export const freeAddresses = async (count: number): Promise<string[]> =>
  (await freePorts(count)).map(port => `127.0.0.1:${port}`)

/** Returns a loopback address that nothing listens on, and that is not one of `others`. */
export async function freeAddress(others: readonly string[] = []): Promise<string> {
  const candidates = await freeAddresses(others.length + 1)
  return candidates.find(address => !others.includes(address))!
}

/** Polls a cheap condition every millisecond. Fails with `message` after `WAIT_TIMEOUT_MS`. */
export const until = (condition: () => boolean, message = 'the condition does not hold'): Promise<void> =>
  vi.waitFor(
    () => {
      if (!condition()) throw new Error(message)
    },
    { timeout: WAIT_TIMEOUT_MS, interval: 1 }
  )
