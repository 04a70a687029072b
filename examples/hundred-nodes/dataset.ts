/**
 * The user's records from `--input`: imports them like `coterie import`, and verifies reads against them.
 *
 * The file is read twice: once before any node starts, so that a malformed file fails early, and once to import it.
 * Only each key and a digest of its last value stay in memory. TTLs are ignored, so that every record can still be
 * verified at the end.
 */
import { type Client, type Importer, type InputRecord, readRecords, StoreError } from 'coterie'
import { createHash, randomBytes } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { BATCH_DEADLINE_MS, type Verification } from './load.ts'
import { type InputFile, KEYS_MAX } from './options.ts'

/** Limits for one `getMany` call. */
const READ_KEYS_MAX = 10_000
const READ_BYTES_MAX = 16 * 1024 * 1024
const BYTES = Object.freeze({ keyEncoding: 'buffer', valueEncoding: 'buffer' })

/** What a record must read back as. The key is a Latin-1 string, which can represent any bytes. */
interface Expected {
  readonly key: string
  readonly digest: string
  readonly bytes: number
}

const digestOf = (value: Buffer): string => createHash('sha256').update(value).digest().toString('latin1', 0, 12)
const bytesOf = ({ key }: Expected): Buffer => Buffer.from(key, 'latin1')
const matches = ({ digest }: Expected, value: Buffer | undefined): boolean =>
  value !== undefined && digestOf(value) === digest

async function* recordsOf(
  { path, ...options }: InputFile,
  signal?: AbortSignal,
  note?: (text: string) => void
): AsyncGenerator<InputRecord> {
  // Open the file lazily, after `readRecords` has validated its options.
  const source = { [Symbol.asyncIterator]: () => createReadStream(path, { signal })[Symbol.asyncIterator]() }
  for await (const record of readRecords(source, { ...options, name: path, defaultKey: '${#}', note }))
    yield { ...record, ttlMs: undefined }
}

export class Dataset {
  readonly #file: InputFile
  readonly #expected: readonly Expected[]
  /** Number of records in the file, duplicates included. */
  readonly records: number
  /** Total size of the distinct keys and their values. */
  readonly bytes: number
  /** The prefix of the keys that background traffic writes, so that it never overwrites a record. */
  readonly scratchPrefix = `traffic-${randomBytes(8).toString('hex')}:`

  private constructor(file: InputFile, expected: readonly Expected[], records: number) {
    this.#file = file
    this.#expected = expected
    this.records = records
    this.bytes = expected.reduce((sum, { bytes }) => sum + bytes, 0)
  }

  /** @throws {StoreError} STORE_INVALID_INPUT; STORE_INVALID_OPTIONS; and file system errors */
  static async read(file: InputFile, note: (text: string) => void): Promise<Dataset> {
    if (!(await stat(file.path)).isFile())
      throw new StoreError('STORE_INVALID_INPUT', 'the input must be a regular file, because it is read twice')
    const expected = new Map<string, Expected>()
    let records = 0
    for await (const record of recordsOf(file, undefined, note)) {
      const key = record.key.toString('latin1')
      expected.set(key, { key, digest: digestOf(record.value), bytes: key.length + record.value.length })
      records++
      if (expected.size > KEYS_MAX)
        throw new StoreError(
          'STORE_INVALID_INPUT',
          `line ${record.line}: this program verifies at most ${KEYS_MAX} keys`
        )
    }
    if (records === 0) throw new StoreError('STORE_INVALID_INPUT', 'the file has no records')
    return new Dataset(file, [...expected.values()], records)
  }

  /** Number of distinct keys. */
  get keys(): number {
    return this.#expected.length
  }

  /** @throws {StoreError} if a batch fails */
  write(importer: Importer, signal: AbortSignal): Promise<void> {
    return importer.run(recordsOf(this.#file, signal))
  }

  /** Reads a random record and returns whether its value is correct. */
  async checkAny(client: Client): Promise<boolean> {
    const expected = this.#expected[Math.floor(Math.random() * this.keys)]!
    return matches(expected, await client.get<Buffer, Buffer>(bytesOf(expected), BYTES))
  }

  /** Reads every record and compares it with the file. */
  async verify(client: Client, signal: AbortSignal, progress: (verified: number) => void): Promise<Verification> {
    const verification = { verified: 0, lost: 0, failed: 0 }
    for (const slice of this.#slices()) {
      signal.throwIfAborted()
      try {
        const values = await client.getMany<Buffer, Buffer>(slice.map(bytesOf), {
          ...BYTES,
          deadlineMs: BATCH_DEADLINE_MS
        })
        for (const [index, expected] of slice.entries())
          verification[matches(expected, values[index]) ? 'verified' : 'lost']++
      } catch (error) {
        if (!(error instanceof StoreError)) throw error
        verification.failed += slice.length
      }
      progress(verification.verified)
    }
    return verification
  }

  *#slices(): Generator<readonly Expected[]> {
    for (let from = 0, to = 0; from < this.keys; from = to) {
      for (let bytes = 0; to < this.keys && to - from < READ_KEYS_MAX && bytes < READ_BYTES_MAX; to++)
        bytes += this.#expected[to]!.bytes
      yield this.#expected.slice(from, to)
    }
  }
}
