/**
 * The client's side of overload control: progress checks, cancellation, lanes and windows. The test plays the nodes.
 */
import { expect, test } from 'vitest'
import { Fixture, type Sent, values, watch, withBase } from '../fixture.ts'

const reads = async (fixture: Fixture): Promise<Sent[]> =>
  (await fixture.take()).filter(({ message }) => message.kind === 'read' && message.keys.length > 0)

/** Responds to the last check. */
function report(fixture: Fixture, verdict: 'working' | 'stalled'): void {
  const { message } = fixture.transport.control.at(-1)!
  if (message.kind !== 'check') throw new Error(`expected a check, not ${message.kind}`)
  const { request, cluster, requests } = message
  fixture.transport.deliver({ kind: 'progress', request, cluster, working: [], stalled: [], [verdict]: requests })
}

test('waits while the node reports that it is working, and moves on once the request has stalled', async () => {
  const fixture = await Fixture.open()
  watch(fixture.client.get('k'))
  await reads(fixture)
  for (let round = 0; round < 6; round++) {
    await fixture.clock.advance(500)
    report(fixture, 'working')
  }
  await fixture.clock.advance(500)
  report(fixture, 'stalled')
  await fixture.clock.advance(499)
  expect(await reads(fixture)).toEqual([])
  await fixture.clock.advance(1)
  expect(await reads(fixture)).toHaveLength(1)
})

test('waits while the node responds to earlier requests, and times out one timeout after its last response', async () => {
  const fixture = await Fixture.open()
  for (let count = 0; count < 5; count++) watch(fixture.client.get('k'))
  for (const sent of (await reads(fixture)).slice(0, 4)) {
    await fixture.clock.advance(800)
    fixture.answer(sent, values(1, 'v'))
  }
  await fixture.clock.advance(999)
  expect(await reads(fixture)).toEqual([])
  await fixture.clock.advance(1)
  expect(await reads(fixture)).toHaveLength(1)
})

test('cancels the requests that miss their deadline in one message, and none that had a response', async () => {
  const fixture = await Fixture.open()
  for (let count = 0; count < 3; count++) watch(fixture.client.get('k', { deadlineMs: 100 }))
  const [first, ...others] = await reads(fixture)
  fixture.answer(first!, values(1, 'v'))
  await fixture.clock.advance(100)
  const requests = expect.arrayContaining(others.map(({ message }) => message.request)) as unknown
  expect(fixture.transport.control).toMatchObject([{ to: first!.to, message: { kind: 'cancel', requests } }])
  expect(fixture.transport.control[0]!.message).toHaveProperty('requests.length', 2)
})

test('gives a free slot to the kind of call that has the fewest in flight', async () => {
  const fixture = await withBase('k', { operationsInFlightMax: 4 })
  for (let count = 0; count < 20; count++) watch(fixture.client.get('k'))
  watch(fixture.client.put('k', 'v'))
  fixture.answer((await reads(fixture))[0]!, values(1, 'v'))
  expect((await fixture.take()).map(({ message }) => message.kind)).toEqual(['write'])
})

test('sends fewer calls at a time after they have missed their deadlines at a busy node', async () => {
  const fixture = await Fixture.open()
  const issue = (): Promise<Sent[]> => {
    for (let count = 0; count < 100; count++) watch(fixture.client.get('k', { deadlineMs: 100 }))
    return reads(fixture)
  }
  const [first] = await issue()
  await fixture.clock.advance(50)
  fixture.answer(first!, values(1, 'v'))
  await fixture.clock.advance(50)
  const window = await issue()
  expect(window).toHaveLength(16)
  for (let sent = window; sent.length > 0; sent = await reads(fixture))
    for (const read of sent) fixture.answer(read, values(1, 'v'))
  expect(await issue()).toHaveLength(100)
})
