/** Rounds of scrapes over many nodes: how often the queues are counted, and what the nodes show if a counter fails. */
import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { delay, silentLog } from '../../../../../membership/environment/index.ts'
import { StoreError } from '../../../../../store/base/errors.ts'
import { QueueCounter } from '../../../../../store/http/reports/queue-report.ts'
import { SharedQueueReport } from '../../../../../store/http/reports/queue-sharing.ts'

beforeEach(() => vi.useFakeTimers({ now: 0 }))
afterEach(() => vi.useRealTimers())

const clock = {
  now: () => Date.now(),
  setTimer: (ms: number, then: () => void) => {
    const timer = setTimeout(then, ms)
    return () => clearTimeout(timer)
  }
}
const ROUND_MS = 15_000
const UNAVAILABLE = new StoreError('PARTITION_UNAVAILABLE', 'no quorum')

type Fault = 'gone' | 'frozen' | 'without HTTP' | 'garbled' | 'slow' | 'stuck' | 'cut off from a shard'

/** The cluster has one queue, whose count of waiting jobs is the time at which it was counted. */
function cluster(size: number) {
  const faults = new Map<number, Fault>()
  const counted: number[] = []
  const indexes = Array.from({ length: size }, (_, index) => index)
  const counters = indexes.map(index => {
    const counts = async () => {
      const fault = faults.get(index)
      counted.push(index)
      if (fault === 'cut off from a shard') throw UNAVAILABLE
      await delay(clock, fault === 'stuck' ? 1e9 : fault === 'slow' ? 20_000 : 10)
      return { waiting: clock.now(), delayed: 0, running: 0, dead: 0, oldestAgeMs: 0 }
    }
    const client = { queues: () => Promise.resolve(['jobs']), queue: () => ({ counts }) }
    const listSchedules = () => Promise.resolve(undefined)
    return new QueueCounter({ connect: () => Promise.resolve(client as never), listSchedules, clock, log: silentLog })
  })
  const ask = async (address: string): Promise<unknown> => {
    const fault = faults.get(Number(address))
    if (fault === 'frozen') await delay(clock, 2000)
    if (fault === 'frozen' || fault === 'gone') throw UNAVAILABLE
    if (fault === 'without HTTP') return { state: 'ready' }
    return { queueCount: fault === 'garbled' ? { latest: 1 } : counters[Number(address)]!.poll() }
  }
  const members = () => indexes.map(index => ({ address: String(index) }))
  const shared = { members, ask, clock, closing: new AbortController().signal, log: silentLog }
  const nodes = counters.map(
    (counter, index) => new SharedQueueReport({ ...shared, counter, ownAddress: () => String(index) })
  )
  /** Scrapes the nodes from `first` on, spread over a round. Returns the age of the figures that each one showed. */
  const round = async (first = 0): Promise<(number | undefined)[]> => {
    counted.length = 0
    const ages = []
    for (const node of nodes.slice(first)) {
      const countedAt = node.latest()?.queues[0]?.counts?.waiting
      ages.push(countedAt === undefined ? undefined : clock.now() - countedAt)
      await vi.advanceTimersByTimeAsync(ROUND_MS / (size - first))
    }
    return ages
  }
  return { faults, counted, round }
}

const areFresh = (ages: readonly (number | undefined)[]): boolean =>
  ages.every(age => age !== undefined && age <= ROUND_MS + 5000)

test.each([3, 100])('one of %i nodes counts, at most once per pause, and all show the figures', async size => {
  const { counted, round } = cluster(size)
  await round()
  for (let rounds = 0; rounds < 3; rounds++) {
    expect(await round()).toSatisfy(areFresh)
    expect(counted.length).toBeLessThanOrEqual(3)
    expect(new Set(counted)).toEqual(new Set([0]))
  }
})

test.each<Fault>(['gone', 'frozen', 'without HTTP', 'garbled', 'slow', 'stuck', 'cut off from a shard'])(
  'another node counts while the first two are %s',
  async fault => {
    const { faults, counted, round } = cluster(30)
    await round()
    faults.set(0, fault).set(1, fault)
    await round(2)
    for (let rounds = 0; rounds < 8; rounds++) {
      expect(await round(2)).toSatisfy(areFresh)
      expect(counted.length).toBeLessThanOrEqual(9)
      expect(Math.max(...counted)).toBeLessThanOrEqual(2)
    }
  }
)

test.each<Fault>(['slow', 'cut off from a shard'])('only three nodes count if all are %s', async fault => {
  const { faults, counted, round } = cluster(30)
  for (let index = 0; index < 30; index++) faults.set(index, fault)
  let ages
  for (let rounds = 0; rounds < 6; rounds++) {
    ages = await round()
    expect(Math.max(0, ...counted)).toBeLessThanOrEqual(2)
  }
  expect(ages!.filter(age => age !== undefined)).toHaveLength(fault === 'slow' ? 30 : 0)
})

test('passes over any number of nodes that are gone or stuck', async () => {
  const { faults, round } = cluster(12)
  await round()
  for (let index = 0; index < 8; index++) faults.set(index, index < 4 ? 'stuck' : 'gone')
  for (let rounds = 0; rounds < 10; rounds++) await round(8)
  expect(await round(8)).toSatisfy(areFresh)
})

test('fetching a report does not make it younger', async () => {
  const { faults, round } = cluster(5)
  await round()
  for (let index = 0; index < 5; index++) faults.set(index, 'stuck')
  await vi.advanceTimersByTimeAsync(200_000)
  const ages = []
  for (let rounds = 0; rounds < 10; rounds++) ages.push(...(await round()))
  expect(Math.max(...ages.map(age => age ?? 0))).toSatisfy((age: number) => age > 200_000 && age < 300_000)
  expect(ages.at(-1)).toBeUndefined()
})
