/** Fetches the view that a client needs in order to open. */
import type { Log } from '../../membership/environment/index.ts'
import { mentionsTlsRejection } from '../../membership/transport/client.ts'
import { StoreError } from '../base/errors.ts'
import type { ClusterView } from '../protocol/client-messages.ts'
import { optionChecks } from '../base/validation.ts'
import type { Runner } from './calls/runner.ts'

/**
 * The length of each further attempt. The client's deadline suits its operations, and may be too short for a handshake.
 */
const ATTEMPT_MS = 10_000

/**
 * @param keepsWaiting true while the seed is known to be alive. The deadline then does not end the wait.
 * @throws as `Runner.refresh`; STORE_INVALID_OPTIONS if waiting for such a seed cannot help
 */
export async function firstView(
  runner: Runner,
  { log, keepsWaiting }: { readonly log: Log; readonly keepsWaiting: (() => boolean) | undefined },
  deadlineMs: number
): Promise<ClusterView> {
  let hasWarned = false
  for (let attemptMs = deadlineMs; ; attemptMs = ATTEMPT_MS) {
    try {
      return await runner.refresh(attemptMs)
    } catch (error) {
      if (!(error instanceof StoreError) || error.code !== 'STORE_NO_SEED' || keepsWaiting?.() !== true) throw error
      if (mentionsTlsRejection(error.message))
        optionChecks.fail(`this node cannot connect to itself with its TLS options: ${error.message}`, error)
      if (hasWarned || attemptMs < ATTEMPT_MS) continue
      hasWarned = true
      const next = 'unless the node is joining or overloaded, check its advertised address and its TLS options'
      log.warn({ reason: error.message, next }, 'connect() is still waiting for its own node')
    }
  }
}
