/** Rule T11: however the copies of a call arrive, and whatever has been forgotten, it runs at most once. */
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/index.ts'
import type { MemberId } from '../../../../membership/model/index.ts'
import type { CallResult } from '../../../../store/protocol/service/service-messages.ts'
import { CallLedger } from '../../../../store/service/call-ledger.ts'
import { seedsToRun } from '../../../effort.ts'

class Owner {
  now = 0
  readonly ledger = new CallLedger(() => this.now)
  readonly runs: number[] = []

  async receive(call: number, isRepeat: boolean, bytes = 0, caller = 'a'): Promise<CallResult | undefined> {
    return await this.ledger.once({ caller: caller as MemberId, call, isRepeat }, async () => {
      this.runs.push(call)
      return { kind: 'done', answer: new Uint8Array(bytes) }
    })
  }

  forgetResults(): void {
    this.now += 30_000
    this.ledger.prune(() => true)
  }
}

test('every copy gets the result of the first, while it runs and afterwards', async () => {
  const owner = new Owner()
  const [first, second] = await Promise.all([owner.receive(1, true), owner.receive(1, false)])
  expect(second).toBe(first)
  expect(await owner.receive(1, true)).toBe(first)
  expect(owner.runs).toEqual([1])
})

test.each([false, true])(
  'a copy is refused once the result is forgotten (the repeat came first: %s)',
  async isRepeat => {
    const owner = new Owner()
    await owner.receive(1, isRepeat)
    owner.forgetResults()
    expect([await owner.receive(1, !isRepeat), owner.runs]).toEqual([undefined, [1]])
  }
)

test('a first copy runs although later calls have been forgotten', async () => {
  const owner = new Owner()
  await owner.receive(2, false)
  owner.forgetResults()
  await owner.receive(1, false)
  expect(owner.runs).toEqual([2, 1])
})

test("keeps 4,096 results per caller and 64 MiB in all, and one caller does not displace another's", async () => {
  const owner = new Owner()
  await owner.receive(1, false, 100, 'quiet')
  for (let call = 1; call <= 4097; call++) await owner.receive(call, false, 0, 'frequent')
  for (let call = 1; call <= 3; call++) await owner.receive(call, false, 30 * 2 ** 20, 'large')
  const isKept = async (caller: string, call: number): Promise<boolean> =>
    (await owner.receive(call, true, 0, caller)) !== undefined
  expect(await isKept('quiet', 1)).toBe(true)
  for (const caller of ['frequent', 'large'])
    expect([await isKept(caller, 1), await isKept(caller, 2)]).toEqual([false, true])
})

test.each(seedsToRun(20))('copies in any order run at most once: seed %i', async seed => {
  const [owner, random] = [new Owner(), new SeededRandom(seed)]
  const copies = Array.from({ length: 300 }, (_, index) => ({
    call: Math.floor(index / 3),
    isRepeat: index % 3 > 0,
    at: index + random.below(60)
  }))
  for (const { call, isRepeat } of copies.sort((a, b) => a.at - b.at)) {
    await owner.receive(call, isRepeat)
    if (random.chance(0.05)) owner.forgetResults()
  }
  expect(owner.runs.length).toBeGreaterThan(20)
  expect(new Set(owner.runs).size).toBe(owner.runs.length)
})
