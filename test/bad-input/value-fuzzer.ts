/**
 * Decodes random encoded values, valid or not, and passes them to everything that the product does with a user's value.
 * It prints one line per seed. values.test.ts runs it with a small heap.
 *
 *     node --expose-gc value-fuzzer.js SEED...
 */
import { createJsonLog } from '../../membership/environment/index.ts'
import { SeededRandom } from '../../membership/environment/seeded-random.ts'
import { valuesIn } from '../../membership/transport/index.ts'
import { CommandRun } from '../../store/server/commands/run.ts'
import { StoreError } from '../../store/base/errors.ts'
import { jsonResult } from '../../store/http/base/json-values.ts'
import { encodeFailure } from '../../store/protocol/command-outcome.ts'
import { decodeBuiltInInput, decodeUserValue, encodeUserValue } from '../../store/protocol/records/user-values.ts'
import { pack } from './stranger.ts'

export interface FuzzResult {
  readonly seed: number
  readonly isValid: boolean
  readonly bytes: number
  readonly values: number
  /** The memory of the decoded value. */
  readonly heapBytes: number
  /** The length of everything that was derived from it. */
  readonly outputBytes: number
  readonly cpuMs: number
}

/** Each value is repeated, so that its cost stands out from the noise of the heap. */
const COPIES = 500
/** The sizes at which V8 changes how it stores an array. */
const NUMBERS = [0, 1, 9, 1000, 1023, 2500, 5000, 1e5, 3e7, 2 ** 25, 5e8, 2 ** 31, 2 ** 32 - 2, 2 ** 32 - 1]
const KINDS = ['array', 'object', 'dictionary', 'Map', 'Set', 'Date', 'bigint', 'utf16', 'Float64Array', 'undefined']

function generate(random: SeededRandom, depth: number): unknown {
  const any = (): unknown => generate(random, depth - 1)
  const name = (): string =>
    random.chance(0.7) ? String(random.pick(NUMBERS)) : random.pick(['a', 'é', 'length', '__proto__', 'message'])
  const several = <Item>(create: () => Item): Item[] => Array.from({ length: random.below(4) }, create)
  const pairs = (): unknown[] => several(() => [random.chance(0.9) ? name() : any(), any()]).flat()
  const tagged = (kind: string, data: unknown): unknown => ({ '\0': kind, data })
  const sparse = (items: unknown[]): unknown => tagged('array', ['length', random.pick(NUMBERS), ...items])
  const leaves = [() => random.pick(NUMBERS), name, () => Buffer.alloc(8), () => sparse([])]
  const containers = [
    () => several(any),
    // A Map is packed like an object, but its keys can be numbers.
    () => new Map(several(() => [random.chance(0.7) ? name() : random.pick(NUMBERS), any()] as const)),
    () => sparse(pairs()),
    () => tagged(random.pick(KINDS.slice(1, 5)), pairs()),
    () => tagged(random.pick(KINDS), any())
  ]
  return random.pick<() => unknown>(depth === 0 || random.chance(0.2) ? leaves : containers)()
}

function bytesFor(seed: number): Buffer {
  const random = new SeededRandom(seed)
  const unit = Buffer.from(pack(generate(random, 1 + random.below(3))))
  if (random.chance(0.15)) unit[random.below(unit.length)] = random.below(256)
  return Buffer.concat([Buffer.of(0xdc, COPIES >> 8, COPIES & 0xff), Buffer.alloc(COPIES * unit.length, unit)])
}

/** Returns undefined if the product refuses the value. */
function unlessRefused<Result>(use: () => Result): Result | undefined {
  try {
    return use()
  } catch (error) {
    if (error instanceof StoreError) return undefined
    throw error
  }
}

function storedBytes(value: unknown, valueEncoding: 'json' | 'utf8'): number {
  const scope = { tag: Buffer.from('k'), partition: 0, partitions: 1, keyBytesMax: 10 }
  const run = new CommandRun(scope, false, () => Promise.reject(new Error('the fuzzer reads nothing')))
  try {
    run.put('k', value, { valueEncoding })
  } catch (error) {
    // An object without a prototype has no text, and a bigint has no JSON.
    if (!(error instanceof StoreError || error instanceof TypeError)) throw error
  }
  return run.bytes
}

function outputBytesOf(value: unknown): number {
  let logged = 0
  createJsonLog({ write: line => (logged = line.length) }).warn({ error: new Error('e', { cause: value }) }, 'failed')
  return (
    logged +
    encodeUserValue(value, 'the value').length +
    (unlessRefused(() => encodeUserValue([value, new URL('http://a/')], 'the converted value'))?.length ?? 0) +
    JSON.stringify(jsonResult(value)).length +
    encodeFailure(value).length +
    storedBytes(value, 'json') +
    storedBytes(value, 'utf8')
  )
}

function usedHeap(): number {
  gc!()
  return process.memoryUsage().heapUsed
}

function fuzz(seed: number): FuzzResult {
  const bytes = bytesFor(seed)
  unlessRefused(() => decodeBuiltInInput(bytes))
  const heapBefore = usedHeap()
  const start = process.cpuUsage()
  const value = unlessRefused(() => decodeUserValue(bytes))
  const isValid = value !== undefined
  const heapBytes = isValid ? usedHeap() - heapBefore : 0
  const outputBytes = isValid ? outputBytesOf(value) : 0
  const { user, system } = process.cpuUsage(start)
  const cpuMs = (user + system) / 1000
  return { seed, isValid, bytes: bytes.length, values: valuesIn(bytes), heapBytes, outputBytes, cpuMs }
}

for (const seed of process.argv.slice(2)) console.log(JSON.stringify(fuzz(Number(seed))))
