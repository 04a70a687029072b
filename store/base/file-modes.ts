/**
 * Chooses the modes of new files and directories. Only their owner can access them, unless the directory that they are
 * created in was set up for a group. The umask, or a default ACL, then applies to these modes as usual.
 *
 * A directory is set up for a group if the group can enter it, and
 * - it has the setgid bit or an ACL, or
 * - the nearest directory on its path that other users cannot enter is open to a group too, as with mode 0750. The home
 *   directory does not count, because it has that mode by default on many systems.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, realpathSync, type Stats, statSync } from 'node:fs'
import { dirname, resolve } from 'node:path'

export interface Modes {
  readonly file: number
  readonly directory: number
}

export const PRIVATE_MODES: Modes = Object.freeze({ file: 0o600, directory: 0o700 })
const GROUP_MODES: Modes = Object.freeze({ file: 0o660, directory: 0o770 })
/** For files that do not get the group of the directory that guards them. Its members count as other users there. */
const GUARDED_MODES: Modes = Object.freeze({ file: 0o666, directory: 0o777 })

export const SETGID = 0o2000
export const GROUP_ENTERS = 0o010
export const OTHERS_ENTER = 0o001
const LS_TIMEOUT_MS = 5000

/** Node.js cannot read ACLs, and `ls` marks them with a plus sign. Without that program, no ACL is found. */
function hasAcl(directory: string): boolean {
  if (process.platform !== 'linux') return false
  const { stdout } = spawnSync('/bin/ls', ['-ldn', directory], { encoding: 'latin1', env: {}, timeout: LS_TIMEOUT_MS })
  return /^d\S{9}\+/.test(stdout ?? '')
}

/** Returns the nearest directory on the path that other users cannot enter, if a group can and it is not the home. */
function guardOf(directory: string): Stats | undefined {
  const stats = statSync(directory)
  if ((stats.mode & OTHERS_ENTER) !== 0)
    return dirname(directory) === directory ? undefined : guardOf(dirname(directory))
  if ((stats.mode & GROUP_ENTERS) === 0) return undefined
  const { HOME = '' } = process.env
  return existsSync(HOME) && realpathSync(HOME) === directory ? undefined : stats
}

function modesInExisting(directory: string): Modes {
  const { mode } = statSync(directory)
  if ((mode & GROUP_ENTERS) === 0) return PRIVATE_MODES
  if ((mode & SETGID) !== 0) return GROUP_MODES
  const guard = guardOf(directory)
  if (guard !== undefined) return guard.gid === process.getegid!() ? GROUP_MODES : GUARDED_MODES
  return hasAcl(directory) ? GROUP_MODES : PRIVATE_MODES
}

/**
 * Returns the modes for what is created in a directory. If it does not exist yet, its nearest ancestor decides. This
 * may start a process, so call it once for many files.
 */
export function modesIn(directory: string): Modes {
  if (process.platform === 'win32') return PRIVATE_MODES
  let path = resolve(directory)
  while (!existsSync(path) && dirname(path) !== path) path = dirname(path)
  try {
    return modesInExisting(realpathSync(path))
  } catch {
    // Creating the file reports any problem with the directory.
    return PRIVATE_MODES
  }
}
