import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/index.ts'
import { StoreError } from '../../../../../store/base/errors.ts'
import { blamesFromNow } from '../../../../../store/client/calls/blame.ts'
import type { Runner } from '../../../../../store/client/calls/runner.ts'
import { runCommand } from '../../../../../store/client/requests/commands.ts'
import {
  describeFailure,
  faultOf,
  messageChain,
  RetryLaterError
} from '../../../../../store/client/queue/job-errors.ts'
import { BUILT_IN } from '../../../../../store/protocol/records/built-in-inputs.ts'
import { encodeFailure } from '../../../../../store/protocol/command-outcome.ts'
import { seedsToRun } from '../../../../effort.ts'

test('a failure keeps its causes, the members of an aggregate, and numeric codes', () => {
  const refused = [Object.assign(new Error('v6'), { code: 14 }), { status: 503 }]
  const failure = describeFailure(new TypeError('fetch failed', { cause: new AggregateError(refused) }))
  expect(failure.cause?.errors?.[0]).toEqual({ name: 'Error', message: 'v6', code: '14' })
  expect(messageChain(failure)).toBe('fetch failed: AggregateError: v6; { status: 503 }')
  expect(describeFailure(new DOMException('late', 'TimeoutError'))).toEqual({ name: 'TimeoutError', message: 'late' })
})

test('any graph of causes is cut to its limits', () => {
  for (const seed of seedsToRun(200)) {
    const random = new SeededRandom(seed)
    const errors = Array.from(
      { length: 1 + random.below(30) },
      () => new Error(random.pick(['x', '\0', '€']).repeat(random.pick([1, 400, 9000])))
    )
    for (const error of errors)
      Object.assign(error, { cause: random.pick(errors), errors: errors.filter(() => random.chance(0.2)) })
    const { cause, errors: members } = describeFailure(errors[0])
    const kept = JSON.stringify([cause, members])
    expect(kept.split('"name"').length - 1).toBeLessThanOrEqual(8)
    // The names of the links between the errors come on top of the limit.
    expect(Buffer.byteLength(kept)).toBeLessThanOrEqual(4096 + 8 * ',"errors":[]'.length)
    expect(faultOf(errors[0], () => undefined)).toBe('caller')
  }
})

test('a value whose properties cannot be read is still described', () => {
  const { proxy, revoke } = Proxy.revocable({}, {})
  revoke()
  expect(describeFailure(new Error('outer', { cause: proxy }))).toMatchObject({
    message: 'outer',
    cause: { name: 'Error' }
  })
})

test.each([-0.5, -3, -1e15])('a retry after %s is due at once', delayMs => {
  expect(new RetryLaterError(delayMs).delayMs).toBe(0)
})

test.each(['-1', NaN, Infinity, '5', undefined])('a retry after %s is refused', delayMs => {
  expect(() => new RetryLaterError(delayMs as number)).toThrow(
    expect.objectContaining({ code: 'STORE_INVALID_OPTIONS' })
  )
})

const outage = new StoreError('PARTITION_UNAVAILABLE', 'an outage')
const foreign = (code: string, cause?: Error): Error => Object.assign(new Error(code, { cause }), { code })

test.each([
  ['LOCK_LOST', new StoreError('STORE_ABORTED', 'not renewed', { cause: outage }), 'cluster'],
  ['LOCK_LOST', undefined, 'caller'],
  ['TRANSACTION_CONFLICT', outage, 'cluster'],
  ['EPHEMERAL_KEYS_LOST', undefined, 'unproven'],
  ['STORE_DEADLINE_EXCEEDED', new AggregateError([outage, outage]), 'cluster'],
  ['SERVICE_CALL_FAILED', foreign('PARTITION_UNAVAILABLE'), 'unproven'],
  ['SERVICE_CALL_FAILED', foreign('constructor'), 'caller'],
  ['COMMAND_FAILED', foreign('OUT_OF_STOCK'), 'caller'],
  ['STORE_CLOSED', outage, 'caller']
] as const)('%s with the cause %s has the fault %s, also inside an error of level', (code, cause, fault) => {
  const error = new StoreError(code, 'failed', { cause })
  for (const thrown of [error, foreign('LEVEL_DATABASE_NOT_OPEN', error)])
    expect(faultOf(thrown, found => (found === outage ? 'cluster' : undefined))).toBe(fault)
})

test.each([
  [`${BUILT_IN}increment`, 'TimeoutError', 'either'],
  [`${BUILT_IN}increment`, 'TypeError', 'caller'],
  ['own', 'TimeoutError', 'caller']
])('the command %s that fails with a %s has the fault %s', async (command, name, fault) => {
  const outcome = encodeFailure(Object.assign(new Error('failed'), { name }))
  const runner = {
    router: { cluster: 1, partitionOf: () => 0 },
    perform: () => Promise.resolve({ kind: 'ran', outcome })
  }
  const blameOf = blamesFromNow(1)
  const error = await runCommand(runner as unknown as Runner, command, null, { tag: 't' }).catch(
    (error: unknown) => error
  )
  expect(error).toMatchObject({ code: 'COMMAND_FAILED' })
  expect(faultOf(error, blameOf)).toBe(fault)
})
