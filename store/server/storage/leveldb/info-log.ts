/**
 * Reads and bounds LOG, LevelDB's info log, which gets a few lines for every compaction.
 *
 * LevelDB renames LOG to LOG.old when it opens, and cannot be told to reopen it. So a long LOG is emptied in place, and
 * its last lines go to LOG.old. LevelDB continues at its old offset, which leaves a hole: the file's length keeps
 * growing until the database closes, but its disk space does not. A file system without holes, such as NTFS, fills the
 * gap with zeros. There, the space is freed only when the database closes or opens.
 *
 * No line is written back to LOG. A line could be lost in between, and level-directory.ts would take a flush whose end
 * is missing for a sign of damage.
 *
 * Owns: a timer that does not keep the process alive, until `close`.
 */
import { open, stat, truncate, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { clearInterval, setInterval as every } from 'node:timers'
import { modesIn } from '../../../base/file-modes.ts'
import { codeOf } from '../../../base/files.ts'

export const INFO_LOG_BYTES_MAX = 1024 * 1024
/** Constant compaction logs a few kilobytes per second. */
const INTERVAL_MS = 10_000
/** The unit of `Stats.blocks`. */
const STAT_BLOCK_BYTES = 512

/** Reads the end of a file, or returns an empty string if the file does not exist. */
export async function readTail(path: string, bytesMax: number): Promise<string> {
  let file
  try {
    file = await open(path, 'r')
  } catch (error) {
    if (codeOf(error) === 'ENOENT') return ''
    throw error
  }
  try {
    const { size } = await file.stat()
    const bytes = Buffer.alloc(Math.min(size, bytesMax))
    const { bytesRead } = await file.read(bytes, 0, bytes.length, size - bytes.length)
    return bytes.toString('latin1', 0, bytesRead)
  } finally {
    await file.close()
  }
}

export class InfoLog {
  readonly #directory: string
  readonly #path: string
  /** Identifies the file that LevelDB writes, in case another directory takes this one's path. */
  #inode: number | undefined
  /** The length of LOG when it was last emptied. */
  #holeBytes = 0
  #timer: NodeJS.Timeout | undefined
  #steps: Promise<unknown> = Promise.resolve()

  constructor(directory: string) {
    this.#directory = directory
    this.#path = join(directory, 'LOG')
  }

  /** Call it once LevelDB is open. */
  async start(): Promise<void> {
    this.#timer = every(() => void this.trim(), INTERVAL_MS).unref()
    await this.#attempt(async () => {
      this.#inode = (await stat(this.#path)).ino
      const old = `${this.#path}.old`
      if ((await stat(old)).size > INFO_LOG_BYTES_MAX) await this.#moveLastLines(old)
    })
  }

  /** Empties LOG if it has grown by more than the limit, and if that frees space. */
  trim(): Promise<void> {
    return this.#attempt(async () => {
      const { ino, size, blocks } = await stat(this.#path)
      const isFilledIn = this.#holeBytes > 0 && blocks * STAT_BLOCK_BYTES >= size
      if (ino !== this.#inode || size - this.#holeBytes <= INFO_LOG_BYTES_MAX || isFilledIn) return
      await this.#moveLastLines(this.#path)
      this.#holeBytes = size
    })
  }

  /** Call it once LevelDB is closed. Removes the hole, which a copy of the directory might fill in. */
  async close(): Promise<void> {
    clearInterval(this.#timer)
    await this.#steps
    this.#holeBytes = 0
    await this.trim()
  }

  /** Empties the file first, so that a full disk has room for the lines. */
  async #moveLastLines(path: string): Promise<void> {
    const tail = await readTail(path, INFO_LOG_BYTES_MAX)
    await truncate(path)
    const lines = tail.slice(tail.lastIndexOf('\0') + 1 || tail.indexOf('\n') + 1)
    await writeFile(`${this.#path}.old`, lines, { encoding: 'latin1', mode: modesIn(this.#directory).file })
  }

  /** Runs one step at a time. A failure must not stop the node: LevelDB works without its info log too. */
  async #attempt(step: () => Promise<void>): Promise<void> {
    await (this.#steps = Promise.allSettled([this.#steps.then(step)]))
  }
}
