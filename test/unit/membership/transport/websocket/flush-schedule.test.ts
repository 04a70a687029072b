import { expect, onTestFinished, test } from 'vitest'
import { CHANNELS, type Transport } from '../../../../../membership/environment/environment.ts'
import { createWebSocketTransport } from '../../../../../membership/transport/websocket/transport.ts'
import { until } from '../../../../real-io.ts'

test('flushNow writes the queued messages within the turn, and only once', async () => {
  const [from, to] = [0, 1].map(
    (): Transport => createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 } })
  ) as [Transport, Transport]
  for (const transport of [from, to]) {
    await transport.start()
    onTestFinished(() => transport.close())
  }
  const received: unknown[] = []
  to.receive(CHANNELS.client, message => void received.push(message))
  const send = (message: number): void => from.send(to.address!, CHANNELS.client, message)
  send(1)
  await until(() => received.length === 1)
  send(2)
  expect(from.queuedBytes(to.address!)).toBeGreaterThan(0)
  from.flushNow!()
  expect(from.queuedBytes(to.address!)).toBe(0)
  send(3)
  await until(() => received.includes(3))
  expect(received).toEqual([1, 2, 3])
})
