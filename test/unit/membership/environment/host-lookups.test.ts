/** Lookups of host names are shared while they are pending, and reused only if they were slow. */
import type { LookupAddress } from 'node:dns'
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { StandInHosts } from '../../../../membership/detection/stand-in/hosts.ts'
import { HostLookups } from '../../../../membership/environment/host-lookups.ts'
import { nextTurn } from '../../../../membership/environment/system.ts'

interface Question {
  readonly host: string
  readonly resolve: (addresses: readonly LookupAddress[]) => void
  readonly reject: (error: Error) => void
}

const v4 = (address: string): LookupAddress => ({ address, family: 4 })

/** Lookups on a resolver and a clock that the test controls. */
function setUp(): { clock: { ms: number; now(): number }; questions: Question[]; lookups: HostLookups } {
  const clock = { ms: 0, now: (): number => clock.ms }
  const questions: Question[] = []
  const lookups = new HostLookups(
    clock,
    host => new Promise((resolve, reject) => questions.push({ host, resolve, reject }))
  )
  return { clock, questions, lookups }
}

test('callers get what a model predicts, with one pending lookup per name', async () => {
  const host = fc.constantFrom('a', 'b', 'c')
  const step = fc.record({
    kind: fc.constantFrom('ask', 'ask', 'answer', 'fail'),
    host,
    // 20 steps stay below the 30 s after which a lookup is repeated.
    afterMs: fc.constantFrom(0, 1, 249, 250, 1250)
  })
  await fc.assert(
    fc.property(fc.array(step, { minLength: 20, maxLength: 20 }), async steps => {
      const { clock, questions, lookups } = setUp()
      const pending = new Map<string, { since: number; callers: number[] }>()
      const slow = new Map<string, { at: number; address: string }>()
      const [got, wanted] = [new Map<number, string>(), new Map<number, string>()]
      for (const [index, { kind, host, afterMs }] of steps.entries()) {
        clock.ms += afterMs
        const lookup = pending.get(host)
        if (kind === 'ask') {
          lookups.lookUp(host).then(
            found => got.set(index, found[0]!.address),
            () => got.set(index, 'fail')
          )
          const known = slow.get(host)
          if (known !== undefined && clock.ms - known.at < 5000) wanted.set(index, known.address)
          else pending.set(host, { since: lookup?.since ?? clock.ms, callers: [...(lookup?.callers ?? []), index] })
        } else if (lookup !== undefined) {
          const [question] = questions.splice(
            questions.findIndex(asked => asked.host === host),
            1
          )
          const address = `10.0.0.${index}`
          if (kind === 'fail') question!.reject(new Error('no name server'))
          else question!.resolve([v4(address)])
          if (kind === 'answer' && clock.ms - lookup.since >= 250) slow.set(host, { at: clock.ms, address })
          for (const caller of lookup.callers) wanted.set(caller, kind === 'fail' ? 'fail' : address)
          pending.delete(host)
        }
        await nextTurn()
        expect(questions.map(asked => asked.host).sort()).toEqual([...pending.keys()].sort())
        expect(got).toEqual(wanted)
      }
    }),
    { seed: 1 }
  )
})

test('a stuck lookup is repeated once after 30 s, and the first result serves all callers', async () => {
  const { clock, questions, lookups } = setUp()
  const results = []
  const counts = []
  for (clock.ms of [0, 29_999, 30_000, 60_000, 600_000]) {
    results.push(lookups.lookUp('a'))
    counts.push(questions.length)
  }
  expect(counts).toEqual([1, 1, 2, 2, 2])
  questions[1]!.resolve([v4('10.0.0.2')])
  expect(await Promise.all(results)).toEqual(results.map(() => [v4('10.0.0.2')]))
  questions[0]!.resolve([v4('10.0.0.1')])
  await nextTurn()
  expect(await lookups.lookUp('a')).toEqual([v4('10.0.0.2')])
})

describe("the address of a member's stand-in", () => {
  function setUpHosts(host: string, family: 4 | 6 = 4): ReturnType<typeof setUp> & { ask(): void; sent: string[] } {
    const parts = setUp()
    const hosts = new StandInHosts(parts.clock, parts.lookups, family)
    const target = { host, port: 7001, token: '0'.repeat(32) }
    const sent: string[] = []
    return { ...parts, sent, ask: () => hosts.withAddress(target, address => sent.push(address)) }
  }

  test('needs no lookup if it is an IP address', () => {
    const { ask, sent, questions } = setUpHosts('10.0.0.1')
    ask()
    expect([sent, questions]).toEqual([['10.0.0.1'], []])
  })

  test.each([
    [4, '10.0.0.1'],
    [6, 'fd00::1']
  ] as const)('is the first one that an IPv%i socket can reach', async (family, address) => {
    const { ask, sent, questions } = setUpHosts('a', family)
    ask()
    questions[0]!.resolve([{ address: 'fd00::1', family: 6 }, v4('10.0.0.1'), v4('10.0.0.2')])
    await nextTurn()
    expect(sent).toEqual([address])
  })

  test('follows a changed record with the next question while DNS is fast, and outlasts a failure', async () => {
    const { ask, sent, questions, clock } = setUpHosts('a')
    for (const answer of [undefined, '10.0.0.1', '10.0.0.2', undefined, '10.0.0.2']) {
      clock.ms += 1000
      ask()
      clock.ms += 5
      if (answer === undefined) questions.pop()!.reject(new Error('no name server'))
      else questions.pop()!.resolve([v4(answer)])
      await nextTurn()
    }
    expect(sent).toEqual(['10.0.0.1', '10.0.0.1', '10.0.0.2', '10.0.0.2', '10.0.0.2'])
  })

  test('is known at once and rarely looked up while DNS is slow', async () => {
    const { ask, sent, questions, clock } = setUpHosts('a')
    for (let second = 0; second < 60; second++) {
      clock.ms = second * 1000
      questions.at(-1)?.resolve([v4('10.0.0.1')])
      await nextTurn()
      ask()
      if (second > 0) expect(sent).toHaveLength(second + 1)
    }
    expect(questions).toHaveLength(3)
  })
})
