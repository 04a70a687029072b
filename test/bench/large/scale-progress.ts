/** The progress of a `scale` run, in a file, so that a run of several hours can stop between phases and continue. */
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { UsageError } from '../../program.ts'
import type { Row } from './report.ts'

const FILE = 'progress.json'

interface Saved {
  /** Describes the data set. */
  readonly size: string
  /** One row for each completed phase. */
  readonly rows: readonly Row[]
  /** The nodes of the cluster that the next phase uses. Empty if it needs a new cluster. */
  readonly addresses: readonly string[]
  /** A phase that has begun and not ended. */
  readonly running?: string
}

export class ScaleProgress {
  readonly #path: string
  #saved: Saved

  /** @throws {UsageError} if the path is a file, or has other files, another run, or a run that cannot continue */
  constructor(directory: string, size: string) {
    if (existsSync(directory) && !statSync(directory).isDirectory())
      throw new UsageError(`${directory} is not a directory`)
    mkdirSync(directory, { recursive: true })
    this.#path = join(directory, FILE)
    const isNew = !existsSync(this.#path)
    if (isNew && readdirSync(directory).length > 0) throw new UsageError(`${directory} is not empty`)
    this.#saved = isNew ? { size, rows: [], addresses: [] } : (JSON.parse(readFileSync(this.#path, 'utf8')) as Saved)
    const { size: savedSize, running } = this.#saved
    if (savedSize !== size) throw new UsageError(`${directory} has a run with ${savedSize}`)
    if (running !== undefined) throw new UsageError(`the run in ${directory} was interrupted in the phase '${running}'`)
  }

  get rows(): readonly Row[] {
    return this.#saved.rows
  }

  get addresses(): readonly string[] {
    return this.#saved.addresses
  }

  begin(phase: string): void {
    this.#save({ ...this.#saved, running: phase })
  }

  end(row: Row, addresses: readonly string[]): void {
    this.#save({ size: this.#saved.size, rows: [...this.rows, row], addresses })
  }

  #save(saved: Saved): void {
    this.#saved = saved
    writeFileSync(`${this.#path}.new`, JSON.stringify(saved))
    renameSync(`${this.#path}.new`, this.#path)
  }
}
