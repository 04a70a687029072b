/** When a leader compares its replicas after an upgrade (rule D7). */
import { expect, test } from 'vitest'
import type { ScrubResult } from '../../../../../store/protocol/scrub-messages.ts'
import { compareAfterUpgrade } from '../../../../../store/server/scrub/upgrade-comparisons.ts'

const DAY_MS = 24 * 60 * 60 * 1000

interface Round {
  /** The incarnations of the live members. */
  readonly live: Record<string, number>
  readonly leads?: false
  readonly outcome?: ScrubResult['outcome']
}

/** Returns the rounds in which the partition is compared. The day ends with the last round. */
async function comparedIn(rounds: readonly Round[], members = ['a', 'b', 'c']): Promise<number[]> {
  const compared: number[] = []
  const replicas = new Map<number, object>()
  let round = -1
  await compareAfterUpgrade(
    {
      clock: { wallNow: () => (round === rounds.length - 1 ? DAY_MS : 0) },
      host: { replicas } as never,
      sleep: async () => {
        const { live, leads = true } = rounds[++round]!
        replicas.set(0, leads ? { leader: { group: { members }, view: { live: new Map(Object.entries(live)) } } } : {})
      },
      compare: async () => {
        compared.push(round)
        return { outcome: rounds[round]!.outcome ?? 'checked', damage: [], keys: 0 }
      }
    },
    0
  )
  return compared
}

const live = { a: 1, b: 1, c: 1 }

test('compares once it leads, and again after each member has restarted', async () => {
  const rounds = [
    { live, leads: false },
    { live },
    { live },
    { live: { a: 1, c: 1 } },
    { live: { ...live, b: 2 } },
    { live: { ...live, b: 2 } },
    { live: { ...live, b: 2, c: 2 } }
  ] as const
  expect(await comparedIn(rounds)).toEqual([1, 4, 6])
})

test('repeats a comparison that was interrupted or has started a repair', async () => {
  const rounds = [{ live, outcome: 'retry' }, { live, outcome: 'repairing' }, { live }, { live }] as const
  expect(await comparedIn(rounds)).toEqual([0, 1, 2])
})

test('does not read a single replica', async () => {
  expect(await comparedIn([{ live }], ['a'])).toEqual([])
})
