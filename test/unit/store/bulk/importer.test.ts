/**
 * Tests import batching: the last record of a key wins whichever batch is faster, and counts stay correct after a
 * failure.
 */
import { setImmediate as turn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import type { BatchTarget } from '../../../../store/bulk/importer.ts'
import { SeenKeys } from '../../../../store/bulk/seen-keys.ts'
import { progressLine } from '../../../../store/cli/base/progress-bar.ts'
import { Importer, type InputRecord, StoreError } from '../../../../store/index.ts'

async function* records(count: number, keyOf: (line: number) => number = line => line): AsyncGenerator<InputRecord> {
  for (let line = 1; line <= count; line++)
    yield { key: Buffer.from(String(keyOf(line))), value: Buffer.from(String(line)), ttlMs: undefined, line }
}

/** A store in which earlier batches take longer than later ones. */
class SlowStore implements BatchTarget {
  readonly data = new Map<string, string>()
  failing = 0
  batches = 0
  inFlight = 0
  inFlightMax = 0

  async batch(operations: { key: Buffer; value: Buffer }[]): Promise<void> {
    const number = ++this.batches
    this.inFlightMax = Math.max(this.inFlightMax, ++this.inFlight)
    for (let turns = number; turns < 10; turns++) await turn()
    this.inFlight--
    if (number === this.failing) throw new StoreError('STORE_DEADLINE_EXCEEDED', 'too slow', { definite: false })
    for (const { key, value } of operations) this.data.set(key.toString(), value.toString())
  }
}

test.each([2, 10_001])('a key that line %i repeats fails the import, and keeps its first value', async repeated => {
  const store = new SlowStore()
  const importer = new Importer(store)
  await expect(importer.run(records(20_000, line => (line === repeated ? 1 : line)))).rejects.toMatchObject({
    code: 'STORE_INVALID_INPUT',
    message: expect.stringMatching(`^line ${repeated}: .*repeats the key "1".*--keep-last`)
  })
  expect([store.data.get('1'), store.data.size, importer.progress.records]).toEqual(['1', repeated - 1, repeated - 1])
})

test.each([{ prefix: 'a' }, { keepLast: 'yes' }])('refuses the options %j', options => {
  expect(() => new Importer(new SlowStore(), options as never)).toThrow(
    expect.objectContaining({ code: 'STORE_INVALID_OPTIONS' })
  )
})

test('with keepLast, the last record of a key wins, within a batch and across batches', async () => {
  const store = new SlowStore()
  const importer = new Importer(store, { keepLast: true })
  await importer.run(records(50_000, line => (line === 2 || line === 20_001 ? 1 : line)))
  expect(store.data.get('1')).toBe('20001')
  expect(store.data.size).toBe(49_998)
  expect(store.inFlightMax).toBe(3)
  expect(importer.progress).toMatchObject({
    records: 50_000,
    duplicates: 2,
    duplicatesExact: true,
    uncertain: 0,
    duplicateExamples: [{ line: 2 }, { line: 20_001 }]
  })
})

test('after a failed batch, only the records before it count as imported', async () => {
  const store = Object.assign(new SlowStore(), { failing: 2 })
  const importer = new Importer(store)
  await expect(importer.run(records(1_000_000))).rejects.toMatchObject({ code: 'STORE_DEADLINE_EXCEEDED' })
  expect(store.inFlight).toBe(0)
  expect(store.batches).toBeLessThanOrEqual(4)
  expect(importer.progress).toMatchObject({ records: 10_000, line: 10_000, uncertain: (store.batches - 1) * 10_000 })
})

test('a full set of seen keys still detects the first keys, and reports that it is incomplete', () => {
  const seen = new SeenKeys(2000)
  const repeats = (count: number): number =>
    Array.from({ length: count }, (_, index) => seen.checkAndAdd(BigInt(index) * 7919n)).filter(Boolean).length
  expect([repeats(2000), seen.isComplete]).toEqual([0, true])
  expect([repeats(3000), repeats(3000), seen.isComplete]).toEqual([2000, 2000, false])
})

test('the progress bar shows the rate and the time left, and fits any terminal', () => {
  const progress = { records: 250_000, bytes: 250e6, fraction: 0.25 }
  expect(progressLine(progress, 10_000, 80)).toBe(
    '[####----------] 25%  250,000 records  25,000/s  25.0 MB/s  30 s left'
  )
  expect(progressLine({ ...progress, fraction: undefined }, 10_000, 80)).toBe(
    '250,000 records  25,000/s  25.0 MB/s  10 s elapsed'
  )
  for (let columns = 1; columns < 200; columns++)
    expect(progressLine(progress, 10_000, columns).length).toBeLessThan(columns)
})
