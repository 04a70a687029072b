/**
 * Restricts LevelDB's new files to the mode that other new files get (../../../base/file-modes.ts).
 *
 * LevelDB gives every file the mode 0644 less the umask, which a library must not change. In a private directory that
 * exposes nothing. In a directory that others can enter, new files are looked for every second.
 *
 * Owns: a timer that does not keep the process alive, until `close`.
 */
import { chmod, readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { clearInterval, setInterval as every } from 'node:timers'
import { GROUP_ENTERS, modesIn, OTHERS_ENTER } from '../../../base/file-modes.ts'
import { hasLevelName } from './foreign-files.ts'

const INTERVAL_MS = 1000
/** LevelDB replaces these files each time it opens. */
const REPLACED = Object.freeze(['CURRENT', 'LOG'])

export class LevelModes {
  readonly #directory: string
  readonly #isExposed: boolean
  readonly #modeMax: number
  /** The files that existed before, or have been restricted since. */
  #settled: ReadonlySet<string>
  #timer: NodeJS.Timeout | undefined

  /** Call it before LevelDB opens the directory. */
  static async before(directory: string): Promise<LevelModes> {
    const [{ mode }, names] = await Promise.all([stat(directory), readdir(directory)])
    return new LevelModes(
      directory,
      process.platform !== 'win32' && (mode & (GROUP_ENTERS | OTHERS_ENTER)) !== 0,
      names
    )
  }

  private constructor(directory: string, isExposed: boolean, names: readonly string[]) {
    this.#directory = directory
    this.#isExposed = isExposed
    this.#modeMax = modesIn(directory).file
    this.#settled = new Set(names.filter(name => !REPLACED.includes(name)))
  }

  /** Call it once LevelDB is open. */
  async start(): Promise<void> {
    if (this.#isExposed) this.#timer = every(() => void this.#restrict(), INTERVAL_MS).unref()
    await this.#restrict()
  }

  /** Call it once LevelDB is closed. */
  async close(): Promise<void> {
    clearInterval(this.#timer)
    await this.#restrict()
  }

  /** Failures must not stop the node: LevelDB may have deleted the file, and some file systems have no modes. */
  async #restrict(): Promise<void> {
    const [listing] = await Promise.allSettled([readdir(this.#directory)])
    if (listing.status === 'rejected') return
    const added = listing.value.filter(name => !this.#settled.has(name) && hasLevelName(name))
    this.#settled = new Set(listing.value)
    const paths = added.map(name => join(this.#directory, name))
    await Promise.allSettled(paths.map(async path => chmod(path, (await stat(path)).mode & this.#modeMax)))
  }
}
