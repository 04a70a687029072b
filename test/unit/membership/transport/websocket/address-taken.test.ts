/** A transport finds out whether its advertised address leads to another process (rule M20). */
import { expect, onTestFinished, test } from 'vitest'
import { CHANNELS, type LinkEvent } from '../../../../../membership/environment/environment.ts'
import type { WebSocketTransportOptions } from '../../../../../membership/transport/websocket/options.ts'
import {
  createWebSocketTransport,
  type WebSocketTransport
} from '../../../../../membership/transport/websocket/transport.ts'

const PATIENCE_MS = 20_000

async function started(options: WebSocketTransportOptions): Promise<WebSocketTransport> {
  const transport = createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 }, ...options })
  onTestFinished(() => transport.close())
  await transport.start()
  return transport
}

test.each([{}, { secret: 'a secret that is long enough for the transport' }])(
  "finds the original without disturbing the original's connections: %o",
  async access => {
    const [original, peer] = [await started(access), await started(access)]
    const events: LinkEvent['kind'][] = []
    peer.onLink(({ kind }) => events.push(kind))
    const deliver = (): Promise<unknown> =>
      new Promise(resolve => {
        original.receive(CHANNELS.membership, resolve)
        peer.send(original.address!, CHANNELS.membership, 'hello')
      })
    await deliver()
    const clone = await started({ ...access, advertise: original.address })
    expect(await clone.isAddressTaken!(PATIENCE_MS)).toBe(true)
    await deliver()
    expect(events).toEqual(['opened'])
  }
)

test('an address is free if it leads nowhere, to the transport itself, or to a process with another address', async () => {
  const gone = await started({})
  const port = Number(gone.address!.split(':')[1])
  await gone.close()
  const advertise = `localhost:${port}`
  const elsewhere = await started({ advertise })
  expect(await elsewhere.isAddressTaken!(PATIENCE_MS)).toBe(false)

  const itself = await started({ listen: { host: '127.0.0.1', port }, advertise })
  expect(await itself.isAddressTaken!(PATIENCE_MS)).toBe(false)
  await itself.close()

  await started({ listen: { host: '127.0.0.1', port } })
  expect(await elsewhere.isAddressTaken!(PATIENCE_MS)).toBe(false)
})
