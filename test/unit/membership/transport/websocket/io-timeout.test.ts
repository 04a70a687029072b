/**
 * Connections between busy processes. A response that has arrived is read before a timeout fires, and a process that
 * accepts one connection per event loop turn is reached by everything that dials it at once.
 *
 * Mutations caught: a timeout is a single timer; every connection attempt has the same timeout.
 */
import { describe, expect, onTestFinished, test } from 'vitest'
import { CHANNELS, type LinkEvent } from '../../../../../membership/environment/environment.ts'
import { createWebSocketTransport } from '../../../../../membership/transport/websocket/transport.ts'
import type { WebSocketTransportOptions } from '../../../../../membership/transport/websocket/options.ts'
import { WAIT_TIMEOUT_MS } from '../../../../../store/testing/verify/eventually.ts'

async function node(options: WebSocketTransportOptions = {}) {
  const transport = createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 }, ...options })
  onTestFinished(() => transport.close())
  const links: LinkEvent[] = []
  const received: unknown[] = []
  transport.onLink(event => {
    links.push(event)
  })
  for (const channel of [CHANNELS.membership, CHANNELS.store])
    transport.receive(channel, message => {
      received.push(message)
    })
  await transport.start()
  return { transport, address: transport.address!, links, received }
}

/** Blocks the event loop. */
function compute(ms: number): void {
  const end = performance.now() + ms
  while (performance.now() < end);
}

describe('a busy process', () => {
  test('connects at the first attempt, although it was blocked for longer than the timeout', async () => {
    const server = await node()
    const user = await node({ connectTimeoutMs: 100, helloTimeoutMs: 100 })
    user.transport.send(server.address, CHANNELS.store, 'hello')
    while (server.received.length === 0) {
      compute(150)
      await new Promise(resolve => {
        setImmediate(resolve)
      })
    }
    expect(server.received).toEqual(['hello'])
    expect(user.links).toEqual([{ kind: 'opened', address: server.address }])
  })

  test('is reached by all of many processes that dial it at once', async () => {
    const server = await node()
    const users = await Promise.all(
      Array.from({ length: 60 }, () => node({ connectTimeoutMs: 500, redialDelayMs: 10 }))
    )
    const end = performance.now() + WAIT_TIMEOUT_MS
    const isOpen = ({ links }: typeof server): boolean => links.some(({ kind }) => kind === 'opened')
    while (!users.every(isOpen) && performance.now() < end) {
      for (const user of users) if (!isOpen(user)) user.transport.send(server.address, CHANNELS.membership, 'probe')
      compute(20)
      await new Promise(resolve => {
        setImmediate(resolve)
      })
    }
    expect(users.filter(user => !isOpen(user))).toEqual([])
  })
})
