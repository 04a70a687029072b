/**
 * Wraps standard output or standard error, so that a command knows whether its output was written whole, and a server
 * copes with a reader that exits or stalls: `coterie start | head -1`, a full disk, a closed terminal, or Ctrl-S.
 *
 * Owns: the stream's error listener.
 */
import { fdatasyncSync, fstatSync, writeFileSync } from 'node:fs'
import { Socket } from 'node:net'
import type { Writable } from 'node:stream'
import { withAdvice } from './command.ts'

/** Error codes that mean a pipe or terminal is closed. */
const GONE: readonly string[] = ['EPIPE', 'EIO', 'ECONNRESET', 'ENXIO', 'ENOTCONN']

/** Error codes of file systems that cannot sync. */
const UNSYNCABLE: readonly string[] = ['EINVAL', 'ENOSYS', 'ENOTSUP']

/** A server drops further output while more than this is buffered. */
const BUFFERED_BYTES_MAX = 1024 * 1024

/** Undocumented Node.js API. Writes to a TTY block the whole process unless its handle is set to non-blocking. */
interface Blocking {
  readonly _handle?: { readonly setBlocking?: (blocking: boolean) => unknown } | null
}

/** The reader closed the pipe early, as in `coterie scan | head`. That is not a failure. */
export class ReaderGone extends Error {}

/** For runtimes other than Node.js, whose stream for a pipe is not a `Socket`. */
function isPipe(fd: number): boolean {
  const stats = fstatSync(fd)
  return stats.isFIFO() || stats.isSocket()
}

export class OutputStream {
  readonly #fd: number
  readonly #name: string
  /**
   * Undefined unless the output is a pipe, socket or terminal. Node.js's stream for a file ignores short writes, and
   * its stream for a block device or a directory discards everything, so those are written through the descriptor.
   */
  readonly #socket: Writable | undefined
  /** Whether `outliveReader` has been called. */
  #independent = false
  /** The first write error. Later output is dropped, so that what was written has no gap. */
  #failure: NodeJS.ErrnoException | undefined
  /** Settles when the last write to the socket has succeeded or failed. */
  #written: Promise<void> = Promise.resolve()
  #isSynced = true

  /** @param name what error messages call the stream */
  constructor(stream: Writable & { readonly fd: number; readonly isTTY?: boolean }, name: string) {
    this.#fd = stream.fd
    this.#name = name
    this.#socket = stream instanceof Socket || stream.isTTY === true || isPipe(stream.fd) ? stream : undefined
    // The callback of the write receives the same error.
    stream.on('error', () => {})
  }

  /** Never throws: `drained` and `flushed` report errors. */
  write(data: string | Uint8Array): void {
    const socket = this.#socket
    if (this.#independent ? (socket?.writableLength ?? 0) > BUFFERED_BYTES_MAX : this.#failure !== undefined) return
    if (socket === undefined) {
      this.#writeFile(data)
      return
    }
    this.#written = new Promise(resolve => {
      socket.write(data, error => {
        this.#failure ??= error ?? undefined
        resolve()
      })
    })
  }

  /** From now on, ignores write errors and drops output if the reader falls too far behind. */
  outliveReader(): void {
    this.#independent = true
    ;(this.#socket as Blocking | undefined)?._handle?.setBlocking?.(false)
  }

  /**
   * Resolves once the operating system has accepted all output so far.
   * @throws {ReaderGone}; or the system error of the first write that failed
   */
  async drained(): Promise<void> {
    if (this.#independent) return
    await this.#written
    const cause = this.#failure
    if (cause === undefined) return
    const { code, message } = cause
    if (this.#socket !== undefined && GONE.includes(String(code))) throw new ReaderGone(message, { cause })
    const error = new Error(`cannot write to ${this.#name}: ${message.replace(`${code}: `, '')}`, { cause })
    throw withAdvice(error, 'the output is incomplete; fix the problem and run the command again')
  }

  /** Like `drained`, but also syncs a file, because NFS and failing disks report errors only after the write. */
  async flushed(): Promise<void> {
    if (!this.#independent && !this.#isSynced) this.#sync()
    await this.drained()
  }

  #writeFile(data: string | Uint8Array): void {
    this.#isSynced = false
    try {
      writeFileSync(this.#fd, data)
    } catch (error) {
      this.#failure ??= error as Error
    }
  }

  #sync(): void {
    this.#isSynced = true
    try {
      const stats = fstatSync(this.#fd)
      if (stats.isFile() || stats.isBlockDevice()) fdatasyncSync(this.#fd)
    } catch (error) {
      if (!UNSYNCABLE.includes(String((error as NodeJS.ErrnoException).code))) this.#failure ??= error as Error
    }
  }
}
