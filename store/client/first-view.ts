/**
 * Fetches the view that a client needs in order to open.
 *
 * A client from `node.connect()` knows more about its seed than other clients do, so it may wait beyond its deadline.
 * It then tries in short steps, and asks the node for its state between two of them. A step therefore costs the same
 * however long this thread or the node's thread was blocked, and a busy node is not mistaken for an unreachable one.
 */
import { type Log, unlessAborted } from '../../membership/environment/index.ts'
import { StoreError } from '../base/errors.ts'
import type { ClusterView } from '../protocol/client-messages.ts'
import { optionChecks } from '../base/validation.ts'
import type { Runner } from './calls/runner.ts'

/** The node that has created a client, and is its only seed. */
export interface OwnNode {
  /** False if the caller has given a deadline. */
  readonly isAwaitedUntilJoined: boolean
  /** Resolves on the node's thread, so it takes as long as that is blocked. */
  readonly state: () => Promise<'joining' | 'joined' | 'stopped'>
}

interface Opening {
  readonly log: Log
  readonly ownNode: OwnNode | undefined
  readonly signal: AbortSignal | undefined
}

const STEP_MS = 100
/** The time for an ordinary join, or for a handshake. The client's deadline suits its operations, and may be shorter. */
const GRACE_MS = 2000
const WARN_AFTER_MS = 10_000

/** @throws as `Runner.refresh`; STORE_INVALID_OPTIONS if TLS rejects the client's own node */
export async function firstView(
  runner: Pick<Runner, 'refresh' | 'isTlsRejected'>,
  { log, ownNode, signal }: Opening,
  deadlineMs: number
): Promise<ClusterView> {
  let joinedMs = 0
  let hasWarned = false
  for (let waitedMs = deadlineMs; ; waitedMs += STEP_MS) {
    try {
      return await runner.refresh(waitedMs === deadlineMs ? deadlineMs : STEP_MS)
    } catch (error) {
      if (ownNode === undefined || !(error instanceof StoreError) || error.code !== 'STORE_NO_SEED') throw error
      if (runner.isTlsRejected)
        optionChecks.fail(`this node cannot connect to itself with its TLS options: ${error.message}`, error)
      // An aborted client does not wait for a blocked node.
      const state = await unlessAborted(ownNode.state(), { signal })
      const noSeed = (problem: string): StoreError =>
        new StoreError('STORE_NO_SEED', problem + error.message.replace(` within ${STEP_MS} ms`, ''), { cause: error })
      if (state === 'stopped') throw noSeed('this node has stopped: ')
      if (state === 'joined') {
        if (joinedMs >= GRACE_MS)
          throw noSeed('this node cannot reach its own address, so check its advertise option: ')
        joinedMs += STEP_MS
      } else if (!ownNode.isAwaitedUntilJoined) {
        if (waitedMs >= GRACE_MS) throw noSeed(`this node has not joined a cluster within ${waitedMs} ms: `)
      } else if (waitedMs >= WARN_AFTER_MS && !hasWarned) {
        hasWarned = true
        const next = 'pass a deadlineMs or a signal to limit the wait'
        log.warn({ reason: error.message, next }, 'connect() is still waiting for its own node')
      }
    }
  }
}
