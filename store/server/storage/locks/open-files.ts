/** Looks up in Linux's `/proc` how processes have a file open. On other systems, it finds nothing. */
import { type BigIntStats, readdirSync, readFileSync, statSync } from 'node:fs'
import { ifReadable } from '../../../base/files.ts'

const ANCESTORS_MAX = 32

/** True if this process has the file open for reading and writing, as LevelDB has its `LOCK`. */
export function isOpenForUpdate(path: string): boolean {
  const file = ifReadable(() => statSync(path, { bigint: true }))
  return file !== undefined && hasDescriptor('self', file, /^flags:\s+\d*2$/m)
}

/** True if this process was started under a flock on the file, as by `flock data npm start`. */
export function runsUnderFlock(file: BigIntStats): boolean {
  let pid: string | undefined = 'self'
  for (let depth = 0; depth < ANCESTORS_MAX && pid !== undefined; depth++) {
    const status: string = ifReadable(() => readFileSync(`/proc/${pid}/status`, 'latin1')) ?? ''
    // Any other ancestor with the lock may be a node.
    if ((depth === 0 || /^Name:\s+flock$/m.test(status)) && hasDescriptor(pid, file, /FLOCK/)) return true
    pid = /^PPid:\s+(\d+)/m.exec(status)?.[1]
  }
  return false
}

function hasDescriptor(pid: string, file: BigIntStats, info: RegExp): boolean {
  const matches = (name: string): boolean => {
    const { dev, ino } = statSync(`/proc/${pid}/fd/${name}`, { bigint: true })
    return dev === file.dev && ino === file.ino && info.test(readFileSync(`/proc/${pid}/fdinfo/${name}`, 'latin1'))
  }
  return (ifReadable(() => readdirSync(`/proc/${pid}/fd`)) ?? []).some(name => ifReadable(() => matches(name)))
}
