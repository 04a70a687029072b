/**
 * What a command does about a node that does not respond. It waits for the nodes that the user named, because a script
 * may have started them on the line before, and says so on a terminal. It gives up early on other members.
 *
 * Owns the timers and the probe connections, for the duration of each call.
 */
import { connect } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import { parseAddress, sharedLookup } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'

/** A running node usually responds within this time, and is then not probed. */
const PROBE_AFTER_MS = 200
/** How long a node may be slow, or a member may refuse connections, before the command acts on it. */
const GRACE_MS = 1000

/** Resolves to true if the host actively refuses a TCP connection. */
function refuses(address: string, signal: AbortSignal): Promise<boolean> {
  return new Promise(resolve => {
    const socket = connect({ ...parseAddress(address), lookup: sharedLookup, signal }, () => {
      socket.destroy()
      resolve(false)
    })
    socket.on('error', (error: NodeJS.ErrnoException) => {
      resolve(error.code === 'ECONNREFUSED')
    })
  })
}

/** Returns the result of `attempt`, unless `watch` throws first. The signal is aborted once the outcome is known. */
async function watching<T>(
  attempt: (signal: AbortSignal) => Promise<T>,
  watch: (signal: AbortSignal) => Promise<void>
): Promise<T> {
  const ended = new AbortController()
  const result = attempt(ended.signal)
  try {
    return await Promise.race([result, watch(ended.signal).then(() => result)])
  } finally {
    ended.abort()
  }
}

/**
 * Returns the result of `attempt`, unless it is still pending after a second and `member` refuses connections.
 * @throws {StoreError} STORE_DEADLINE_EXCEEDED if the connection is refused
 */
export function unlessRefused<T>(member: string, attempt: (signal: AbortSignal) => Promise<T>): Promise<T> {
  return watching(attempt, async signal => {
    await delay(GRACE_MS, undefined, { signal })
    if (await refuses(member, signal))
      throw new StoreError('STORE_DEADLINE_EXCEEDED', `connection refused: no node is listening at ${member}`)
  })
}

/** Tells the user what a command is waiting for, if its first contact with the cluster does not succeed at once. */
export class WaitNotice {
  readonly #nodes: readonly string[]
  readonly #print: (line: string) => void
  #isUsed = false

  constructor(nodes: readonly string[], print: (line: string) => void) {
    this.#nodes = nodes
    this.#print = print
  }

  /** Returns `contact`. Only the first call can print. */
  during<T>(contact: Promise<T>): Promise<T> {
    if (this.#isUsed) return contact
    this.#isUsed = true
    return watching(
      () => contact,
      async signal => {
        await delay(PROBE_AFTER_MS, undefined, { signal })
        const refusing = new Set<string>()
        const probes = this.#nodes.map(async node => (await refuses(node, signal)) && refusing.add(node))
        const grace = delay(GRACE_MS, undefined, { signal })
        await Promise.race([grace, Promise.all(probes).then(all => all.includes(false) && grace)])
        signal.throwIfAborted()
        this.#print(
          refusing.size === 0
            ? `waiting for a response from ${this.#nodes.join(' or ')}`
            : `waiting for a node to listen at ${[...refusing].join(' or ')}: start one with coterie start, or press Ctrl-C and choose another with --node`
        )
      }
    )
  }
}
