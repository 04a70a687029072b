/**
 * Preloaded into a node with `--import` and `--expose-gc`, this module reports what cannot be seen from outside. It
 * listens on a Unix socket that is named after the process ID, in the `directory` of its URL's query. Each connection
 * sends the name of one gauge, and receives its value.
 */
import { createServer, Socket } from 'node:net'
import { join } from 'node:path'
import { isMainThread } from 'node:worker_threads'

export type Gauge = keyof typeof GAUGES

const directory = new URL(import.meta.url).searchParams.get('directory')!
const open = new Set<Socket>()
let closedBytes = 0

const GAUGES = {
  /** Includes buffers, which the first collection only queues. */
  heapBytes(): number {
    for (const _pass of [1, 2]) globalThis.gc!()
    const { heapUsed, arrayBuffers } = process.memoryUsage()
    return heapUsed + arrayBuffers
  },
  socketBytes: (): number => [...open].reduce((bytes, { bytesWritten }) => bytes + bytesWritten, closedBytes)
}

function track(socket: Socket): void {
  if (open.has(socket) || socket.destroyed) return
  open.add(socket)
  socket.once('close', () => {
    open.delete(socket)
    closedBytes += socket.bytesWritten
  })
}

if (isMainThread) {
  const write = Reflect.get(Socket.prototype, 'write') as (...args: unknown[]) => boolean
  Socket.prototype.write = function (this: Socket, ...args: unknown[]): boolean {
    track(this)
    return write.apply(this, args)
  }
  createServer(socket => socket.once('data', name => socket.end(String(GAUGES[String(name) as Gauge]()))))
    .listen(join(directory, String(process.pid)))
    .unref()
}
