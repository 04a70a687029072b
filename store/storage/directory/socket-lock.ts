/**
 * A lock that consists of a name that only one server can listen on: an abstract socket on Linux, a named pipe on
 * Windows, and a socket file elsewhere. The operating system releases it however the process exits. Nothing is ever sent
 * over it. Containers with separate network namespaces cannot see each other's names.
 *
 * Owns: the server, until it is unlocked.
 */
import { createHash } from 'node:crypto'
import { unlinkSync } from 'node:fs'
import { connect, createServer, type Server } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { codeOf } from '../../base/files.ts'

/** Releases the lock. Resolves when another process can take it. */
export type Unlock = () => Promise<void>

/** Releases of Node.js differ in whether they pad a shorter abstract name, and would not see each other's locks. */
const NAME_LENGTH = 107

export const lockName = (subject: string): string =>
  `coterie-lock-${createHash('sha512').update(subject).digest('hex')}`.slice(0, NAME_LENGTH)

function lockPath(name: string): string {
  if (process.platform === 'linux') return `\0${name}`
  // Socket paths are limited to about 100 characters.
  return process.platform === 'win32' ? `\\\\?\\pipe\\${name}` : join(tmpdir(), `${name.slice(0, 40)}.lock`)
}

const isTaken = (error: unknown): boolean => codeOf(error) === 'EADDRINUSE'

function listen(path: string): Promise<Server> {
  return new Promise((resolve, reject) => {
    const server = createServer(socket => {
      socket.destroy()
    })
    server.once('error', reject)
    // Without `exclusive`, node:cluster workers would share the socket.
    server.listen({ path, exclusive: true }, () => {
      server.unref()
      resolve(server)
    })
  })
}

/** True if a process is listening. A killed process leaves its socket file behind. */
function isAlive(path: string): Promise<boolean> {
  return new Promise(resolve => {
    const socket = connect(path)
    const end = (alive: boolean) => () => {
      socket.destroy()
      resolve(alive)
    }
    socket.once('connect', end(true))
    socket.once('error', end(false))
  })
}

async function take(path: string): Promise<Server> {
  try {
    return await listen(path)
  } catch (error) {
    if (!isTaken(error) || !path.endsWith('.lock') || (await isAlive(path))) throw error
    unlinkSync(path)
    return await listen(path)
  }
}

/** Returns undefined if the name is taken. */
export async function tryLockName(name: string): Promise<Unlock | undefined> {
  try {
    const server = await take(lockPath(name))
    return () =>
      new Promise(resolve => {
        server.close(() => {
          resolve()
        })
      })
  } catch (error) {
    if (isTaken(error)) return undefined
    // Bun refuses a name that fills the whole socket address.
    if (codeOf(error) === 'EINVAL' && name.length === NAME_LENGTH) return await tryLockName(name.slice(0, -1))
    throw error
  }
}
