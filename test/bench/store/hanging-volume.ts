/**
 * A real file system whose device can hang: ext4 in an image file, on another ext4 that is then frozen. As with a hung
 * disk, the page cache still serves reads and takes writes, but no sync returns.
 *
 * Owns: both mounts and their directory. `close()` removes them, and so does the exit of this process.
 */
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { findProgram } from '../../programs.ts'

/** The images are sparse. A node refuses puts if less than a few hundred megabytes are free. */
const SIZES = Object.freeze({ device: '8G', volume: '4G' })

function run(program: string, ...args: string[]): void {
  execFileSync(findProgram(program) ?? program, args, { stdio: ['ignore', 'ignore', 'inherit'] })
}

export class HangingVolume {
  /** The mount point. */
  readonly path: string
  readonly #root = mkdtempSync(join(tmpdir(), 'coterie-hanging-'))
  readonly #device = join(this.#root, 'device')
  readonly #mounted: string[] = []
  #isHung = false

  /** True if this process has the programs and the rights to mount. */
  static get isAvailable(): boolean {
    return process.getuid?.() === 0 && ['mkfs.ext4', 'fsfreeze'].every(name => findProgram(name) !== undefined)
  }

  constructor() {
    this.path = join(this.#root, 'volume')
    process.on('exit', this.close)
  }

  mount(): void {
    this.#mount(join(this.#root, 'image'), SIZES.device, this.#device)
    this.#mount(join(this.#device, 'image'), SIZES.volume, this.path)
  }

  #mount(image: string, size: string, path: string): void {
    mkdirSync(path)
    run('mkfs.ext4', '-q', image, size)
    run('mount', '-o', 'loop,noinit_itable', image, path)
    this.#mounted.unshift(path)
  }

  /** Until `resume`, not even SIGKILL ends a process that waits for a sync. */
  hang(): void {
    run('fsfreeze', '--freeze', this.#device)
    this.#isHung = true
  }

  resume(): void {
    if (this.#isHung) run('fsfreeze', '--unfreeze', this.#device)
    this.#isHung = false
  }

  readonly close = (): void => {
    process.off('exit', this.close)
    this.resume()
    for (const path of this.#mounted.splice(0)) run('umount', '--lazy', path)
    rmSync(this.#root, { recursive: true, force: true })
  }
}
