/**
 * Reports (rules M3 and M11): the alerts about one subject merge into a mask, a joiner is identified by its whole
 * record, and bits without an observer are ignored.
 */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { type Member, recordDigest } from '../../../../membership/model/configuration.ts'
import { Overlay } from '../../../../membership/model/overlay.ts'
import { bitsOf, type Report, ReportTable, createReport, reportOf } from '../../../../membership/protocol/alerts.ts'
import { makeConfiguration, makeMember } from '../../../../store/testing/plugins/members.ts'

const configuration = makeConfiguration(40)
const overlay = new Overlay(configuration, 10)
const subject = configuration.members[7]!
const joiner = makeMember('joiner')

const removal = (observers: number, attempt = 0): Report => ({
  status: 'remove',
  attempt,
  subject: subject.id,
  observers
})
const join = (observers: number, record: Member = joiner): Report => ({
  status: 'join',
  attempt: 0,
  record: recordDigest(record),
  joiner: record,
  observers
})

describe('reports', () => {
  test('bitsOf returns every bit once, including the highest', () => {
    expect(bitsOf(0)).toEqual([])
    expect(bitsOf(2 ** 31 + 5)).toEqual([0, 2, 31])
    expect(bitsOf(2 ** 32 - 1)).toEqual(Array.from({ length: 32 }, (_, bit) => bit))
  })

  test('an observer reports with its own bit, and a non-observer cannot report', () => {
    for (const observer of configuration.members) {
      const observers = overlay.observersOf(subject.id)
      const report = createReport(observer.id, overlay, { subject: subject.id }, 2)
      if (!observers.includes(observer.id)) expect(report).toBeUndefined()
      else
        expect(report).toEqual({
          status: 'remove',
          attempt: 2,
          subject: subject.id,
          observers: 2 ** observers.indexOf(observer.id)
        })
    }
  })

  test('each bit is new only once, regardless of order and duplicates', async () => {
    await fc.assert(
      fc.property(fc.array(fc.integer({ min: 0, max: 2 ** 32 - 1 }), { maxLength: 20 }), masks => {
        const book = new ReportTable(overlay)
        let known = 0
        for (const mask of masks) {
          const expected = (mask & 0b11_1111_1111 & ~known) >>> 0
          const news = book.add(removal(mask))
          expect(news?.newBits ?? 0).toBe(expected)
          known |= expected
          if (known !== 0) expect([...book.entries()].map(({ mask: all }) => all)).toEqual([known])
        }
      })
    )
  })

  test('attempts, removals and joins are tracked separately', () => {
    const book = new ReportTable(overlay)
    expect(book.add(removal(1))?.newBits).toBe(1)
    expect(book.add(removal(2, 1))?.newBits).toBe(2)
    expect(book.add(join(1))?.newBits).toBe(1)
    expect([...book.entries()]).toHaveLength(3)
  })

  test.for([removal, join])("only each observer's latest attempt is new, and only those are kept: %#", async create => {
    const reports = fc.array(fc.record({ attempt: fc.nat(30), observers: fc.integer({ min: 1, max: 1023 }) }), {
      maxLength: 60
    })
    await fc.assert(
      fc.property(reports, all => {
        const book = new ReportTable(overlay)
        const latest = Array.from({ length: 10 }, () => -1)
        for (const { attempt, observers } of all) {
          const fresh = bitsOf(observers).filter(bit => attempt > latest[bit]!)
          expect(bitsOf(book.add({ ...create(observers), attempt })?.newBits ?? 0)).toEqual(fresh)
          for (const bit of fresh) latest[bit] = attempt
          const entries = [...book.entries()]
          expect(new Set(entries.map(entry => entry.attempt))).toEqual(new Set(latest.filter(last => last >= 0)))
          for (const [bit, last] of latest.entries())
            if (last >= 0) expect(bitsOf(entries.find(entry => entry.attempt === last)!.mask)).toContain(bit)
        }
      })
    )
  })

  test('a crash can still be reported after weeks beside a broken link', () => {
    const book = new ReportTable(overlay)
    for (let attempt = 0; attempt < 70_000; attempt++) book.add(removal(1, attempt))
    expect(book.add({ ...removal(0b111), subject: configuration.members[8]!.id })?.newBits).toBe(0b111)
    expect([...book.entries()]).toHaveLength(2)
  })

  test('a report about an unknown subject is ignored', () => {
    const book = new ReportTable(overlay)
    expect(book.add({ status: 'remove', attempt: 0, subject: joiner.id, observers: 3 })).toBeUndefined()
    // Even after the overlay has cached it as a joiner.
    book.add(join(3))
    expect(book.add({ status: 'remove', attempt: 0, subject: joiner.id, observers: 3 })).toBeUndefined()
  })

  test('a record is sent once and then referenced by digest, and a report waits for a missing record', () => {
    const [sender, receiver, late] = [new ReportTable(overlay), new ReportTable(overlay), new ReportTable(overlay)]
    const first = sender.add(join(0b1))!
    const told = reportOf(first.entry, first.newBits, true)
    const second = sender.add(join(0b10))!
    const brief = reportOf(second.entry, second.newBits, false)
    expect(brief).not.toHaveProperty('joiner')
    expect(receiver.add(told)?.entry.joiner).toEqual(joiner)
    expect(receiver.add(brief)).toMatchObject({ newBits: 0b10, entry: { joiner, mask: 0b11 } })
    expect(late.add(brief)).toBeUndefined()
    expect(late.add(reportOf(second.entry, second.entry.mask, true))?.newBits).toBe(0b11)
  })

  test.for([
    ['dropped', [0, 1]],
    ['never stored', [1, 0]]
  ] as const)('a late report needs no record, even if its attempt was superseded and %s', ([, attempts]) => {
    const book = new ReportTable(overlay)
    for (const attempt of attempts) book.add({ ...join(0b1), attempt })
    const late = book.add({ status: 'join', attempt: 0, record: recordDigest(joiner), observers: 0b11 })
    expect(late).toMatchObject({ newBits: 0b10, entry: { joiner, attempt: 0 } })
  })

  test('a record that does not match its digest is rejected', () => {
    const book = new ReportTable(overlay)
    expect(book.add({ ...join(1), joiner: { ...joiner, incarnation: joiner.incarnation + 1 } })).toBeUndefined()
    expect([...book.entries()]).toEqual([])
  })

  test('two records of one joiner are two joiners', () => {
    const book = new ReportTable(overlay)
    const other = { ...joiner, incarnation: joiner.incarnation + 1 }
    expect(book.add(join(0b1))?.newBits).toBe(1)
    expect(book.add(join(0b1, other))?.newBits).toBe(1)
    expect([...book.entries()].map(entry => entry.joiner)).toEqual([joiner, other])
  })
})
