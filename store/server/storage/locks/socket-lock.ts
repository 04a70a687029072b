/**
 * A lock that consists of a name that only one server can listen on: an abstract socket on Linux, and a named pipe on
 * Windows. Other systems use socket files (socket-files.ts). Containers with separate network namespaces cannot see each
 * other's names.
 *
 * Owns: the server, until it is unlocked.
 */
import { createHash } from 'node:crypto'
import { codeOf } from '../../../base/files.ts'
import { isListening, tryListen, type Unlock } from './lock-sockets.ts'
import { areFilesLocked, tryLockFiles } from './socket-files.ts'

export type { Unlock }

/** Releases of Node.js differ in whether they pad a shorter abstract name, and would not see each other's locks. */
const NAME_LENGTH = 107

const NAMESPACES: Partial<Record<NodeJS.Platform, string>> = Object.freeze({ linux: '\0', win32: '\\\\?\\pipe\\' })

export const lockName = (subject: string): string =>
  `coterie-lock-${createHash('sha512').update(subject).digest('hex')}`.slice(0, NAME_LENGTH)

async function withPath<Result>(name: string, use: (path: string) => Promise<Result>): Promise<Result> {
  try {
    return await use(NAMESPACES[process.platform]! + name)
  } catch (error) {
    // Bun refuses a name that fills the whole socket address.
    if (codeOf(error) === 'EINVAL' && name.length === NAME_LENGTH) return await withPath(name.slice(0, -1), use)
    throw error
  }
}

/** Returns undefined if the name is taken. */
export const tryLockName = (name: string): Promise<Unlock | undefined> =>
  process.platform in NAMESPACES ? withPath(name, tryListen) : tryLockFiles(name)

/** Does not disturb a process that is about to take the name. */
export const isNameLocked = (name: string): Promise<boolean> =>
  process.platform in NAMESPACES ? withPath(name, isListening) : areFilesLocked(name)
