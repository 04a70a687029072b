/**
 * Multi-process cut detection (Rapid, ATC '18, section 4.2).
 *
 * Mutations caught: H is one too low; L can be 1; implicit reports do not count, or count below L; unstable removals
 * are not awaited or never promoted; joins delay a cut twice; a joiner is admitted at a member's address or together
 * with a rival for its store; all members are removed; a deadline is in the past; cascading expiries are missed.
 */
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  nextConfiguration,
  type Configuration,
  type Cut,
  type Member,
  type MemberId,
  type StoreId
} from '../../../../membership/model/configuration.ts'
import { cutError } from '../../../../membership/consensus/decision.ts'
import { CutDetector, type CutDetectorOptions } from '../../../../membership/cut-detection/cut-detector.ts'
import { Overlay } from '../../../../membership/model/overlay.ts'
import { scaleWatermarks } from '../../../../membership/cut-detection/tally.ts'
import { scaled } from '../../../effort.ts'
import { makeConfiguration, makeMember } from '../../../../store/testing/plugins/members.ts'
import { makeRandom } from '../random.ts'

const UNSTABLE_MS = 2000
const WINDOW_MS = 100

class Fixture {
  readonly configuration: Configuration
  readonly overlay: Overlay
  readonly detector: CutDetector

  constructor(size: number, options: CutDetectorOptions = {}) {
    this.configuration = makeConfiguration(size)
    this.overlay = new Overlay(this.configuration)
    this.detector = new CutDetector(this.configuration, this.overlay, {
      unstableTimeoutMs: UNSTABLE_MS,
      batchWindowMs: WINDOW_MS,
      ...options
    })
  }

  id(index: number): MemberId {
    return this.configuration.members[index]!.id
  }

  /** The first `count` observers of a member report it. Those in `except` are skipped. */
  remove(subject: MemberId, count = Infinity, except: readonly MemberId[] = []): void {
    const observers = this.overlay.observersOf(subject).filter(observer => !except.includes(observer))
    for (const observer of observers.slice(0, count)) this.detector.reportRemoval(observer, subject)
  }

  join(joiner: Member, count = Infinity): void {
    for (const observer of this.overlay.observersOfJoiner(joiner.id).slice(0, count))
      this.detector.reportJoin(observer, joiner)
  }
}

/** Two members that do not observe each other, so that neither counts implicitly for the other. */
function unrelatedPair({ configuration, overlay }: Fixture): [MemberId, MemberId] {
  const ids = configuration.members.map(({ id }) => id)
  const [a] = ids
  const b = ids.find(id => id !== a && !overlay.observersOf(a!).includes(id) && !overlay.observersOf(id).includes(a!))
  return [a!, b!]
}

const removalsOf = (cut: Cut | undefined): readonly MemberId[] | undefined => cut?.removals
const joinsOf = (cut: Cut | undefined): MemberId[] | undefined => cut?.joins.map(({ id }) => id)

describe('watermarks (rule M5)', () => {
  it('are 9 and 3 of 10, and scale with the number of observers', () => {
    const scaled = Array.from({ length: 10 }, (_, i) => {
      const { high, low } = scaleWatermarks(i + 1, 10, { high: 9, low: 3 })
      return [high, low]
    })
    expect(scaled).toEqual([
      [1, 1],
      [2, 2],
      [3, 2],
      [4, 2],
      [5, 2],
      [6, 2],
      [7, 3],
      [8, 3],
      [9, 3],
      [9, 3]
    ])
  })

  it('must be ordered', () => {
    const wrong = [
      { highWatermark: 11 },
      { lowWatermark: 0 },
      { highWatermark: 2 },
      { highWatermark: 8.5 },
      { batchWindowMs: -1 },
      { unstableTimeoutMs: 0 }
    ]
    for (const options of wrong) {
      expect(() => new Fixture(5, options)).toThrow(
        expect.objectContaining({ code: 'MEMBERSHIP_INVALID_OPTIONS' }) as Error
      )
    }
  })

  it('at N = 3 one broken link removes no member', () => {
    const fixture = new Fixture(3)
    fixture.detector.reportRemoval(fixture.id(0), fixture.id(1))
    fixture.detector.reportRemoval(fixture.id(1), fixture.id(0))
    expect(fixture.detector.proposal(0)).toBeUndefined()
    fixture.detector.expire(3 * UNSTABLE_MS)
    expect(fixture.detector.proposal(3 * UNSTABLE_MS)).toBeUndefined()
  })

  it('a crashed member is removed from clusters of 2, 3 and 4', () => {
    for (const size of [2, 3, 4]) {
      const fixture = new Fixture(size)
      fixture.remove(fixture.id(0))
      expect(removalsOf(fixture.detector.proposal(0))).toEqual([fixture.id(0)])
    }
  })
})

describe('section 4.2: stable cuts', () => {
  it('H reports make a subject stable, fewer do not', () => {
    const fixture = new Fixture(30)
    fixture.remove(fixture.id(0), 8)
    expect(fixture.detector.proposal(0)).toBeUndefined()
    expect(fixture.detector.tally(fixture.id(0))).toBe(8)
    fixture.remove(fixture.id(0), 9)
    expect(removalsOf(fixture.detector.proposal(0))).toEqual([fixture.id(0)])
  })

  it('a member reported only by removed members is not awaited, reinforced or removed', () => {
    const fixture = new Fixture(60)
    const healthy = fixture.id(0)
    const faulty = fixture.overlay.observersOf(healthy).slice(0, 4)
    for (const observer of faulty) fixture.detector.reportRemoval(observer, healthy)
    expect(fixture.detector.proposal(0)).toBeUndefined()
    expect(fixture.detector.unstable().removals).toEqual([healthy])
    for (const member of faulty) fixture.remove(member, Infinity, faulty)
    expect(removalsOf(fixture.detector.proposal(100))).toEqual([...faulty].sort())
    expect(fixture.detector.unstable().removals).toEqual([])
    expect(fixture.detector.overdue(3 * UNSTABLE_MS).removals).toEqual([])
    expect(fixture.detector.expire(3 * UNSTABLE_MS).promoted).toEqual([])
    expect(removalsOf(fixture.detector.proposal(3 * UNSTABLE_MS))).toEqual([...faulty].sort())
    // Reports from remaining members do count.
    fixture.remove(healthy, Infinity, faulty)
    expect(removalsOf(fixture.detector.proposal(3 * UNSTABLE_MS))).toEqual([...faulty, healthy].sort())
  })

  it('an unstable subject delays the cut and then becomes part of it', () => {
    const fixture = new Fixture(40)
    const [a, b] = unrelatedPair(fixture)
    fixture.remove(a)
    fixture.remove(b, 3)
    expect(fixture.detector.proposal(0)).toBeUndefined()
    expect(fixture.detector.unstable()).toEqual({ removals: [b], joins: [] })
    fixture.remove(b, 9)
    expect(removalsOf(fixture.detector.proposal(0))).toEqual([a, b].sort())
  })

  it('reports below L are noise and delay nothing', () => {
    const fixture = new Fixture(40)
    const [a, b] = unrelatedPair(fixture)
    fixture.remove(a)
    fixture.remove(b, 2)
    expect(removalsOf(fixture.detector.proposal(0))).toEqual([a])
  })

  it('a suspected observer counts as having reported its suspected subjects', () => {
    // The four dead members among eleven observe each other: six others and three implicit reports make nine each.
    const fixture = new Fixture(11)
    const dead = [0, 1, 2, 3].map(i => fixture.id(i))
    for (const subject of dead) fixture.remove(subject, Infinity, dead)
    expect(dead.map(subject => fixture.detector.tally(subject))).toEqual([10, 10, 10, 10])
    expect(removalsOf(fixture.detector.proposal(0))).toEqual(dead)
    expect(fixture.detector.explain()[0]).toMatchObject({
      subject: dead[0],
      status: 'remove',
      implicit: dead.slice(1),
      high: 9,
      low: 3
    })
  })

  it('there are no implicit reports about a subject below L', () => {
    const fixture = new Fixture(11)
    const dead = [0, 1, 2, 3, 4, 5, 6, 7].map(i => fixture.id(i))
    for (const subject of dead) fixture.remove(subject, Infinity, dead)
    fixture.detector.reportRemoval(fixture.id(8), fixture.id(9))
    expect(fixture.detector.tally(fixture.id(9))).toBe(1)
    expect(removalsOf(fixture.detector.proposal(0))).toEqual(dead)
  })

  it.each([1, 2])(
    'a subject that has only %i surviving observers is removed if there are two, and both report it',
    left => {
      const fixture = new Fixture(60)
      const subject = fixture.id(0)
      const observers = fixture.overlay.observersOf(subject)
      const dead = observers.slice(left)
      for (const id of dead) fixture.remove(id, Infinity, [...dead, subject])
      fixture.detector.reportRemoval(observers[0]!, subject)
      fixture.detector.proposal(0)
      fixture.detector.expire(2 * UNSTABLE_MS)
      expect(removalsOf(fixture.detector.proposal(2 * UNSTABLE_MS))).toEqual(dead.toSorted())
      fixture.remove(subject, left)
      expect(removalsOf(fixture.detector.proposal(2 * UNSTABLE_MS))?.includes(subject)).toBe(left === 2)
      fixture.detector.invariants()
    }
  )

  it('implicit reports count for joiners too', () => {
    const fixture = new Fixture(10)
    const dead = [fixture.id(0), fixture.id(1), fixture.id(2)]
    const joiner = makeMember('joiner')
    for (const observer of fixture.overlay.observersOfJoiner(joiner.id))
      if (!dead.includes(observer)) fixture.detector.reportJoin(observer, joiner)
    expect(fixture.detector.tally(joiner.id)).toBe(7)
    for (const subject of dead) fixture.remove(subject, Infinity, dead)
    expect(fixture.detector.proposal(0)).toEqual({ joins: [joiner], removals: dead, updates: [] })
  })

  it('ignores duplicates, non-observers, removals of non-members and joins of members', () => {
    const { configuration, detector, overlay } = new Fixture(30)
    const subject = configuration.members[0]!
    const [observer] = overlay.observersOf(subject.id)
    const stranger = configuration.members.find(
      ({ id }) => id !== subject.id && !overlay.observersOf(subject.id).includes(id)
    )!
    expect(detector.reportRemoval(observer!, subject.id)).toBe(true)
    expect(detector.reportRemoval(observer!, subject.id)).toBe(false)
    expect(detector.reportRemoval(stranger.id, subject.id)).toBe(false)
    expect(detector.reportRemoval(observer!, makeMember('nobody').id)).toBe(false)
    expect(detector.reportJoin(observer!, subject)).toBe(false)
    expect(detector.tally(subject.id)).toBe(1)
  })

  it('invariant 8: fewer than L faulty observers can never remove a member', async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 3, max: 40 }), fc.integer({ min: 1, max: 1_000_000 }), (size, seed) => {
        const fixture = new Fixture(size)
        const random = makeRandom(seed)
        const { low } = scaleWatermarks(Math.min(10, size - 1), 10, { high: 9, low: 3 })
        const bad = Array.from({ length: low - 1 }, () => fixture.id(Math.floor(random() * size)))
        for (let now = 0; now < 100_000; now += 500 + random() * 3000) {
          for (const observer of bad) {
            for (const { id } of fixture.configuration.members)
              if (random() < 0.5) fixture.detector.reportRemoval(observer, id)
          }
          expect(fixture.detector.proposal(now)).toBeUndefined()
          expect(fixture.detector.expire(now).promoted).toEqual([])
          fixture.detector.invariants()
        }
      }),
      { numRuns: scaled(25) }
    )
  })

  it('the order of reports does not matter', async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 1, max: 1_000_000 }), seed => {
        const random = makeRandom(seed)
        const reports: [MemberId, MemberId][] = []
        const { configuration, overlay } = new Fixture(25)
        for (const { id } of configuration.members.slice(0, 4))
          for (const observer of overlay.observersOf(id)) reports.push([observer, id])
        const run = (order: [MemberId, MemberId][]): unknown => {
          const { detector } = new Fixture(25)
          for (const [observer, subject] of order.slice(0, 36)) detector.reportRemoval(observer, subject)
          return [detector.unstable(), configuration.members.map(({ id }) => detector.tally(id)), detector.proposal(0)]
        }
        const kept = reports.slice(0, 36)
        expect(
          run(
            kept
              .map(report => [random(), report] as const)
              .sort((a, b) => a[0] - b[0])
              .map(([, report]) => report)
          )
        ).toEqual(run(kept))
      }),
      { numRuns: scaled(25) }
    )
  })
})

describe('M6: joins and removals do not block each other', () => {
  it('an unstable join delays a cut by one batch window, once', () => {
    const fixture = new Fixture(30)
    fixture.join(makeMember('slow'), 5)
    fixture.remove(fixture.id(0))
    expect(fixture.detector.proposal(1000)).toBeUndefined()
    expect(fixture.detector.deadline()).toBe(1000 + WINDOW_MS)
    fixture.join(makeMember('slower'), 5)
    expect(fixture.detector.proposal(1000 + WINDOW_MS - 1)).toBeUndefined()
    expect(removalsOf(fixture.detector.proposal(1000 + WINDOW_MS))).toEqual([fixture.id(0)])
    fixture.join(makeMember('late'), 5)
    expect(removalsOf(fixture.detector.proposal(1000 + WINDOW_MS))).toEqual([fixture.id(0)])
    expect(fixture.detector.delayedAddresses()).toEqual(['slow:7000', 'slower:7000'])
  })

  it('an address that delayed a cut in an earlier configuration does not delay another', () => {
    const fixture = new Fixture(30, { delayedAddresses: ['slow:7000'] })
    fixture.join(makeMember('slow'), 5)
    fixture.remove(fixture.id(0))
    expect(removalsOf(fixture.detector.proposal(0))).toEqual([fixture.id(0)])
  })

  it('an address is awaited again once its joiner has been admitted', () => {
    const { address } = makeConfiguration(30).members[0]!
    const { detector } = new Fixture(30, { delayedAddresses: [address, 'slow:7000'] })
    expect(detector.delayedAddresses()).toEqual(['slow:7000'])
  })

  it('a restarted joiner does not wait for its own earlier process', () => {
    const fixture = new Fixture(30)
    const dead = makeMember('dead')
    fixture.join(dead, 1)
    fixture.join(makeMember('other'))
    fixture.detector.outline(1000)
    expect(fixture.detector.latestArrivalMs).toBe(1000)
    fixture.join({ ...makeMember('restarted'), address: dead.address })
    expect(fixture.detector.outline(1500)).toEqual({ joins: true, removals: false })
    expect(fixture.detector.latestArrivalMs).toBe(-Infinity)
  })

  it('joins that become stable within the window enter the same cut', () => {
    const fixture = new Fixture(100)
    const joiners = Array.from({ length: 20 }, (_, i) => makeMember(`joiner-${i}`))
    for (const joiner of joiners) fixture.join(joiner, 6)
    fixture.join(joiners[0]!)
    expect(fixture.detector.proposal(0)).toBeUndefined()
    for (const joiner of joiners) fixture.join(joiner)
    expect(joinsOf(fixture.detector.proposal(10))).toEqual(joiners.map(({ id }) => id).sort())
  })

  it('a join waits for an unstable removal, but only until that is promoted', () => {
    const fixture = new Fixture(30)
    const joiner = makeMember('joiner')
    fixture.join(joiner)
    fixture.remove(fixture.id(0), 4)
    expect(fixture.detector.proposal(0)).toBeUndefined()
    fixture.detector.expire(2 * UNSTABLE_MS)
    expect(fixture.detector.proposal(2 * UNSTABLE_MS)).toEqual({
      joins: [joiner],
      removals: [fixture.id(0)],
      updates: []
    })
  })

  it('an unstable join is reinforced after one timeout and voided after two, and then starts over', () => {
    const fixture = new Fixture(30)
    const joiner = makeMember('joiner')
    fixture.join(joiner, 5)
    fixture.detector.proposal(0)
    expect(fixture.detector.overdue(UNSTABLE_MS - 1).joins).toEqual([])
    expect(fixture.detector.overdue(UNSTABLE_MS).joins).toEqual([joiner])
    expect(fixture.detector.overdue(UNSTABLE_MS).joins).toEqual([])
    expect(fixture.detector.expire(2 * UNSTABLE_MS - 1).voided).toEqual([])
    expect(fixture.detector.expire(2 * UNSTABLE_MS).voided).toEqual([joiner])
    expect(fixture.detector.tally(joiner.id)).toBe(0)
    fixture.join(joiner)
    expect(joinsOf(fixture.detector.proposal(2 * UNSTABLE_MS))).toEqual([joiner.id])
  })
})

describe('M3: joiners with the address or store id of a member', () => {
  it.each(['address', 'storeId'] as const)(
    "a joiner with a member's %s is admitted only with that member's removal",
    key => {
      const fixture = new Fixture(30)
      const holder = fixture.configuration.members[0]!
      const joiner = makeMember('restarted', { [key]: holder[key], incarnation: 2 })
      fixture.join(joiner)
      expect(fixture.detector.proposal(0)).toBeUndefined()
      fixture.remove(holder.id)
      expect(fixture.detector.proposal(0)).toEqual({ joins: [joiner], removals: [holder.id], updates: [] })
    }
  )

  it('the join is voided after two timeouts if the member stays', () => {
    const fixture = new Fixture(30)
    const joiner = makeMember('rival', { address: fixture.configuration.members[0]!.address })
    fixture.join(joiner)
    expect(fixture.detector.proposal(0)).toBeUndefined()
    expect(fixture.detector.expire(2 * UNSTABLE_MS).voided).toEqual([joiner])
  })

  it('two records with one ID are two joiners, and the highest incarnation of a store wins', () => {
    const fixture = new Fixture(30)
    const [older, newer] = [1, 2].map(incarnation =>
      makeMember(`run-${incarnation}`, { storeId: 'disk' as StoreId, incarnation })
    )
    const other = makeMember('run-2', { storeId: 'disk' as StoreId, incarnation: 2, address: 'elsewhere:1' })
    fixture.join(older!)
    fixture.join(newer!, 5)
    fixture.join(other, 5)
    expect(fixture.detector.tally(newer!.id)).toBe(5)
    fixture.join(newer!)
    expect(fixture.detector.proposal(WINDOW_MS)).toBeUndefined()
    expect(fixture.detector.proposal(2 * WINDOW_MS)).toEqual({ joins: [newer], removals: [], updates: [] })
  })
})

describe('M7 and M9: timeouts', () => {
  it('a removal between L and H is reinforced after one timeout and promoted after two (invariant 9)', () => {
    const fixture = new Fixture(30)
    fixture.remove(fixture.id(0), 3)
    fixture.detector.proposal(500)
    expect(fixture.detector.deadline()).toBe(500 + UNSTABLE_MS)
    expect(fixture.detector.overdue(500 + UNSTABLE_MS).removals).toEqual([fixture.id(0)])
    expect(fixture.detector.deadline()).toBe(500 + 2 * UNSTABLE_MS)
    expect(fixture.detector.expire(499 + 2 * UNSTABLE_MS).promoted).toEqual([])
    expect(fixture.detector.expire(500 + 2 * UNSTABLE_MS).promoted).toEqual([fixture.id(0)])
    expect(removalsOf(fixture.detector.proposal(500 + 2 * UNSTABLE_MS))).toEqual([fixture.id(0)])
    expect(fixture.detector.deadline()).toBeUndefined()
  })

  it('below L reports lapse after ten timeouts, and the observer may report again', () => {
    const fixture = new Fixture(30)
    fixture.remove(fixture.id(0), 2)
    fixture.detector.proposal(0)
    expect(fixture.detector.expire(10 * UNSTABLE_MS - 1).lapsed).toEqual([])
    const observers = fixture.overlay.observersOf(fixture.id(0)).slice(0, 2)
    expect(fixture.detector.expire(10 * UNSTABLE_MS).lapsed).toEqual([{ subject: fixture.id(0), observers }])
    expect(fixture.detector.reportRemoval(observers[0]!, fixture.id(0))).toBe(true)
  })

  it('a renewed report outlasts the others', () => {
    const { detector, overlay, configuration } = new Fixture(30)
    const subject = configuration.members[0]!.id
    const [lasting, passing] = overlay.observersOf(subject) as [MemberId, MemberId]
    detector.reportRemoval(lasting, subject)
    detector.proposal(0)
    detector.reportRemoval(passing, subject)
    detector.proposal(4 * UNSTABLE_MS)
    detector.renewRemoval(5 * UNSTABLE_MS, lasting, subject)
    expect(detector.expire(10 * UNSTABLE_MS).lapsed).toEqual([{ subject, observers: [passing] }])
    expect(detector.deadline()).toBe(15 * UNSTABLE_MS)
    expect(detector.expire(15 * UNSTABLE_MS).lapsed).toEqual([{ subject, observers: [lasting] }])
  })

  it('two members that report each other both stay, and their reports lapse', () => {
    const fixture = new Fixture(2)
    fixture.remove(fixture.id(0))
    fixture.detector.overdue(-1000)
    fixture.remove(fixture.id(1))
    expect(fixture.detector.proposal(0)).toBeUndefined()
    expect(fixture.detector.deadline()).toBe(2 * UNSTABLE_MS)
    expect(fixture.detector.expire(2 * UNSTABLE_MS - 1).lapsed).toEqual([])
    expect(fixture.detector.expire(2 * UNSTABLE_MS).lapsed.map(({ subject }) => subject)).toEqual([
      fixture.id(0),
      fixture.id(1)
    ])
    expect(fixture.detector.deadline()).toBeUndefined()
    fixture.remove(fixture.id(0))
    expect(removalsOf(fixture.detector.proposal(2 * UNSTABLE_MS))).toEqual([fixture.id(0)])
  })
})

describe('M21: disputes', () => {
  /** Nine members without zones, of which two groups of three report each other. */
  function dispute(): { fixture: Fixture; a: MemberId[]; b: MemberId[]; c: MemberId[] } {
    const fixture = new Fixture(9)
    const [a, b, c] = [0, 3, 6].map(first => [0, 1, 2].map(index => fixture.id(first + index)))
    for (const one of a!) {
      for (const other of c!) {
        fixture.detector.reportRemoval(one, other)
        fixture.detector.reportRemoval(other, one)
      }
    }
    fixture.detector.proposal(0)
    expect(fixture.detector.expire(2 * UNSTABLE_MS)).toMatchObject({ promoted: [], settled: [{ losers: [] }] })
    return { fixture, a: a!, b: b!, c: c! }
  }

  it('spared members delay no cut, and are removed when they fail', () => {
    const { fixture, a, b } = dispute()
    fixture.remove(b[0]!)
    fixture.remove(a[0]!, Infinity, [b[0]!])
    fixture.remove(b[0]!, Infinity, [a[0]!])
    expect(removalsOf(fixture.detector.proposal(2 * UNSTABLE_MS))).toEqual([a[0], b[0]])
  })

  it.each([true, false])('a side with witnesses gets a third timeout to report the other; it does: %s', reports => {
    const fixture = new Fixture(9)
    const { detector } = fixture
    const [a, c] = [
      [0, 1, 2],
      [7, 8]
    ].map(indexes => indexes.map(index => fixture.id(index)))
    for (const observer of a!) for (const subject of c!) detector.reportRemoval(observer, subject)
    detector.proposal(0)
    expect(detector.expire(3 * UNSTABLE_MS - 1).promoted).toEqual([])
    if (reports) detector.reportRemoval(c![0]!, a![0]!)
    detector.expire(3 * UNSTABLE_MS)
    expect(removalsOf(detector.proposal(3 * UNSTABLE_MS))).toEqual(reports ? undefined : c)
  })

  it('a zone that holds both sides is not removed, even if the fold would accept that', () => {
    const plain = makeConfiguration(9)
    const members = plain.members.map(member => ({ ...member, metadata: { ...member.metadata, zone: 'one' } }))
    const configuration = { ...plain, members }
    const detector = new CutDetector(configuration, new Overlay(configuration))
    for (const { id: one } of members.slice(0, 3)) {
      for (const { id: other } of members.slice(6)) {
        detector.reportRemoval(one, other)
        detector.reportRemoval(other, one)
      }
    }
    detector.proposal(0)
    expect(detector.expire(2 * UNSTABLE_MS).settled).toMatchObject([{ losers: [] }])
  })

  it('a spared member keeps its say on a join', () => {
    const { fixture, a } = dispute()
    const joiner = makeMember('joiner')
    for (const { id } of fixture.configuration.members) if (id !== a[0]) fixture.detector.reportJoin(id, joiner)
    expect(fixture.detector.proposal(2 * UNSTABLE_MS)).toBeUndefined()
    fixture.detector.reportJoin(a[0]!, joiner)
    expect(joinsOf(fixture.detector.proposal(2 * UNSTABLE_MS))).toEqual([joiner.id])
  })

  it('a spared side stays while it reports no member, if two witnesses hear it', () => {
    const { fixture, a, c } = dispute()
    for (let now = 3 * UNSTABLE_MS; now <= 40 * UNSTABLE_MS; now += UNSTABLE_MS) {
      for (const observer of a)
        for (const subject of c)
          if (!fixture.detector.reportRemoval(observer, subject)) fixture.detector.renewRemoval(now, observer, subject)
      fixture.detector.expire(now)
      expect(fixture.detector.proposal(now)).toBeUndefined()
    }
  })

  it('after a repair, no side is removed because the reports of the other have lapsed first', () => {
    for (let seed = 1; seed <= scaled(40); seed++) {
      const [{ fixture, a, b, c }, random] = [dispute(), makeRandom(seed)]
      const { detector } = fixture
      // Leaves one, two or three witnesses.
      const glitched = b.slice(0, seed % 3)
      for (const observer of glitched) for (const subject of [...a, ...c]) detector.reportRemoval(observer, subject)
      const renew = (observers: MemberId[], subjects: MemberId[], fromMs: number): void => {
        for (const observer of observers)
          for (const subject of subjects) detector.renewRemoval(fromMs + random() * UNSTABLE_MS, observer, subject)
      }
      renew([...a, ...glitched], c, 3 * UNSTABLE_MS)
      renew([...c, ...glitched], a, (3 + 4 * random()) * UNSTABLE_MS)
      for (let now = 8 * UNSTABLE_MS; now <= 20 * UNSTABLE_MS; now += 250) {
        detector.expire(now)
        expect(detector.proposal(now), `seed ${seed}`).toBeUndefined()
        detector.invariants()
      }
      expect(detector.explain()).toEqual([])
    }
  })

  /** Thirty members, of which a spared one has eight of its ten observers on the other side. */
  function lopsidedDispute(index: number): { fixture: Fixture; a: MemberId[]; c: MemberId[] } {
    const fixture = new Fixture(30, { canRemove: () => false })
    const { detector, overlay, configuration } = fixture
    const subject = fixture.id(index)
    const observers = overlay.observersOf(subject)
    const others = configuration.members.map(({ id }) => id).filter(id => id !== subject && !observers.includes(id))
    const [a, c] = [[subject, ...others.slice(0, 11)], observers.slice(0, 8)]
    for (const one of a) {
      for (const other of c) {
        detector.reportRemoval(one, other)
        detector.reportRemoval(other, one)
      }
    }
    detector.proposal(0)
    expect(detector.expire(2 * UNSTABLE_MS)).toMatchObject({ promoted: [], settled: [{ losers: [] }] })
    return { fixture, a, c }
  }

  it('after a repair, old reports do not remove a member when its reporters are cleared first', () => {
    for (let index = 0; index < 10; index++) {
      const { fixture, a, c } = lopsidedDispute(index)
      const { detector } = fixture
      for (const observer of c) for (const subject of a) detector.renewRemoval(7 * UNSTABLE_MS, observer, subject)
      for (let now = 7 * UNSTABLE_MS; now <= 20 * UNSTABLE_MS; now += 1000) {
        detector.expire(now)
        expect(detector.proposal(now), `member ${index}`).toBeUndefined()
        detector.invariants()
      }
      expect(detector.explain()).toEqual([])
    }
  })

  it('a spared member that fails is removed, even if one observer never reports it', () => {
    const fixture = new Fixture(11)
    const [a, b, c] = [
      [0, 1, 2],
      [3, 4, 5, 6, 7],
      [8, 9, 10]
    ].map(group => group.map(index => fixture.id(index)))
    for (const one of a!) {
      for (const other of c!) {
        fixture.detector.reportRemoval(one, other)
        fixture.detector.reportRemoval(other, one)
      }
    }
    fixture.detector.proposal(0)
    expect(fixture.detector.expire(2 * UNSTABLE_MS)).toMatchObject({ settled: [{ losers: [] }] })
    fixture.remove(a![0]!, Infinity, [b![0]!])
    expect(removalsOf(fixture.detector.proposal(2 * UNSTABLE_MS))).toEqual([a![0]])
  })

  it('members that everyone else reports are not disputed, even if they report everyone', () => {
    const fixture = new Fixture(9)
    const sick = [fixture.id(0), fixture.id(1)]
    for (const id of sick) {
      fixture.remove(id, Infinity, sick)
      for (const other of fixture.configuration.members.slice(2)) fixture.detector.reportRemoval(id, other.id)
    }
    expect(removalsOf(fixture.detector.proposal(0))).toEqual(sick)
  })
})

describe('random scripts', () => {
  it('invariants 7 and 9: every proposal is valid, no removal stays unstable beyond three timeouts, deadlines are kept', async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 1, max: 16 }), fc.integer({ min: 1, max: 1_000_000 }), (size, seed) => {
        const random = makeRandom(seed)
        const { configuration, detector, overlay } = new Fixture(size)
        const pick = <T>(items: readonly T[]): T => items[Math.floor(random() * items.length)]!
        const joiners = Array.from({ length: 4 }, (_, i) =>
          makeMember(`joiner-${i}`, {
            incarnation: i,
            ...(random() < 0.5 ? { address: pick(configuration.members).address } : {}),
            ...(random() < 0.3 ? { storeId: pick(configuration.members).storeId } : {})
          })
        )
        const unstableSince = new Map<MemberId, number>()
        const eager = random() < 0.5
        for (let now = 0; now < 40_000; now += random() * 800) {
          for (let i = 0; i < (eager ? 12 : 3); i++) {
            const { id } = pick(configuration.members)
            if (random() < 0.5 && size > 1) detector.reportRemoval(pick(overlay.observersOf(id)), id)
            const joiner = pick(joiners)
            detector.reportJoin(pick(overlay.observersOfJoiner(joiner.id)), joiner)
            if (random() > 0.1) continue
            detector.reportUpdate({
              member: pick(configuration.members).id,
              version: Math.floor(random() * 4),
              metadata: joiner.metadata
            })
          }
          const proposal = detector.proposal(now)
          if (proposal !== undefined) {
            expect(cutError(configuration, proposal)).toBeUndefined()
            expect(nextConfiguration(configuration, proposal).members.length).toBeGreaterThan(0)
          }
          detector.expire(now)
          detector.overdue(now)
          detector.proposal(now)
          expect(detector.deadline() ?? Infinity).toBeGreaterThan(now)
          const { removals } = detector.unstable()
          for (const id of unstableSince.keys()) if (!removals.includes(id)) unstableSince.delete(id)
          for (const id of removals) {
            if (!unstableSince.has(id)) unstableSince.set(id, now)
            expect(now - unstableSince.get(id)!).toBeLessThanOrEqual(3 * UNSTABLE_MS)
          }
          detector.invariants()
        }
      }),
      { numRuns: scaled(60), examples: [[16, 8]] }
    )
  })
})
