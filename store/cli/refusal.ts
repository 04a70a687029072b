/**
 * Stops a command from waiting for its whole deadline at an address where nothing listens.
 *
 * Owns one timer and the probe connections, for the duration of each call.
 */
import { connect } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import { parseAddress } from '../../membership/environment/index.ts'
import { StoreError, type StoreErrorCode } from '../errors.ts'
import { withAdvice } from './command.ts'

/** How long refused connections are retried, because a script may have started the node on the line before. */
const GRACE_MS = 1000

const ADVICE =
  'start a node there with coterie start, or choose another with --node or COTERIE_NODE; ' +
  'to wait for a node that is starting, pass --deadline'

/** Resolves to true if the host actively refuses a TCP connection. */
function refuses(address: string, signal: AbortSignal): Promise<boolean> {
  return new Promise(resolve => {
    const socket = connect({ ...parseAddress(address), signal }, () => {
      socket.destroy()
      resolve(false)
    })
    socket.on('error', (error: NodeJS.ErrnoException) => {
      resolve(error.code === 'ECONNREFUSED')
    })
  })
}

/**
 * Returns the result of `attempt`, unless it is still pending after a second and all `nodes` refuse connections.
 * @param attempt its signal is aborted when this function throws
 * @throws {StoreError} with `code` if the connections are refused
 */
export async function unlessRefused<T>(
  nodes: readonly string[],
  code: StoreErrorCode,
  attempt: (signal: AbortSignal) => Promise<T>
): Promise<T> {
  const ended = new AbortController()
  const { signal } = ended
  const result = attempt(signal)
  const refusedOrResult = async (): Promise<T> => {
    await delay(GRACE_MS, undefined, { signal })
    if ((await Promise.all(nodes.map(node => refuses(node, signal)))).includes(false)) return await result
    throw withAdvice(new StoreError(code, `connection refused: no node is listening at ${nodes.join(' or ')}`), ADVICE)
  }
  try {
    return await Promise.race([result, refusedOrResult()])
  } finally {
    ended.abort()
  }
}
