/**
 * Connections between busy processes. A response that has arrived is read before a timeout fires, and a process that
 * accepts one connection per event loop turn is reached by everything that dials it at once.
 *
 * Mutations caught: a timeout is a single timer; every connection attempt has the same timeout.
 */
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import {
  type CancelTimer,
  CHANNELS,
  type Clock,
  type LinkEvent
} from '../../../../../membership/environment/environment.ts'
import { setIoTimeout } from '../../../../../membership/transport/websocket/io-timeout.ts'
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

describe('setIoTimeout', () => {
  /** A clock whose timers the test runs. */
  function manualClock() {
    let now = 0
    const timers = new Map<() => void, number>()
    const clock: Pick<Clock, 'setTimer'> = {
      setTimer(delayMs, callback): CancelTimer {
        const fire = (): void => {
          callback()
        }
        timers.set(fire, now + delayMs)
        return () => {
          timers.delete(fire)
        }
      }
    }
    /** Simulates an event loop turn that starts at this time, and runs the timers that are due. */
    const turn = (atMs: number): void => {
      now = atMs
      for (const [fire, dueMs] of [...timers]) if (dueMs <= now && timers.delete(fire)) fire()
    }
    return { clock: clock as Clock, timers, turn }
  }

  test('fires on time if the process is not busy', () => {
    const { clock, turn } = manualClock()
    let overAtMs: number | undefined
    let now = 0
    setIoTimeout(clock, 1000, () => {
      overAtMs = now
    })
    for (; now < 2000; now += 5) turn(now)
    expect(overAtMs).toBe(1000)
  })

  test('leaves several event loop turns for reading sockets, however long they take', () => {
    const { clock, turn } = manualClock()
    const over = vi.fn()
    setIoTimeout(clock, 1000, over)
    let turns = 0
    while (over.mock.calls.length === 0) turn(++turns * 5000)
    expect(turns).toBe(8)
  })

  test('never fires after it is cancelled', () => {
    const { clock, timers, turn } = manualClock()
    const over = vi.fn()
    const cancel = setIoTimeout(clock, 1000, over)
    turn(250)
    cancel()
    expect(timers.size).toBe(0)
    for (let atMs = 500; atMs < 3000; atMs += 250) turn(atMs)
    expect(over).not.toHaveBeenCalled()
  })
})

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
