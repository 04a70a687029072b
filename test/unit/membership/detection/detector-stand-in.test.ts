/**
 * Stand-ins for a blocked main thread (rule M10): their messages, when they answer, and how a detector uses the
 * answers. test/process/embedding/worker.test.ts covers the real threads.
 *
 * Mutations caught: a stand-in answers while its main thread runs; a question is dropped at the first beat, or never; a
 * beat is missed; waiting questions are unbounded; a blocked thread counts as alive forever; stale answers are passed
 * on, or all answers are ignored; a successor is not reported; the token or version is not checked.
 */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import type { Detector } from '../../../../membership/detection/detector.ts'
import { PhiAccrual, phiAccrual } from '../../../../membership/detection/phi-accrual.ts'
import { StandInDetector, type StandInChannel } from '../../../../membership/detection/stand-in/detector.ts'
import {
  decodeStandInMessage,
  encodeStandInMessage,
  formatStandIn,
  parseStandIn,
  type StandInAddress,
  type StandInMessage
} from '../../../../membership/detection/stand-in/messages.ts'
import { STAND_IN_TAG } from '../../../../membership/model/standing.ts'
import { StandInResponder } from '../../../../membership/detection/stand-in/responder.ts'
import { StandIn } from '../../../../membership/detection/stand-in/stand-in.ts'
import { windowedPing } from '../../../../membership/detection/windowed-ping.ts'
import { createSystemClock, createSystemRandom, silentLog } from '../../../../membership/environment/system.ts'
import { LAN } from '../../../../membership/model/options.ts'
import { detectorConformance } from '../../conformance.ts'
import {
  DetectorDriver,
  silent,
  SUBJECT,
  type ReplySchedule
} from '../../../../store/testing/plugins/detector-driver.ts'
import { WIRE_VERSIONS } from '../../../../membership/base/versions.ts'

const TOKEN = '00112233445566778899aabbccddeeff'
const TARGET: StandInAddress = { host: '10.0.0.1', port: 7001, token: TOKEN }

describe('on the wire', () => {
  const message = fc.record<StandInMessage>({
    kind: fc.constantFrom('question', 'answer'),
    token: fc.stringMatching(/^[0-9a-f]{32}$/),
    ticket: fc.nat(2 ** 32 - 1),
    blockedMs: fc.nat(2 ** 32 - 1)
  })

  test('messages round-trip and all have the same length', async () => {
    await fc.assert(
      fc.property(message, sent => {
        const datagram = encodeStandInMessage(sent)
        expect(datagram).toHaveLength(26)
        expect(decodeStandInMessage(datagram)).toEqual(sent)
      })
    )
  })

  test('other datagrams are ignored', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 64 }), bytes => {
        fc.pre(!(bytes.length === 26 && bytes[0] === WIRE_VERSIONS.standIn && (bytes[1] === 1 || bytes[1] === 2)))
        expect(decodeStandInMessage(Buffer.from(bytes))).toBeUndefined()
      })
    )
    const known = encodeStandInMessage({ kind: 'answer', token: TOKEN, ticket: 1, blockedMs: 1 })
    for (const [offset, value] of [
      [0, WIRE_VERSIONS.standIn - 1],
      [0, WIRE_VERSIONS.standIn + 1],
      [1, 0],
      [1, 3]
    ] as const) {
      const other = Buffer.from(known)
      other[offset] = value
      expect(decodeStandInMessage(other)).toBeUndefined()
    }
  })

  test("a member's tag contains host, port and token, and an invalid tag is ignored", () => {
    for (const address of [TARGET, { ...TARGET, host: '::1' }])
      expect(parseStandIn(formatStandIn(address))).toEqual(address)
    for (const text of [
      undefined,
      '',
      '10.0.0.1:7001',
      `10.0.0.1/${TOKEN}`,
      `10.0.0.1:0/${TOKEN}`,
      `10.0.0.1:7001/${TOKEN}/x`,
      '10.0.0.1:7001/zz'
    ]) {
      expect(parseStandIn(text)).toBeUndefined()
    }
  })
})

describe('when a stand-in answers', () => {
  test('not while the main thread runs', () => {
    const responder = new StandInResponder<string>()
    responder.ask(0, 7, 'observer', 1, 200)
    expect(responder.due(0, 7)).toEqual([])
    expect(responder.nextAtMs).toBe(200)
    expect(responder.due(200, 8)).toEqual([])
    expect(responder.nextAtMs).toBe(400)
    expect(responder.due(400, 9)).toEqual([])
    expect(responder.nextAtMs).toBe(Infinity)
  })

  test('even if one more beat came between the question and the block', () => {
    const responder = new StandInResponder<string>()
    responder.ask(0, 7, 'observer', 1, 200)
    responder.due(0, 7)
    expect(responder.due(200, 8)).toEqual([])
    expect(responder.due(400, 8)).toEqual([{ asker: 'observer', ticket: 1, blockedMs: 200 }])
  })

  test('once the main thread has been blocked for the requested time, reporting the duration', () => {
    const responder = new StandInResponder<string>()
    responder.ask(0, 7, 'first', 1, 250)
    expect(responder.due(0, 7)).toEqual([])
    responder.ask(100, 7, 'second', 2, 400)
    expect(responder.due(250, 7)).toEqual([{ asker: 'first', ticket: 1, blockedMs: 250 }])
    expect(responder.due(400, 7)).toEqual([{ asker: 'second', ticket: 2, blockedMs: 400 }])
    responder.ask(20_000, 7, 'third', 3, 250)
    expect(responder.due(20_000, 7)).toEqual([{ asker: 'third', ticket: 3, blockedMs: 20_000 }])
  })

  test('after only the remaining time if the question arrives early in a block', () => {
    const responder = new StandInResponder<string>()
    responder.ask(0, 7, 'early', 1, 250)
    responder.due(0, 7)
    responder.ask(200, 7, 'later', 2, 250)
    expect(responder.due(250, 7).map(({ asker }) => asker)).toEqual(['early', 'later'])
  })

  test('counting from the last beat seen by any call', () => {
    const responder = new StandInResponder<string>()
    responder.ask(0, 7, 'early', 1, 250)
    expect(responder.due(100, 8)).toEqual([])
    responder.ask(500, 8, 'later', 2, 250)
    expect(responder.due(500, 8)).toContainEqual({ asker: 'later', ticket: 2, blockedMs: 400 })
  })

  test('never overstating the blocked time', async () => {
    const step = fc.record({ afterMs: fc.nat(400), beats: fc.nat(1) })
    await fc.assert(
      fc.property(fc.array(step), steps => {
        const responder = new StandInResponder<number>()
        let [now, beats, beatMs] = [0, 0, 0]
        for (const [index, { afterMs, beats: more }] of steps.entries()) {
          now += afterMs
          if (more > 0) beatMs = now
          beats += more
          responder.ask(now, beats, index, index, 250)
          for (const { blockedMs } of responder.due(now, beats)) {
            expect(blockedMs).toBeLessThanOrEqual(now - beatMs)
            expect(blockedMs).toBeGreaterThanOrEqual(250)
          }
        }
      })
    )
  })

  test('for a bounded number of waiting questions', () => {
    const responder = new StandInResponder<number>()
    for (let index = 0; index < 5000; index++) responder.ask(0, 7, index, index, 250)
    expect(responder.due(250, 7)).toHaveLength(1024)
  })
})

/** A channel that immediately returns the answer that the test sets. */
class FakeChannel implements StandInChannel {
  readonly patiencesMs: number[] = []
  readonly #blockedMs: () => number | undefined

  constructor(blockedMs: () => number | undefined) {
    this.#blockedMs = blockedMs
  }

  ask(_target: StandInAddress, patienceMs: number): { blockedMs: number | undefined } {
    this.patiencesMs.push(patienceMs)
    return { blockedMs: this.#blockedMs() }
  }
}

const BLOCKED_MAX_MS = 15_000

function drive(channel: StandInChannel, inner = windowedPing): DetectorDriver {
  const made = new DetectorDriver(
    (...parameters) => new StandInDetector(inner(...parameters), channel, TARGET, LAN, BLOCKED_MAX_MS),
    LAN
  )
  made.link('opened')
  return made
}

describe.each([
  ['windowedPing', windowedPing],
  ['phiAccrual', phiAccrual()]
] as const)('a detector that asks stand-ins, around %s', (_name, inner) => {
  const busy: ReplySchedule = ({ atMs }) => {
    const inCycleMs = atMs % 5000
    return [inCycleMs < 3000 ? 3001 - inCycleMs : 1]
  }

  test('a main thread that is blocked for 3 s of every 5 s is not faulty', () => {
    const channel = new FakeChannel(() => (made.now % 5000 < 2750 ? 250 : undefined))
    const made: DetectorDriver = drive(channel, inner)
    expect(made.run(600_000, busy, () => made.detector.faulty)).toBe(false)
    expect(channel.patiencesMs.every(patienceMs => 2 * patienceMs < LAN.probeTimeoutMs)).toBe(true)
  })

  test('a permanently blocked main thread is faulty after 15 s', () => {
    const made: DetectorDriver = drive(new FakeChannel(() => made.now - 10_000), inner)
    made.run(10_000, () => [1])
    expect(made.run(60_000, silent, () => made.detector.faulty)).toBe(true)
    expect(made.now).toBeGreaterThan(10_000 + BLOCKED_MAX_MS)
    expect(made.now).toBeLessThan(10_000 + BLOCKED_MAX_MS + 6000)
  })

  test('an answer from before the connection closed does not override hard evidence', () => {
    const inquiries: { blockedMs: number | undefined }[] = []
    const made = drive(
      {
        ask: () => {
          const inquiry = { blockedMs: undefined }
          inquiries.push(inquiry)
          return inquiry
        }
      },
      inner
    )
    made.run(10_000, () => [1])
    made.run(11_000, silent)
    made.link('closed')
    made.onProbe = () => {
      made.link('refused')
    }
    const late = inquiries.length
    made.run(11_300, silent)
    for (const inquiry of inquiries.slice(0, late)) inquiry.blockedMs = 300
    expect(made.run(11_000 + LAN.refusalSpanMs + 3 * LAN.refusalProbeMs, silent, () => made.detector.faulty)).toBe(true)
  })
})

test("answers from before a close or the subject's own response are discarded", () => {
  const inquiries: { blockedMs: number | undefined }[] = []
  const replies: number[] = []
  let sequence = 0
  const inner: Detector = {
    nextAtMs: 0,
    failing: false,
    faulty: false,
    poll: () => ++sequence,
    replied: (_now, answered) => {
      replies.push(answered)
    },
    link: () => {},
    succeeded: () => {}
  }
  const channel: StandInChannel = {
    ask: () => {
      const inquiry = { blockedMs: undefined }
      inquiries.push(inquiry)
      return inquiry
    }
  }
  const detector = new StandInDetector(inner, channel, TARGET, LAN, BLOCKED_MAX_MS)
  const [closed, self, excused] = [detector.poll(0)!, 2, 3]
  detector.link(1, 'closed')
  detector.poll(2)
  detector.replied(3, self)
  detector.poll(4)
  for (const inquiry of inquiries) inquiry.blockedMs = 300
  detector.poll(5)
  detector.poll(6)
  expect(closed).toBe(1)
  expect(replies).toEqual([self, excused])
})

// A stand-in that never answers, because its main thread is running, changes nothing.
detectorConformance(
  'windowedPing with stand-ins',
  (...parameters) =>
    new StandInDetector(windowedPing(...parameters), new FakeChannel(() => undefined), TARGET, LAN, BLOCKED_MAX_MS),
  {
    silenceVerdictMs: 4500,
    firstContactVerdictMs: 8500
  }
)

describe('StandIn', () => {
  const components = { clock: createSystemClock(), random: createSystemRandom(), log: silentLog }

  test('rejects invalid arguments', () => {
    const refused = expect.objectContaining({ code: 'MEMBERSHIP_INVALID_OPTIONS' })
    for (const options of [
      { host: '' },
      { host: '0.0.0.0' },
      { host: 'a', port: 70_000 },
      { host: 'a', beatMs: 0 },
      { host: 'a', blockedMaxMs: Number.NaN }
    ]) {
      expect(() => new StandIn(components, options)).toThrow(refused)
    }
  })

  test('has no tags and sends no queries before start()', () => {
    const standIn = new StandIn(components, { host: '127.0.0.1' })
    expect(() => standIn.tags).toThrow(expect.objectContaining({ code: 'MEMBERSHIP_NOT_STARTED' }))
    expect(standIn.ask(TARGET, 250).blockedMs).toBeUndefined()
  })

  test('a subject with a missing or invalid tag gets the plain detector', () => {
    const factory = new StandIn(components, { host: '127.0.0.1' }).detector()
    const tagged = (tag: string): typeof SUBJECT => ({
      ...SUBJECT,
      metadata: { ...SUBJECT.metadata, tags: { [STAND_IN_TAG]: tag } }
    })
    expect(factory(SUBJECT, 0, LAN)).toBeInstanceOf(PhiAccrual)
    expect(factory(tagged('nonsense'), 0, LAN)).not.toBeInstanceOf(StandInDetector)
    expect(factory(tagged(formatStandIn(TARGET)), 0, LAN)).toBeInstanceOf(StandInDetector)
  })
})
