/** Messages between stores wait for a peer that is about to connect, but not for long, and nothing else waits. */
import { expect, onTestFinished, test } from 'vitest'
import { type Channel, CHANNELS } from '../../../../../membership/environment/environment.ts'
import { ExpectedPeers, STEP_MS, STEPS_MAX } from '../../../../../membership/transport/websocket/expected-peers.ts'
import { createWebSocketTransport } from '../../../../../membership/transport/websocket/transport.ts'
import { until } from '../../../../real-io.ts'
import { ManualClock } from '../../../store/client/fixture.ts'

async function expecting() {
  const clock = new ManualClock()
  const [member, joiner] = [clock, new ManualClock()].map(own =>
    createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 }, clock: own })
  ) as [ReturnType<typeof createWebSocketTransport>, ReturnType<typeof createWebSocketTransport>]
  const received: unknown[] = []
  for (const transport of [member, joiner]) {
    await transport.start()
    onTestFinished(() => transport.close())
  }
  for (const channel of Object.values(CHANNELS)) joiner.receive(channel, message => void received.push(message))
  const send = (channel: Channel, message: string): void => member.send(joiner.address!, channel, message)
  ;(member as { expect?(from: string[]): void }).expect!([joiner.address!])
  send(CHANNELS.store, 'held')
  // Round trips to a third process give a dial every chance to arrive.
  const third = createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 } })
  await third.start()
  onTestFinished(() => third.close())
  await new Promise<void>(resolve => {
    let left = 10
    third.receive(CHANNELS.store, (message, from) => from.reply(message))
    member.receive(CHANNELS.store, (message, from) => (left-- > 0 ? from.reply(message) : resolve()))
    member.send(third.address!, CHANNELS.store, 'ping')
  })
  expect(received).toEqual([])
  return { clock, member, joiner, received, send }
}

test('they are sent when the peer connects', async () => {
  const { member, joiner, received } = await expecting()
  joiner.connect(member.address!)
  await until(() => received.includes('held'))
})

test('the peer is dialled if it does not connect', async () => {
  const { clock, received } = await expecting()
  for (let step = 0; step < 2; step++) await clock.advance(STEP_MS)
  await until(() => received.includes('held'))
})

test.each([CHANNELS.membership, CHANNELS.client])('a message on channel %i dials at once', async channel => {
  const { received, send } = await expecting()
  send(channel, 'urgent')
  await until(() => received.includes('urgent') && received.includes('held'))
})

test.each([
  { name: 'an idle process waits for two steps', lateMs: [0, 0, 0], steps: 2 },
  { name: 'a single pause does not prolong the wait much', lateMs: [0, 900, 0, 0, 0], steps: 4 },
  { name: 'a saturated process gives up too', lateMs: Array(2 * STEPS_MAX).fill(300), steps: STEPS_MAX }
])('$name', ({ lateMs, steps }) => {
  let now = 0
  let fire: (() => void) | undefined
  const setTimer = (_ms: number, callback: () => void) => {
    fire = callback
    return () => (fire = undefined)
  }
  const overdue: string[] = []
  const expected = new ExpectedPeers({ now: () => now, wallNow: () => now, setTimer }, peer => overdue.push(peer))
  for (const peer of ['old:1', 'new:1']) expected.add(peer)
  expected.delete('new:1')
  let fired = 0
  for (; fire !== undefined && fired < lateMs.length; fired++) {
    now += STEP_MS + lateMs[fired]
    fire()
  }
  expect({ fired, overdue, fire }).toEqual({ fired: steps, overdue: ['old:1'], fire: undefined })
})
