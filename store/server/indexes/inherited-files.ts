/**
 * Closes the files that an index's process has inherited from its node. LevelDB and LMDB do not set `O_CLOEXEC`, so on
 * Linux every child gets their descriptors, and would keep their deleted files on disk for as long as it runs.
 *
 * It must not close a file that the process has opened itself, such as the log of a profiler. Its owner would keep
 * writing to that descriptor, which by then could be a file of the index.
 */
import { type BigIntStats, closeSync, readdirSync, readFileSync, readlinkSync, realpathSync, statSync } from 'node:fs'
import { join, sep } from 'node:path'
import { ifReadable } from '../../base/files.ts'

const STANDARD_STREAMS = 3
/** Its value on all architectures that Node.js supports. `fs.constants` lacks it. */
const O_CLOEXEC = 0o2000000

/** @param root the index's directory, which is `indexes/NAME` in the node's data directory */
export function closeInheritedFiles(root: string): void {
  if (process.platform !== 'linux') return
  const dataDirectory = join(root, '..', '..')
  const directory = `${ifReadable(() => realpathSync(dataDirectory)) ?? dataDirectory}${sep}`
  const descriptors = (ifReadable(() => readdirSync('/proc/self/fd')) ?? []).map(Number)
  for (const descriptor of descriptors)
    if (descriptor >= STANDARD_STREAMS && ifReadable(() => isInherited(descriptor, directory))) closeSync(descriptor)
}

function isInherited(descriptor: number, directory: string): boolean {
  const file = fileOf('self', descriptor)
  if (!file.isFile() || closesOnExec(descriptor)) return false
  // The node may have closed the file since it started this process.
  if (readlinkSync(`/proc/self/fd/${descriptor}`).startsWith(directory)) return true
  // This finds the files of other nodes and databases in the node's process.
  const parents = fileOf(process.ppid, descriptor)
  return parents.dev === file.dev && parents.ino === file.ino
}

const fileOf = (pid: number | 'self', descriptor: number): BigIntStats =>
  statSync(`/proc/${pid}/fd/${descriptor}`, { bigint: true })

/** True for every file that JavaScript has opened, as in a preloaded module. */
function closesOnExec(descriptor: number): boolean {
  const [, flags = ''] = /^flags:\s+(\d+)$/m.exec(readFileSync(`/proc/self/fdinfo/${descriptor}`, 'latin1')) ?? []
  return (Number.parseInt(flags, 8) & O_CLOEXEC) !== 0
}
