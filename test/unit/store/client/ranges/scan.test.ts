/**
 * `MergedScan` and `countKeys` against a model of a cluster: the keys that they find while partitions move, the number
 * of requests, and the memory that a scan uses.
 */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { countKeys } from '../../../../../store/client/ranges/count.ts'
import type {
  FetchedPage,
  FetchRequest,
  Pages,
  PartitionGroup
} from '../../../../../store/client/requests/page-fetcher.ts'
import {
  MergedScan,
  type MergedScanOptions,
  pageBytes,
  SCAN_BYTES_MAX
} from '../../../../../store/client/ranges/scan.ts'
import { StoreError } from '../../../../../store/base/errors.ts'
import { after, before, EVERYTHING } from '../../../../../store/protocol/records/key-range.ts'
import { isPageOf, NOT_COVERED, type Page } from '../../../../../store/protocol/scan-messages.ts'
import { WIRE_LIMITS } from '../../../../../store/protocol/records/wire-limits.ts'
import { scaled } from '../../../../effort.ts'
import { extendedCases, ifExtended } from '../../../../extended.ts'

const PARTITIONS = 128
const REPLICAS = 3
const keyOf = (number: number): Buffer => Buffer.from(`key ${String(number).padStart(6, '0')}`)
const numbers = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

/** Key number i has a value of `lengths[i]` bytes. A node holds the partitions that it and the next two nodes lead. */
class Cluster implements Pages {
  readonly range = EVERYTHING
  readonly #nodes: number
  readonly #items: readonly { readonly key: Buffer; readonly length: number; readonly partition: number }[]
  readonly #leaders: number[]
  readonly #random = new SeededRandom(1)
  /** The number of partitions that get a random leader between choosing the requests of a round and serving them. */
  movesPerRound = 0
  failureProbability = 0
  rounds = 0
  /** The most requests and bytes in one round, and the bytes of all rounds. */
  readonly most = { requests: 0, bytes: 0 }
  bytes = 0

  constructor(nodes: number, lengths: readonly number[]) {
    this.#nodes = nodes
    this.#leaders = numbers(PARTITIONS).map(partition => partition % nodes)
    this.#items = lengths.map((length, number) => ({
      key: keyOf(number),
      length,
      partition: this.#random.below(PARTITIONS)
    }))
  }

  scan(options: Partial<MergedScanOptions> = {}): MergedScan {
    return new MergedScan(this, { reverse: false, values: true, limit: Infinity, ...options })
  }

  groups(partitions: PartitionGroup = numbers(PARTITIONS)): PartitionGroup[] {
    return numbers(this.#nodes)
      .map(node => partitions.filter(partition => this.#leaders[partition] === node))
      .filter(({ length }) => length > 0)
  }

  shareHeld(): number {
    return Math.min(1, REPLICAS / this.#nodes)
  }

  async fetch(requests: readonly FetchRequest[]): Promise<(FetchedPage | StoreError)[]> {
    for (let move = 0; move < this.movesPerRound; move++)
      this.#leaders[this.#random.below(PARTITIONS)] = this.#random.below(this.#nodes)
    const before = this.bytes
    const outcomes = requests.map(request =>
      this.#random.chance(this.failureProbability)
        ? new StoreError('STORE_DEADLINE_EXCEEDED', 'no response')
        : this.#serve(request)
    )
    this.rounds++
    this.most.requests = Math.max(this.most.requests, requests.length)
    this.most.bytes = Math.max(this.most.bytes, this.bytes - before)
    return outcomes
  }

  #serve(request: FetchRequest): FetchedPage {
    const { partitions, from, to, reverse, returns, limit, bytesMax } = request
    if (Math.max(from.length, to?.length ?? 0) > WIRE_LIMITS.keyBytesMax + 1) throw new Error('a bound is too long')
    const node = this.#leaders[partitions[0]!]!
    const covered = partitions.filter(partition => this.#leaders[partition] === node)
    const parts: Buffer[] = []
    let [examined, count, bytes] = [0, 0, 0]
    let end: Pick<Page, 'next' | 'nextBytes'> = { next: null }
    const [first, last] = [this.#position(from), to === null ? this.#items.length : this.#position(to)]
    for (let step = 0; step < last - first && end.next === null; step++) {
      const { key, length, partition } = this.#items[reverse ? last - 1 - step : first + step]!
      if ((this.#leaders[partition]! - node + this.#nodes) % this.#nodes >= REPLICAS) continue
      const itemBytes = { entries: key.length + length, keys: key.length, count: 0 }[returns]
      if (covered.includes(partition)) {
        if ((bytes += itemBytes) > bytesMax) {
          end = { next: before(key, reverse), nextBytes: itemBytes }
          break
        }
        count++
        if (returns !== 'count') parts.push(key)
        if (returns === 'entries') parts.push(Buffer.alloc(length, key.at(-1)))
      }
      if (++examined === limit) end = { next: after(key, reverse) }
    }
    const logIndexes = partitions.map(partition => (covered.includes(partition) ? 1 : NOT_COVERED))
    const page = { logIndexes, count, bytes: Buffer.concat(parts), lengths: parts.map(({ length }) => length), ...end }
    if (!isPageOf(page, request, partitions[0]!)) throw new Error('the model made an invalid page')
    this.bytes += page.bytes.length
    return { page, covered, uncovered: this.groups(partitions.filter(partition => !covered.includes(partition))) }
  }

  /** The number of keys below a bound. */
  #position(bound: Uint8Array): number {
    let [low, high] = [0, this.#items.length]
    while (low < high) {
      const middle = (low + high) >> 1
      if (Buffer.compare(this.#items[middle]!.key, bound) < 0) low = middle + 1
      else high = middle
    }
    return low
  }
}

/** Takes up to `limit` items, retrying after errors. Returns their numbers, and the most bytes that were buffered. */
async function drain(scan: MergedScan, limit = Infinity): Promise<{ found: number[]; buffered: number }> {
  const found: number[] = []
  let buffered = 0
  while (found.length < limit) {
    const items = await scan.take(Math.min(1000, limit - found.length)).catch((error: unknown) => {
      if (!(error instanceof StoreError)) throw error
    })
    if (items?.length === 0) break
    for (const [key, value] of items ?? []) {
      if (value!.length > 0 && value!.at(-1) !== key.at(-1)) throw new Error(`${key.toString()} has the wrong value`)
      found.push(Number(key.toString().slice(4)))
    }
    buffered = Math.max(buffered, scan.bufferedBytes)
  }
  return { found, buffered }
}

test('returns every key once and in order, while partitions move and requests fail', async () => {
  const length = fc.oneof(
    { weight: 20, arbitrary: fc.integer({ min: 0, max: 50 }) },
    { weight: 1, arbitrary: fc.constantFrom(pageBytes(16) - 11, pageBytes(16) - 10, pageBytes(16)) }
  )
  const property = fc.property(
    fc.constantFrom(1, 3, 16),
    fc.array(length, { maxLength: 200, size: 'max' }),
    fc.record({ reverse: fc.boolean(), limit: fc.constantFrom(1, 7, Infinity) }),
    fc.constantFrom(0, 1, 20),
    fc.integer({ min: 0, max: 200 }),
    async (nodes, lengths, { reverse, limit }, movesPerRound, target) => {
      const cluster = Object.assign(new Cluster(nodes, lengths), { movesPerRound })
      expect(await countKeys(cluster)).toBe(lengths.length)
      expect(await countKeys(cluster, 7)).toBe(Math.min(7, lengths.length))
      cluster.failureProbability = 0.05
      const scan = cluster.scan({ reverse, limit })
      const all = reverse ? numbers(lengths.length).reverse() : numbers(lengths.length)
      expect((await drain(scan, limit)).found).toEqual(all.slice(0, limit))
      scan.seek(keyOf(target))
      expect((await drain(scan)).found).toEqual(all.filter(number => (reverse ? number <= target : number >= target)))
    }
  )
  await fc.assert(property, { numRuns: scaled(ifExtended(400, 100)) })
})

test.each([
  { nodes: 3, count: 30_000, length: 1000 },
  { nodes: 100, count: 400, length: 100_000 },
  { nodes: 8, count: 20, length: 3_000_000 },
  { nodes: 100, count: 3000, length: 20_000 },
  ...extendedCases({ nodes: 30, count: 200_000, length: 100 })
])(
  'stays within its memory limit: $count values of $length bytes on $nodes nodes',
  async ({ nodes, count, length }) => {
    const cluster = new Cluster(nodes, new Array<number>(count).fill(length))
    const { found, buffered } = await drain(cluster.scan())
    expect(found).toEqual(numbers(count))
    expect(buffered).toBeLessThan(SCAN_BYTES_MAX)
    expect(cluster.most.bytes).toBeLessThan(SCAN_BYTES_MAX / 2)
    expect(cluster.bytes, 'each value is transferred once').toBe(count * (length + keyOf(0).length))
    expect(cluster.rounds).toBeLessThan(10 + cluster.bytes / 500_000)
  }
)

test.each([
  { nodes: 1, length: 100_000, rounds: 1, transferred: 10 },
  { nodes: 3, length: 1000, rounds: 1, transferred: 10 },
  { nodes: 30, length: 1000, rounds: 1, transferred: 70 },
  { nodes: 100, length: 100_000, rounds: 4, transferred: 25 }
])(
  'reads little beyond a limit of 10: values of $length bytes on $nodes nodes',
  async ({ nodes, length, rounds, transferred }) => {
    const cluster = new Cluster(nodes, new Array<number>(1000).fill(length))
    expect((await drain(cluster.scan({ limit: 10 }), 10)).found).toEqual(numbers(10))
    expect(cluster.rounds).toBeLessThanOrEqual(rounds)
    expect(cluster.bytes).toBeLessThanOrEqual(transferred * (length + keyOf(0).length))
  }
)

test('regroups the partitions when many have moved, so that a long scan keeps to a few requests per node', async () => {
  const cluster = Object.assign(new Cluster(3, new Array<number>(60_000).fill(0)), { movesPerRound: 5 })
  expect((await drain(cluster.scan())).found).toHaveLength(60_000)
  expect(cluster.most.requests).toBeLessThan(20)
})

test('returns keys and values that do not keep their page in memory', async () => {
  const items = await new Cluster(1, new Array<number>(1000).fill(1000)).scan().take(1000)
  expect(items.length).toBeGreaterThan(500)
  for (const part of items.flat() as Buffer[]) expect(part.buffer.byteLength).toBeLessThanOrEqual(1.1 * Buffer.poolSize)
})

test.each([false, true])('seeks to a target that is longer than any key, with reverse %s', async reverse => {
  const scan = new Cluster(3, [1, 1, 1, 1]).scan({ reverse })
  scan.seek(Buffer.concat([keyOf(1), Buffer.alloc(2 * WIRE_LIMITS.keyBytesMax)]))
  expect((await drain(scan)).found).toEqual(reverse ? [1, 0] : [2, 3])
})

test('any sequence of seeks and reads matches a sorted list, although the caller overwrites the keys', async () => {
  const step = fc.record({
    by: fc.oneof(fc.integer({ min: -3, max: 6 }), fc.integer({ min: -80, max: 80 })),
    isAbsent: fc.boolean(),
    size: fc.constantFrom(0, 1, 1, 5)
  })
  const steps = fc.array(step, { maxLength: 40, size: 'max' })
  const property = fc.property(fc.constantFrom(1, 3, 16), fc.boolean(), steps, async (nodes, reverse, seeks) => {
    const scan = Object.assign(new Cluster(nodes, new Array<number>(200).fill(1)), { movesPerRound: 1 }).scan({
      reverse
    })
    const direction = reverse ? -1 : 1
    let next = reverse ? 199 : 0
    for (const { by, isAbsent, size } of seeks) {
      if (by !== 0) {
        const target = Math.max(0, Math.min(199, next + direction * by))
        scan.seek(Buffer.concat([keyOf(target), Buffer.from(isAbsent ? '+' : '')]))
        next = isAbsent && !reverse ? target + 1 : target
      }
      if (size === 0) continue
      const items = await scan.take(size)
      expect(items.length > 0).toBe(next >= 0 && next < 200)
      for (const [key] of items) {
        expect(key).toEqual(keyOf(next))
        key.fill(reverse ? 0xff : 0)
        next += direction
      }
    }
  })
  await fc.assert(property, { numRuns: scaled(ifExtended(200, 50)) })
})

test.each([
  { stride: 3, suffix: '' },
  { stride: 1, suffix: '+' }
])('100 seeks in steps of $stride keys, with the suffix "$suffix", take a few rounds', async ({ stride, suffix }) => {
  const cluster = new Cluster(3, new Array<number>(1000).fill(1))
  const scan = cluster.scan()
  for (const number of numbers(100)) {
    scan.seek(Buffer.concat([keyOf(stride * number), Buffer.from(suffix)]))
    expect((await scan.take(1))[0]![0]).toEqual(keyOf(stride * number + suffix.length))
  }
  // A round is three requests and three responses.
  expect(6 * cluster.rounds).toBeLessThanOrEqual(30)
})
