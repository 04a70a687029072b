/** Calls between nodes: how they share messages, and that each ends once, with the response that belongs to it. */
import { expect, test } from 'vitest'
import { type LinkEvent, LinkProgress, SeededRandom } from '../../../../../../membership/environment/index.ts'
import { nextTurn, silentLog } from '../../../../../../membership/environment/system.ts'
import {
  CALL_BLOCK_BYTES,
  type CallBlock,
  decodeCallBlock,
  type PartitionCall
} from '../../../../../../store/server/node/calls/call-block.ts'
import { CallExchange } from '../../../../../../store/server/node/calls/call-exchange.ts'
import { Responder } from '../../../../../../store/server/node/calls/responder.ts'
import { PrepareProgress } from '../../../../../../store/server/partitions/prepare-progress.ts'
import type { TwoPhaseMessage } from '../../../../../../store/protocol/client-messages.ts'
import { ManualClock } from '../../../client/fixture.ts'

const MEMBERS = new Set(['a:1', 'b:1', 'c:1'])
const finish = (seq: number): TwoPhaseMessage => ({ kind: 'finish', attempt: 'a', seq })

/** A process of a node. It responds to a finish with the same log index. */
class Peer {
  readonly clock = new ManualClock()
  readonly exchange: CallExchange
  readonly served: PartitionCall[] = []
  /** The log index or the error code with which each call ended. A `!` marks a call that had no response. */
  readonly ended: (number | string)[] = []
  onLink: (event: LinkEvent) => void = () => {}
  #sent: { to: string; block: CallBlock; stream: number | undefined }[] = []

  constructor(seed: number, cluster = 7) {
    const responder = new Responder({ clock: this.clock, log: silentLog }, 1000)
    responder.cluster = cluster
    this.exchange = new CallExchange({
      links: new LinkProgress({}),
      prepares: new PrepareProgress(() => this.clock.now()),
      environment: {
        clock: this.clock,
        random: new SeededRandom(seed),
        transport: {
          send: (to, _, message, stream) => {
            this.#sent.push({ to, block: decodeCallBlock(message as Record<string, unknown>), stream })
          },
          connect: () => {},
          onLink: listener => {
            this.onLink = listener
            return () => {}
          }
        }
      },
      responder,
      serve: (call, respond) => {
        this.served.push(call)
        if (call.message.kind === 'finish') respond({ kind: 'done', seq: call.message.seq })
      }
    })
    this.exchange.changeView(MEMBERS, 7)
  }

  call(to: string, message: TwoPhaseMessage, timeoutMs = 1000): void {
    this.exchange.call(to, { partition: 0, message }, timeoutMs, (response, hasResponded) => {
      this.ended.push(
        response.kind === 'done' ? response.seq : `${(response as { code: string }).code}${hasResponded ? '' : '!'}`
      )
    })
  }

  /** Ends the turn, and returns its messages. */
  async sent(): Promise<{ to: string; block: CallBlock; stream: number | undefined }[]> {
    await nextTurn()
    return this.#sent.splice(0)
  }

  /** Receives this turn's messages of another peer, and returns its own. */
  async answer(other: Peer, from: string): Promise<CallBlock> {
    for (const { block } of await other.sent()) this.exchange.receive(block, from)
    return (await this.sent())[0]!.block
  }
}

test('the calls and responses of a turn share one message per peer', async () => {
  const [a, b] = [new Peer(1), new Peer(2)]
  a.call('b:1', finish(1))
  a.call('c:1', finish(2))
  a.call('b:1', finish(3))
  const sent = await a.sent()
  expect(sent.map(({ to, block }) => [to, block.items.length])).toEqual([
    ['b:1', 2],
    ['c:1', 1]
  ])
  b.exchange.receive(sent[0]!.block, 'a:1')
  b.call('a:1', finish(4))
  const back = await b.sent()
  expect(back.map(({ block }) => block.items.map(({ kind }) => kind))).toEqual([['response', 'response', 'call']])
  a.exchange.receive(back[0]!.block, 'b:1')
  a.exchange.receive(back[0]!.block, 'b:1')
  expect(a.ended, 'a duplicate ends no call twice').toEqual([1, 3])
})

test('many calls fill several blocks, and a large part travels alone in its own stream', async () => {
  const a = new Peer(1)
  const steps = [{ kind: 'put', key: Uint8Array.of(1), value: new Uint8Array(CALL_BLOCK_BYTES) }] as const
  a.call('b:1', finish(0))
  a.call('b:1', { kind: 'prepare', attempt: 'a', home: 1, age: 0, steps })
  for (let seq = 1; seq < 3000; seq++) a.call('b:1', finish(seq))
  const [large, ...small] = await a.sent()
  expect([large!.block.items.length, large!.stream !== 0]).toEqual([1, true])
  expect(small.map(({ stream }) => stream)).toEqual([0, 0])
  expect(small.flatMap(({ block }) => block.items)).toHaveLength(3000)
})

test('each call times out at its own deadline, on one timer', async () => {
  const a = new Peer(1)
  for (const timeoutMs of [3000, 1000, 2000]) a.call('b:1', finish(1), timeoutMs)
  const counts = []
  for (const ms of [999, 1, 999, 1, 999, 1]) {
    expect(a.clock.timers).toBe(1)
    await a.clock.advance(ms)
    counts.push(a.ended.length)
  }
  expect([counts, a.clock.timers]).toEqual([[0, 1, 1, 2, 2, 3], 0])
  a.call('b:1', finish(1))
  await a.clock.advance(1000)
  expect(a.ended).toEqual(Array(4).fill('NOT_LEADER!'))
})

test.each<[string, (peer: Peer) => void]>([
  ['the connection closes', peer => peer.onLink({ kind: 'closed', address: 'b:1' })],
  ['the connection is refused', peer => peer.onLink({ kind: 'refused', address: 'b:1' })],
  ['it leaves the cluster', peer => peer.exchange.changeView(new Set(['a:1', 'c:1']), 7)]
])('only the calls to a peer end when %s, and late responses are ignored', async (_, fault) => {
  const a = new Peer(1)
  a.call('b:1', finish(1))
  a.call('c:1', finish(2))
  const responses = await new Peer(2).answer(a, 'a:1')
  a.onLink({ kind: 'opened', address: 'c:1' })
  fault(a)
  a.exchange.receive(responses, 'b:1')
  expect(a.ended).toEqual(['NOT_LEADER!'])
  a.exchange.receive(responses, 'c:1')
  expect(a.ended).toEqual(['NOT_LEADER!', 2])
})

test('a response counts only if it comes from the node that was called', async () => {
  const a = new Peer(1)
  a.call('b:1', finish(1))
  a.exchange.receive(await new Peer(2).answer(a, 'a:1'), 'c:1')
  expect(a.ended).toEqual([])
})

test('a response to an earlier process ends no call of the next', async () => {
  const [before, after] = [new Peer(1), new Peer(2)]
  before.call('b:1', finish(1))
  after.call('b:1', finish(2))
  after.exchange.receive(await new Peer(3).answer(before, 'a:1'), 'b:1')
  expect(after.ended).toEqual([])
})

test.each([
  ['a node that is not a member', 'x:1', 7, 'NOT_OWNER'],
  ['a member of another cluster', 'a:1', 8, 'NOT_LEADER!']
])('the calls of %s are not served', async (_, from, cluster, end) => {
  const [a, b] = [new Peer(1, cluster), new Peer(2)]
  a.call('b:1', finish(1))
  a.exchange.receive(await b.answer(a, from), 'b:1')
  expect([b.served, a.ended]).toEqual([[], [end]])
})

test('an invalid call gets an error, and the rest of its block is served', async () => {
  const a = new Peer(1)
  a.call('b:1', finish(2 ** 53))
  a.call('b:1', finish(1))
  a.exchange.receive(await new Peer(2).answer(a, 'a:1'), 'b:1')
  expect(a.ended).toEqual(['STORE_INVALID_MESSAGE', 1])
})

test('a call stays open for as long as its peer serves it, and its probes reach no replica', async () => {
  const [a, b] = [new Peer(1), new Peer(2)]
  a.call('b:1', { kind: 'abort', attempt: 'a' })
  for (let round = 0; round < 10; round++) {
    await a.clock.advance(500)
    a.exchange.receive(await b.answer(a, 'a:1'), 'b:1')
  }
  expect([a.ended, b.served.length]).toEqual([[], 1])
  await a.clock.advance(1000)
  expect(a.ended).toEqual(['NOT_LEADER!'])
})

test('a pause of the caller does not count towards the timeout, but the silence after it does', async () => {
  const a = new Peer(1)
  a.call('b:1', finish(1))
  a.clock.pause(5000)
  await a.clock.advance(100)
  expect(a.ended).toEqual([])
  await a.clock.advance(1000)
  expect(a.ended).toEqual(['NOT_LEADER!'])
})

test.each(['call', 'response'])('the first probe reveals a lost %s', async lost => {
  const [a, b] = [new Peer(1), new Peer(2)]
  a.call('b:1', finish(1))
  await (lost === 'call' ? a.sent() : b.answer(a, 'a:1'))
  await a.clock.advance(500)
  a.exchange.receive(await b.answer(a, 'a:1'), 'b:1')
  expect(a.ended).toEqual(['NOT_READY!'])
})

test('a call ends if it is lost, and its peer refuses the probe of a stranger', async () => {
  const [a, b] = [new Peer(1), new Peer(2)]
  a.call('b:1', finish(1))
  await a.sent()
  await a.clock.advance(500)
  a.exchange.receive(await b.answer(a, 'stranger:1'), 'b:1')
  expect(a.ended).toEqual(['NOT_LEADER!'])
})

test('no timer survives the node', () => {
  const a = new Peer(1)
  a.call('b:1', finish(1))
  a.exchange.stop()
  a.call('b:1', finish(2), 10)
  expect(a.clock.timers).toBe(0)
})
