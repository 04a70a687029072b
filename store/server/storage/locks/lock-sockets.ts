/**
 * The local sockets of which locks are made. Nothing is ever sent over them, and the operating system closes them however
 * the process exits.
 *
 * The caller owns the server.
 */
import { connect, createServer } from 'node:net'
import { codeOf } from '../../../base/files.ts'

/** Releases the lock. Resolves when another process can take it. */
export type Unlock = () => Promise<void>

/** Errors of a connection to a name that no process listens on. A killed process leaves its socket file behind. */
const NOT_LISTENING: readonly unknown[] = Object.freeze(['ECONNREFUSED', 'ENOENT', 'ENOTSOCK'])
/** Errors of a connection to a suspended process, to one that is just closing the socket, or to another user's. */
const LISTENING: readonly unknown[] = Object.freeze(['EAGAIN', 'ECONNRESET', 'EACCES', 'EPERM'])

/**
 * Returns undefined if the path is taken.
 * @param writableAll lets other users connect to a socket file
 */
export function tryListen(path: string, writableAll = false): Promise<Unlock | undefined> {
  return new Promise((resolve, reject) => {
    const server = createServer(socket => {
      socket.destroy()
    })
    server.once('error', error => (codeOf(error) === 'EADDRINUSE' ? resolve(undefined) : reject(error)))
    // Without `exclusive`, node:cluster workers would share the socket.
    server.listen({ path, exclusive: true, writableAll }, () => {
      server.unref()
      resolve(() => new Promise(closed => server.close(() => closed())))
    })
  })
}

export function isListening(path: string): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const socket = connect(path)
    socket.once('connect', () => {
      socket.destroy()
      resolve(true)
    })
    socket.once('error', error => {
      if (NOT_LISTENING.includes(codeOf(error))) resolve(false)
      else if (LISTENING.includes(codeOf(error))) resolve(true)
      else reject(error)
    })
  })
}
