/**
 * Invalid input to transports, logs, clocks and TLS helpers. Each mistake fails immediately with an error that names
 * the option or argument, instead of crashing when a message arrives.
 *
 * Mutations caught: an undefined option overrides its default; an unknown channel closes the connection; a misspelt TLS
 * option is passed to `node:tls`, which ignores it.
 */
import { describe, expect, onTestFinished, test } from 'vitest'
import {
  CHANNELS,
  createJsonLog,
  createMemoryHub,
  createSystemClock,
  createWebSocketTransport,
  decodeMessage,
  encodeMessage,
  type Transport,
  type WebSocketTransportOptions
} from '../../membership/index.ts'
import { tlsFromFiles } from '../../store/index.ts'
import { CLUSTER } from '../unit/membership/transport/tls/certificates.ts'
import { refusal } from './nodes.ts'

const listen = { host: '127.0.0.1', port: 0 }

async function started(options: WebSocketTransportOptions = {}): Promise<Transport> {
  const transport = createWebSocketTransport({ listen, ...options })
  onTestFinished(() => transport.close())
  await transport.start()
  return transport
}

describe('the options of a transport', () => {
  test.each<[unknown, RegExp]>([
    [null, /^options must be an object with frameBytesMax, .*, not null/],
    [[], /^options must be an object/],
    [{ lissten: {} }, /^unknown option 'lissten' \(did you mean 'listen'\?\)/],
    [{ listen: '127.0.0.1:0' }, /^listen must be an object such as .*, not '127.0.0.1:0'/],
    [{ listen: null }, /^listen must be an object/],
    [{ listen: {} }, /^listen.host must be a string/],
    [{ listen: { host: '127.0.0.1', port: 'http' } }, /^listen.port must be an integer from 0 to 65535, not 'http'/],
    [{ listen: { host: '127.0.0.1', port: 70_000 } }, /^listen.port/],
    [{ listen: { host: '127.0.0.1', prot: 1 } }, /^unknown option 'listen.prot' \(did you mean 'listen.port'\?\)/],
    [{ frameBytesMax: 'a' }, /^frameBytesMax must be an integer from 1 to 2147483647, not 'a'/],
    [{ frameBytesMax: 2 ** 31 }, /^frameBytesMax/],
    [{ dialsMax: 0 }, /^dialsMax must be an integer of at least 1, or Infinity, not 0/],
    [{ dialsMax: null }, /^dialsMax .* not null/],
    [{ queueBytesMax: 1.5 }, /^queueBytesMax/],
    [{ connectionsMax: -1 }, /^connectionsMax/],
    [{ silenceTimeoutMs: Number.NaN }, /^silenceTimeoutMs must be a number of at least 1, not NaN/],
    [{ redialDelayMs: -1 }, /^redialDelayMs must be a number of at least 0, not -1/],
    [{ onHttpRequest: 5 }, /^onHttpRequest must be a function that handles HTTP requests, not 5/],
    [{ clock: {} }, /^clock must be a clock, .*not an object without now, wallNow, setTimer/],
    [{ random: Math.random }, /^random must be a source of randomness, .*not a function/],
    [{ log: console.log }, /^log must be a log, .*not a function/],
    [{ tls: 5 }, /^tls must be an object with cert, key, ca and so on, or a function that returns one, not 5/],
    [{ tls: { cert: 'x', key: 'y' } }, /^tls cannot be used: /],
    [
      { tls: { rejectUnauthorised: true } },
      /^unknown option 'tls.rejectUnauthorised' \(did you mean 'tls.rejectUnauthorized'\?\)/
    ]
  ])('%o is refused', async (options, message) => {
    expect(await refusal(() => createWebSocketTransport(options as WebSocketTransportOptions))).toMatchObject({
      code: 'MEMBERSHIP_INVALID_OPTIONS',
      message: expect.stringMatching(message) as unknown
    })
  })

  test.each<[WebSocketTransportOptions, string]>([
    [{ advertise: Symbol('here') as never }, 'TRANSPORT_ADDRESS_INVALID'],
    [{ allowedOrigins: null as never }, 'TRANSPORT_ORIGIN_INVALID'],
    [{ listen: { host: '', port: 0 } }, 'TRANSPORT_ADDRESS_INVALID']
  ])('%o is refused with its specific code', async (options, code) => {
    expect(await refusal(() => createWebSocketTransport(options))).toMatchObject({ code })
  })

  test('the port may be a string or missing, and `listen` may have the fields of `server.address()`', async () => {
    for (const given of [{ port: '0' }, {}, { port: 0, family: 'IPv4', address: '127.0.0.1' }]) {
      const { address } = await started({ listen: { host: '127.0.0.1', ...given } as never })
      expect(address).toMatch(/^127\.0\.0\.1:[1-9]\d*$/)
    }
  })

  test('undefined means the default, and Infinity means no limit', async () => {
    const names = [
      'advertise',
      'onHttpRequest',
      'frameBytesMax',
      'queueBytesMax',
      'dialsMax',
      'helloTimeoutMs',
      'connectTimeoutMs',
      'redialDelayMs',
      'silenceTimeoutMs',
      'inboundBytesMax',
      'outboundBytesMax',
      'answerTimeoutMs',
      'connectionsMax',
      'allowedOrigins',
      'tls',
      'clock',
      'random',
      'log'
    ]
    const never = Object.fromEntries(
      ['helloTimeoutMs', 'silenceTimeoutMs', 'answerTimeoutMs'].map(name => [name, Infinity])
    )
    const [a, b] = [
      await started(Object.fromEntries(names.map(name => [name, undefined]))),
      await started({ queueBytesMax: Infinity, dialsMax: Infinity, connectionsMax: Infinity, ...never })
    ]
    const heard: unknown[] = []
    b.receive(CHANNELS.store, message => {
      heard.push(message)
    })
    a.send(b.address!, CHANNELS.store, 'hello')
    await expect.poll(() => heard).toEqual(['hello'])
    expect(() => {
      a.send(b.address!, CHANNELS.store, new Uint8Array(33 * 2 ** 20))
    }).toThrow('does not fit into a frame of 33554432 bytes')
  })
})

describe.each([
  ['WebSockets', started],
  [
    'memory',
    async () => {
      const transport = createMemoryHub().transport('a:1')
      onTestFinished(() => transport.close())
      await transport.start()
      return transport
    }
  ]
])('a call to a transport over %s', (_name, create) => {
  test.each<[string, (transport: Transport) => void, RegExp]>([
    [
      'a message on an unknown channel',
      transport => {
        transport.send('b:1', 9 as never, 'x')
      },
      /^channel must be one of CHANNELS, an integer from 0 to 3, not 9/
    ],
    [
      'a message to all on the name of a channel',
      transport => {
        transport.sendToAll(['b:1'], 'store' as never, 'x')
      },
      /^channel .* not 'store'/
    ],
    [
      'a message to one address instead of a list',
      transport => {
        transport.sendToAll('b:1' as never, CHANNELS.store, 'x')
      },
      /^to must be a list of addresses, not 'b:1'/
    ],
    [
      'a receiver that is not a function',
      transport => {
        transport.receive(CHANNELS.store, undefined as never)
      },
      /^receiver must be a function/
    ],
    [
      'a receiver of no channel',
      transport => {
        transport.receive(undefined as never, () => {})
      },
      /^channel/
    ],
    [
      'a listener that is not a function',
      transport => {
        transport.onLink({} as never)
      },
      /^listener must be a function that receives each link event, not an object/
    ]
  ])('%s is refused', async (_name, call, message) => {
    const transport = await create()
    expect(
      await refusal(() => {
        call(transport)
      })
    ).toMatchObject({ code: 'MEMBERSHIP_INVALID_OPTIONS', message: expect.stringMatching(message) as unknown })
  })

  test.each([
    ['a date', new Date(0)],
    ['a symbol', Symbol('x')]
  ])('sending %s throws a TypeError with a code', async (_name, message) => {
    const transport = await create()
    const call = (): void => {
      transport.send('b:1', CHANNELS.store, message)
    }
    expect(call).toThrow(TypeError)
    expect(await refusal(call)).toMatchObject({
      code: 'TRANSPORT_MESSAGE_INVALID',
      message: expect.stringContaining('only plain objects') as unknown
    })
  })
})

test.each<[string, () => unknown, string, RegExp]>([
  [
    'an unknown log level',
    () => createJsonLog({ level: 'verbose' as never }),
    'MEMBERSHIP_INVALID_OPTIONS',
    /^level must be one of debug, info, warn, error, not 'verbose'/
  ],
  [
    'a log that writes nowhere',
    () => createJsonLog({ write: 'stderr' as never }),
    'MEMBERSHIP_INVALID_OPTIONS',
    /^write must be a function that receives each line/
  ],
  [
    'fields of the log that are a string',
    () => createJsonLog({ fields: 'node-1' as never }),
    'MEMBERSHIP_INVALID_OPTIONS',
    /^fields must be an object, not 'node-1'/
  ],
  [
    'a clock of null',
    () => createSystemClock(null as never),
    'MEMBERSHIP_INVALID_OPTIONS',
    /^options must be an object with unref, not null/
  ],
  [
    'a clock with a non-boolean unref',
    () => createSystemClock({ unref: 'no' as never }),
    'MEMBERSHIP_INVALID_OPTIONS',
    /^unref must be true or false/
  ],
  [
    'a timer without its function',
    () => createSystemClock().setTimer(1, undefined as never),
    'MEMBERSHIP_INVALID_OPTIONS',
    /^callback must be a function/
  ],
  [
    'a timer with a NaN delay',
    () => createSystemClock().setTimer(Number.NaN, () => {}),
    'MEMBERSHIP_INVALID_OPTIONS',
    /^delayMs must be a number, not NaN/
  ],
  [
    'certificates of undefined',
    () => tlsFromFiles(undefined as never),
    'MEMBERSHIP_INVALID_OPTIONS',
    /^files must be an object, not undefined/
  ],
  [
    'a misspelt file of certificates',
    () => tlsFromFiles({ crt: 'x.pem' } as object),
    'MEMBERSHIP_INVALID_OPTIONS',
    /did you mean 'cert'/
  ],
  [
    'a certificate instead of its file',
    () => tlsFromFiles({ cert: CLUSTER.cert }),
    'MEMBERSHIP_INVALID_OPTIONS',
    /^cert must be the path of a PEM file, not its text/
  ],
  [
    'the bytes of a key',
    () => tlsFromFiles({ key: Buffer.from('x') as never }),
    'MEMBERSHIP_INVALID_OPTIONS',
    /^key must be the path of a PEM file, not an object/
  ],
  [
    'a string that is not an encoded message',
    () => decodeMessage('x' as never),
    'TRANSPORT_MESSAGE_INVALID',
    /^The bytes are not a valid message/
  ],
  ['a date as a message', () => encodeMessage(new Date(0)), 'TRANSPORT_MESSAGE_INVALID', /^A message may contain only/]
])('%s is refused', async (_name, call, code, message) => {
  expect(await refusal(call)).toMatchObject({ code, message: expect.stringMatching(message) as unknown })
})
