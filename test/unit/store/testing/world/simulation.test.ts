/**
 * Tests the guarantees of the simulator itself.
 *
 * Together with database.test.ts, the tests catch the following mutations: reordered messages, a blocked link that
 * delivers, a receiver that shares the sender's bytes, timers that fire after a crash, an ignored clock rate, promises
 * that do not run between events, a crash that loses synced batches, in-flight writes that never survive, no group
 * commit, an iterator that is off by one at a bound, a treap out of heap order, and large messages that take no time or
 * that delay other streams or channels.
 */
import { describe, expect, test } from 'vitest'
import * as fc from 'fast-check'
import { CHANNELS, type LinkEvent } from '../../../../../membership/environment/environment.ts'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { SortedMap } from '../../../../../store/testing/world/sorted-map.ts'
import { Simulation, type SimulationOptions } from '../../../../../store/testing/world/simulation.ts'

const { membership, store } = CHANNELS

/** Runs three hosts that exchange messages, write and crash, and returns the digest of the trace. */
async function chatter(options: SimulationOptions): Promise<string> {
  const simulation = new Simulation(options)
  const names = ['a:1', 'b:1', 'c:1']
  for (const name of names) {
    const { clock, transport, random, storage } = simulation.environment(name)
    const db = storage('data')
    await simulation.settle(transport.start())
    transport.receive(membership, (message, from) => {
      const { hops } = message as { hops: number }
      void db.put(Buffer.from(random.id()), Buffer.from([hops]), { sync: true } as object)
      if (hops > 0) from.reply({ hops: hops - 1 })
    })
    const tick = (): void => {
      for (const peer of names) if (peer !== name) transport.send(peer, membership, { hops: 3 })
      clock.setTimer(20, tick)
    }
    tick()
  }
  simulation.clock.setTimer(100, () => simulation.host('b:1').crash())
  simulation.clock.setTimer(200, () => {
    simulation.host('b:1').restart()
  })
  await simulation.run({ untilMs: 500 })
  return simulation.traceDigest
}

const faulty = { lossProbability: 0.1, duplicateProbability: 0.1, reorderProbability: 0.1, resetProbability: 0.01 }

describe('determinism', () => {
  test('the same seed gives the same trace, byte for byte', async () => {
    expect(await chatter({ seed: 7, network: faulty })).toBe(await chatter({ seed: 7, network: faulty }))
  })

  test('a different seed gives a different trace', async () => {
    expect(await chatter({ seed: 7, network: faulty })).not.toBe(await chatter({ seed: 8, network: faulty }))
  })
})

/** Starts two hosts, and records the messages and link events of each. */
async function pair(options: SimulationOptions = { seed: 1 }) {
  const simulation = new Simulation(options)
  const hosts = []
  for (const name of ['a:1', 'b:1']) {
    const environment = simulation.environment(name)
    const received: unknown[] = []
    const links: string[] = []
    await environment.transport.start()
    environment.transport.receive(membership, message => {
      received.push(message)
    })
    environment.transport.onLink((event: LinkEvent) => {
      links.push(`${event.kind} ${event.address}`)
    })
    hosts.push({ ...environment, name, received, links })
  }
  return { simulation, a: hosts[0]!, b: hosts[1]! }
}

describe('network', () => {
  test('messages arrive in the order sent, over one connection, also when both sides connect at once', async () => {
    const { simulation, a, b } = await pair()
    for (let index = 0; index < 50; index++) {
      a.transport.send('b:1', membership, index)
      b.transport.send('a:1', membership, index)
    }
    await simulation.run()
    const expected = Array.from({ length: 50 }, (_, index) => index)
    expect(a.received).toEqual(expected)
    expect(b.received).toEqual(expected)
    expect(a.links).toEqual(['opened b:1'])
    expect(b.links).toEqual(['opened a:1'])
  })

  test('the receiver shares nothing with the sender', async () => {
    const { simulation, a, b } = await pair()
    const message = { list: [1], bytes: new Uint8Array([1]) }
    a.transport.send('b:1', membership, message)
    message.list.push(2)
    message.bytes[0] = 9
    await simulation.run()
    expect(b.received).toEqual([{ list: [1], bytes: new Uint8Array([1]) }])
  })

  test.each([undefined, NaN, new Map(), () => {}, 1n, { deep: [undefined] }])('%s is not a message', async message => {
    const { a } = await pair()
    expect(() => a.transport.send('b:1', membership, message)).toThrow(TypeError)
  })

  test('a one-way partition stops one direction only', async () => {
    const { simulation, a, b } = await pair()
    a.transport.connect('b:1')
    await simulation.run()
    simulation.network.faults.block(['a:1'], ['b:1'])
    a.transport.send('b:1', membership, 'lost')
    b.transport.send('a:1', membership, 'passes')
    await simulation.run()
    expect(b.received).toEqual([])
    expect(a.received).toEqual(['passes'])
    simulation.network.faults.heal()
    a.transport.send('b:1', membership, 'healed')
    await simulation.run()
    expect(b.received).toEqual(['healed'])
  })

  test('reports unreachable across a partition, and refused for a host without a process', async () => {
    const { simulation, a } = await pair()
    simulation.network.faults.block(['a:1'], ['b:1'])
    a.transport.connect('b:1')
    a.transport.connect('nobody:1')
    await simulation.run()
    expect(a.links).toEqual(['refused nobody:1', 'unreachable b:1'])
    expect(simulation.nowMs).toBeGreaterThanOrEqual(3000)
  })

  test('a cut link delays messages until TCP retransmits or the connection is renewed, and closes nothing', async () => {
    for (const renewsConnections of [false, true]) {
      const { simulation, a, b } = await pair({ seed: 1, renewsConnections })
      const { faults } = simulation.network
      a.transport.send('b:1', membership, 0)
      await simulation.runFor(100)
      faults.setCut('a:1', 'b:1', true)
      a.transport.send('b:1', membership, 1)
      a.transport.send('b:1', membership, 2)
      await simulation.runFor(7000)
      faults.setCut('a:1', 'b:1', false)
      a.transport.send('b:1', membership, 3)
      await simulation.runFor(1000)
      expect(b.received).toEqual(renewsConnections ? [0, 1, 2, 3] : [0])
      // Retransmissions happen after 0.2, 0.6, 1.4, 3, 6.2 and 12.6 s.
      await simulation.runFor(4500)
      expect(b.received).toEqual(renewsConnections ? [0, 1, 2, 3] : [0])
      await simulation.runFor(200)
      expect(b.received).toEqual([0, 1, 2, 3])
      expect([...a.links, ...b.links]).toEqual(['opened b:1', 'opened a:1'])
    }
  })

  test('a cut link hides a crash until it is restored, and makes connection attempts time out', async () => {
    const { simulation, a } = await pair()
    a.transport.connect('b:1')
    await simulation.runFor(100)
    simulation.network.faults.setCut('a:1', 'b:1', true)
    simulation.host('b:1').crash()
    await simulation.runFor(5000)
    expect(a.links).toEqual(['opened b:1'])
    simulation.network.faults.setCut('a:1', 'b:1', false)
    await simulation.runFor(5000)
    expect(a.links).toEqual(['opened b:1', 'closed b:1'])
    simulation.network.faults.setCut('a:1', 'b:1', true)
    a.transport.connect('b:1')
    await simulation.runFor(5000)
    expect(a.links.at(-1)).toBe('unreachable b:1')
  })

  test('faults drop, duplicate and reorder messages', async () => {
    const { simulation, a, b } = await pair({
      seed: 3,
      network: { lossProbability: 0.2, duplicateProbability: 0.2, reorderProbability: 0.2 }
    })
    for (let index = 0; index < 500; index++) a.transport.send('b:1', membership, index)
    await simulation.run()
    const received = b.received as number[]
    expect(new Set(received).size).toBeGreaterThan(350)
    expect(new Set(received).size).toBeLessThan(450)
    expect(received.length).toBeGreaterThan(new Set(received).size + 50)
    expect(received).not.toEqual([...received].sort((x, y) => x - y))
  })

  test('a large message delays only its own stream', async () => {
    const { simulation, a, b } = await pair({ seed: 1, network: { jitterMs: 0 } })
    const received: string[] = []
    b.transport.receive(membership, message => {
      received.push((message as string).trim())
    })
    b.transport.receive(store, message => {
      received.push(`store: ${String(message)}`)
    })
    a.transport.connect('b:1')
    await simulation.run()
    const isBusy = (stream: number): boolean => a.transport.isBusy('b:1', membership, stream)
    a.transport.send('b:1', membership, `long${' '.repeat(2 ** 20)}`, 1)
    a.transport.send('b:1', membership, 'behind', 1)
    expect([isBusy(1), isBusy(0)]).toEqual([true, false])
    a.transport.send('b:1', membership, 'in another stream')
    a.transport.send('b:1', store, 'on another channel', 1)
    await simulation.runFor(5)
    expect(received).toEqual(['in another stream', 'store: on another channel'])
    expect([isBusy(1), isBusy(0)]).toEqual([true, false])
    await simulation.run()
    expect(received.slice(2)).toEqual(['long', 'behind'])
    expect([isBusy(1), isBusy(0)]).toEqual([false, false])
  })

  test('a client has no address, and receives replies on its connection', async () => {
    const { simulation, b } = await pair()
    const client = simulation.client('client')
    const answers: unknown[] = []
    client.transport.receive(store, message => {
      answers.push(message)
    })
    b.transport.receive(store, (message, from) => {
      expect(from.address).toBeUndefined()
      from.reply({ answer: message })
    })
    await client.transport.start()
    client.transport.send('b:1', store, 'question')
    await simulation.run()
    expect(answers).toEqual([{ answer: 'question' }])
  })

  test('messages queue at the sender when bandwidth is limited', async () => {
    const { simulation, a, b } = await pair({ seed: 1, network: { bandwidthBytesPerMs: 100 } })
    a.transport.connect('b:1')
    await simulation.run()
    const beganMs = simulation.nowMs
    for (let index = 0; index < 10; index++) a.transport.send('b:1', membership, new Uint8Array(1000))
    expect(a.transport.queuedBytes('b:1')).toBeGreaterThan(9000)
    await simulation.run()
    expect(b.received).toHaveLength(10)
    expect(simulation.nowMs - beganMs).toBeGreaterThanOrEqual(100)
    expect(a.transport.queuedBytes('b:1')).toBe(0)
  })
})

describe('hosts', () => {
  test('a crash closes connections and cancels timers, and the host refuses connections until it restarts', async () => {
    const { simulation, a, b } = await pair()
    a.transport.connect('b:1')
    await simulation.run()
    let fired = false
    b.clock.setTimer(10, () => {
      fired = true
    })
    simulation.host('b:1').crash()
    await simulation.run()
    a.transport.connect('b:1')
    await simulation.run()
    expect(fired).toBe(false)
    expect(a.links).toEqual(['opened b:1', 'closed b:1', 'refused b:1'])
    await simulation.host('b:1').restart().transport.start()
    a.transport.connect('b:1')
    await simulation.run()
    expect(a.links.at(-1)).toBe('opened b:1')
  })

  test('an orderly close delivers the last message, although the peer keeps sending', async () => {
    for (let seed = 1; seed <= 50; seed++) {
      const { simulation, a, b } = await pair({ seed, network: { jitterMs: 20 } })
      a.transport.connect('b:1')
      await simulation.run()
      a.transport.send('b:1', membership, 'crosses the close')
      b.transport.send('a:1', membership, 'last')
      await b.transport.close()
      await simulation.run()
      expect(a.received, `seed ${seed}`).toEqual(['last'])
    }
  })

  test('a power failure leaves connections half-open until the restarted host resets them', async () => {
    const { simulation, a } = await pair()
    a.transport.connect('b:1')
    await simulation.run()
    simulation.host('b:1').crash({ silent: true })
    a.transport.send('b:1', membership, 'lost')
    await simulation.run()
    expect(a.links).toEqual(['opened b:1'])
    await simulation.host('b:1').restart().transport.start()
    a.transport.send('b:1', membership, 'lost too')
    await simulation.run()
    expect(a.links).toEqual(['opened b:1', 'closed b:1'])
  })

  test('hosts that reconnect on every close converge on one connection after a restart', async () => {
    for (let seed = 1; seed <= 50; seed++) {
      const { simulation, a } = await pair({ seed })
      const reconnect = (transport: typeof a.transport): void => {
        transport.onLink(({ kind, address }) => {
          if (kind === 'closed') transport.connect(address)
        })
      }
      a.transport.connect('b:1')
      await simulation.run()
      simulation.host('b:1').crash({ silent: true })
      const { transport } = simulation.host('b:1').restart()
      await transport.start()
      reconnect(a.transport)
      reconnect(transport)
      transport.send('a:1', membership, 'back')
      await simulation.runFor(50)
      expect(a.links, `seed ${seed}`).toEqual(['opened b:1', 'closed b:1', 'opened b:1'])
      expect(a.received).toEqual(['back'])
    }
  })

  test.each([1, 2])('after %i pauses in a row, overdue timers run before the messages that arrived', async pauses => {
    const { simulation, a, b } = await pair()
    a.transport.connect('b:1')
    await simulation.run()
    simulation.host('b:1').pause()
    for (const delayMs of [900, 5]) b.clock.setTimer(delayMs, () => b.received.push(`timer ${delayMs}`))
    a.transport.send('b:1', membership, 1)
    a.transport.send('b:1', membership, 2)
    await simulation.runFor(800)
    if (pauses === 2) {
      simulation.host('b:1').resume()
      simulation.host('b:1').pause()
    }
    await simulation.runFor(200)
    expect(b.received).toEqual([])
    simulation.host('b:1').resume()
    await simulation.run()
    expect(b.received).toEqual(['timer 5', 'timer 900', 1, 2])
  })

  test('a fast clock fires timers early in true time, and clocks have different origins', async () => {
    const simulation = new Simulation({ seed: 1 })
    const fast = simulation.environment('fast:1', { clockRate: 2 })
    const plain = simulation.environment('plain:1')
    expect(fast.clock.now()).not.toBe(plain.clock.now())
    const began = fast.clock.now()
    let firedMs = 0
    fast.clock.setTimer(100, () => {
      firedMs = simulation.nowMs
    })
    await simulation.run()
    expect(firedMs).toBe(50)
    expect(fast.clock.now() - began).toBe(100)
  })

  test('a timer never fires before its deadline on its own clock, even by a rounding error', async () => {
    const simulation = new Simulation({ seed: 1 })
    await simulation.runFor(1234.567)
    const { clock } = simulation.environment('a:1', { clockRate: 1.013 })
    const lateMs: number[] = []
    for (let index = 0; index < 1000; index++) {
      const delayMs = simulation.random.between(0, 5000)
      const dueMs = clock.now() + delayMs
      clock.setTimer(delayMs, () => {
        lateMs.push(clock.now() - dueMs)
      })
      await simulation.runFor(simulation.random.between(0, 50))
    }
    await simulation.run()
    expect(lateMs).toHaveLength(1000)
    expect(Math.min(...lateMs)).toBe(0)
    expect(Math.max(...lateMs)).toBeLessThan(1e-6)
  })

  test('a cancelled timer never fires', async () => {
    const { simulation, a } = await pair()
    let fired = false
    const cancel = a.clock.setTimer(10, () => {
      fired = true
    })
    cancel()
    cancel()
    await simulation.run()
    expect(fired).toBe(false)
  })
})

describe('asynchronous code', () => {
  test('promises that an event resolves run before the next event, however long the chain', async () => {
    const simulation = new Simulation({ seed: 1 })
    const { clock } = simulation.environment('a:1')
    const order: string[] = []
    const shell = async (): Promise<void> => {
      await new Promise<void>(resolve => {
        clock.setTimer(1, resolve)
      })
      for (let step = 0; step < 20; step++) await Promise.resolve()
      order.push(`shell at ${simulation.nowMs}`)
    }
    const running = shell()
    clock.setTimer(1, () => {
      order.push('timer')
    })
    await simulation.settle(running)
    await simulation.run()
    expect(order).toEqual(['shell at 1', 'timer'])
  })
})

test('the sorted map matches a sorted model, and its old versions never change', async () => {
  const change = fc.record({
    key: fc.uint8Array({ maxLength: 2, max: 4 }),
    value: fc.option(fc.uint8Array({ maxLength: 2 }))
  })
  await fc.assert(
    fc.property(
      fc.array(change, { maxLength: 100 }),
      fc.uint8Array({ maxLength: 2, max: 4 }),
      fc.boolean(),
      (changes, start, descending) => {
        let map = SortedMap.empty
        const twin = new Map<string, string>()
        for (const { key, value } of changes) {
          const before = [...map.entries(undefined, false)]
          const old = map
          map = value === null ? map.delete(key) : map.put(key, value)
          if (value === null) twin.delete(Buffer.from(key).toString('hex'))
          else twin.set(Buffer.from(key).toString('hex'), Buffer.from(value).toString('hex'))
          expect([...old.entries(undefined, false)]).toEqual(before)
          map.invariants()
        }
        const from = Buffer.from(start).toString('hex')
        const expected = [...twin]
          .filter(([key]) => (descending ? key <= from : key >= from))
          .sort(([a], [b]) => (a < b ? -1 : 1) * (descending ? -1 : 1))
        const found = [...map.entries(start, descending)].map(entry =>
          entry.map(bytes => Buffer.from(bytes).toString('hex'))
        )
        expect(found).toEqual(expected)
      }
    )
  )
})

test('the sorted map keeps its invariants through deletions in random order', () => {
  const random = new SeededRandom(1)
  const keys = Array.from({ length: 300 }, (_, index) => Buffer.from(`key ${index}`))
  let map = SortedMap.empty
  for (const key of random.shuffle(keys)) map = map.put(key, key)
  for (const [deleted, key] of random.shuffle(keys).entries()) {
    map = map.delete(key)
    map.invariants()
    expect(map.size).toBe(keys.length - deleted - 1)
  }
})

describe('failures', () => {
  test('a violated invariant fails the run, and the report names the seed', async () => {
    const { simulation, a, b } = await pair({ seed: 42 })
    simulation.addInvariant(() => {
      if (b.received.length > 2) throw new Error('received three')
    })
    for (let index = 0; index < 9; index++) a.transport.send('b:1', membership, index)
    await expect(simulation.run()).rejects.toThrow(/received three[^]*TEST_SEED=42/)
    expect(b.received).toHaveLength(3)
  })

  test('a receiver that throws fails the run', async () => {
    const { simulation, a, b } = await pair()
    b.transport.receive(membership, () => {
      throw new Error('bad receiver')
    })
    a.transport.send('b:1', membership, 1)
    await expect(simulation.run()).rejects.toThrow('bad receiver')
  })

  test('a promise that nothing will settle is an error, not a hang', async () => {
    const simulation = new Simulation({ seed: 1 })
    await expect(simulation.settle(new Promise(() => {}))).rejects.toThrow('No events are left')
  })
})
