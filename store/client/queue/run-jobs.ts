/** Lets one run of a transaction's function add jobs (../../protocol/queue/enqueuing.ts). */
import type { JobTransaction } from '../../protocol/queue/enqueuing.ts'
import { isSameValue } from '../../protocol/queue/queue-duplicates.ts'
import { PATHS } from '../../protocol/queue/queue-records.ts'
import type { Runner } from '../calls/runner.ts'
import type { TransactionRun } from '../transactions/run.ts'
import { ShardReader } from './inspect.ts'
import { RunningJob } from './running-job.ts'

/** @param level the cluster's level when the job was encoded */
export function jobTransaction(runner: Runner, run: TransactionRun, level: number): JobTransaction {
  return {
    level,
    wallNow: () => runner.clock.wallNow(),
    read: (_prefix, keys) => run.read(keys, true),
    write: operations => run.writeRecords(operations),
    currentState(prefix, id) {
      const { deadlineMs, signal } = run.callOptions()
      return new ShardReader(runner, prefix, { deadlineMs, signal }).stateOf(id)
    },
    completes(prefix, { id, value }, latestId) {
      if (run.hasWritten(Buffer.from(prefix + PATHS.inbox(latestId)))) return false
      const key = Buffer.from(prefix + PATHS.job(id))
      return run.fences
        .values()
        .some(job => job instanceof RunningJob && key.equals(job.key) && isSameValue(job.value!, value))
    }
  }
}
