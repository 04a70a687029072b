/**
 * The file `REJOIN`, which records in a data directory that `coterie start` is replacing a damaged store.
 *
 * It is written before the damaged files are moved, and deleted once the new store has joined. A process that starts in
 * between must finish the replacement. Otherwise it would find an empty directory, and `--found` would bootstrap a
 * second cluster at the address of a member.
 *
 * The file lists the addresses of the other members, one per line.
 */
import { closeSync, existsSync, fsyncSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { isAddress } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'
import { modesIn } from '../../base/file-modes.ts'
import { rewriteFile, syncDirectorySync } from '../../base/files.ts'
import { diskMessage } from '../../server/storage/base/disk-errors.ts'

export class RejoinFile {
  readonly #path: string

  constructor(directory: string) {
    this.#path = join(directory, 'REJOIN')
  }

  /** Returns the seeds, or undefined if no replacement is in progress. A crash may have left the list incomplete. */
  read(): string[] | undefined {
    if (!existsSync(this.#path)) return undefined
    return this.#access(() => {
      // The process that wrote the file may have ended because it could not sync it.
      rewriteFile(this.#path)
      return readFileSync(this.#path, 'utf8').split('\n').slice(0, -1).filter(isAddress)
    })
  }

  write(seeds: readonly string[]): void {
    this.#access(() => {
      const file = openSync(this.#path, 'w', modesIn(dirname(this.#path)).file)
      try {
        writeFileSync(file, seeds.map(seed => `${seed}\n`).join(''))
        fsyncSync(file)
      } finally {
        closeSync(file)
      }
      syncDirectorySync(dirname(this.#path))
    })
  }

  remove(): void {
    this.#access(() => rmSync(this.#path))
  }

  /** @throws {StoreError} STORE_DIRECTORY_INVALID */
  #access<Result>(work: () => Result): Result {
    try {
      return work()
    } catch (cause) {
      const message = `cannot replace the damaged store: ${this.#path}: ${diskMessage(cause as Error)}`
      throw new StoreError('STORE_DIRECTORY_INVALID', message, { cause })
    }
  }
}
