/**
 * Prevents two processes on one machine from running with the same store ID. That can happen if they share a database
 * whose engine takes no lock, or use copies of one directory. The cluster would mistake the second process for a
 * restart and remove the first.
 *
 * The lock is a name that only one process can listen on: an abstract socket on Linux, a named pipe on Windows, and a
 * socket file elsewhere. The operating system releases it however the process exits. Nothing is ever sent over it. The
 * name is derived from the store ID rather than the directory, because a storage plugin may keep its data anywhere, and
 * in-memory databases may all be given the same directory.
 *
 * Containers with separate network namespaces cannot see each other's locks, so between containers the engine must do
 * the locking.
 */
import { unlinkSync } from 'node:fs'
import { connect, createServer, type Server } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type Database, readRecord } from '../../../membership/environment/index.ts'
import { StoreError } from '../../errors.ts'
import { decodeIdentity, identityKey } from '../database/layout.ts'

/** Releases the lock. Resolves when another process can take it. */
export type Unlock = () => Promise<void>

function lockPath(storeId: string): string {
  const name = `coterie-store-${storeId}`
  if (process.platform === 'linux') return `\0${name}`
  // Socket paths are limited to about 100 characters.
  return process.platform === 'win32' ? `\\\\?\\pipe\\${name}` : join(tmpdir(), `${name.slice(0, 40)}.lock`)
}

const isTaken = (error: unknown): boolean => (error as { code?: unknown }).code === 'EADDRINUSE'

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

/**
 * Reads the store ID from an open database. Returns undefined if it is missing or unreadable, which `openStore` deals
 * with later.
 */
async function readStoreId(database: Database): Promise<string | undefined> {
  try {
    const record: unknown = await readRecord(database, identityKey)
    return record instanceof Uint8Array ? decodeIdentity(record).storeId : undefined
  } catch {
    return undefined
  }
}

/**
 * Locks the store ID of an open database. Call it before writing anything. Returns undefined if the database has no
 * identity yet, in which case call it again once it does.
 * @throws {StoreError} STORE_DIRECTORY_LOCKED
 */
export async function lockStore(database: Database, directory: string): Promise<Unlock | undefined> {
  const storeId = await readStoreId(database)
  if (storeId === undefined) return undefined
  try {
    const server = await take(lockPath(storeId))
    return () =>
      new Promise(resolve => {
        server.close(() => {
          resolve()
        })
      })
  } catch (cause) {
    if (!isTaken(cause)) throw cause
    throw new StoreError(
      'STORE_DIRECTORY_LOCKED',
      `another node on this machine is running as store ${storeId}, whose data is in ${directory}: stop it first, ` +
        'or give this node an empty directory of its own',
      { cause }
    )
  }
}
