/**
 * When a member probes its subjects, so that an idle process rarely wakes, and how it treats responses from other
 * processes.
 *
 * Mutations caught: each subject has its own beat; an extra probe shifts later probes; a held subject is not probed
 * after a close; all new connections open at once; beats are not aligned in a small cluster, or are aligned in a large
 * one; a process with another address, or a single response, proves a failure.
 */
import { describe, expect, test } from 'vitest'
import { Monitor } from '../../../../membership/detection/monitor.ts'
import { phiAccrual } from '../../../../membership/detection/phi-accrual.ts'
import { windowedPing } from '../../../../membership/detection/windowed-ping.ts'
import type { Member, MemberId, StoreId } from '../../../../membership/model/configuration.ts'
import { LAN } from '../../../../membership/model/options.ts'
import { View } from '../../../../membership/model/view.ts'
import { MembershipEffectQueue } from '../../../../membership/protocol/effects.ts'
import type { Probe } from '../../../../membership/protocol/messages.ts'
import { makeConfiguration } from '../../../../store/testing/plugins/members.ts'

const { probeIntervalMs, refusalSpanMs } = LAN

/** The first member of a small cluster in which all members respond after 1 ms. */
class Fixture {
  readonly others: readonly Member[]
  readonly open = new Set<string>()
  readonly monitor: Monitor
  /** The times of its timer wake-ups. */
  readonly wokeMs: number[] = []
  readonly probes: { readonly atMs: number; readonly to: string }[] = []
  /** The process that responds to probes for each member. */
  answerer: (member: Member) => Member = member => member
  /** The member that does not respond. */
  silent: string | undefined
  readonly #view: View
  readonly #out = new MembershipEffectQueue<undefined>()
  #now = 0

  constructor(factory = phiAccrual(), isOpen = true, size = 5) {
    const configuration = makeConfiguration(size)
    this.#view = new View(configuration, configuration.members[0]!, LAN.ringCount)
    this.others = configuration.members.slice(1)
    if (isOpen) for (const { address } of this.others) this.open.add(address)
    this.monitor = new Monitor(factory, LAN, this.#out, this.open)
    this.monitor.enter(0, this.#view)
    this.#advance()
  }

  /** Runs until a time. Advances after each input, as the membership machine does. */
  runTo(endMs: number): void {
    for (;;) {
      const dueMs = Math.max(this.#now, this.monitor.nextAtMs)
      if (dueMs > endMs) break
      this.#now = dueMs
      this.wokeMs.push(dueMs)
      this.#advance()
    }
    this.#now = endMs
  }

  /** Runs until a time, while the process's timers lose `lostMs` in every 100 ms. */
  starveTo(endMs: number, lostMs: number): void {
    while (this.#now < endMs) {
      this.#out.counters.lateMs += lostMs
      this.runTo(this.#now + 100)
    }
  }

  link(kind: 'closed' | 'opened', { address }: Member): void {
    this.monitor.link(this.#now, { kind, address })
    this.#advance()
  }

  probed({ id }: Member): void {
    this.monitor.probed(this.#now, id)
    this.#advance()
  }

  #advance(): void {
    this.monitor.advance(this.#now)
    const probes = this.#out.drain().flatMap(effect => (effect.kind === 'send' ? [effect.message as Probe] : []))
    const answeredMs = this.#now + 1
    for (const { to } of probes) this.probes.push({ atMs: this.#now, to })
    for (const { to, sequence } of probes) {
      if (to === this.silent) continue
      const member = this.answerer(this.#view.member(to)!)
      const {
        configuration: { clusterName },
        position,
        sender
      } = this.#view
      this.monitor.replied(answeredMs, { kind: 'probe-reply', sender, clusterName, position, to, sequence, member })
    }
    if (probes.length > 0) this.monitor.advance(answeredMs)
  }
}

describe.each([
  ['phi accrual', phiAccrual()],
  ['windowed ping', windowedPing]
])('with %s', (_name, detector) => {
  test('an idle member wakes once per interval and probes all subjects', () => {
    const bench = new Fixture(detector)
    bench.runTo(20 * probeIntervalMs)
    expect(bench.wokeMs).toHaveLength(20)
    expect(bench.probes).toHaveLength(20 * bench.others.length)
  })

  test('extra probes after a close do not shift the regular probes', () => {
    const bench = new Fixture(detector)
    bench.runTo(5 * probeIntervalMs)
    const [beatMs] = bench.wokeMs as [number]
    for (const [index, other] of bench.others.entries()) {
      bench.runTo((6 + index) * probeIntervalMs + 100 * index)
      bench.link('closed', other)
      bench.link('opened', other)
    }
    bench.runTo(12 * probeIntervalMs)
    bench.wokeMs.length = 0
    bench.runTo(20 * probeIntervalMs)
    expect(bench.wokeMs.map(ms => Math.round(ms - beatMs) % probeIntervalMs)).toEqual(
      Array.from({ length: 8 }, () => 0)
    )
  })
})

describe('a probe from another member', () => {
  /** The beats of a member that is probed once at the given offset, relative to its first beat. */
  function beats(size: number, probedAfterMs: number): number[] {
    const bench = new Fixture(phiAccrual(), true, size)
    bench.runTo(probeIntervalMs)
    const [firstMs] = bench.probes.map(({ atMs }) => atMs) as [number]
    bench.runTo(firstMs + probedAfterMs)
    bench.probed(bench.others[0]!)
    bench.runTo(firstMs + 3.9 * probeIntervalMs)
    return [...new Set(bench.probes.map(({ atMs }) => Math.round(atMs - firstMs)))]
  }

  test("triggers this member's probes if they are due soon, and realigns the later probes", () => {
    expect(beats(5, 0.7 * probeIntervalMs)).toEqual([0, 0.7, 1.7, 2.7, 3.7].map(beat => beat * probeIntervalMs))
  })

  test('changes nothing shortly after a beat or in a large cluster', () => {
    expect(beats(5, 0.3 * probeIntervalMs)).toEqual([0, 1, 2, 3].map(beat => beat * probeIntervalMs))
    expect(beats(50, 0.7 * probeIntervalMs)).toEqual([0, 1, 2, 3].map(beat => beat * probeIntervalMs))
  })
})

test('half of the new connections wait for half an interval, and then share the beat', () => {
  const bench = new Fixture(phiAccrual(), false)
  bench.runTo(2 * probeIntervalMs)
  const [firstMs] = bench.wokeMs as [number]
  const atMs = (ms: number): number => bench.probes.filter(probe => Math.round(probe.atMs - firstMs) === ms).length
  expect([atMs(0), atMs(probeIntervalMs / 2), atMs(probeIntervalMs)]).toEqual([2, 2, 4])
})

test('a waiting subject is probed immediately when its connection closes', () => {
  const bench = new Fixture(phiAccrual(), false)
  const last = bench.others.at(-1)!
  bench.runTo(1)
  bench.link('opened', last)
  bench.link('closed', last)
  expect(bench.probes).toEqual([{ atMs: 1, to: last.id }])
})

describe.each([
  ['phi accrual', phiAccrual()],
  ['windowed ping', windowedPing]
])('a different store that responds for a member, with %s', (_name, detector) => {
  /**
   * Returns the members proven to have failed, some time after another process starts responding for the first subject.
   */
  const proven = (afterMs: number, answerer: (member: Member) => Member): readonly MemberId[] => {
    const bench = new Fixture(detector)
    bench.runTo(5 * probeIntervalMs)
    const [first] = bench.others
    bench.answerer = member => (member === first ? answerer(member) : member)
    bench.runTo(5 * probeIntervalMs + afterMs)
    return bench.monitor.reportableFaults(5 * probeIntervalMs + afterMs).proven
  }
  const stranger = (member: Member): Member => ({ ...member, id: 'new' as MemberId, storeId: 'new' as StoreId })

  test("proves the failure after the refusal span if it has the member's address", () => {
    expect(proven(refusalSpanMs - 10, stranger)).toEqual([])
    expect(proven(2 * probeIntervalMs + refusalSpanMs, stranger)).toHaveLength(1)
  })

  test('proves nothing if it has another address, since the name may lead to several processes', () => {
    expect(proven(3 * probeIntervalMs, member => ({ ...stranger(member), address: '10.9.9.9:7000' }))).toEqual([])
  })

  test('proves nothing while the member also responds', () => {
    let answers = 0
    expect(proven(20 * probeIntervalMs, member => (answers++ % 2 === 0 ? stranger(member) : member))).toEqual([])
    expect(answers).toBeGreaterThan(20)
  })
})

describe('a starved member (rule M10)', () => {
  /** The rounds of probes from 4 to 44 s. */
  function rounds(size: number, starve: (fixture: Fixture) => void): number {
    const fixture = new Fixture(phiAccrual(), true, size)
    starve(fixture)
    fixture.runTo(44_000)
    const { to } = fixture.probes[0]!
    return fixture.probes.filter(probe => probe.to === to && probe.atMs >= 4000).length
  }

  test('probes a quarter as often in a large cluster, and as usual in a small one', () => {
    expect(rounds(30, fixture => fixture.starveTo(44_000, 30))).toBeOneOf([10, 11])
    expect(rounds(5, fixture => fixture.starveTo(44_000, 30))).toBe(40)
  })

  test('probes as usual after a single pause, and once the overload is over', () => {
    expect(rounds(30, fixture => [fixture.runTo(9000), fixture.starveTo(9100, 5000)])).toBe(40)
    expect(rounds(30, fixture => fixture.starveTo(8000, 30))).toBeOneOf([35, 36, 37])
  })

  test.each([0, 700, 1900, 3300])(
    'finds a subject that falls silent at %i ms less than four intervals later',
    offsetMs => {
      const [idleMs, starvedMs] = [0, 30].map(lostMs => {
        const fixture = new Fixture(windowedPing, true, 30)
        const startMs = 20_000 + offsetMs
        fixture.starveTo(startMs, lostMs)
        const { to } = fixture.probes[0]!
        fixture.silent = to
        let nowMs = startMs
        while (fixture.monitor.faulty().length === 0 && nowMs < 60_000) fixture.starveTo((nowMs += 100), lostMs)
        expect(fixture.monitor.faulty()).toEqual([to])
        return nowMs - startMs
      })
      expect(starvedMs).toBeLessThan(idleMs! + 4 * probeIntervalMs)
    }
  )
})
