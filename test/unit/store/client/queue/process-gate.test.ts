import { expect, test } from 'vitest'
import { type GateMember, ProcessGate } from '../../../../../store/client/queue/process-gate.ts'
import { RunningJob } from '../../../../../store/client/queue/running-job.ts'
import { type DeliveryKind, STAGES } from '../../../../../store/protocol/queue-records.ts'

const member = (): GateMember => ({
  wake: () => {},
  isQuiet: () => true,
  hasDueJobs: () => false,
  renewMissed: () => {},
  renewingUntil: now => now
})

const job = (kind: DeliveryKind): RunningJob =>
  new RunningJob(['1-0', kind, 1, kind, null], { prefix: '', version: 1, leaseMs: 1000, hasLease: () => true })

test('a suspect waits six leases for the handler of another worker, but not once that worker has ended', () => {
  const [gate, own, other, suspect] = [new ProcessGate(), member(), member(), job('alone')]
  for (const each of [own, other]) gate.join(each)
  gate.started(other, job('early'), 0)
  expect(gate.admit(own, suspect, 10)).toBe(6000)
  gate.leave(other)
  expect([gate.admit(own, suspect, 20), suspect.stage]).toEqual([20, STAGES.liable])
})

test('no handler starts while any worker of the process waits for a renewal', () => {
  let isRenewed = false
  const [gate, own, next] = [new ProcessGate(), member(), job('early')]
  gate.join(own)
  gate.join({ ...member(), renewingUntil: now => (isRenewed || now < 500 ? now : 1500) })
  expect([0, 600, 601].map(now => gate.admit(own, next, now))).toEqual([0, 1500, 1500])
  isRenewed = true
  expect(gate.admit(own, next, 602)).toBe(602)
})
