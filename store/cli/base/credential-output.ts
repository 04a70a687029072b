/** Hands a new secret or token to the user, without leaving it in a file that other users can read. */
import { closeSync, fchmodSync, fstatSync, openSync, rmSync, writeFileSync } from 'node:fs'
import { type Arguments, type OptionSpec, type Terminal, UsageError, withAdvice } from './command.ts'
import { jsonLine } from './text.ts'

const GROUP_AND_OTHERS = 0o077

export const OUT_OPTION: OptionSpec = Object.freeze({
  type: 'string',
  value: 'file',
  help: 'write it to this new file, which only you can read (default: standard output)'
})

/**
 * Takes away the rights of group and others, if the descriptor is a regular file. Windows has no such rights.
 * @throws {UsageError} if they cannot be taken away
 */
function makePrivate(descriptor: number, name: string): void {
  const stats = fstatSync(descriptor)
  if (process.platform === 'win32' || !stats.isFile() || (stats.mode & GROUP_AND_OTHERS) === 0) return
  const refusal = (reason: string): UsageError =>
    new UsageError(
      `other users have access to ${name}, and ${reason}, so nothing was written`,
      'pass --out with a new file, on a file system that has permissions'
    )
  try {
    fchmodSync(descriptor, stats.mode & 0o700)
  } catch (error) {
    throw refusal(`its mode cannot be changed (${(error as Error).message})`)
  }
  if ((fstatSync(descriptor).mode & GROUP_AND_OTHERS) !== 0) throw refusal('its file system ignores modes')
}

/** Never replaces a file, which may hold the only copy of a cluster's secret. */
function createPrivateFile(path: string, text: string): void {
  let descriptor: number
  try {
    descriptor = openSync(path, 'wx', 0o600)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EEXIST')
      throw new UsageError(`${path} already exists`, 'pass --out with the name of a new file')
    throw withAdvice(error as Error, 'check the path after --out, and the permissions of its directory')
  }
  try {
    makePrivate(descriptor, path)
    writeFileSync(descriptor, text)
  } catch (error) {
    rmSync(path)
    throw error
  } finally {
    closeSync(descriptor)
  }
}

/**
 * Writes a credential to the file `--out`, or else to standard output.
 * @param field its name in the output of `--json`
 * @param details further fields of that output
 */
export function outputCredential(
  given: Arguments,
  terminal: Terminal,
  field: 'secret' | 'token',
  credential: string,
  details: object = {}
): void {
  const file = given.text('out')
  if (file !== undefined) {
    createPrivateFile(file, `${credential}\n`)
    if (given.flag('json')) terminal.out(jsonLine({ ok: true, ...details, file }))
    return
  }
  if (terminal.outputDescriptor !== undefined) makePrivate(terminal.outputDescriptor, 'the file on standard output')
  terminal.out(given.flag('json') ? jsonLine({ ok: true, ...details, [field]: credential }) : credential)
}
