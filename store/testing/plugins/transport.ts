/**
 * The conformance suite for `Transport` plugins.
 *
 * Owns: the transports that it creates. It closes them after each rule.
 */
import {
  type Address,
  CHANNELS,
  createRealClock,
  type LinkEvent,
  type Transport
} from '../../../membership/environment/index.ts'
import { withDefaults } from '../../../membership/base/index.ts'
import { optionChecks } from '../../base/validation.ts'
import { type Check, runChecks } from './check.ts'
import { expect, expectError } from './expect.ts'

/** Tells `checkTransport` how to create transports that can reach each other. */
export interface TransportKit {
  /** Creates a transport that listens once it is started: on `address` if given, and otherwise on an unused address. */
  create(address?: Address): Transport | Promise<Transport>
  /** Creates a client transport, which does not listen. */
  createClient(): Transport | Promise<Transport>
  /** Returns a valid address on which nothing is listening. */
  freeAddress(): Address | Promise<Address>
  /**
   * Stops a transport abruptly, as if its process had died.
   * @default calls `transport.close()`
   */
  readonly kill?: (transport: Transport) => void
  /**
   * Set this if two transports can never be given the same address. The rule on address conflicts is then skipped.
   * @default false
   */
  readonly addressesAreUnique?: boolean
  /**
   * Waits until `condition` returns true, and rejects on timeout. Override it to run the suite on virtual time.
   * @default polls every millisecond for up to 10 s
   */
  readonly until?: (condition: () => boolean) => Promise<void>
}

const { membership, client, store, bulk } = CHANNELS
const TIMEOUT_MS = 10_000

interface TransportPeer {
  readonly transport: Transport
  readonly address: Address
  readonly links: LinkEvent[]
}

/** The fixtures that each rule receives. */
interface TransportSetting {
  readonly kit: Required<TransportKit>
  /** Starts a listening transport. */
  readonly peer: (address?: Address) => Promise<TransportPeer>
  readonly clientPeer: () => Promise<TransportPeer>
}

async function pollUntil(condition: () => boolean): Promise<void> {
  const clock = createRealClock()
  const deadline = clock.now() + TIMEOUT_MS
  while (!condition()) {
    if (clock.now() > deadline)
      throw new Error(`the expected message or link event did not arrive within ${TIMEOUT_MS / 1000} s`)
    await new Promise<void>(resolve => {
      clock.setTimer(1, resolve)
    })
  }
}

function inbox(transport: Transport, channel: 0 | 1 | 2 | 3 = store): unknown[] {
  const messages: unknown[] = []
  transport.receive(channel, message => {
    messages.push(message)
  })
  return messages
}

type Rule = Check<TransportSetting>

/** Wraps a rule so that it gets its own transports, which are closed afterwards. */
const withTransports = ({ name, run }: Rule): Check<TransportKit> => ({
  name,
  run: async (given, supervisor) => {
    const close = supervisor.guard((transport: Transport) => transport.close())
    const filled: Required<TransportKit> = withDefaults(
      { kill: close, addressesAreUnique: false, until: pollUntil },
      given
    )
    const originals = new Map<Transport, Transport>()
    const kit: Required<TransportKit> = {
      ...filled,
      kill: supervisor.guard(transport => filled.kill(originals.get(transport)!)),
      until: async condition => {
        supervisor.progressed()
        await filled.until(condition)
        supervisor.progressed()
      }
    }
    const started = async (original: Transport): Promise<TransportPeer> => {
      const transport = supervisor.watch(original, ['start', 'close'])
      originals.set(transport, original)
      supervisor.defer(() => original.close())
      const links: LinkEvent[] = []
      transport.onLink(event => {
        links.push(event)
      })
      await transport.start()
      return { transport, address: transport.address ?? '', links }
    }
    await run(
      {
        kit,
        peer: async address => await started(await filled.create(address)),
        clientPeer: async () => await started(await filled.createClient())
      },
      supervisor
    )
  }
})

const RULES: readonly Rule[] = [
  {
    name: 'carries every kind of value',
    run: async ({ kit, peer }) => {
      const [a, b] = [await peer(), await peer()]
      const received = inbox(b.transport)
      const messages = [
        null,
        true,
        false,
        0,
        -1,
        127,
        128,
        255,
        65_536,
        -32_769,
        2 ** 31,
        2 ** 32,
        2 ** 53 - 1,
        -(2 ** 53 - 1),
        0.1,
        -1e300,
        '',
        'text',
        'ünïcödé 🌳',
        'x'.repeat(100_000),
        [],
        {},
        [[[1, [2]]], { a: [{ b: null }] }],
        { '': 1, __proto: 2, 'with space': [] },
        Array.from({ length: 20_000 }, (_, i) => i)
      ]
      for (const message of messages) a.transport.send(b.address, store, message)
      await kit.until(() => received.length === messages.length)
      expect(received).toEqual(messages)
    }
  },
  {
    name: 'delivers bytes as a private copy',
    run: async ({ kit, peer }) => {
      const [a, b] = [await peer(), await peer()]
      const received = inbox(b.transport) as Uint8Array[][]
      const pattern = (size: number, step: number): Uint8Array =>
        Uint8Array.from({ length: size }, (_, i) => (i * step) & 255)
      const message = [pattern(0, 1), pattern(1, 7), pattern(300, 3), pattern(70_000, 5)]
      a.transport.send(b.address, store, message)
      a.transport.send(b.address, store, message)
      message[1]!.fill(99)
      await kit.until(() => received.length === 2)
      const [first, second] = received as [Uint8Array[], Uint8Array[]]
      for (const bytes of first) expect(bytes instanceof Uint8Array, 'bytes arrive as a Uint8Array').toBe(true)
      expect(first.map(bytes => [...bytes])).toEqual([[], [0], [...pattern(300, 3)], [...pattern(70_000, 5)]])
      first[2]!.fill(0)
      expect([...second[2]!]).toEqual([...pattern(300, 3)])
    }
  },
  {
    name: 'delivers in a later turn, never inside send',
    run: async ({ kit, peer }) => {
      const [a, b] = [await peer(), await peer()]
      const received = inbox(b.transport)
      a.transport.send(b.address, store, 1)
      await kit.until(() => received.length === 1)
      a.transport.send(b.address, store, 2)
      expect(received).toEqual([1])
      await kit.until(() => received.length === 2)
    }
  },
  {
    name: 'preserves order per pair of peers and channel',
    run: async ({ kit, peer }) => {
      const [a, b] = [await peer(), await peer()]
      const inboxes = [membership, client, store, bulk].map(channel => ({
        channel,
        received: inbox(b.transport, channel)
      }))
      for (let index = 0; index < 2000; index++)
        for (const { channel } of inboxes) a.transport.send(b.address, channel, index)
      await kit.until(() => inboxes.every(({ received }) => received.length === 2000))
      for (const { received } of inboxes) expect(received).toEqual(Array.from({ length: 2000 }, (_, index) => index))
    }
  },
  {
    name: 'loses nothing, preserves order and opens one link when both sides connect at once',
    run: async ({ kit, peer }) => {
      for (let round = 0; round < 10; round++) {
        const [a, b] = [await peer(), await peer()]
        const [atA, atB] = [inbox(a.transport), inbox(b.transport)]
        for (let index = 0; index < 100; index++) {
          a.transport.send(b.address, store, index)
          b.transport.send(a.address, store, index)
        }
        await kit.until(() => atA.length === 100 && atB.length === 100)
        const expected = Array.from({ length: 100 }, (_, index) => index)
        expect(atA).toEqual(expected)
        expect(atB).toEqual(expected)
        expect(a.links).toEqual([{ kind: 'opened', address: b.address }])
        expect(b.links).toEqual([{ kind: 'opened', address: a.address }])
      }
    }
  },
  {
    name: 'preserves order within each stream for any message size, and clears isBusy afterwards',
    run: async ({ kit, peer }) => {
      const [a, b] = [await peer(), await peer()]
      const received = inbox(b.transport) as {
        readonly stream: number
        readonly number: number
        readonly bytes: Uint8Array
      }[]
      const lengths = [10, 300_000, 10, 10, 140_000, 1_000_000, 10]
      const streams = [0, 1, 70_000]
      lengths.forEach((length, number) => {
        for (const stream of streams)
          a.transport.send(b.address, store, { stream, number, bytes: new Uint8Array(length).fill(number) }, stream)
      })
      await kit.until(() => received.length === lengths.length * streams.length)
      for (const stream of streams) {
        expect(received.filter(message => message.stream === stream).map(({ number }) => number)).toEqual([
          ...lengths.keys()
        ])
        expect(a.transport.isBusy(b.address, store, stream)).toBe(false)
      }
      for (const { number, bytes } of received)
        expect(bytes.length === lengths[number] && bytes.every(byte => byte === number)).toBe(true)
    }
  },
  {
    name: 'does not let a later message overtake a stream that is no longer busy',
    run: async ({ kit, peer }) => {
      const [a, b] = [await peer(), await peer()]
      const received = inbox(b.transport)
      a.transport.send(b.address, store, new Uint8Array(1_000_000), 1)
      await kit.until(() => !a.transport.isBusy(b.address, store, 1))
      a.transport.send(b.address, store, 'behind', 0)
      await kit.until(() => received.length === 2)
      expect(received[1]).toBe('behind')
    }
  },
  {
    name: 'uses one connection in both directions',
    run: async ({ kit, peer }, supervisor) => {
      const [a, b] = [await peer(), await peer()]
      const ids = new Set<number>()
      a.transport.receive(store, (_message, from) => {
        ids.add(from.connectionId)
      })
      b.transport.receive(
        store,
        supervisor.guard((message, from) => {
          expect(from.address).toBe(a.address)
          from.reply(message)
          b.transport.send(a.address, store, message)
        })
      )
      let answers = 0
      a.transport.receive(store, (_message, from) => {
        ids.add(from.connectionId)
        answers++
      })
      a.transport.send(b.address, store, 'question')
      await kit.until(() => answers === 2)
      expect(ids.size).toBe(1)
    }
  },
  {
    name: 'replies to a client on the connection and channel of its request',
    run: async ({ kit, peer, clientPeer }, supervisor) => {
      const [server, user, other] = [await peer(), await clientPeer(), await clientPeer()]
      expect(user.transport.address, 'the address of a client').toBe(undefined)
      const connections = new Set<number>()
      server.transport.receive(
        client,
        supervisor.guard((message, from) => {
          expect(from.address, 'the address of a client').toBe(undefined)
          connections.add(from.connectionId)
          from.reply({ answer: message })
        })
      )
      const [answers, others] = [inbox(user.transport, client), inbox(other.transport, client)]
      user.transport.send(server.address, client, 1)
      other.transport.send(server.address, client, 2)
      await kit.until(() => answers.length === 1 && others.length === 1)
      expect(answers).toEqual([{ answer: 1 }])
      expect(others).toEqual([{ answer: 2 }])
      expect(connections.size).toBe(2)
      const opened = server.links.filter(event => event.kind === 'opened').map(event => event.connectionId)
      expect(new Set(opened)).toEqual(connections)
      kit.kill(user.transport)
      await kit.until(() => server.links.some(event => event.kind === 'closed'))
      expect(
        opened.includes(server.links.find(event => event.kind === 'closed')!.connectionId),
        'the connection that closed was opened before'
      ).toBe(true)
    }
  },
  {
    name: 'delivers to itself, in a later turn',
    run: async ({ kit, peer }, supervisor) => {
      const a = await peer()
      const received: unknown[] = []
      a.transport.receive(
        store,
        supervisor.guard((message, from) => {
          expect(from.address).toBe(a.address)
          received.push(message)
          if (received.length === 1) from.reply('answer')
        })
      )
      a.transport.send(a.address, store, 'question')
      expect(received).toEqual([])
      await kit.until(() => received.length === 2)
      expect(received).toEqual(['question', 'answer'])
    }
  },
  {
    name: 'connect() opens exactly one link, without a message',
    run: async ({ kit, peer }) => {
      const [a, b] = [await peer(), await peer()]
      a.transport.connect(b.address)
      a.transport.connect(b.address)
      await kit.until(() => a.links.length > 0 && b.links.length > 0)
      a.transport.connect(b.address)
      const received = inbox(b.transport)
      a.transport.send(b.address, store, 1)
      await kit.until(() => received.length === 1)
      expect(a.links).toEqual([{ kind: 'opened', address: b.address }])
      expect(b.links).toEqual([{ kind: 'opened', address: a.address }])
    }
  },
  {
    name: 'sends queued messages before any message sent from an opened listener',
    run: async ({ kit, peer }, supervisor) => {
      const [a, b] = [await peer(), await peer()]
      const received = inbox(b.transport)
      a.transport.onLink(
        supervisor.guard(event => {
          if (event.kind === 'opened') a.transport.send(b.address, store, 'last')
        })
      )
      for (let index = 0; index < 3; index++) a.transport.send(b.address, store, index)
      await kit.until(() => received.length === 4)
      expect(received).toEqual([0, 1, 2, 'last'])
    }
  },
  {
    name: 'reports refused, without throwing, when nothing listens at the address',
    run: async ({ kit, peer }) => {
      const a = await peer()
      const unused = await kit.freeAddress()
      a.transport.connect(unused)
      await kit.until(() => a.links.length === 1)
      a.transport.send(unused, store, 'lost')
      expect(a.links[0]).toEqual({ kind: 'refused', address: unused })
    }
  },
  {
    name: 'reports closed when the peer dies, then refused, then opened when it is back',
    run: async ({ kit, peer }) => {
      const [a, b] = [await peer(), await peer()]
      const received = inbox(b.transport)
      a.transport.send(b.address, store, 1)
      await kit.until(() => received.length === 1)
      kit.kill(b.transport)
      await kit.until(() => a.links.length === 2)
      a.transport.connect(b.address)
      await kit.until(() => a.links.length === 3)
      const successor = await peer(b.address)
      const again = inbox(successor.transport)
      a.transport.connect(b.address)
      await kit.until(() => a.links.length === 4)
      a.transport.send(b.address, store, 2)
      await kit.until(() => again.length === 1)
      expect(a.links.map(event => event.kind)).toEqual(['opened', 'closed', 'refused', 'opened'])
      expect(again).toEqual([2])
      expect(received).toEqual([1])
    }
  },
  {
    name: 'silently drops a reply on a closed connection',
    run: async ({ kit, peer, clientPeer }) => {
      const [server, user] = [await peer(), await clientPeer()]
      let answer = (): void => {}
      server.transport.receive(client, (_message, from) => {
        answer = () => from.reply('late')
      })
      user.transport.send(server.address, client, 'question')
      await kit.until(() => server.links.length === 1)
      await user.transport.close()
      await kit.until(() => server.links.length === 2)
      answer()
    }
  },
  {
    name: 'does not call a removed listener',
    run: async ({ kit, peer }) => {
      const [a, b] = [await peer(), await peer()]
      const heard: LinkEvent[] = []
      const remove = a.transport.onLink(event => {
        heard.push(event)
      })
      remove()
      a.transport.connect(b.address)
      await kit.until(() => a.links.length === 1)
      expect(heard).toEqual([])
    }
  },
  {
    name: 'sends and receives nothing after close(), which is idempotent',
    run: async ({ kit, peer }) => {
      const [a, b] = [await peer(), await peer()]
      const received = inbox(b.transport)
      a.transport.send(b.address, store, 1)
      await kit.until(() => received.length === 1)
      await b.transport.close()
      await b.transport.close()
      b.transport.send(a.address, store, 1)
      await kit.until(() => a.links.length === 2)
      expect(a.links[1]).toEqual({ kind: 'closed', address: b.address })
      await expectError('TRANSPORT_CLOSED', 'start() after close()', () => b.transport.start())
    }
  },
  {
    name: 'delivers a reply that is sent just before its sender closes',
    run: async ({ kit, peer, clientPeer }, supervisor) => {
      const [a, b, user] = [await peer(), await peer(), await clientPeer()]
      b.transport.receive(
        client,
        supervisor.guard((question, from) => {
          from.reply(`${String(question)}: answer`)
          return b.transport.close()
        })
      )
      const answers = [a, user].map(({ transport }) => inbox(transport, client))
      user.transport.send(b.address, client, 'question')
      await kit.until(() => answers[1]!.length === 1 && user.links.length === 2)
      expect(answers).toEqual([[], ['question: answer']])
      expect(user.links.map(({ kind }) => kind)).toEqual(['opened', 'closed'])
    }
  },
  {
    name: 'rejects start() if the address is in use',
    run: async ({ kit, peer }) => {
      if (kit.addressesAreUnique === true) return
      const a = await peer()
      await expectError('TRANSPORT_ADDRESS_IN_USE', 'starting a second transport on the same address', () =>
        peer(a.address)
      )
    }
  },
  {
    name: 'throws from send() for an invalid message',
    run: async ({ peer }) => {
      // Other invalid values are not tested: the simulator checks every value, but production relies on the types.
      const [a, b] = [await peer(), await peer()]
      await expectError(TypeError, 'sending a Date', () => {
        a.transport.send(b.address, store, { deep: [new Date(0)] })
      })
    }
  }
]

export const TRANSPORT_CHECKS: readonly Check<TransportKit>[] = RULES.map(withTransports)

/**
 * Runs the conformance suite for a transport plugin. It takes a few seconds.
 * @throws {ConformanceError} listing every rule that the transport violates
 * @throws {StoreError} STORE_INVALID_OPTIONS if `kit` is invalid
 */
export async function checkTransport(kit: TransportKit): Promise<void> {
  const { boolean, callable, names, object } = optionChecks
  const needed = ['create', 'createClient', 'freeAddress'] as const
  object<TransportKit>(kit, 'the kit', `an object with ${needed.join(', ')}`, needed)
  names(kit, [...needed, 'kill', 'addressesAreUnique', 'until'])
  if (kit.kill !== undefined) callable(kit.kill, 'kill', 'stops a transport')
  if (kit.until !== undefined) callable(kit.until, 'until', 'waits for a condition')
  if (kit.addressesAreUnique !== undefined) boolean(kit.addressesAreUnique, 'addressesAreUnique')
  await runChecks('transport', TRANSPORT_CHECKS, kit)
}
