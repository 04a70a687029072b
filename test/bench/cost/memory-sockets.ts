/**
 * Replaces TCP with connections in memory, which deliver in the next round. The transport has no seam below its
 * WebSockets, so this changes `node:net` for the whole process. The HTTP upgrade and the framing stay real.
 */
import { Server, Socket } from 'node:net'
import type { Lockstep } from './lockstep.ts'
import type { Tally } from './tally.ts'

export const HOST = '127.0.0.1'
/** The most that Node.js reads from a socket at once. */
const READ_BYTES_MAX = 64 * 1024
const FIRST_DIALING_PORT = 40_000

/** The kernel's copies are not the product's, so they use the method as it was before copies.ts replaced it. */
const { set: copyInto } = Uint8Array.prototype

type Done = (error?: Error | null) => void

interface Written {
  readonly chunk: Buffer | string
  readonly encoding: BufferEncoding
}

interface End {
  readonly socket: Socket
  readonly port: number
}

export function useMemorySockets(lockstep: Lockstep, tally: Tally): void {
  const servers = new Map<number, Server>()
  let lastPort = FIRST_DIALING_PORT

  Object.assign(Server.prototype, {
    listen(this: Server, { port }: { port: number }, listening: () => void) {
      servers.set(port, this)
      this.address = () => ({ address: HOST, family: 'IPv4', port })
      lockstep.inNextRound(listening)
      return this
    },
    close(this: Server, closed: () => void) {
      for (const [port, server] of servers) if (server === this) servers.delete(port)
      lockstep.inNextRound(closed)
      return this
    }
  })

  Object.assign(Socket.prototype, {
    connect(this: Socket, { port }: { port: number }) {
      lockstep.inNextRound(() => {
        const server = servers.get(port)
        if (server === undefined) this.destroy(Object.assign(new Error('nothing listens'), { code: 'ECONNREFUSED' }))
        if (server === undefined || this.destroyed) return
        const dialing = { socket: this, port: ++lastPort }
        const accepted = { socket: new Socket({ allowHalfOpen: true }), port }
        attach(dialing, accepted, lockstep, tally)
        attach(accepted, dialing, lockstep, tally)
        server.emit('connection', accepted.socket)
        this.emit('connect')
      })
      return this
    }
  })
}

/** Makes a socket without a descriptor write to its peer. */
function attach({ socket, port }: End, peer: End, lockstep: Lockstep, tally: Tally): void {
  const deliver = (bytes: Buffer | null): void => {
    lockstep.inNextRound(() => peer.socket.destroyed || peer.socket.push(bytes))
  }
  const write = (chunks: readonly Written[], done: Done): void => {
    const bytes = joined(chunks)
    tally.socketWrites++
    tally.socketBytes += bytes.length
    for (let at = 0; at < bytes.length; at += READ_BYTES_MAX) deliver(bytes.subarray(at, at + READ_BYTES_MAX))
    done()
  }
  const addresses = { localAddress: HOST, localPort: port, remoteAddress: HOST, remotePort: peer.port }
  for (const [name, value] of Object.entries(addresses)) Object.defineProperty(socket, name, { value })
  Object.assign(socket, {
    // The idle timeout would run in real time.
    setTimeout: () => socket,
    _read() {},
    _write: (chunk: Buffer | string, encoding: BufferEncoding, done: Done) => write([{ chunk, encoding }], done),
    _writev: write,
    _final(done: Done) {
      deliver(null)
      done()
    },
    _destroy(error: Error | null, done: Done) {
      done(error)
      lockstep.inNextRound(() => socket.emit('close', error !== null))
      lockstep.inNextRound(() => peer.socket.destroy())
    }
  })
}

/** Copies the chunks into memory of their own, because the writer may reuse them. */
function joined(chunks: readonly Written[]): Buffer {
  const parts = chunks.map(({ chunk, encoding }) => (typeof chunk === 'string' ? Buffer.from(chunk, encoding) : chunk))
  const bytes = Buffer.allocUnsafeSlow(parts.reduce((sum, { length }) => sum + length, 0))
  let at = 0
  for (const part of parts) {
    copyInto.call(bytes, part, at)
    at += part.length
  }
  return bytes
}
