/** Pins of a storage engine, compared with a sorted map while the data changes. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { BodyBytes } from '../../../../../../store/server/log/body-bytes.ts'
import { isEmpty, isWithin, rest } from '../../../../../../store/protocol/records/key-range.ts'
import type { StorageEngine } from '../../../../../../store/server/storage/engine.ts'
import { scaled } from '../../../../../effort.ts'
import { unpackPage } from './page-harness.ts'
import { memoryDatabase, opened } from '../store-harness.ts'

type Write = readonly [key: string, value: string | null]

const bytes = (text: string): Buffer => Buffer.from(text, 'latin1')
const text = (given: Uint8Array): string => Buffer.from(given).toString('latin1')
const partitionOf = (key: string): number => key.length % 2
const REPLICAS = [0, 1].map(partition => ({ partition, dataId: 1, unapplied: [] }))

const open = async (): Promise<StorageEngine> => (await opened(memoryDatabase(), { logDiskBytes: 2 ** 30 })).engine

async function write(engine: StorageEngine, writes: readonly Write[], checkpoint = true): Promise<void> {
  for (const [key, value] of writes) {
    const item = {
      kind: 'item',
      dataId: 1,
      key: bytes(key),
      value: value === null ? null : bytes(value),
      seq: 1
    } as const
    engine.journal.add(partitionOf(key), [item], new BodyBytes())
  }
  await engine.journal.commit(true)
  if (checkpoint) await engine.checkpoint()
}

test('a pin keeps its state while the data changes', async () => {
  const key = fc.string({ unit: fc.constantFrom('a', 'b', '\0', '\xff'), maxLength: 3 })
  const writes = fc.array(fc.tuple(key, fc.option(fc.constantFrom('', '1', '22'), { freq: 3 })), {
    maxLength: 25,
    size: 'max'
  })
  const request = fc.record({
    from: key.map(bytes),
    to: fc.option(key.map(bytes), { freq: 2 }),
    reverse: fc.boolean(),
    limit: fc.constantFrom(1, 2, 5, 100)
  })
  const layers = fc.tuple(writes, writes, writes, writes, writes)
  const property = fc.property(layers, request, fc.boolean(), async (given, range, isSingle) => {
    fc.pre(!isEmpty(range))
    const [stored, buffered, unapplied, later, meanwhile] = given
    const engine = await open()
    await write(engine, stored)
    await write(engine, buffered, false)
    const changesOf = (partition: number) =>
      unapplied
        .filter(([name]) => partitionOf(name) === partition)
        .map(([name, value]) => ({ key: bytes(name), seq: 2, value: value === null ? null : bytes(value) }))
    const pin = engine.pins.open(
      REPLICAS.map(replica => ({ ...replica, unapplied: changesOf(replica.partition) })),
      () => {}
    )
    await write(engine, later)
    const state = new Map([...stored, ...buffered, ...unapplied])
    const all = [...state].filter(([, value]) => value !== null).sort(([a], [b]) => Buffer.compare(bytes(a), bytes(b)))

    const partitions = isSingle ? [1] : [0, 1]
    const found: string[][] = []
    for (let scan = { ...range, returns: 'entries', bytesMax: 1000 } as const, turn = 0; ; turn++) {
      const [page] = await Promise.all([
        pin.page(scan, partitions, () => 0),
        write(engine, meanwhile.slice(turn, turn + 3))
      ])
      found.push(...unpackPage(page, 'entries').map(item => item.map(text)))
      if (page.next === null) break
      scan = { ...scan, ...rest(scan, scan.reverse, page.next) } as typeof scan
    }
    const inRange = all.filter(([name]) => partitions.includes(partitionOf(name)) && isWithin(bytes(name), range))
    expect(found).toEqual(range.reverse ? inRange.reverse() : inRange)

    const items: string[][] = []
    for (let from: Uint8Array | null = bytes(''); from !== null;) {
      const run = await pin.items(1, from, range.limit, 1000)
      items.push(...run.items.map(item => [text(item.key), text(item.value)]))
      from = run.next
    }
    expect(items).toEqual(all.filter(([name]) => partitionOf(name) === 1))

    const names = given.flat().map(([name]) => name)
    const values = await pin.values(
      names.map(name => ({ partition: partitionOf(name), key: bytes(name) })),
      Infinity,
      false
    )
    expect(values.map(item => item && text(item.value))).toEqual(names.map(name => state.get(name) ?? null))
    await engine.close(false)
  })
  await fc.assert(property, { numRuns: scaled(80) })
})

test('an undo log restores a range that spans many pages of the database', async () => {
  const engine = await open()
  const keys = Array.from({ length: 900 }, (_, index) => String(1000 + index))
  const pinned = keys.filter((_, index) => index % 3 > 0)
  await write(
    engine,
    pinned.map(key => [key, 'old'])
  )
  const pin = engine.pins.open(REPLICAS, () => {})
  await write(
    engine,
    keys.map((key, index) => [key, index % 3 === 1 ? null : 'new'])
  )
  for (const reverse of [false, true]) {
    const scan = { from: bytes(''), to: null, reverse, returns: 'entries', limit: 1000, bytesMax: 1e6 } as const
    const found = unpackPage(await pin.page(scan, [0, 1], () => 0), 'entries').map(item => item.map(text))
    expect(reverse ? found.reverse() : found).toEqual(pinned.map(key => [key, 'old']))
  }
})

test('revokes the pins when the disk becomes full, but lets a full node be read', async () => {
  const engine = await open()
  const revoked: string[] = []
  engine.pins.open(REPLICAS, () => revoked.push('before'))
  engine.limitGarbage(0)
  engine.pins.open(REPLICAS, () => revoked.push('after'))
  engine.limitGarbage(0)
  expect(revoked).toEqual(['before'])
})
