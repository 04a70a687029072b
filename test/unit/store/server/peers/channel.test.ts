/**
 * The envelope of messages between nodes. A node accepts only messages for its own cluster and store ID, about existing
 * partitions.
 *
 * Mutations caught: a send error aborts the turn; every send error is swallowed; a message is delivered although it is
 * for another store, another cluster or an unknown partition, or arrives before the first placement.
 */
import { describe, expect, test } from 'vitest'
import type { StoreId } from '../../../../../membership/model/configuration.ts'
import type { Address, Channel, Environment, Remote } from '../../../../../membership/environment/environment.ts'
import { BodyBytes } from '../../../../../store/server/log/body-bytes.ts'
import type { GroupMessage } from '../../../../../store/server/replication/protocol/messages.ts'
import { PeerChannel } from '../../../../../store/server/peers/channel.ts'
import { WriteMarks, type WriteMarksComponents } from '../../../../../store/server/peers/write-marks.ts'
import type { StoreError } from '../../../../../store/base/errors.ts'
import { blockOf, runOf } from '../log/blocks.ts'

const PARTITIONS = 8
const PREPARE: GroupMessage = {
  kind: 'prepare',
  generation: 0,
  ballot: { epoch: 1, attempt: 1, store: 'A' as StoreId }
}
const at = (port: number): Address => `127.0.0.1:${port}`

/** Peer channels on a network that routes by address and delivers synchronously. */
class Stores {
  readonly #receivers = new Map<Address, Map<Channel, (message: unknown) => void>>()
  /** The messages that each store received. */
  readonly received: string[] = []
  readonly dropped: string[] = []
  /** The error that the transport throws for a send to a port. */
  readonly sendErrors = new Map<number, Error>()
  readonly errors: unknown[] = []
  readonly marks = new Map<string, WriteMarks>()

  add(name: string, port: number, marks: Partial<WriteMarksComponents> = {}): PeerChannel {
    const receivers = new Map<Channel, (message: unknown) => void>()
    this.#receivers.set(at(port), receivers)
    const transport = {
      receive: (channel: Channel, receiver: (message: unknown, remote: Remote) => void) => {
        receivers.set(channel, message => {
          receiver(message, {} as Remote)
        })
      },
      isBusy: () => false,
      send: (to: Address, channel: Channel, message: unknown) => {
        const refusal = this.sendErrors.get(Number(to.split(':')[1]))
        if (refusal !== undefined) throw refusal
        this.#receivers.get(to)?.get(channel)?.(structuredClone(message))
      }
    }
    const log = {
      debug: ({ to }: { to: StoreId }) => {
        this.dropped.push(`${name}: no warning for ${to}`)
      },
      warn: ({ reason }: { reason: string }) => {
        this.dropped.push(`${name}: ${reason}`)
      },
      error: ({ to, error }: { to: Address; error: unknown }) => {
        this.errors.push([to, error])
      }
    }
    this.marks.set(name, new WriteMarks({ run: 1, start: 0, mark: () => 0, stored: undefined, ...marks }))
    const channel = new PeerChannel({
      environment: { transport, log, clock: { now: () => 0 } } as unknown as Environment,
      self: name as StoreId,
      bodies: new BodyBytes(),
      marks: this.marks.get(name)!,
      onRolledBack: error => {
        this.received.push(`${name} stops: ${(error as StoreError).code}`)
      },
      onMessage: (partition, from, message) => {
        this.received.push(`${name} < ${from} ${message.kind} ${partition}`)
      },
      onBlock: (from, { kind, number }) => {
        this.received.push(`${name} < ${from} ${kind} ${number}`)
      },
      onClock: expect.unreachable as never,
      onLease: (from, message) => {
        this.received.push(`${name} < ${from} ${message.kind}`)
      },
      onClosing: (from, incarnation) => {
        this.received.push(`${name} < ${from} closing ${incarnation}`)
      },
      onFreeSpace: (from, roomBytes) => {
        this.received.push(`${name} < ${from} room ${roomBytes}`)
      },
      onScrub: () => {},
      onDelay: (from, message) => {
        this.received.push(`${name} < ${from} ${message.kind}`)
      }
    })
    channel.start()
    return channel
  }
}

const view = (channel: PeerChannel, stores: Record<string, number>, cluster = 'cluster'): void => {
  channel.changeView(
    cluster,
    new Map(Object.entries(stores).map(([name, port]) => [name as StoreId, at(port)])),
    PARTITIONS
  )
}

function sendBoth(channel: PeerChannel, to: string, partition = 3): void {
  channel.send(to as StoreId, partition, PREPARE)
  channel.flush()
  channel.sendLease(to as StoreId, { kind: 'ask', request: 1 })
}

test('delivers a message to the store that it is for', () => {
  const stores = new Stores()
  const [a, b] = [stores.add('A', 1), stores.add('B', 2)]
  for (const channel of [a, b]) view(channel, { A: 1, B: 2 })
  sendBoth(a, 'B', PARTITIONS - 1)
  sendBoth(a, 'C')
  a.sendClosing('B' as StoreId, 4)
  expect(stores.received).toEqual(['B < A prepare 7', 'B < A ask', 'B < A closing 4'])
  expect(stores.dropped).toEqual([])
})

test('drops a malformed delay message', () => {
  const stores = new Stores()
  const [a, b] = [stores.add('A', 1), stores.add('B', 2)]
  for (const channel of [a, b]) view(channel, { A: 1, B: 2 })
  for (const message of [
    { kind: 'delay', delayMs: 3, perSecond: 0 },
    { kind: 'delay', delayMs: '3' },
    { kind: 'fast' },
    null
  ])
    a.sendDelay('B' as StoreId, message as never)
  expect([stores.received, stores.dropped.length]).toEqual([['B < A delay'], 3])
})

test('logs and drops a packet that the transport rejects, and sends the other packets', () => {
  for (const refusal of [new TypeError('too many values'), new RangeError('too long')]) {
    const stores = new Stores()
    const [a, , c] = [stores.add('A', 1), stores.add('B', 2), stores.add('C', 3)]
    for (const channel of [a, c]) view(channel, { A: 1, B: 2, C: 3 })
    stores.sendErrors.set(2, refusal)
    for (const to of ['B', 'C']) a.send(to as StoreId, 1, PREPARE)
    a.flush()
    expect(stores.received).toEqual(['C < A prepare 1'])
    expect(stores.errors).toEqual([[at(2), refusal]])
  }
})

test('rethrows any other error of the transport', () => {
  const stores = new Stores()
  const a = stores.add('A', 1)
  view(a, { A: 1, B: 2 })
  stores.sendErrors.set(2, new Error('a fault'))
  a.send('B' as StoreId, 1, PREPARE)
  expect(() => {
    a.flush()
  }).toThrow('a fault')
})

test('ignores messages for the previous store at its address', () => {
  const stores = new Stores()
  const a = stores.add('A', 1)
  view(a, { A: 1, B: 2, C: 3 })
  // B and C have restarted with swapped addresses, and A does not know yet.
  const b = stores.add('B', 3)
  view(b, { A: 1, B: 3, C: 2 })
  sendBoth(a, 'C')
  expect(stores.received).toEqual([])
  expect(stores.dropped).toEqual(['B: no warning for C', 'B: no warning for C'])
  view(a, { A: 1, B: 3, C: 2 })
  sendBoth(a, 'B')
  expect(stores.received).toEqual(['B < A prepare 3', 'B < A ask'])
})

test('ignores messages for another cluster or an unknown partition, and before the first placement', () => {
  const stores = new Stores()
  const [a, b] = [stores.add('A', 1), stores.add('B', 2)]
  view(a, { B: 2 })
  sendBoth(a, 'B')
  expect(stores.dropped).toEqual([])
  view(b, { A: 1 }, 'another')
  sendBoth(a, 'B')
  expect(stores.dropped.splice(0)).toEqual([
    'B: TypeError: the message is for another cluster',
    'B: TypeError: the message is for another cluster'
  ])
  view(b, { A: 1 })
  a.send('B' as StoreId, PARTITIONS, PREPARE)
  a.flush()
  expect(stores.dropped).toEqual([expect.stringContaining('invalid packet: a partition')])
  expect(stores.received).toEqual([])
})

test('drops the messages of a process that started below the mark of its store, and tells it to stop', () => {
  const stores = new Stores()
  const b = stores.add('B', 2)
  const restartA = (run: number, start: number, mark: number): string[] => {
    const a = stores.add('A', 1, { run, start, mark: () => mark })
    for (const channel of [a, b]) view(channel, { A: 1, B: 2 })
    a.sendLease('B' as StoreId, { kind: 'ask', request: 1 })
    return stores.received.splice(0)
  }
  expect(restartA(1, 0, 50)).toEqual(['B < A ask'])
  expect(restartA(2, 50, 70)).toEqual(['B < A ask'])
  expect(restartA(3, 69, 900)).toEqual(['A stops: STORE_ROLLED_BACK'])
})

test('does not stop a process because of a late message from its predecessor', () => {
  const stores = new Stores()
  const old = stores.add('A', 1, { run: 1, start: 0, mark: () => 50 })
  const [a, b] = [stores.add('A', 1, { run: 2, start: 60, mark: () => 60 }), stores.add('B', 2)]
  for (const channel of [old, a, b]) view(channel, { A: 1, B: 2 })
  for (const channel of [a, old, a]) channel.sendLease('B' as StoreId, { kind: 'ask', request: 1 })
  expect(stores.received).toEqual(['B < A ask', 'B < A ask'])
})

describe.each(['block', 'ack'] as const)('a message of the kind %s', kind => {
  function send(channel: PeerChannel, to: string, partition = 3): void {
    const header = { number: 9, incarnation: 1 }
    channel.sendBlock(
      to as StoreId,
      kind === 'block'
        ? { kind, ...header, block: blockOf(runOf({ partition })) }
        : { kind, ...header, lease: 1, unsynced: false, declined: [partition] }
    )
  }

  function pair(): [Stores, PeerChannel, PeerChannel] {
    const stores = new Stores()
    const [a, b] = [stores.add('A', 1), stores.add('B', 2)]
    for (const channel of [a, b]) view(channel, { A: 1, B: 2 })
    return [stores, a, b]
  }

  test('reaches its store after the messages that are queued for it', () => {
    const [stores, a] = pair()
    a.send('B' as StoreId, 3, PREPARE)
    send(a, 'B')
    send(a, 'C')
    a.flush()
    expect([stores.received, stores.dropped]).toEqual([['B < A prepare 3', `B < A ${kind} 9`], []])
  })

  test('is logged and lost if the transport rejects it', () => {
    const [stores, a] = pair()
    const refusal = new RangeError('too long')
    stores.sendErrors.set(2, refusal)
    send(a, 'B')
    expect([stores.received, stores.errors]).toEqual([[], [[at(2), refusal]]])
  })

  test('is ignored by another store at the same address', () => {
    const [stores, a] = pair()
    view(a, { A: 1, C: 2 })
    send(a, 'C')
    expect(stores.received).toEqual([])
  })

  test('is ignored in another cluster, from an unknown store, and before the first placement', () => {
    const stores = new Stores()
    const [a, b] = [stores.add('A', 1), stores.add('B', 2)]
    view(a, { A: 1, B: 2 })
    send(a, 'B')
    view(b, { A: 1, B: 2 }, 'another')
    send(a, 'B')
    view(b, { B: 2, C: 1 })
    send(a, 'B')
    expect(stores.received).toEqual([])
    view(b, { A: 1, B: 2 })
    send(a, 'B')
    expect(stores.received).toEqual([`B < A ${kind} 9`])
  })

  test('is logged and dropped if it exceeds the number of partitions', () => {
    const [stores, a] = pair()
    send(a, 'B', PARTITIONS)
    expect([stores.received, stores.dropped]).toEqual([[], [expect.stringMatching(/its partition|a position/)]])
  })

  test('carries its mark, and stops a sender that was rolled back', () => {
    const [stores] = pair()
    for (const [run, start, mark] of [
      [1, 0, 50],
      [2, 49, 900]
    ] as const) {
      const a = stores.add('A', 1, { run, start, mark: () => mark })
      view(a, { A: 1, B: 2 })
      send(a, 'B')
    }
    expect(stores.received).toEqual([`B < A ${kind} 9`, 'A stops: STORE_ROLLED_BACK'])
  })

  test('is ignored if its sender was abandoned', () => {
    const [stores, a] = pair()
    stores.marks.get('B')!.changeView(5, ['A' as StoreId])
    send(a, 'B')
    expect(stores.received).toEqual([])
  })
})
