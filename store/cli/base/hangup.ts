/**
 * Detects whether this process is meant to outlive its terminal, because it was started by `nohup` or by a parent that
 * ignores SIGHUP.
 *
 * `nohup` starts a program with SIGHUP ignored, but Node.js resets all signal handlers at startup, so
 * `nohup coterie start` would exit with its terminal. This module looks for other traces that `nohup` leaves.
 *
 * Pure, except for `processTraces`.
 */
import { readFileSync, readlinkSync } from 'node:fs'
import { basename } from 'node:path'

interface Traces {
  /** The environment variable `_`: the program that the shell started. */
  readonly program?: string | undefined
  /** The path of standard input, and the flags with which it was opened, in octal. */
  readonly input?: { readonly path: string; readonly flags: string } | undefined
  /** The signals that the parent process ignores, as a hexadecimal mask. */
  readonly parentIgnores?: string | undefined
  /** The parent's command line. The parent may be a shell running `sh -c 'nohup ...'`. */
  readonly parentCommand?: string | undefined
}

const SIGHUP_BIT = 1n
/** O_ACCMODE. */
const ACCESS_MASK = 3
/** O_WRONLY. */
const WRITE_ONLY = 1

export function outlivesTerminal({ program = '', input, parentIgnores = '0', parentCommand = '' }: Traces): boolean {
  if (basename(program) === 'nohup' || /(^|[\s\0/;&|])nohup\s/.test(parentCommand)) return true
  // Only nohup replaces a terminal on standard input with a write-only /dev/null, which it does to make reads fail.
  if (input?.path === '/dev/null' && (Number.parseInt(input.flags, 8) & ACCESS_MASK) === WRITE_ONLY) return true
  return /^[0-9a-f]+$/i.test(parentIgnores) && (BigInt(`0x${parentIgnores}`) & SIGHUP_BIT) !== 0n
}

/** Returns undefined if `read` throws, as it does on systems without Linux's /proc. */
function reading<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch {
    return undefined
  }
}

export function processTraces(): Traces {
  const field = (path: string, name: string): string =>
    new RegExp(`^${name}:\\s*(\\S+)`, 'm').exec(readFileSync(path, 'utf8'))?.[1] ?? ''
  return {
    program: process.env._,
    input: reading(() => ({ path: readlinkSync('/proc/self/fd/0'), flags: field('/proc/self/fdinfo/0', 'flags') })),
    parentIgnores: reading(() => field(`/proc/${process.ppid}/status`, 'SigIgn')),
    parentCommand: reading(() => readFileSync(`/proc/${process.ppid}/cmdline`, 'utf8'))
  }
}
