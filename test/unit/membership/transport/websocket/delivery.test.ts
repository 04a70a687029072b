/** A connection delivers its messages in slices of time, in order, and before its close. */
import { expect, onTestFinished, test } from 'vitest'
import { CHANNELS, createSystemClock } from '../../../../../membership/environment/index.ts'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { nextTurn } from '../../../../../membership/environment/system.ts'
import { Delivery } from '../../../../../membership/transport/websocket/delivery.ts'
import { createWebSocketTransport } from '../../../../../membership/transport/websocket/transport.ts'
import { seedsToRun } from '../../../../effort.ts'
import { until } from '../../../../real-io.ts'

test.each(seedsToRun(20))('no turn takes much more than a slice, whatever the frames are (seed %i)', async seed => {
  const random = new SeededRandom(seed)
  let [now, sent] = [0, 0]
  const delivered: unknown[] = []
  const delivery = new Delivery(
    { now: () => now },
    {
      onMessage: (_channel, message) => {
        now += random.next()
        delivered.push(message)
      },
      onBacklog: () => {},
      onViolation: reason => expect.fail(reason)
    }
  )
  for (let turn = 0; turn < 20 || delivery.hasBacklog; turn++) {
    let startedAt = now
    for (let frames = turn < 20 ? random.below(5) : 0; frames > 0; frames--) {
      const messages = Array.from({ length: random.pick([0, 1, 16, 17, 500]) }, () => [CHANNELS.client, sent++])
      delivery.add(messages.flat(), now)
    }
    expect(now - startedAt).toBeLessThan(100 + 16)
    startedAt = now
    await nextTurn()
    expect(now - startedAt).toBeLessThan(100 + 16)
  }
  expect(delivered).toEqual(Array.from({ length: sent }, (_, index) => index))
})

test('only a high rate of invalid messages is a violation', () => {
  let now = 0
  const violations: string[] = []
  const events = { onMessage: () => {}, onBacklog: () => {}, onViolation: (reason: string) => violations.push(reason) }
  const delivery = new Delivery({ now: () => now }, events)
  for (; now < 60_000; now += 2) delivery.countInvalid()
  for (let count = 0; count < 10_000; count++) delivery.countInvalid()
  expect(violations).toEqual([])
  delivery.countInvalid()
  expect(violations).toEqual(['sent more than 10000 invalid messages'])
})

test('slow messages let other work run, and all of them arrive before the close of their connection', async () => {
  const system = createSystemClock()
  let skippedMs = 0
  const clock = { ...system, now: () => system.now() + skippedMs }
  const [client, server] = [
    createWebSocketTransport(),
    createWebSocketTransport({ clock, listen: { host: '127.0.0.1', port: 0 } })
  ]
  onTestFinished(() => server.kill())
  const events: unknown[] = []
  server.onLink(({ kind }) => events.push(kind))
  server.receive(CHANNELS.client, message => {
    if (message === 0) {
      client.kill()
      setImmediate(() => events.push('other work'))
    }
    skippedMs += 10
    events.push(message)
  })
  await Promise.all([client.start(), server.start()])
  const messages = Array.from({ length: 200 }, (_, index) => index)
  for (const message of messages) client.send(server.address!, CHANNELS.client, message)
  await until(() => events.includes('closed'))
  expect(events.filter(event => event !== 'other work')).toEqual(['opened', ...messages, 'closed'])
  expect(events.indexOf('other work')).toBeLessThan(20)
})
