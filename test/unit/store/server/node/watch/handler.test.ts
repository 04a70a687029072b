/** How a node admits, numbers and relays the messages of watch streams. The node leads no partition. */
import { expect, test } from 'vitest'
import type { Remote } from '../../../../../../membership/environment/environment.ts'
import { SeededRandom } from '../../../../../../membership/environment/seeded-random.ts'
import { nextTurn, silentLog } from '../../../../../../membership/environment/system.ts'
import { WatchHandler, type WatchHandlerComponents } from '../../../../../../store/server/node/watch/handler.ts'
import { ManualClock, NotingTransport } from '../../../client/fixture.ts'

const SUBSCRIPTION = { credit: 0, partitions: [], positions: [] }
const OPEN = { kind: 'watchOpen', stream: 1, cluster: 7, prefix: new Uint8Array(), heartbeatMs: 5000, ...SUBSCRIPTION }
const UPDATE = { kind: 'watchUpdate', stream: 1, heartbeat: true, ...SUBSCRIPTION }

function setUp() {
  const [clock, transport] = [new ManualClock(), new NotingTransport()]
  const verifier = { verify: () => {} }
  const host = { reads: { verifier, sharedVerifier: verifier } } as unknown as WatchHandlerComponents['host']
  const handler = new WatchHandler(
    {
      environment: { clock, random: new SeededRandom(1), transport, log: silentLog },
      host,
      own: {} as WatchHandlerComponents['own'],
      budget: { fits: () => true, add: () => {} }
    },
    { bytesMax: 10_000, logEntriesMax: 1024 }
  )
  handler.changeView({ number: 7, partitions: 8, keyBytesMax: 1024, members: new Set(['a:1', 'b:1']) })
  const replies: unknown[] = []
  const remote = { connectionId: 1, reply: (message: unknown) => replies.push(message) } as unknown as Remote
  /** Delivers a message, and returns the replies to the client. */
  const receive = async (message: object, from = remote): Promise<unknown[]> => {
    expect(handler.receive(message, from)).toBe(true)
    await nextTurn()
    return replies.splice(0)
  }
  return { handler, clock, transport, receive }
}

const reset = (reason: RegExp): unknown[] => [{ kind: 'watchReset', reason: expect.stringMatching(reason) as string }]

test.each([
  ['another cluster', { cluster: 8 }, /another cluster/],
  ['a relay to an address that is not a member', { relayTo: 'c:1' }, /not a member/],
  ['a partition that does not exist', { partitions: [8], positions: [0] }, /invalid/],
  ['the same partition twice', { partitions: [1, 1], positions: [0, 0] }, /invalid/],
  ['a partition without a position', { partitions: [1] }, /invalid/],
  ['a partition besides its only one', { onlyPartition: 2, partitions: [1], positions: [0] }, /invalid/]
])('refuses a stream for %s', async (_name, fields, reason) => {
  const { handler, clock, transport, receive } = setUp()
  expect(await receive({ ...OPEN, ...fields })).toMatchObject(reset(reason))
  expect([handler.streams, clock.timers, transport.watchMessages]).toEqual([0, 0, []])
})

test('ignores a malformed message and a duplicate, and resets the stream at a gap', async () => {
  const { receive } = setUp()
  expect(await receive({ ...OPEN, credit: -1 })).toEqual([])
  await receive(OPEN)
  expect(await receive({ ...UPDATE, number: 1 })).toMatchObject([{ kind: 'watchBatch', number: 0 }])
  expect([await receive(OPEN), await receive({ ...UPDATE, number: 1 })]).toEqual([[], []])
  expect(await receive({ ...UPDATE, number: 3 })).toMatchObject(reset(/lost/))
  expect(await receive({ ...UPDATE, number: 2 })).toMatchObject(reset(/does not know/))
})

test('limits the memory of streams, and frees it when their connection closes', async () => {
  const { handler, receive } = setUp()
  const open = (stream: number): Promise<unknown[]> => receive({ ...OPEN, stream, prefix: new Uint8Array(3000) })
  expect([await open(1), await open(2), await open(3)]).toMatchObject([[], [], reset(/overloaded/)])
  handler.onLink({ kind: 'closed', address: 'client', connectionId: 1 })
  expect([await open(3), handler.streams]).toEqual([[], 1])
})

test('relays only the batches of the node that it asked, and resets the stream if it loses that node', async () => {
  const { handler, transport, receive } = setUp()
  await receive({ ...OPEN, stream: 9, relayTo: 'b:1' })
  const [{ to, message }] = transport.watchMessages as [(typeof transport.watchMessages)[number]]
  expect([to, 'relayTo' in message]).toEqual(['b:1', false])
  const batch = { kind: 'watchBatch', number: 0, segments: [], entries: new Uint8Array(), released: [1] }
  const from = (address: string): Promise<unknown[]> =>
    receive({ ...batch, stream: message.stream }, { address } as Remote)
  expect([await from('a:1'), await from('b:1')]).toEqual([[], [{ ...batch, stream: 9 }]])
  handler.onLink({ kind: 'closed', address: 'b:1' })
  expect(await from('b:1')).toMatchObject(reset(/cannot reach/))
})
