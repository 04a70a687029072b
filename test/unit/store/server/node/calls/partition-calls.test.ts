/** Two-phase calls through a node that knows nothing about the partition's group. */
import { expect, test, vi } from 'vitest'
import { LinkProgress } from '../../../../../../membership/environment/index.ts'
import {
  PartitionCalls,
  type PartitionCallsComponents
} from '../../../../../../store/server/node/calls/partition-calls.ts'
import { PrepareProgress } from '../../../../../../store/server/partitions/prepare-progress.ts'
import type { ReplicaResponse } from '../../../../../../store/server/replication/protocol/effects.ts'

const MESSAGE = { kind: 'abort', attempt: 'a' } as const
const STORES = ['self', 'leader', 'other']

const error = (code: string, ...hints: string[]): ReplicaResponse =>
  ({ kind: 'error', code, hints: hints.map(storeId => ({ storeId, address: storeId })) }) as unknown as ReplicaResponse

const settled = (): Promise<void> => new Promise(resolve => setImmediate(resolve))

/** A node whose `replica`, if it has one, gives `response` to every call. A store's address is its name. */
function node(level: number, replica?: object, response?: ReplicaResponse) {
  const sent: { to: string; respond: (response: ReplicaResponse, hasResponded: boolean) => void }[] = []
  const send = (to: string, _call: unknown, _waitMs: number, respond: (typeof sent)[number]['respond']): void =>
    void sent.push({ to, respond })
  const contacts = {
    isUnreachable: (_store: string) => false,
    check: () => {},
    doubt: vi.fn(),
    isUnresponsive: () => false
  }
  let tickets = 0
  const calls: PartitionCalls = new PartitionCalls({
    environment: { clock: { now: () => 0, setTimer: () => () => {} }, transport: { send: () => {} } },
    host: {
      self: 'self',
      level,
      reads: {},
      prepares: new PrepareProgress(() => 0),
      links: new LinkProgress({}),
      liveness: { slow: { stores: new Set() }, contacts, reportSilence: () => {} },
      replica: () => replica,
      apply: (_partition: number, { ticket }: { ticket: never }) => calls.respond(ticket, response!)
    },
    relay: { send },
    responder: {
      cluster: 1,
      error: (code: string) => ({ kind: 'error', code, message: '', definite: true, epoch: 1 })
    },
    nextTicket: () => ++tickets,
    refusal: () => undefined
  } as unknown as PartitionCallsComponents)
  vi.spyOn(calls.exchange, 'call').mockImplementation(send)
  calls.changeView({
    configuration: { members: STORES.map(storeId => ({ storeId, address: storeId })) },
    state: {
      controls: { level: 7 },
      placement: { partitions: 1, seats: () => ['other', 'leader'], formerHolders: () => [] }
    }
  } as never)
  return { calls, sent, contacts }
}

test.each([
  ['a replica without a group', {}, error('NOT_OWNER'), ['leader']],
  ['no replica', undefined, undefined, ['leader']],
  ['a replica that has left its group', { group: {}, isMember: false }, error('NOT_OWNER', 'other'), ['leader']],
  ['a member that expects the same leader', { group: {}, isMember: true }, error('NOT_LEADER', 'leader'), ['leader']],
  ['a member that expects another leader', { group: {}, isMember: true }, error('NOT_LEADER', 'other'), []]
])('relaying through a node with %s', async (_name, replica, response, targets) => {
  const { calls, sent, contacts } = node(2, replica, response)
  const call = { partition: 0, message: MESSAGE, relay: { to: 'leader', waitMs: 1000 } }
  calls.exchange.receive({ cluster: 1, items: [{ kind: 'call', number: 1, call }] } as never, 'other')
  await settled()
  expect(sent.map(({ to }) => to)).toEqual(targets)
  expect(contacts.doubt.mock.calls.flat()).toEqual(targets)
})

test('a node outside the group refuses to relay over a broken path, although it reaches another replica', async () => {
  const { calls, sent, contacts } = node(2)
  contacts.isUnreachable = store => store === 'leader'
  const call = { partition: 0, message: MESSAGE, relay: { to: 'leader', waitMs: 1000 } }
  calls.exchange.receive({ cluster: 1, items: [{ kind: 'call', number: 1, call }] } as never, 'other')
  await settled()
  expect(sent).toEqual([])
})

test.each([1, 2])('a caller tries the leader again if its relay knows of none: level %i', async level => {
  const { calls, sent } = node(level, { expectedLeader: 'leader' })
  const call = async (...responses: [ReplicaResponse, boolean][]): Promise<void> => {
    calls.call(0, MESSAGE, () => {})
    await settled()
    for (const response of responses) sent.at(-1)!.respond(...response)
  }
  await call([error('NOT_LEADER'), false])
  await call([error('NOT_LEADER', 'leader'), true], [error('NOT_OWNER'), true])
  await call([error('NOT_LEADER', 'leader'), true])
  // The third message is the one that `other` was asked to relay.
  expect(sent.map(({ to }) => to)).toEqual(['leader', 'other', 'other', 'other', 'leader'])
})

test.each([1, 2])('a caller tries the leader again if its relay names a former one: level %i', async level => {
  const { calls, sent } = node(level, { expectedLeader: 'leader' }, error('NOT_LEADER', 'leader'))
  calls.call(0, MESSAGE, () => {})
  await settled()
  sent.at(-1)!.respond(error('NOT_LEADER'), false)
  calls.call(0, MESSAGE, () => {})
  await settled()
  sent.at(-1)!.respond(error('NOT_LEADER', 'leader'), true)
  sent.at(-1)!.respond(error('NOT_OWNER', 'self'), true)
  await settled()
  expect(sent.map(({ to }) => to)).toEqual(['leader', 'other', 'other', 'leader'])
})
