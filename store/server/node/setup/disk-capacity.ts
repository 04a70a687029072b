/**
 * Measures the size and the free space of a file system.
 *
 * Linux counts blocks in units of `frsize`, which only recent releases of Node.js return. `bsize` is the preferred
 * transfer size. The two are usually equal, but virtiofs has blocks of 4 KiB and a `bsize` of 1 MiB. A large `bsize` can
 * also be the true unit, as on ZFS and NFS, so `df` decides. `stat -f` cannot, because BusyBox prints `bsize` for both.
 *
 * Owns: the child process, for a few milliseconds.
 */
import { execFile } from 'node:child_process'
import { statfs } from 'node:fs/promises'
import { promisify } from 'node:util'
import type { DiskGauge } from '../../partitions/disk/disk-monitor.ts'

/** The largest `bsize` that is taken for the block size without asking `df`. */
const TRUSTED_BLOCK_BYTES_MAX = 64 * 1024
const DF_TIMEOUT_MS = 5000
const SYSTEM_PATH = '/usr/bin:/bin'
/** The columns of `df -P` from the size to the percentage. The names before and after them can contain spaces. */
const DF_COLUMNS = / (\d+) +\d+ +-?\d+ +\d+% /

export interface BlockCounts {
  readonly bsize: number
  readonly frsize?: number
  readonly blocks: number
  readonly bavail: number
}

/**
 * Returns a function that measures the file system of an absolute path. It rejects if the block size is unknown. It runs
 * `df` only once for each `bsize`, even if that fails, because starting a process blocks the event loop.
 */
export function capacityMeter(
  path: string,
  countBlocks: (path: string) => Promise<BlockCounts> = statfs
): DiskGauge['capacity'] {
  let asked: { readonly bsize: number; readonly blockBytes: Promise<number> } | undefined

  async function blockBytesOf({ bsize, frsize = 0, blocks }: BlockCounts): Promise<number> {
    if (frsize > 0) return frsize
    if (process.platform !== 'linux' || bsize <= TRUSTED_BLOCK_BYTES_MAX || blocks === 0) return bsize
    if (asked?.bsize !== bsize) asked = { bsize, blockBytes: askBlockBytes(path, blocks) }
    return await asked.blockBytes
  }

  return async () => {
    const counts = await countBlocks(path)
    const blockBytes = await blockBytesOf(counts)
    return { totalBytes: counts.blocks * blockBytes, freeBytes: counts.bavail * blockBytes }
  }
}

async function askBlockBytes(path: string, blocks: number): Promise<number> {
  try {
    const options = { env: { PATH: SYSTEM_PATH }, timeout: DF_TIMEOUT_MS }
    const { stdout } = await promisify(execFile)('df', ['-Pk', path], options)
    const totalBytes = 1024 * Number(DF_COLUMNS.exec(stdout)?.[1] ?? 0)
    if (totalBytes === 0) throw new Error(`df printed no size: ${stdout}`)
    // A block size is a power of two. The size of a pooled file system may have changed since `blocks` was read.
    return 2 ** Math.round(Math.log2(totalBytes / blocks))
  } catch (cause) {
    throw new Error(
      `the block size of ${path} is unknown, because df failed (${(cause as Error).message.trim()}): ` +
        'install df in /usr/bin or /bin, or upgrade Node.js, and restart the node',
      { cause }
    )
  }
}
