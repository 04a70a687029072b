/**
 * Segment files on a simulated disk, with no more guarantees than a file system gives.
 *
 * Each file is synced separately. A power loss keeps any part of the unsynced writes: it tears them at any byte, and
 * leaves holes. A removed file may reappear until the directory is synced. A write that fails may have written some of
 * its bytes.
 *
 * A sync fails as on Linux. The bytes stay readable but are no longer dirty, so no later sync writes them, and a power
 * loss removes them. Only one of several overlapping syncs reports the failure.
 *
 * Owns the files, which outlive the processes that open them.
 */
import type { Clock } from '../../../../../membership/environment/environment.ts'
import type { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import {
  appendTo,
  isLogSegment,
  type SegmentAppender,
  segmentName,
  type SegmentStore
} from '../../../../../store/server/storage/segments/segment-store.ts'
import { completeWith } from '../../../../../store/server/storage/base/completions.ts'

interface Write {
  readonly offset: number
  readonly bytes: Buffer
}

interface File {
  content: Buffer
  durable: Buffer
  unsynced: Write[]
}

/** Most operations take up to `usual` milliseconds, and a few up to `stalled`. */
const DELAY_MS = Object.freeze({ usual: 2, stalled: 5000 })
const STALL_PROBABILITY = 0.02

const EMPTY = Buffer.alloc(0)

const systemError = (code: string, segment: number): Error =>
  Object.assign(new Error(`${code}: ${segmentName(segment)}`), { code })

function overwritten(content: Buffer, { offset, bytes }: Write): Buffer {
  const result = resized(content, Math.max(content.length, offset + bytes.length))
  bytes.copy(result, offset)
  return result
}

function resized(content: Buffer, size: number): Buffer {
  const result = Buffer.alloc(size)
  content.copy(result)
  return result
}

export class SimulatedSegments {
  /** While true, writes and new files fail. */
  isFull = false
  /** If true, the next sync that has bytes to write fails. */
  failsNextSync = false
  rewrittenBytes = 0
  /** Appenders that the running process has not closed. */
  openAppenders = 0
  /** Extra latency for reading and for closing a file, in milliseconds. */
  readMs = 0
  closeMs = 0
  readonly #random: SeededRandom
  readonly #files = new Map<number, File>()
  /** Files that were removed since the directory was last synced. */
  readonly #removed = new Map<number, File>()

  constructor(random: SeededRandom) {
    this.#random = random
  }

  get sizes(): Map<number, number> {
    return new Map([...this.#files].map(([segment, { content }]) => [segment, content.length]))
  }

  /** Changes a file durably, as a faulty disk would. Undefined deletes it. */
  damage(segment: number, change: (content: Buffer) => Buffer | undefined): void {
    const content = change(Buffer.from(this.#files.get(segment)!.content))
    if (content === undefined) this.#files.delete(segment)
    else this.#files.set(segment, { content, durable: content, unsynced: [] })
  }

  /** Call it when the process has exited. */
  crash(losesPower: boolean): void {
    this.openAppenders = 0
    if (!losesPower) return
    const random = this.#random
    for (const [segment, file] of this.#removed) if (random.chance(0.5)) this.#files.set(segment, file)
    this.#removed.clear()
    for (const file of this.#files.values()) {
      for (const { offset, bytes } of file.unsynced.splice(0)) {
        if (random.chance(0.2)) continue
        const [start, end] = [
          random.chance(0.1) ? random.below(bytes.length) : 0,
          random.chance(0.2) ? random.below(bytes.length) : bytes.length
        ]
        file.durable = overwritten(file.durable, { offset: offset + start, bytes: bytes.subarray(start, end) })
      }
      file.content = file.durable
    }
  }

  /** Appends zeros to some of the newest log segments, as if they had been written ahead of the frames. */
  leaveZeros(): void {
    const segments = [...this.#files.keys()].filter(isLogSegment).sort((a, b) => b - a)
    for (const segment of segments.slice(0, 2)) {
      const file = this.#files.get(segment)!
      if (file.durable.length === 0 || this.#random.chance(0.5)) continue
      const zeros = { offset: file.content.length, bytes: Buffer.alloc(this.#random.below(50)) }
      file.content = overwritten(file.content, zeros)
      file.durable = overwritten(file.durable, zeros)
    }
  }

  /** @param clock the process's clock, whose timers are cancelled when it exits */
  open(clock: Clock): SegmentStore {
    const random = this.#random
    const delay = (extraMs = 0): Promise<void> =>
      new Promise(resolve => {
        clock.setTimer(
          extraMs + random.next() * DELAY_MS[random.chance(STALL_PROBABILITY) ? 'stalled' : 'usual'],
          resolve
        )
      })
    const readSync = (segment: number, offset: number, target: Uint8Array): number => {
      const content = this.#files.get(segment)?.content
      if (content === undefined) throw systemError('ENOENT', segment)
      return offset >= content.length ? 0 : content.copy(target, 0, offset)
    }
    return {
      valueBytesMin: 256,
      list: async () => {
        await delay()
        return this.sizes
      },
      append: async (segment, size) => {
        await delay()
        if (this.isFull && !this.#files.has(segment)) throw systemError('ENOSPC', segment)
        const file = this.#files.get(segment) ?? { content: EMPTY, durable: EMPTY, unsynced: [] }
        const isSynced = this.#writeBack(file, file.unsynced)
        file.content = resized(file.content, size)
        file.durable = resized(file.durable, size)
        this.#files.set(segment, file)
        this.#removed.clear()
        await delay()
        if (!isSynced) throw systemError('EIO', segment)
        return this.#appender(segment, file, delay)
      },
      rewrite: async (segment, offset, bytes) => {
        this.rewrittenBytes += bytes.length
        const appender = this.#appender(segment, this.#files.get(segment)!, delay)
        await appendTo(appender, offset, bytes, true).finally(() => appender.close())
      },
      read: async (segment, offset, target) => {
        await delay(this.readMs)
        return readSync(segment, offset, target)
      },
      readSync,
      remove: async segment => {
        await delay()
        const file = this.#files.get(segment)
        if (file !== undefined) this.#removed.set(segment, file)
        this.#files.delete(segment)
        await delay()
      },
      close: () => Promise.resolve()
    }
  }

  /** Makes those of the writes durable that are still dirty. Returns false if that fails. */
  #writeBack(file: File, writes: readonly Write[]): boolean {
    const dirty = file.unsynced.filter(write => writes.includes(write))
    const fails = this.failsNextSync && dirty.length > 0
    for (const write of dirty) if (!fails || this.#random.chance(0.3)) file.durable = overwritten(file.durable, write)
    file.unsynced = file.unsynced.filter(write => !dirty.includes(write))
    if (fails) this.failsNextSync = false
    return !fails
  }

  #appender(segment: number, file: File, delay: (extraMs?: number) => Promise<void>): SegmentAppender {
    let isOpen = true
    const begin = (): Promise<void> => (isOpen ? delay() : Promise.reject(systemError('EBADF', segment)))
    const sync = async (writes: readonly Write[]): Promise<void> => {
      await begin()
      if (this.#writeBack(file, writes)) return
      await delay()
      throw systemError('EIO', segment)
    }
    this.openAppenders++
    const write = async (offset: number, bytes: Uint8Array, isSynced: boolean): Promise<void> => {
      await begin()
      // Write in two parts, so that a killed process can leave half a write behind.
      const half = this.#random.below(bytes.length)
      const parts = [
        { offset, bytes: Buffer.from(bytes.subarray(0, half)) },
        { offset: offset + half, bytes: Buffer.from(bytes.subarray(half)) }
      ]
      for (const part of parts) {
        file.content = overwritten(file.content, part)
        if (part.bytes.length > 0) file.unsynced.push(part)
        await delay()
        if (this.isFull) throw systemError('ENOSPC', segment)
      }
      if (isSynced) await sync(parts)
    }
    return {
      write: (offset, bytes, isSynced, done) => completeWith(write(offset, bytes, isSynced), done),
      sync: () => sync([...file.unsynced]),
      close: async () => {
        if (isOpen) this.openAppenders--
        isOpen = false
        await delay(this.closeMs)
      }
    }
  }
}
