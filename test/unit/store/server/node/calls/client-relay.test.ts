/**
 * Relaying requests to a leader that the client cannot reach: only on request, within limits, without loops, and with a
 * correct `definite` flag.
 *
 * Mutations caught: a response from any node is accepted; a relayed request can be relayed again; more than two leaders
 * are tried; the limits are ignored; `definite` is wrong in either direction; a timer survives the node.
 */
import { expect, test } from 'vitest'
import { type LinkEvent, LinkProgress } from '../../../../../../membership/environment/index.ts'
import type { Configuration } from '../../../../../../membership/model/configuration.ts'
import type { ClientRequest } from '../../../../../../store/protocol/client-messages.ts'
import { isResponse, Relay, type DataRequest } from '../../../../../../store/server/node/calls/client-relay.ts'
import type { ReplicaResponse } from '../../../../../../store/server/replication/protocol/effects.ts'
import { ManualClock } from '../../../client/fixture.ts'

const request = (number: number, base = 5): DataRequest => ({
  kind: 'write',
  request: number,
  cluster: 7,
  partition: 0,
  id: { client: 'c', number, base },
  operations: [{ kind: 'del', key: Buffer.from('k') }],
  relay: { around: ['l:1', 'm:1'], waitMs: 700 }
})
const redirect = (address: string): ReplicaResponse => ({
  kind: 'error',
  code: 'NOT_LEADER',
  message: '',
  definite: true,
  epoch: 1,
  hints: [{ storeId: address, address } as never]
})

interface Parts {
  readonly relay: Relay
  readonly sent: { to: string; message: ClientRequest }[]
  readonly answers: [number, ReplicaResponse][]
  readonly clock: ManualClock
  readonly links: LinkProgress
  readonly link: (event: LinkEvent) => void
}

function relay(limits = { requestsMax: 2, bytesMax: 1000 }): Parts {
  const sent: { to: string; message: ClientRequest }[] = []
  const answers: [number, ReplicaResponse][] = []
  const clock = new ManualClock()
  let listener: (event: LinkEvent) => void = () => {}
  const transport = {
    send: (to: string, _channel: unknown, message: unknown) => {
      sent.push({ to, message: message as ClientRequest })
    },
    connect: () => {},
    onLink: (given: typeof listener) => {
      listener = given
      return () => {
        listener = () => {}
      }
    }
  }
  const links = new LinkProgress({ sinceProgressMs: () => Infinity })
  const made = new Relay(
    {
      transport,
      links,
      isUnreachable: address => address === 'beyond:1',
      clock,
      respond: (ticket, answer) => {
        answers.push([ticket, answer])
      },
      epoch: () => 3
    },
    limits
  )
  return {
    relay: made,
    sent,
    answers,
    clock,
    links,
    link: event => {
      listener(event)
    }
  }
}

test('relays to a leader that the client cannot reach, and accepts a response only from that leader', () => {
  const { relay: one, sent, answers } = relay()
  expect(one.forward(1, request(10), 0, 1, redirect('x:1'))).toBe(false)
  expect(one.forward(1, request(10), 0, 1, { kind: 'written', seq: 1 })).toBe(false)
  expect(one.forward(1, request(10), 0, 1, redirect('l:1'))).toBe(true)
  expect(sent).toMatchObject([{ to: 'l:1', message: { kind: 'write', id: { client: 'c', number: 10, base: 5 } } }])
  expect(sent[0]!.message).not.toHaveProperty('relay')
  const written = { kind: 'written', request: sent[0]!.message.request, seq: 9, cluster: 7 }
  expect([isResponse(written), isResponse(sent[0]!.message), isResponse(null)]).toEqual([true, false, false])
  one.receive(written, 'x:1')
  expect(answers).toEqual([])
  one.receive(written, 'l:1')
  one.receive(written, 'l:1')
  expect(answers).toEqual([[1, { kind: 'written', seq: 9 }]])
})

test('does not relay to a leader that this node cannot reach either', () => {
  const asked = { ...request(1), relay: { around: ['beyond:1'], waitMs: 700 } }
  expect(relay().relay.forward(1, asked, 0, 1, redirect('beyond:1'))).toBe(false)
})

test('outside the group, relays to an unreachable replica only if most are, or if it is the first', () => {
  const { relay: one, sent } = relay()
  const guess = (...addresses: string[]): ReplicaResponse =>
    ({ ...redirect('x:1'), code: 'NOT_OWNER', hints: addresses.map(address => ({ address })) }) as never
  expect(one.forward(1, request(1), 0, 1, guess('x:1', 'y:1', 'l:1'))).toBe(false)
  expect(one.forward(1, request(1), 0, 1, guess('x:1', 'm:1', 'l:1'))).toBe(true)
  expect(one.forward(2, request(2), 0, 1, guess('l:1', 'x:1', 'y:1'))).toBe(true)
  expect(sent.map(({ to }) => to)).toEqual(['m:1', 'l:1'])
})

test('tries at most two leaders, and respects the limits on requests and bytes', () => {
  const { relay: one } = relay()
  expect(one.forward(1, request(1), 1, 600, redirect('m:1'))).toBe(true)
  expect(one.forward(2, request(2), 2, 1, redirect('l:1'))).toBe(false)
  expect(one.forward(3, request(3), 0, 600, redirect('l:1'))).toBe(false)
  expect(one.forward(4, request(4), 0, 100, redirect('l:1'))).toBe(true)
  expect(one.forward(5, request(5), 0, 1, redirect('l:1'))).toBe(false)
})

test.each<[string, boolean, (parts: Parts) => void | Promise<void>]>([
  [
    'its connection is closed',
    false,
    ({ link }) => {
      link({ kind: 'closed', address: 'l:1' })
    }
  ],
  [
    'there is no connection',
    true,
    ({ link }) => {
      link({ kind: 'refused', address: 'l:1' })
    }
  ],
  ['it does not answer', false, ({ clock }) => clock.advance(700)],
  [
    'it has left the cluster',
    false,
    ({ relay: one }) => {
      one.changeView({ members: [] } as unknown as Configuration)
    }
  ]
])('fails a write when %s; definite: %s', async (_what, definite, happen) => {
  const parts = relay()
  parts.relay.forward(1, request(1), 0, 1, redirect('l:1'))
  parts.relay.forward(2, request(2, -1), 0, 1, redirect('l:1'))
  await happen(parts)
  // A write without a base cannot take effect.
  expect(parts.answers.map(([ticket, answer]) => [ticket, answer])).toMatchObject([
    [1, { code: 'NOT_LEADER', definite }],
    [2, { code: 'NOT_LEADER', definite: true }]
  ])
  expect(parts.clock.timers).toBe(0)
})

test('waits for a leader that responds to other messages, unless it reports the request as stalled', async () => {
  const { relay: one, sent, answers, clock, links } = relay()
  const passHalfTimeout = async (): Promise<void> => {
    links.responded(clock.now(), 'l:1')
    await clock.advance(350)
  }
  one.forward(1, request(1), 0, 1, redirect('l:1'))
  one.forward(2, request(2), 0, 1, redirect('l:1'))
  for (let round = 0; round < 4; round++) await passHalfTimeout()
  expect(answers).toEqual([])
  const stalled = [sent[0]!.message.request]
  one.receive({ kind: 'progress', request: sent.at(-1)!.message.request, cluster: 7, working: [], stalled }, 'l:1')
  await passHalfTimeout()
  expect(answers).toMatchObject([[1, { code: 'NOT_LEADER' }]])
  await clock.advance(350)
  expect(answers.map(([ticket]) => ticket)).toEqual([1, 2])
})

test('a node that closes cancels all timers', () => {
  const { relay: one, clock } = relay()
  one.forward(1, request(1), 0, 1, redirect('l:1'))
  expect(clock.timers).toBe(1)
  one.stop()
  expect(clock.timers).toBe(0)
})
