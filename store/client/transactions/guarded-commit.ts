/**
 * Commits steps together with the checks of their fences (../requests/fence.ts), and ties ephemeral puts to the
 * client's session. If a fence has only been renewed, the same steps are committed again with a new check. That is safe
 * because the failed attempt is in the home's log, and can never commit (rule X6).
 *
 * Owns nothing: the runner makes the calls.
 */
import { StoreError } from '../../base/errors.ts'
import type { TransactionStep } from '../../protocol/client-messages.ts'
import { splitTransaction } from '../../protocol/transaction-parts.ts'
import type { EphemeralKeys } from '../sessions/ephemeral-keys.ts'
import type { Fence } from '../requests/fence.ts'
import type { CallOptions } from '../base/options.ts'
import type { Runner } from '../calls/runner.ts'
import { type Commit, commit, logIndexesOf, sizeProblem } from '../requests/commit.ts'

interface GuardedCommit extends Omit<Commit, 'parts'> {
  readonly fences: ReadonlySet<Fence>
}

const hasSession = (step: TransactionStep): boolean => 'session' in step

export const isGuarded = (steps: readonly TransactionStep[], fences: ReadonlySet<Fence>): boolean =>
  fences.size > 0 || steps.some(hasSession)

/**
 * @param options returns the signal and the remaining time
 * @returns as `logIndexesOf`
 * @throws {StoreError} as `commit`, and the error of a lost fence. CONDITION_FAILED has the index -1 if an older
 * transaction has reserved one of the added records.
 */
export async function commitGuarded(
  runner: Runner,
  ephemeral: EphemeralKeys,
  { steps: given, fences: givenFences, ...order }: GuardedCommit,
  options: () => CallOptions
): Promise<Map<number, number> | undefined> {
  const distinct = [...new Map(Array.from(givenFences, fence => [fence.id ?? fence, fence])).values()]
  for (;;) {
    const session = given.some(hasSession) ? await ephemeral.session(options()) : undefined
    const fences = session === undefined ? distinct : [...distinct, session]
    const checks = fences.map(fence => fence.check(runner))
    const steps = [...(session?.tied(given) ?? given), ...checks]
    const problem = sizeProblem(steps)
    if (problem !== undefined) throw new StoreError('TRANSACTION_TOO_LARGE', `the write is too large: ${problem}`)
    try {
      const parts = splitTransaction(steps, runner.router.partitions)
      const response = await commit(runner, { steps, parts, ...order }, options())
      const logIndexes = logIndexesOf(parts, response)
      if (logIndexes !== undefined) session?.committed(given, logIndexes)
      return logIndexes
    } catch (error) {
      if (!(error instanceof StoreError) || error.code !== 'CONDITION_FAILED' || error.operation! < given.length)
        throw error
      const index = error.operation! - (steps.length - checks.length)
      const hasChanged = index >= 0 && (await fences[index]!.refresh(runner, checks[index]!, options()))
      if (!hasChanged && order.rank !== undefined)
        throw new StoreError(error.code, error.message, { failed: { operation: -1, version: 0 } })
    }
  }
}
