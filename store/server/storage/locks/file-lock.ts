/**
 * Takes a flock(2) lock on Linux. Unlike a socket's name, it is visible in every container that mounts the file. Unlike
 * a POSIX lock, it is not lost when the process closes another descriptor of that file.
 *
 * Node.js has no binding for the call, so the program `flock` of util-linux or BusyBox makes it on a descriptor that it
 * inherits. The lock belongs to the open file, and lasts until this process closes the descriptor or exits.
 *
 * Owns: the child process, for a few milliseconds.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { fstatSync } from 'node:fs'
import { text } from 'node:stream/consumers'
import { runsUnderFlock } from './open-files.ts'

const SYSTEM_PATH = '/usr/bin:/bin'

/** Returns false if another program has the lock, and an error if this system cannot take it. */
export async function tryFlock(descriptor: number): Promise<boolean | Error> {
  try {
    const child = spawn('flock', ['-n', '0'], { stdio: [descriptor, 'ignore', 'pipe'], env: { PATH: SYSTEM_PATH } })
    await once(child, 'spawn')
    const [message] = await Promise.all([text(child.stderr!), once(child, 'close')])
    if (child.exitCode === 0) return true
    // BusyBox exits with 1 after any error, but is silent only about a conflict.
    if (child.exitCode === 1 && message === '') return runsUnderFlock(fstatSync(descriptor, { bigint: true }))
    return new Error(message.trim() || `flock ended with ${child.signalCode ?? child.exitCode}`)
  } catch (error) {
    return error as Error
  }
}
