/**
 * Metadata updates (rule M13). An update is stable by itself, and a member sends one per configuration. It delays no
 * other change, is dropped if the member is removed, and is announced until a configuration contains it.
 */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { Alerting } from '../../../../membership/cut-detection/alerting.ts'
import type { Broadcaster, BroadcastMessage } from '../../../../membership/dissemination/broadcaster.ts'
import {
  cutDigest,
  isSameMetadata,
  nextConfiguration,
  normalizeCut,
  type Configuration,
  type Cut,
  type MemberId,
  type Metadata,
  type Update
} from '../../../../membership/model/configuration.ts'
import { cutError } from '../../../../membership/consensus/decision.ts'
import { Counters } from '../../../../membership/protocol/counters.ts'
import { CutDetector } from '../../../../membership/cut-detection/cut-detector.ts'
import { gossip } from '../../../../membership/dissemination/gossip.ts'
import { type Alerts, validateMessage } from '../../../../membership/protocol/messages.ts'
import { LAN } from '../../../../membership/model/options.ts'
import { Overlay } from '../../../../membership/model/overlay.ts'
import { type Report, ReportTable, createReport, reportOf } from '../../../../membership/protocol/alerts.ts'
import { decodeConfigurationSnapshot, encodeConfigurationSnapshot } from '../../../../membership/protocol/snapshot.ts'
import { decodeMessage, encodeMessage } from '../../../../membership/transport/framing/message-codec.ts'
import { MetadataUpdates } from '../../../../membership/cut-detection/metadata-updates.ts'
import { difference } from '../../../../membership/protocol/view-change.ts'
import { View } from '../../../../membership/model/view.ts'
import { makeConfiguration, makeMember } from '../../../../store/testing/plugins/members.ts'

const metadata = (change: Partial<Metadata> = {}): Metadata => ({ zone: 'z', weight: 2, tags: {}, ...change })
const update = (member: MemberId, version = 1, change: Partial<Metadata> = {}): Update => ({
  member,
  version,
  metadata: metadata(change)
})
const ids = ({ members }: Configuration): [MemberId, MemberId, MemberId] =>
  members.slice(0, 3).map(({ id }) => id) as [MemberId, MemberId, MemberId]

describe('cuts with updates', () => {
  const configuration = makeConfiguration(5)
  const [a, b, c] = ids(configuration)

  test('are sorted, hold the newest update of each member, and none of a member that is removed', () => {
    const cut = normalizeCut([], [b], [update(c), update(b), update(a, 2), update(a, 1), update(a, 3)])
    expect(cut).toEqual({ joins: [], removals: [b], updates: [update(a, 3), update(c)] })
    expect(normalizeCut([], [], [update(a, 2, { zone: 'first' }), update(a, 2, { zone: 'second' })]).updates).toEqual([
      update(a, 2, { zone: 'first' })
    ])
  })

  test('have a digest that depends on every field but not on the order of tags', () => {
    const variants: Update[] = [
      update(a),
      update(b),
      update(a, 2),
      update(a, 1, { zone: 'y' }),
      update(a, 1, { weight: 3 }),
      update(a, 1, { tags: { x: '1' } }),
      update(a, 1, { tags: { x: '2' } }),
      update(a, 1, { tags: { x: '1', y: '2' } })
    ]
    expect(new Set(variants.map(variant => cutDigest(normalizeCut([], [], [variant])))).size).toBe(variants.length)
    expect(cutDigest(normalizeCut([], [], [update(a, 1, { tags: { y: '2', x: '1' } })]))).toBe(
      cutDigest(normalizeCut([], [], [variants.at(-1)!]))
    )
    const joiner = makeMember('joiner')
    expect(cutDigest(normalizeCut([joiner], []))).not.toBe(
      cutDigest(normalizeCut([{ ...joiner, metadataVersion: 1 }], []))
    )
    expect(isSameMetadata(metadata({ tags: { x: '1', y: '2' } }), metadata({ tags: { y: '2', x: '1' } }))).toBe(true)
    expect(isSameMetadata(metadata({ tags: { x: '1' } }), metadata({ tags: { x: '1', y: '2' } }))).toBe(false)
  })

  test('change the records of their members, and nothing else', () => {
    const cut = normalizeCut([makeMember('joiner')], [c], [update(a, 4)])
    const next = nextConfiguration(configuration, cut)
    expect(next.members.find(({ id }) => id === a)).toEqual({
      ...configuration.members[0]!,
      metadata: metadata(),
      metadataVersion: 4
    })
    for (const member of configuration.members)
      if (member.id !== a && member.id !== c) expect(next.members).toContain(member)
    expect(next.members).toHaveLength(5)
    expect(next.members.map(({ id }) => id)).toEqual(next.members.map(({ id }) => id).sort())
    expect(next.id).not.toBe(nextConfiguration(configuration, normalizeCut([makeMember('joiner')], [c])).id)
    expect(difference(configuration, next).updated).toEqual([
      { ...configuration.members[0]!, metadata: metadata(), metadataVersion: 4 }
    ])
    expect(difference(undefined, next).updated).toEqual([])
    // The form that joiners and disks receive.
    expect(decodeConfigurationSnapshot(encodeConfigurationSnapshot(next, undefined, undefined), undefined)).toEqual({
      configuration: next,
      state: undefined
    })
  })

  test('are valid only with one higher version per remaining member', () => {
    const after = nextConfiguration(configuration, normalizeCut([], [], [update(a, 2)]))
    const raw = (removals: MemberId[], ...updates: Update[]): Cut => ({ joins: [], removals, updates })
    expect(cutError(after, raw([], update(a, 3), update(b)))).toBeUndefined()
    expect(cutError(after, raw([]))).toMatch('changes nothing')
    expect(cutError(after, raw([], update(a, 2)))).toMatch('to version 2')
    expect(cutError(after, raw([], update(b, 0)))).toMatch('to version 0')
    expect(cutError(after, raw([a], update(a, 3)))).toMatch('is not a member or is being removed')
    expect(cutError(after, raw([], update(makeMember('stranger').id)))).toMatch('is not a member or is being removed')
    expect(cutError(after, raw([], update(b), update(b, 2)))).toMatch('twice')
  })
})

describe('the cut detector', () => {
  const configuration = makeConfiguration(30)
  const overlay = new Overlay(configuration)
  const [a, b, c] = ids(configuration)
  const detect = (): CutDetector =>
    new CutDetector(configuration, overlay, { batchWindowMs: 100, unstableTimeoutMs: 2000 })
  const remove = (detector: CutDetector, subject: MemberId, count: number): void => {
    for (const observer of overlay.observersOf(subject).slice(0, count)) detector.reportRemoval(observer, subject)
  }

  test("treats each member's newest update as stable immediately", () => {
    const detector = detect()
    expect(detector.reportUpdate(update(b, 2))).toBe(true)
    expect(detector.reportUpdate(update(b, 1))).toBe(false)
    expect(detector.reportUpdate(update(b, 2, { zone: 'other' }))).toBe(false)
    expect(detector.reportUpdate(update(a, 1))).toBe(true)
    expect(detector.proposal(0)).toEqual({ joins: [], removals: [], updates: [update(a), update(b, 2)] })
    expect(detector.deadline()).toBeUndefined()
    expect(detector.explain()).toMatchObject([
      { subject: a, status: 'update', reporters: [a], high: 1 },
      { subject: b, status: 'update' }
    ])
    detector.invariants()
  })

  test('ignores updates of non-members and old versions', () => {
    const after = nextConfiguration(configuration, normalizeCut([], [], [update(a, 2)]))
    const detector = new CutDetector(after, new Overlay(after))
    expect(detector.reportUpdate(update(a, 2))).toBe(false)
    expect(detector.reportUpdate(update(a, 1))).toBe(false)
    expect(detector.reportUpdate(update(makeMember('stranger').id))).toBe(false)
    expect(detector.proposal(0)).toBeUndefined()
    expect(detector.reportUpdate(update(a, 3))).toBe(true)
  })

  test("drops a removed member's update, combines updates with other removals, and ignores lone reports", () => {
    const detector = detect()
    detector.reportUpdate(update(a))
    detector.reportUpdate(update(b))
    remove(detector, c, 2)
    expect(detector.proposal(0)).toEqual(normalizeCut([], [], [update(a), update(b)]))
    remove(detector, a, 9)
    expect(detector.proposal(0)).toEqual({ joins: [], removals: [a], updates: [update(b)] })
    remove(detector, b, 9)
    expect(detector.proposal(0)).toEqual({ joins: [], removals: [a, b].sort(), updates: [] })
  })

  test('holds an update back while a removal is unstable', () => {
    const detector = detect()
    detector.reportUpdate(update(b))
    remove(detector, a, 5)
    expect(detector.proposal(0)).toBeUndefined()
    remove(detector, a, 9)
    expect(detector.proposal(0)).toEqual({ joins: [], removals: [a], updates: [update(b)] })
  })
})

describe('reports of updates', () => {
  const configuration = makeConfiguration(30)
  const overlay = new Overlay(configuration)
  const [a, b] = ids(configuration)
  const report = (of: Update): Report => ({ status: 'update', attempt: 0, update: of, observers: 1 })

  test('come only from the member itself', () => {
    expect(createReport(a, overlay, { update: update(a) }, 0)).toEqual(report(update(a)))
    expect(createReport(b, overlay, { update: update(a) }, 0)).toBeUndefined()
  })

  test('are new once per version regardless of order and duplicates, and the newest is forwarded', async () => {
    await fc.assert(
      fc.property(fc.array(fc.integer({ min: 1, max: 6 }), { maxLength: 20 }), versions => {
        const book = new ReportTable(overlay)
        let newest = 0
        for (const version of versions) {
          const news = book.add(report(update(a, version)))
          expect(news !== undefined).toBe(version > newest)
          if (news !== undefined) expect(reportOf(news.entry, news.newBits, false)).toEqual(report(update(a, version)))
          newest = Math.max(newest, version)
          expect([...book.entries()].map(entry => entry.update)).toEqual([update(a, newest)])
        }
      })
    )
  })

  test('keep the first of two values for one version, and flag the second', () => {
    const book = new ReportTable(overlay)
    expect(book.contradicts(update(a))).toBe(false)
    book.add(report(update(a)))
    expect(book.contradicts(update(a))).toBe(false)
    expect(book.contradicts(update(a, 2, { zone: 'other' }))).toBe(false)
    expect(book.contradicts(update(a, 1, { zone: 'other' }))).toBe(true)
    expect(book.add(report(update(a, 1, { zone: 'other' })))).toBeUndefined()
    expect([...book.entries()].map(entry => entry.update)).toEqual([update(a)])
  })

  test('are ignored for non-members', () => {
    expect(new ReportTable(overlay).add(report(update(makeMember('stranger').id)))).toBeUndefined()
  })

  test('survive encoding', () => {
    const { sender, position } = new View(configuration, configuration.members[0]!, 10)
    const reports = [report(update(a, 7, { tags: { rack: '7', ünïcode: '' } }))]
    const message: Alerts = { kind: 'alerts', sender, position, reports }
    expect(validateMessage(decodeMessage(encodeMessage(message)))).toEqual(message)
  })
})

describe('alerting', () => {
  const configuration = makeConfiguration(30)
  const [a, b] = ids(configuration)
  const view = new View(configuration, configuration.members[0]!, 10)

  function alert(): { alerting: Alerting; sent: BroadcastMessage[]; proposed: Cut[]; contradicted: Update[] } {
    const [sent, proposed, contradicted]: [BroadcastMessage[], Cut[], Update[]] = [[], [], []]
    const alerting = new Alerting(LAN, new Counters(), {
      propose: cut => {
        proposed.push(cut)
      },
      isCutOff: () => false,
      hearing: () => 'partly',
      canRemove: () => true,
      settled: () => {},
      verifyJoiner: () => {},
      probe: () => {},
      resetDetector: () => {},
      contradicted: wrong => {
        contradicted.push(wrong)
      }
    })
    const broadcaster: Broadcaster = {
      originate: (_, message) => {
        sent.push(message)
      },
      relay: () => {},
      advance: () => {},
      flush: () => {},
      nextAtMs: Infinity
    }
    alerting.enter(view, broadcaster)
    return { alerting, sent, proposed, contradicted }
  }

  /** Calls `advance` at each deadline. */
  function run(alerting: Alerting, from: number, to: number): void {
    for (let now = from; now <= to; now = Math.max(now + 1, alerting.nextAtMs)) alerting.advance(now)
  }

  test('an update is sent immediately, retransmitted, and proposed after the quiet period', () => {
    const { alerting, sent, proposed } = alert()
    alerting.reportUpdate(0, update(a))
    run(alerting, 0, 5)
    expect(sent).toMatchObject([{ kind: 'alerts', reports: [{ status: 'update', update: update(a) }] }])
    run(alerting, 5, 2 * LAN.batchWindowMs - 1)
    expect(proposed).toEqual([])
    run(alerting, 2 * LAN.batchWindowMs, 2 * LAN.batchWindowMs + 5)
    expect(proposed).toEqual([normalizeCut([], [], [update(a)])])
    run(alerting, 2 * LAN.batchWindowMs + 6, LAN.alertRepeatMs + 5)
    expect(sent).toHaveLength(2)
  })

  test('a stream of updates delays a proposal by at most four windows', () => {
    const { alerting, proposed } = alert()
    let proposedAtMs: number | undefined
    for (let now = 0; now < 2000; now++) {
      const member = configuration.members[now % 29]!
      if (now % 10 === 0)
        alerting.receive(now, [{ status: 'update', attempt: 0, update: update(member.id, now + 1), observers: 1 }])
      alerting.advance(now)
      if (proposed.length > 0) proposedAtMs ??= now
    }
    expect(proposedAtMs).toBeLessThanOrEqual(4 * LAN.batchWindowMs + LAN.batchWindowMs / 10)
  })

  test('conflicting updates from a member are reported once', () => {
    const { alerting, proposed, contradicted } = alert()
    const told = (zone: string): Report => ({
      status: 'update',
      attempt: 0,
      update: update(b, 1, { zone }),
      observers: 1
    })
    for (const zone of ['one', 'one', 'two', 'two', 'three']) alerting.receive(0, [told(zone)])
    expect(contradicted).toEqual([update(b, 1, { zone: 'two' })])
    run(alerting, 0, 500)
    expect(proposed).toEqual([normalizeCut([], [], [update(b, 1, { zone: 'one' })])])
  })

  test('gossip forwards an update once, and its origin retransmits it with all known reports', () => {
    const sent: Report[] = []
    const [neighbour] = view.subjects
    const broadcaster = gossip(view, LAN, (to, message) => {
      if (message.kind === 'alerts' && to.includes(neighbour!)) sent.push(...message.reports)
    })
    /** Lets all rounds pass. */
    const settle = (): void => {
      while (broadcaster.nextAtMs < Infinity) broadcaster.advance(broadcaster.nextAtMs)
    }
    const alerts = (of: Update): Alerts => {
      return {
        kind: 'alerts',
        sender: view.sender,
        position: view.position,
        reports: [{ status: 'update', attempt: 0, update: of, observers: 1 }]
      }
    }
    for (let i = 0; i < 3; i++) broadcaster.relay(0, b, alerts(update(b)))
    settle()
    broadcaster.relay(100, b, alerts(update(b)))
    settle()
    expect(sent.map(report => report.update)).toEqual([update(b)])
    broadcaster.originate(200, alerts(update(a)))
    settle()
    broadcaster.originate(300, alerts(update(a)))
    settle()
    expect(sent.map(report => report.update)).toEqual([update(b), update(a), update(b), update(a)])
  })
})

describe('metadata updates', () => {
  const configuration = makeConfiguration(5)
  const [a, b] = ids(configuration)
  const self = configuration.members[0]!
  const viewOf = (of: Configuration): View => new View(of, self, 10)
  const after = (before: Configuration, updates: Update[]): Configuration =>
    nextConfiguration(before, normalizeCut([], [], updates))

  /** A time after the first batch window of every configuration in these tests. */
  const NOW = 1000
  const enter = (updates: MetadataUpdates, view: View): void => {
    updates.enter(0, view)
    updates.advance(NOW)
  }

  function begin(): { updates: MetadataUpdates; announced: Update[]; completed: number[] } {
    const [announced, completed]: [Update[], number[]] = [[], []]
    const updates = new MetadataUpdates(
      { batchWindowMs: 100 },
      {
        announce: update => {
          announced.push(update)
        },
        completed: tokens => {
          completed.push(...tokens)
        }
      }
    )
    enter(updates, viewOf(configuration))
    return { updates, announced, completed }
  }

  test('announces the complete metadata, keeping the omitted fields', () => {
    const { updates, announced, completed } = begin()
    updates.request(NOW, 1, { weight: 9 })
    expect(announced).toEqual([{ member: a, version: 1, metadata: { ...self.metadata, weight: 9 } }])
    expect(completed).toEqual([])
    enter(updates, viewOf(after(configuration, announced)))
    expect(completed).toEqual([1])
    expect(announced).toHaveLength(1)
  })

  test('completes a no-op update immediately', () => {
    const { updates, announced, completed } = begin()
    updates.request(NOW, 1, {})
    updates.request(NOW, 2, self.metadata)
    expect(completed).toEqual([1, 2])
    expect(announced).toEqual([])
  })

  test('merges later requests and defers them to the next configuration', () => {
    const { updates, announced, completed } = begin()
    updates.request(NOW, 1, { weight: 9 })
    updates.request(NOW, 2, { weight: 8 })
    updates.request(NOW, 3, { zone: 'east' })
    expect(announced).toHaveLength(1)
    const second = after(configuration, announced.splice(0))
    enter(updates, viewOf(second))
    expect(completed).toEqual([1])
    expect(announced).toEqual([{ member: a, version: 2, metadata: { ...self.metadata, weight: 8, zone: 'east' } }])
    enter(updates, viewOf(after(second, announced)))
    expect(completed).toEqual([1, 2, 3])
  })

  test('announces a missed update again with a higher version, merged with later requests', () => {
    const { updates, announced, completed } = begin()
    updates.request(NOW, 1, { weight: 9, zone: 'east' })
    updates.request(NOW, 2, { weight: 8 })
    enter(updates, viewOf(after(configuration, [update(b)])))
    expect(completed).toEqual([])
    expect(announced.map(({ version, metadata: { weight, zone } }) => ({ version, weight, zone }))).toEqual([
      { version: 1, weight: 9, zone: 'east' },
      { version: 2, weight: 8, zone: 'east' }
    ])
    enter(updates, viewOf(after(configuration, [announced[1]!])))
    expect(completed).toEqual([1, 2])
  })

  test("defers announcements until the end of a configuration's first batch window", () => {
    const { updates, announced } = begin()
    updates.enter(NOW, viewOf(configuration))
    expect(updates.nextAtMs).toBe(Infinity)
    updates.request(NOW, 1, { weight: 9 })
    updates.request(NOW + 50, 2, { weight: 8 })
    expect(updates.nextAtMs).toBe(NOW + 100)
    updates.advance(NOW + 99)
    expect(announced).toEqual([])
    updates.advance(NOW + 100)
    expect(announced.map(({ metadata: { weight } }) => weight)).toEqual([8])
    expect(updates.nextAtMs).toBe(Infinity)
  })
})
