import { expect, test } from 'vitest'
import { type JobRecord, WORKER_LOST } from '../../../../store/protocol/queue/queue-records.ts'
import { AttemptOracle, type TrackedWorker } from './attempt-oracle.ts'

const record = (fields: Partial<JobRecord>): JobRecord => ({ attempts: 2, ...fields }) as JobRecord

test.each([
  [['first'], ['Q9: job 1 was buried for a crash that job 2 caused']],
  [['first', 'second'], []]
])('Q9 blames the crash of the delivery that was buried, of %j', (deliveries, expected) => {
  const failures: unknown[] = []
  const oracle = new AttemptOracle(problem => void failures.push(problem))
  for (const delivery of deliveries) {
    oracle.stored(1, record({ state: 'running', delivery }))
    if (delivery === 'first') oracle.started(1, { killedBy: 2 } as TrackedWorker)
  }
  oracle.stored(1, record({ state: 'dead', error: { name: 'Error', message: '', code: WORKER_LOST } }))
  expect(failures).toEqual(expected)
})
