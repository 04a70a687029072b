/** Event streams share their memory budget fairly. The nodes are scripted, and time is virtual. */
import { expect, test } from 'vitest'
import { WATCH_SOURCE } from '../../../../../store/client/watch/source.ts'
import { ByteBudget, WAITING_MAX } from '../../../../../store/http/base/byte-budget.ts'
import { EventStream, RETRY_MS } from '../../../../../store/http/data/event-stream.ts'
import type { BodyStream } from '../../../../../store/http/base/body-stream.ts'
import { Fixture, ManualClock, watch } from '../../client/fixture.ts'
import { packEntries, ScriptedStream } from '../../client/watch/scripted-stream.ts'

const MIB = 2 ** 20

/** A client that is slow but never counts as stalled. After the first ID it receives nothing until `read` is called. */
class Reader {
  readonly blockedSinceMs = Infinity
  readonly signal = new AbortController().signal
  text = ''
  read = (): void => {}
  readonly #reading = new Promise<void>(resolve => {
    this.read = resolve
  })

  get keys(): string[] {
    return [...this.text.matchAll(/"key":"([^"]+)"/g)].map(([, key]) => key!)
  }

  disconnect(): void {}

  async write(text: string): Promise<void> {
    if (this.text !== '') await this.#reading
    this.text += text
  }
}

async function startStream(clock: ManualClock, budget: ByteBudget) {
  const fixture = await Fixture.open()
  const reader = new Reader()
  const events = new EventStream(
    {
      createSource: options => fixture.client[WATCH_SOURCE](options),
      bodyStream: reader as unknown as BodyStream,
      budget,
      clock,
      closing: reader.signal
    },
    { prefix: Buffer.alloc(0), since: undefined, initial: false }
  )
  const outcome = watch(events.start().then(() => events.run()))
  const nodes = await ScriptedStream.opened(fixture)
  for (const node of nodes) node.accept(0)
  await fixture.turn()
  return { reader, nodes, outcome }
}

/** Announces a large value. Returns a function that sends it if the node has the credit, and reports if it has. */
function offer(node: ScriptedStream, valueBytes: number): () => boolean {
  const entries = { 1: { [node.to]: 'x'.repeat(valueBytes) } }
  const bytes = packEntries(entries).length
  node.send({ blocked: { partition: node.partition, bytes } })
  return () => {
    if (node.credit >= bytes && node.positions.get(node.partition) === 0) node.push(entries)
    return node.credit >= bytes
  }
}

test('a slow reader of large values leaves room for other streams, and gets each value once', async () => {
  const clock = new ManualClock()
  const budget = new ByteBudget(clock, 5 * MIB)
  const slow = await startStream(clock, budget)
  const offers = slow.nodes.map(node => offer(node, 2 * MIB))
  await clock.advance(0)
  expect(offers.map(send => send())).toEqual([true, false, false])
  const fast = await startStream(clock, budget)
  fast.reader.read()
  const send = offer(fast.nodes[0]!, MIB)
  await clock.advance(0)
  expect(send()).toBe(true)
  await clock.advance(0)
  expect(fast.reader.keys).toHaveLength(1)
  slow.reader.read()
  for (const next of offers) {
    expect(next()).toBe(true)
    await clock.advance(0)
  }
  expect(slow.reader.keys.sort()).toEqual(['a:1', 'b:1', 'c:1'])
})

test('a stream that cannot even queue for memory tries again later', async () => {
  const clock = new ManualClock()
  const budget = new ByteBudget(clock, MIB)
  const held = await budget.reserve(MIB, new Reader())
  for (let count = 0; count < WAITING_MAX; count++)
    void budget.reserve(MIB, new Reader()).then(reservation => {
      reservation.release()
    })
  const { nodes } = await startStream(clock, budget)
  const send = offer(nodes[0]!, MIB / 2)
  await clock.advance(100)
  held.release()
  await clock.advance(0)
  expect(send()).toBe(false)
  await clock.advance(RETRY_MS)
  expect(send()).toBe(true)
})

test('a stream that becomes too old sends the ID of its last event before it is cut off', async () => {
  const clock = new ManualClock()
  const { reader, nodes, outcome } = await startStream(clock, new ByteBudget(clock, MIB))
  reader.read()
  nodes[0]!.push({ 1: { key: 'x' } })
  nodes[0]!.send({ error: { code: 'WATCH_TOO_OLD', message: 'gone' } })
  await clock.advance(0)
  expect(outcome.error).toMatchObject({ code: 'WATCH_TOO_OLD' })
  expect(reader.text).toMatch(/^id: (\S+)\n\ndata: .*\n\nid: (?!\1\n)\S+\n\n$/)
})
