/**
 * A peer that sends only what the test tells it to, so that a test can produce any order of events.
 *
 * Owns its port and its WebSockets, all on loopback.
 */
import type { AddressInfo } from 'node:net'
import { expect } from 'vitest'
import { WebSocket, WebSocketServer } from 'ws'
import { CHANNELS } from '../../../../../membership/environment/environment.ts'
import {
  decodeHello,
  encodeHello,
  encodeMove,
  type Hello,
  type MoveFrame
} from '../../../../../membership/transport/websocket/hello.ts'
import { ROLE_HEADER } from '../../../../../membership/transport/websocket/upgrade-request.ts'
import { until } from '../../../../real-io.ts'

const ACK = 0x20
const ACK_BYTES = 5

/** One WebSocket of the peer. Messages are numbers below 128 on the store channel, so each takes one byte. */
export class ScriptedSocket {
  readonly #socket: WebSocket
  /** The role header that the transport sent, if it dialled. */
  readonly role: unknown
  /** The transport's hello. */
  hello: Hello | undefined
  /** The messages that followed the hello. */
  readonly messages: number[] = []
  readonly #pings: Buffer[] = []
  closed = false

  constructor(socket: WebSocket, role?: unknown) {
    this.#socket = socket
    this.role = role
    socket
      .on('error', () => {})
      .on('close', () => {
        this.closed = true
      })
      .on('ping', payload => {
        this.#pings.push(payload)
      })
    socket.on('message', data => {
      if (this.hello === undefined) {
        this.hello = decodeHello(data as Buffer)
        return
      }
      const frame = data as Buffer
      const content = frame[0] === ACK ? frame.subarray(ACK_BYTES) : frame
      for (let index = 1; index < content.length; index += 2) this.messages.push(content[index]!)
    })
  }

  sendHello(hello: Hello): void {
    this.#socket.send(encodeHello(hello))
  }

  move(move: MoveFrame): void {
    this.#socket.send(encodeMove(move))
  }

  /** Sends each message in its own frame. */
  send(...messages: readonly number[]): void {
    for (const message of messages) this.#socket.send(Buffer.from([CHANNELS.store, message]))
  }

  /** Sends a text frame, which violates the protocol. */
  sendInvalidFrame(): void {
    this.#socket.send('text')
  }

  get pings(): number {
    return this.#pings.length
  }

  /** Responds to all pings so far. */
  pong(): void {
    for (const payload of this.#pings.splice(0)) this.#socket.pong(payload)
  }

  end(): void {
    this.#socket.terminate()
  }
}

export class ScriptedPeer {
  readonly #server = new WebSocketServer({ host: '127.0.0.1', port: 0, autoPong: false })
  /** All WebSockets, in the order in which they were accepted or dialled. */
  readonly sockets: ScriptedSocket[] = []

  constructor() {
    this.#server.on('connection', (socket, request) => {
      this.sockets.push(new ScriptedSocket(socket, request.headers[ROLE_HEADER]))
    })
  }

  async listen(): Promise<string> {
    await until(() => this.#server.address() !== null)
    return `127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  /** Returns the WebSocket with that index, once the transport's hello has arrived on it. */
  async socket(index: number): Promise<ScriptedSocket> {
    await until(() => this.sockets[index]?.hello !== undefined, `no hello on WebSocket ${index}`)
    return this.sockets[index]!
  }

  /** Opens a WebSocket to a transport, and sends a hello. */
  async dial(port: number, hello: Hello): Promise<ScriptedSocket> {
    const socket = new WebSocket(`ws://127.0.0.1:${port}/transport`, { autoPong: false, perMessageDeflate: false })
    const scripted = new ScriptedSocket(socket)
    this.sockets.push(scripted)
    await new Promise<void>((resolve, reject) => {
      socket.once('open', resolve).once('error', reject)
    })
    scripted.sendHello(hello)
    return scripted
  }

  close(): void {
    for (const scripted of this.sockets) scripted.end()
    this.#server.close()
  }
}

/** Waits until a WebSocket has received exactly these messages. */
export async function expectMessages(scripted: ScriptedSocket, ...messages: readonly number[]): Promise<void> {
  await until(
    () => scripted.messages.length >= messages.length,
    `received ${scripted.messages.join()} instead of ${messages.join()}`
  )
  expect(scripted.messages).toEqual(messages)
}
