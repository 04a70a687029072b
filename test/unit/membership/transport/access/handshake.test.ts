/** Tests the handshake, tokens and signed datagrams without sockets, including a seeded fuzz test of their parsers. */
import type { IncomingMessage } from 'node:http'
import { describe, expect, test } from 'vitest'
import { decodeStandInMessage, encodeStandInMessage } from '../../../../../membership/detection/stand-in/messages.ts'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { createSecret, createSystemClock, silentLog } from '../../../../../membership/index.ts'
import { optionChecks } from '../../../../../membership/base/option-validation.ts'
import {
  type Authentication,
  Authenticator,
  type Denial,
  isDenial
} from '../../../../../membership/transport/access/authenticator.ts'
import {
  AcceptorHandshake,
  type AccessFrame,
  decodeAccessFrame,
  DiallerHandshake,
  encodeAccessFrame
} from '../../../../../membership/transport/access/handshake.ts'
import { resolveAccessOptions } from '../../../../../membership/transport/access/options.ts'
import { RefusalLog } from '../../../../../membership/transport/access/refusal-log.ts'
import { parseSecrets } from '../../../../../membership/transport/access/secrets.ts'
import { signToken, splitToken } from '../../../../../membership/transport/access/tokens.ts'
import { FrameDecoder, FrameEncoder } from '../../../../../membership/transport/framing/frame-codec.ts'
import { encodeMessage } from '../../../../../membership/transport/framing/message-codec.ts'
import { SendQueue } from '../../../../../membership/transport/framing/send-queue.ts'
import {
  decodeHello,
  decodeMove,
  encodeHello,
  encodeMove
} from '../../../../../membership/transport/websocket/hello.ts'
import { seedsToRun } from '../../../../effort.ts'

const [ONE, TWO] = [createSecret(), createSecret()]
const [DIALLER, ACCEPTOR] = ['127.0.0.1:1', '127.0.0.1:2']
const TOKEN = signToken(parseSecrets(ONE)[0]!, { name: 'app', permissions: { read: ['a/'] } })

const authenticatorOf = (secret: string | undefined): Authenticator =>
  new Authenticator(
    { clock: createSystemClock(), log: silentLog },
    resolveAccessOptions({ secret }, { log: silentLog, tls: undefined }, optionChecks)
  )
const acceptorOf = (authenticator = authenticatorOf(ONE)): AcceptorHandshake =>
  new AcceptorHandshake({ authenticator, address: ACCEPTOR, socket: undefined })
const nodeOf = (authenticator = authenticatorOf(ONE)): DiallerHandshake =>
  new DiallerHandshake({ authenticator, address: DIALLER, socket: undefined }, ACCEPTOR, undefined)
const clientOf = (token = TOKEN, address?: string): DiallerHandshake =>
  new DiallerHandshake(
    { authenticator: authenticatorOf(undefined), address, socket: undefined },
    ACCEPTOR,
    splitToken(token)
  )

interface Exchange {
  readonly frames: AccessFrame[]
  /** What the dialler and the acceptor concluded about each other. */
  readonly results: (Authentication | Denial | undefined)[]
}

/** Runs a handshake. `alter` may replace each encoded frame. */
function exchange(
  dialler: DiallerHandshake,
  acceptor: AcceptorHandshake,
  alter = (bytes: Uint8Array, _earlier: readonly AccessFrame[]): Uint8Array => bytes
): Exchange {
  const { frames, results }: Exchange = { frames: [], results: [undefined, undefined] }
  let step = dialler.start()
  for (let side = 1; step.send !== undefined; side = 1 - side) {
    const frame = decodeAccessFrame(alter(encodeAccessFrame(step.send), frames))
    frames.push(step.send)
    if (frame === undefined) break
    step = [dialler, acceptor][side]!.receive(frame)
    results[side] = step.result
  }
  return { frames, results }
}

const kinds = ({ results }: Exchange): unknown[] =>
  results.map(result => result && (isDenial(result) ? 'denied' : result.principal.kind))

const replacing =
  (index: number, create: (earlier: readonly AccessFrame[], frame: AccessFrame) => AccessFrame) =>
  (bytes: Uint8Array, earlier: readonly AccessFrame[]): Uint8Array =>
    earlier.length === index ? encodeAccessFrame(create(earlier, decodeAccessFrame(bytes)!)) : bytes

test('two nodes accept each other exactly if they have a secret in common', () => {
  const between = (a: string, b: string): unknown[] =>
    kinds(exchange(nodeOf(authenticatorOf(a)), acceptorOf(authenticatorOf(b))))
  expect(between(`${TWO}\n${ONE}`, ONE)).toEqual(['node', 'node'])
  expect(between(ONE, `# rotating\r\n${TWO}\r\n\r\n${ONE}\r\n`)).toEqual(['node', 'node'])
  expect(between(ONE, TWO)).toEqual([undefined, 'denied'])
})

test('a client proves its token without sending the signature, and cannot act as a node', () => {
  const result = exchange(clientOf(), acceptorOf())
  expect(kinds(result)).toEqual(['node', 'token'])
  expect(Buffer.concat(result.frames.map(encodeAccessFrame)).includes(TOKEN.split('.')[1]!)).toBe(false)
  expect(kinds(exchange(clientOf(TOKEN, DIALLER), acceptorOf()))).toEqual([undefined, 'denied'])
})

describe.each([
  ['a node', nodeOf, DIALLER],
  ['a client', clientOf, undefined]
])('%s', (_name, dialler, address) => {
  test('does not trust an acceptor without a secret', () => {
    expect(kinds(exchange(dialler(), acceptorOf(authenticatorOf(undefined))))[0]).toBe('denied')
  })

  test('does not accept its own proof as the proof of the acceptor', () => {
    const reflect = replacing(3, earlier => ({ ...(earlier[2] as AccessFrame & { kind: 'proof' }), kind: 'accept' }))
    expect(kinds(exchange(dialler(), acceptorOf(), reflect))[0]).toBe('denied')
  })

  test('and its acceptor reject the frames of an earlier handshake', () => {
    const [offer, challenge, proof, accept] = exchange(dialler(), acceptorOf()).frames
    const [first, second] = [acceptorOf(), dialler()]
    first.receive(offer!)
    expect(first.receive(proof!).result).toHaveProperty('reason')
    second.start()
    second.receive(challenge!)
    expect(second.receive(accept!).result).toHaveProperty('reason')
  })

  test('and its acceptor reject an address that differs from the proved address', () => {
    const elsewhere = new AcceptorHandshake({
      authenticator: authenticatorOf(ONE),
      address: '127.0.0.1:3',
      socket: undefined
    })
    const disguise = replacing(1, (_earlier, frame) => ({ ...frame, address: ACCEPTOR }) as AccessFrame)
    expect(kinds(exchange(dialler(), elsewhere, disguise))[1]).toBe('denied')
    const [first, second] = [dialler(), acceptorOf()]
    exchange(first, second)
    expect(() => first.onHello('127.0.0.1:3')).toThrow('another address')
    expect(() => second.onHello('127.0.0.1:3')).toThrow('another address')
  })

  test('and its acceptor reject a hello that skips the proof', () => {
    const [first, second] = [dialler(), acceptorOf()]
    second.receive(first.start().send!)
    expect(() => first.onHello(ACCEPTOR)).toThrow('before it was authenticated')
    expect(() => second.onHello(address)).toThrow('before it was authenticated')
    expect(acceptorOf().onHello(address)).toHaveProperty('reason')
  })
})

const DATAGRAM = { kind: 'answer', token: 'ab'.repeat(16), ticket: 7, blockedMs: 100 } as const
const keysOf = (text: string, acceptsUnsigned = false): { keys: Uint8Array[]; acceptsUnsigned: boolean } => ({
  keys: parseSecrets(text).map(({ standInKey }) => standInKey),
  acceptsUnsigned
})

test('a stand-in accepts a datagram only if it is signed with one of its secrets', () => {
  const signed = encodeStandInMessage(DATAGRAM, keysOf(`${TWO}\n${ONE}`))
  expect(decodeStandInMessage(signed, keysOf(ONE))).toEqual(DATAGRAM)
  expect(decodeStandInMessage(signed)).toEqual(DATAGRAM)
  expect(decodeStandInMessage(signed, keysOf(createSecret()))).toBeUndefined()
  expect(decodeStandInMessage(encodeStandInMessage(DATAGRAM), keysOf(ONE))).toBeUndefined()
  expect(decodeStandInMessage(encodeStandInMessage(DATAGRAM), keysOf(ONE, true))).toEqual(DATAGRAM)
})

test('a flood of refusals is logged at a limited rate, and does not hide those of a token', () => {
  let now = 0
  const lines: unknown[] = []
  const refusals = new RefusalLog({
    clock: { now: () => now },
    log: { ...silentLog, warn: fields => lines.push(fields) }
  })
  for (let count = 0; count < 1000; count++) refusals.add(undefined, {}, 'refused')
  refusals.add('app', {}, 'refused')
  now = 10_000
  refusals.add(undefined, {}, 'refused')
  expect(lines.slice(10)).toEqual([
    { action: 'refuse', token: 'app' },
    { action: 'refuse', suppressed: 990 }
  ])
})

describe.each(seedsToRun(3))('fuzzing with seed %i', seed => {
  const random = new SeededRandom(seed)
  const ROUNDS = 1000

  /** Flips, inserts, deletes or truncates at up to three places. */
  function damage(original: Uint8Array): Buffer {
    const bytes = [...original]
    for (let left = 1 + random.below(3); left > 0; left--) {
      const [at, edit] = [random.below(bytes.length), random.below(8)]
      if (edit < 5) bytes[at] = bytes[at]! ^ (1 << random.below(8))
      else if (edit === 5) bytes.splice(at, 0, random.below(256))
      else bytes.splice(at, edit === 6 ? 1 : Infinity)
    }
    return Buffer.from(bytes)
  }

  /** Parsers may reject their input only with a TypeError that they raised on purpose. */
  function parse<T>(parser: () => T): T | undefined {
    try {
      return parser()
    } catch (error) {
      if (!(error instanceof TypeError) || /Cannot read|is not a function|not iterable/.test(error.message)) throw error
      return undefined
    }
  }

  test('a damaged token is never accepted', () => {
    const authenticator = authenticatorOf(ONE)
    for (let round = 0; round < ROUNDS; round++) {
      const token = damage(Buffer.from(TOKEN)).toString('latin1')
      const request = { headers: { authorization: `Bearer ${token}` } } as IncomingMessage
      expect(isDenial(authenticator.authenticateRequest(request)), token).toBe(token.trim() !== TOKEN)
    }
  })

  test('a damaged handshake never admits a dialler with a wrong secret, or changes the rights of a token', () => {
    const [right, wrong] = [authenticatorOf(ONE), authenticatorOf(TWO)]
    for (let round = 0; round < ROUNDS; round++) {
      const [isClient, target] = [random.chance(0.5), random.below(4)]
      const alter = (bytes: Uint8Array, { length }: readonly unknown[]): Uint8Array =>
        length === target ? damage(bytes) : bytes
      const result = parse(() => exchange(isClient ? clientOf() : nodeOf(wrong), acceptorOf(right), alter))?.results[1]
      if (result === undefined || isDenial(result)) continue
      expect(result.principal).toEqual({ kind: 'token', name: 'app', permissions: { read: ['a/'] } })
    }
  })

  test('a damaged datagram is dropped', () => {
    const keys = keysOf(ONE)
    const signed = encodeStandInMessage(DATAGRAM, keys)
    for (let round = 0; round < ROUNDS; round++) {
      const damaged = damage(signed)
      expect(decodeStandInMessage(damaged, keys)).toEqual(damaged.equals(signed) ? DATAGRAM : undefined)
    }
  })

  test('damaged hellos, moves and frames are decoded or rejected', () => {
    const queue = new SendQueue(2 ** 20, 2 ** 20)
    for (const channel of [0, 0, 1, 2] as const)
      queue.push(channel, encodeMessage({ kind: 'probe', list: [channel, 'text', new Uint8Array(20)] }), 0)
    const { parts, bytes } = queue.take(0, Infinity)!
    const frame = Buffer.from(new FrameEncoder().encode(parts, bytes, 0))
    const hello = encodeHello({ address: DIALLER, run: 'run', connection: 'key', received: 3 })
    expect(new FrameDecoder(2 ** 20).decode(frame)).toHaveLength(8)
    for (let round = 0; round < ROUNDS; round++) {
      parse(() => decodeHello(damage(hello)))
      parse(() => decodeMove(damage(encodeMove({ received: 300, from: 2 }))))
      parse(() => new FrameDecoder(2 ** 20).decode(damage(frame)))
    }
  })
})
