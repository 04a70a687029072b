/**
 * Validation of the messages that arrive on the membership channel.
 *
 * Mutations caught: unknown kinds are accepted; lists have no limit; unsorted cuts are accepted.
 */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { MembershipError } from '../../../../membership/base/errors.ts'
import { validateMessage } from '../../../../membership/protocol/messages.ts'
import { WIRE_VERSIONS } from '../../../../membership/base/versions.ts'

const sender = { id: 'a', address: '10.0.0.1:7000' }
const position = { clusterId: 'c', epoch: 3, configurationId: 'x' }
const member = {
  id: 'j',
  address: '10.0.0.9:7000',
  storeId: 's',
  incarnation: 1,
  metadata: { zone: 'z', weight: 1, tags: { rack: '7' } },
  metadataVersion: 2
}
const update = { member: 'u', version: 1, metadata: member.metadata }
const ask = {
  kind: 'join-ask',
  protocol: WIRE_VERSIONS.membership,
  clusterName: 'test',
  clusterId: '',
  settings: { q: 64 },
  member,
  founding: false
}

const valid: Record<string, unknown>[] = [
  { kind: 'probe', sender, position, to: 'b', sequence: 4 },
  { kind: 'probe-reply', sender, position, member, clusterName: 'test', to: 'b', sequence: 4 },
  ask,
  { kind: 'join-request', ask, position },
  { kind: 'join-relay', sender, position, ask },
  { kind: 'join-consent', sender, position, member: 'b' },
  { kind: 'join-observers', position, observers: ['10.0.0.2:7000'] },
  { kind: 'join-held', clusterId: 'c', held: 3, expected: 9 },
  { kind: 'join-redirect', cluster: { clusterId: 'c1', clusterName: 'one' }, addresses: ['10.0.0.2:7000'] },
  { kind: 'join-refused', cluster: { clusterId: '', clusterName: 'one' }, reason: 'no', retry: false, spent: false },
  { kind: 'join-refused', reason: 'from an earlier version', retry: false, spent: false },
  { kind: 'admitted', position, member: 'j', offer: true },
  { kind: 'snapshot', configuration: Uint8Array.of(1), state: new Uint8Array(0) },
  { kind: 'fetch-decisions', sender, position, gap: false },
  {
    kind: 'decisions',
    sender,
    position,
    decisions: [
      {
        previousId: 'x',
        epoch: 4,
        id: 'y',
        cut: { joins: [member], removals: ['a', 'b'], updates: [update] },
        ballot: { round: 0, member: 0 },
        voters: ['a']
      }
    ]
  },
  { kind: 'alerts', sender, position, reports: [{ status: 'remove', attempt: 0, subject: 'b', observers: 0b101 }] },
  {
    kind: 'alerts',
    sender,
    position,
    reports: [{ status: 'join', attempt: 1, record: 'd', joiner: member, observers: 2 ** 31 }]
  },
  { kind: 'alerts', sender, position, reports: [{ status: 'join', attempt: 0, record: 'd', observers: 1 }] },
  { kind: 'alerts', sender, position, reports: [{ status: 'update', attempt: 0, update, observers: 1 }] },
  { kind: 'leave', sender, position },
  { kind: 'returned', sender, position, member, others: [member], answer: true },
  { kind: 'present', sender, position, others: [member] },
  { kind: 'confirm', sender, position, round: 3 },
  { kind: 'confirmed', sender, position, round: 3 }
]

describe('validateMessage', () => {
  test('accepts every kind of message, and drops undeclared fields', () => {
    for (const message of valid) {
      expect(validateMessage(structuredClone(message))).toEqual(message)
      expect(validateMessage({ ...message, undeclared: 1 })).toEqual(message)
    }
  })

  test('rejects a message with a missing field or a field of the wrong type', () => {
    for (const message of valid) {
      for (const field of Object.keys(message)) {
        const { [field]: _, ...rest } = message
        const isOptional = message['kind'] === 'join-refused' && field === 'cluster'
        if (!isOptional)
          expect(() => validateMessage(rest), `${String(message['kind'])} without ${field}`).toThrow(MembershipError)
        for (const wrong of [null, Symbol.iterator, { a: {} }, Number.NaN]) {
          expect(() => validateMessage({ ...message, [field]: wrong }), `${String(message['kind'])}.${field}`).toThrow(
            MembershipError
          )
        }
      }
    }
  })

  test('rejects oversized lists and strings, unsorted cuts, and addresses without a port', () => {
    const report = (observers: number): unknown => ({ status: 'remove', attempt: 0, subject: 'b', observers })
    const decision = (cut: unknown): unknown => ({
      kind: 'decisions',
      sender,
      position,
      decisions: [{ previousId: 'x', epoch: 4, id: 'y', cut, ballot: { round: 0, member: 0 }, voters: ['a'] }]
    })
    const bad = [
      { kind: 'alerts', sender, position, reports: Array.from({ length: 5000 }, () => report(1)) },
      { kind: 'alerts', sender, position, reports: [report(2 ** 32)] },
      { kind: 'alerts', sender, position, reports: [report(-1)] },
      { kind: 'alerts', sender, position, reports: [{ status: 'join', attempt: 0, joiner: member, observers: 1 }] },
      { kind: 'leave', sender: { ...sender, id: 'i'.repeat(65) }, position },
      { kind: 'leave', sender: { ...sender, address: 'nowhere' }, position },
      decision({ joins: [], removals: ['b', 'a'], updates: [] }),
      decision({ joins: [], removals: ['a', 'a'], updates: [] }),
      decision({ joins: [], removals: [], updates: [] }),
      decision({ joins: [], removals: ['a'] }),
      decision({ joins: [], removals: [], updates: [{ ...update, member: 'v' }, update] }),
      decision({ joins: [], removals: [], updates: [update, { ...update, version: 2 }] }),
      decision({ joins: [{ ...member, metadataVersion: -1 }], removals: [], updates: [] }),
      ...[
        { ...update, version: 0 },
        { ...update, version: 0.5 },
        { ...update, version: undefined },
        { ...update, member: '' },
        { ...update, metadata: {} },
        { ...update, metadata: { zone: 'z'.repeat(129), weight: 1, tags: {} } },
        { ...update, metadata: { zone: '', weight: 1001, tags: {} } },
        { ...update, metadata: { zone: '', weight: 1, tags: { name: 'v'.repeat(513) } } },
        {
          ...update,
          metadata: { zone: '', weight: 1, tags: Object.fromEntries(Array.from({ length: 65 }, (_, i) => [i, 'v'])) }
        }
      ].flatMap(wrong => [
        decision({ joins: [], removals: [], updates: [wrong] }),
        { kind: 'alerts', sender, position, reports: [{ status: 'update', attempt: 0, update: wrong, observers: 1 }] }
      ]),
      { kind: 'alerts', sender, position, reports: [{ status: 'update', attempt: 0, update, observers: 3 }] },
      { kind: 'alerts', sender, position, reports: [{ status: 'update', attempt: 0, update, observers: 0 }] },
      { kind: 'alerts', sender, position, reports: [{ status: 'update', attempt: 0, observers: 1 }] }
    ]
    for (const message of bad) expect(() => validateMessage(message)).toThrow(MembershipError)
  })

  test('rejects arbitrary values, always with a MembershipError', async () => {
    await fc.assert(
      fc.property(fc.anything(), value => {
        expect(() => validateMessage(value)).toThrow(MembershipError)
      }),
      { numRuns: 500 }
    )
  })
})
