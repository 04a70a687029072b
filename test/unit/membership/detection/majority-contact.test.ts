/**
 * Rule M14: silence counts only while a member is in contact with a majority. test/sim/membership/outage.test.ts covers
 * whole outages.
 *
 * Mutations caught: half of a sample counts as a majority; responses from before a verdict confirm it; a member that
 * hears no subject probes the whole cluster; a confirmation is discarded along with the sample.
 */
import { describe, expect, test } from 'vitest'
import type { MemberId } from '../../../../membership/model/configuration.ts'
import { MajorityContact } from '../../../../membership/detection/majority-contact.ts'
import { LAN } from '../../../../membership/model/options.ts'
import { View } from '../../../../membership/model/view.ts'
import { makeConfiguration } from '../../../../store/testing/plugins/members.ts'
import { makeRandom } from '../random.ts'

const STEP_MS = 5
const LOST_MS = LAN.probeIntervalMs + 2 * LAN.probeTimeoutMs

/** One member among others, whose detectors probe their subjects once per interval. */
class Fixture {
  readonly contact: MajorityContact
  readonly others: readonly MemberId[]
  readonly subjects: readonly MemberId[]
  readonly asked: MemberId[] = []
  now = 0
  /** How many times contact was restored. */
  returns = 0
  /** The members that respond. */
  answering: (id: MemberId) => boolean = () => true

  constructor(size: number, voters = size) {
    const configuration = makeConfiguration(size)
    const members = configuration.members.map((member, index) =>
      index < voters ? member : { ...member, role: 'agent' as const }
    )
    const view = new View({ ...configuration, members }, members[0]!, LAN.ringCount)
    this.others = members.slice(1).map(({ id }) => id)
    this.subjects = view.subjects
    this.contact = new MajorityContact(LAN, ({ id }) => {
      this.asked.push(id)
    })
    this.contact.enter(0, view)
  }

  run(durationMs: number): void {
    for (const untilMs = this.now + durationMs; this.now < untilMs;) {
      this.now += STEP_MS
      const probed = this.now % LAN.probeIntervalMs === 0 ? this.subjects : []
      for (const id of [...probed, ...this.asked.splice(0)]) if (this.answering(id)) this.contact.answered(this.now, id)
      if (this.contact.advance(this.now)) this.returns++
    }
  }

  /** How soon a verdict reached now may be reported, if at all. */
  confirmedAfterMs(): number | undefined {
    const sinceMs = this.now
    while (this.now < sinceMs + LOST_MS + LAN.probeIntervalMs) {
      if (this.contact.confirms(this.now, sinceMs)) return this.now - sinceMs
      this.run(STEP_MS)
    }
    return undefined
  }
}

describe('M14: a verdict is confirmed by a majority that responds after it', () => {
  for (const [size, dead] of [
    [3, 1],
    [4, 1],
    [5, 2],
    [11, 5],
    [20, 9],
    [100, 10],
    [100, 30]
  ] as const) {
    test(`confirms immediately when ${dead} of ${size} are dead`, () => {
      const bench = new Fixture(size)
      bench.run(5200)
      const gone = new Set(bench.others.slice(0, dead))
      bench.answering = id => !gone.has(id)
      bench.run(5200)
      expect(bench.contact.isLost).toBe(false)
      expect(bench.confirmedAfterMs()).toBeLessThanOrEqual(LAN.probeTimeoutMs * 3)
      if (dead * 10 <= size) expect(bench.confirmedAfterMs()).toBeLessThanOrEqual(2 * STEP_MS)
      expect(bench.returns).toBe(0)
    })
  }

  test.for([30, 66, 99, 111])('no member of %i loses contact when any third fails', size => {
    for (let seed = 1; seed <= 12; seed++) {
      const [bench, random] = [new Fixture(size), makeRandom(seed)]
      const ranks = new Map(bench.others.map(id => [id, random()]))
      const gone = new Set(bench.others.toSorted((a, b) => ranks.get(a)! - ranks.get(b)!).slice(0, size / 3))
      bench.run(2200)
      bench.answering = id => !gone.has(id)
      bench.run(4000)
      expect(bench.confirmedAfterMs()).toBeLessThanOrEqual(LAN.probeTimeoutMs + 4 * STEP_MS)
      expect([bench.contact.isLost, bench.returns]).toEqual([false, 0])
    }
  })

  test('an observer with one surviving subject is in contact if other members respond', () => {
    const bench = new Fixture(100)
    const gone = new Set(bench.subjects.slice(1))
    bench.run(5200)
    bench.answering = id => !gone.has(id)
    bench.run(5200)
    expect(bench.contact.isLost).toBe(false)
    expect(bench.confirmedAfterMs()).toBeDefined()
  })

  for (const size of [2, 3, 4, 5, 11, 30, 100]) {
    test(`a member of ${size} that gets no responses holds its verdict and is cut off until they return`, () => {
      const bench = new Fixture(size)
      bench.run(5200)
      bench.answering = () => false
      expect(bench.confirmedAfterMs()).toBeUndefined()
      expect(bench.contact.isLost).toBe(true)
      bench.asked.length = 0
      bench.run(10_000)
      bench.answering = () => true
      bench.run(2 * LAN.probeIntervalMs)
      expect([bench.contact.isLost, bench.returns]).toEqual([false, 1])
      expect(bench.confirmedAfterMs()).toBeDefined()
    })
  }

  test('a member that hears no subject probes no sample', () => {
    const bench = new Fixture(100)
    bench.run(5200)
    const asked = new Set<MemberId>()
    bench.answering = id => {
      asked.add(id)
      return false
    }
    bench.run(20_000)
    expect([...asked].filter(id => !bench.subjects.includes(id))).toEqual([])
  })

  for (const size of [4, 10, 30, 100]) {
    test(`half of ${size} is not a majority`, () => {
      const bench = new Fixture(size)
      bench.run(5200)
      const there = new Set(bench.others.filter((_, index) => index % 2 === 0).slice(0, size / 2 - 1))
      bench.answering = id => there.has(id)
      bench.run(3000)
      expect(bench.confirmedAfterMs()).toBeUndefined()
    })
  }

  test('in a cluster with agents, a majority of the voters must respond', () => {
    const bench = new Fixture(11, 3)
    bench.run(5200)
    bench.answering = id => !bench.others.slice(0, 2).includes(id)
    expect(bench.confirmedAfterMs()).toBeUndefined()
    bench.answering = id => id === bench.others[1]
    bench.run(5200)
    expect(bench.confirmedAfterMs()).toBeDefined()
  })

  for (const [size, voters] of [
    [60, 3],
    [60, 60],
    [100, 100]
  ] as const) {
    test(`a verdict costs one probe per member, however often it is checked: ${voters} of ${size} vote`, () => {
      const bench = new Fixture(size, voters)
      bench.run(5200)
      const sinceMs = bench.now
      const asked = new Map<MemberId, number>()
      bench.answering = id => {
        asked.set(id, (asked.get(id) ?? 0) + 1)
        return true
      }
      for (let look = 0; look < 50; look++) {
        bench.contact.confirms(bench.now, sinceMs)
        bench.run(STEP_MS)
      }
      expect(bench.contact.confirms(bench.now, sinceMs)).toBe(true)
      expect(Math.max(...asked.values())).toBe(1)
    })
  }
})
