/** The compact encoding of removal reports and votes loses nothing. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { type CutDigest, recordDigest } from '../../../../membership/model/configuration.ts'
import type { Report } from '../../../../membership/protocol/alerts.ts'
import { type Alerts, type ConsensusEnvelope, validateMessage } from '../../../../membership/protocol/messages.ts'
import { packMessage, unpackAlerts } from '../../../../membership/protocol/packed-messages.ts'
import { decodeMessage, encodeMessage } from '../../../../membership/transport/framing/message-codec.ts'
import { makeConfiguration, makeMember } from '../../../../store/testing/plugins/members.ts'

const configuration = makeConfiguration(40)
const { members } = configuration
const joiner = makeMember('joiner')
const header = {
  sender: { id: members[0]!.id, address: members[0]!.address },
  position: { clusterId: configuration.clusterId, epoch: configuration.epoch, configurationId: configuration.id }
}
const join: Report = { status: 'join', attempt: 1, record: recordDigest(joiner), joiner, observers: 5 }
const alerts = (reports: readonly Report[]): Alerts => ({ kind: 'alerts', ...header, reports })
const removal = (index: number, observers = 3, attempt = 0): Report => ({
  status: 'remove',
  attempt,
  subject: members[index]!.id,
  observers
})

test('removal reports and join reports arrive unchanged', async () => {
  const reports = fc.array(
    fc.record({
      index: fc.nat(members.length - 1),
      observers: fc.integer({ min: 1, max: 2 ** 32 - 1 }),
      attempt: fc.nat(9)
    })
  )
  await fc.assert(
    fc.property(reports, list => {
      const sent = [join, ...list.map(({ index, observers, attempt }) => removal(index, observers, attempt))]
      const received = validateMessage(decodeMessage(encodeMessage(packMessage(alerts(sent), configuration)))) as Alerts
      expect(unpackAlerts(received, configuration)).toEqual(alerts(sent))
    })
  )
})

test('packing shrinks ten reports to less than a third', () => {
  const message = alerts(members.slice(0, 10).map((_, index) => removal(index)))
  const [plain, packed] = [encodeMessage(message).length, encodeMessage(packMessage(message, configuration)).length]
  expect(packed / plain).toBeLessThan(1 / 3)
})

test('leaves a report about a non-member unpacked, and skips an index beyond the members', () => {
  const stranger: Report = { status: 'remove', attempt: 0, subject: makeMember('stranger').id, observers: 1 }
  expect(packMessage(alerts([stranger]), configuration)).toEqual(alerts([stranger]))
  expect(unpackAlerts({ ...alerts([]), removals: [0, members.length, 1, 0, 3, 1] }, configuration)).toEqual(
    alerts([removal(3, 1)])
  )
})

test('a vote omits its configuration only if its position names the same configuration', () => {
  const { configurationId, epoch } = header.position
  const proposals = [{ digest: 'd'.repeat(32) as CutDigest, bitmap: Buffer.of(1, 0, 0, 0, 2) }]
  const votes: ConsensusEnvelope = {
    kind: 'consensus',
    ...header,
    message: { kind: 'votes', configurationId, epoch, proposals }
  }
  const earlier: ConsensusEnvelope = { ...votes, message: { ...votes.message, epoch: epoch - 1 } }
  for (const sent of [votes, earlier])
    expect(validateMessage(decodeMessage(encodeMessage(packMessage(sent, configuration))))).toEqual(sent)
  expect(encodeMessage(votes).length - encodeMessage(packMessage(votes, configuration)).length).toBeGreaterThan(
    configurationId.length
  )
  const nowhere = { ...packMessage(votes, configuration), position: { clusterId: '', epoch: 0, configurationId: '' } }
  expect(() => validateMessage(nowhere)).toThrow(expect.objectContaining({ code: 'MEMBERSHIP_INVALID_MESSAGE' }))
})

test.each([
  [[1, 2]],
  [[0, 1, 2 ** 32]],
  [[0, -1, 1]],
  [[0, 1.5, 1]],
  ['three'],
  [Array.from({ length: 3 * 4097 }, () => 1)]
])('rejects the packed removals %j', removals => {
  expect(() => validateMessage({ ...alerts([]), removals })).toThrow(
    expect.objectContaining({ code: 'MEMBERSHIP_INVALID_MESSAGE' })
  )
})
