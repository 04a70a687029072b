/** Messages between stores wait for a peer that is about to connect, but not for long, and nothing else waits. */
import { expect, onTestFinished, test } from 'vitest'
import { type Channel, CHANNELS } from '../../../../../membership/environment/environment.ts'
import { EXPECT_MS } from '../../../../../membership/transport/websocket/peers.ts'
import { createWebSocketTransport } from '../../../../../membership/transport/websocket/transport.ts'
import { ManualClock } from '../../../store/client/fixture.ts'
import { until } from './scripted-peer.ts'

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
  await clock.advance(EXPECT_MS)
  await until(() => received.includes('held'))
})

test.each([CHANNELS.membership, CHANNELS.client])('a message on channel %i dials at once', async channel => {
  const { received, send } = await expecting()
  send(channel, 'urgent')
  await until(() => received.includes('urgent') && received.includes('held'))
})
