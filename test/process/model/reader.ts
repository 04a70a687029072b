/** Reads a cluster, a snapshot or an export, and throws at the first difference from the model. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import type { SeededRandom } from '../../../membership/environment/seeded-random.ts'
import { type Client, connect, type Snapshot } from '../../../store/index.ts'
import { WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { CLI } from '../../../store/testing/verify/node-process.ts'
import { type Contents, indexesOf, type Model, presentIn, type Span } from './model.ts'

export type Db = Client<Buffer, Buffer>

const KEYS_AT_ONCE = 2000

/** The client's deadline only catches hangs, so it retries through every restart. */
export const connectTo = (seeds: readonly string[]): Promise<Db> =>
  connect<Buffer, Buffer>(seeds, { keyEncoding: 'buffer', valueEncoding: 'buffer', deadlineMs: WAIT_TIMEOUT_MS })

/** Compares `entries` with the keys at `indexes`, in that order. An entry without a value is from a scan of keys. */
async function compareEntries(
  reader: string,
  model: Model,
  contents: Contents,
  indexes: readonly number[],
  entries: AsyncIterable<[key: Buffer, value: Buffer | undefined]>
): Promise<void> {
  let position = 0
  for await (const [key, value] of entries) {
    const index = indexes[position++]
    if (index === undefined || !key.equals(model.keys[index]!)) {
      const found = model.keys.findIndex(known => known.equals(key))
      const actual = found < 0 ? `the unknown key 0x${key.toString('hex')}` : model.describe(found)
      throw new Error(
        `${reader} returned ${actual} instead of ${index === undefined ? 'ending' : model.describe(index)}`
      )
    }
    if (value !== undefined) model.require(reader, index, value, contents[index])
  }
  if (position < indexes.length) throw new Error(`${reader} ended before ${model.describe(indexes[position]!)}`)
}

export class Reader {
  readonly #name: string
  readonly #db: Db
  readonly #model: Model
  readonly #contents: Contents
  readonly #options: { readonly snapshot?: Snapshot }

  /** @param name what error messages call the data */
  constructor(name: string, db: Db, model: Model, contents: Contents, snapshot?: Snapshot) {
    this.#name = name
    this.#db = db
    this.#model = model
    this.#contents = contents
    this.#options = snapshot === undefined ? {} : { snapshot }
  }

  /** Gets, scans and counts all keys. */
  async everything(random: SeededRandom): Promise<void> {
    await this.getAll()
    await this.#scan(random, this.#model.all, Infinity, true)
    await this.#count(random, this.#model.all)
  }

  /** Gets some keys, and scans and counts a range. */
  async sample(random: SeededRandom): Promise<void> {
    const model = this.#model
    const indexes = Array.from({ length: 200 }, () => random.below(model.keys.length))
    await this.#getMany(indexes)
    for (const index of indexes.slice(0, 10)) {
      const found = await this.#db.get(model.keys[index]!, this.#options)
      model.require(`a get in ${this.#name}`, index, found, this.#contents[index])
    }
    const limit = random.chance(0.3) ? 1 + random.below(100) : Infinity
    await this.#scan(random, model.randomSpan(random, 0.3), limit, random.chance(0.7))
    await this.#count(random, model.randomSpan(random, 1))
  }

  /** Gets all keys, including those that must be absent. */
  async getAll(): Promise<void> {
    const { to } = this.#model.all
    for (let from = 0; from < to; from += KEYS_AT_ONCE)
      await this.#getMany(indexesOf({ from, to: Math.min(to, from + KEYS_AT_ONCE) }))
  }

  async #getMany(indexes: readonly number[]): Promise<void> {
    const keys = indexes.map(index => this.#model.keys[index]!)
    const values = await this.#db.getMany(keys, this.#options)
    for (const [at, index] of indexes.entries())
      this.#model.require(`a get in ${this.#name}`, index, values[at], this.#contents[index])
  }

  async #scan(random: SeededRandom, span: Span, limit: number, values: boolean): Promise<void> {
    const reverse = random.chance(0.5)
    const present = presentIn(this.#contents, span)
    const indexes = (reverse ? present.reverse() : present).slice(0, limit)
    const options = { ...this.#model.boundsOf(random, span), ...this.#options, reverse, limit, values }
    const reader = `a ${reverse ? 'reverse' : 'forward'} scan of ${this.#name}`
    await compareEntries(reader, this.#model, this.#contents, indexes, this.#db.iterator(options))
  }

  async #count(random: SeededRandom, span: Span): Promise<void> {
    const expected = presentIn(this.#contents, span).length
    const found = await this.#db.count({ ...this.#model.boundsOf(random, span), ...this.#options })
    if (found !== expected)
      throw new Error(`a count of keys ${span.from} to ${span.to - 1} in ${this.#name} is ${found}, not ${expected}`)
  }
}

interface ExportLine {
  readonly key: string
  readonly keyEncoding?: 'base64'
  readonly value: string
  readonly valueEncoding?: 'base64'
  readonly expiresAt?: string
}

/**
 * Runs `coterie export`, and compares its output with the model as it is now.
 * @param meanwhile runs once the export has its snapshot, while the rest of the output waits in the pipe
 */
export async function compareExport(
  address: string,
  model: Model,
  prefix: string,
  meanwhile: () => Promise<void>
): Promise<void> {
  const contents = [...model.contents]
  const indexes = presentIn(contents, model.all).filter(
    index => model.keys[index]!.toString('latin1', 0, prefix.length) === prefix
  )
  const flags = [`--node=${address}`, `--deadline=${WAIT_TIMEOUT_MS}ms`, ...(prefix ? [`--prefix=${prefix}`] : [])]
  const child = spawn(process.execPath, [CLI, 'export', ...flags], { stdio: ['ignore', 'pipe', 'pipe'] })
  const closed = once(child, 'close')
  let errors = ''
  child.stderr.setEncoding('utf8').on('data', (text: string) => (errors += text))

  async function* entries(): AsyncGenerator<[Buffer, Buffer]> {
    let position = 0
    for await (const text of createInterface(child.stdout)) {
      if (position === 0) await meanwhile()
      const line = JSON.parse(text) as ExportLine
      yield [Buffer.from(line.key, line.keyEncoding), Buffer.from(line.value, line.valueEncoding)]
      const index = indexes[position++]!
      const { ttlMs } = contents[index]!
      if ((line.expiresAt === undefined) !== (ttlMs === undefined))
        throw new Error(
          `an export has the expiry ${line.expiresAt} for ${model.describe(index)}, whose TTL is ${ttlMs}`
        )
    }
    await closed
    if (child.exitCode !== 0) throw new Error(`coterie export exited with code ${child.exitCode}: ${errors}`)
  }

  try {
    await compareEntries('an export', model, contents, indexes, entries())
  } finally {
    child.kill('SIGKILL')
  }
}
