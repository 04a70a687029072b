/** A list that reuses its rows behaves like an array of entries, and keeps nothing that it has removed. */
import { setImmediate } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import * as fc from 'fast-check'
import { expect, test, vi } from 'vitest'
import { EncodedWrite } from '../../../../../store/server/log/encoded-write.ts'
import { type Entry, plainEntry, timeOf, totalBytes, writerOf } from '../../../../../store/server/log/entries.ts'
import { EntrySources } from '../../../../../store/server/log/entry-sources.ts'
import { EntryList } from '../../../../../store/server/log/entry-list.ts'
import { ballot } from '../replication/replica-harness.ts'
import { blockOf, received, runOf, writeOf } from './blocks.ts'

setFlagsFromString('--expose-gc')
const collect = runInNewContext('gc') as () => void

/** Every second entry is kept as bytes, and every tenth has a partition time. */
function entryAt(seq: number, name: number): Entry {
  const entry = { seq, ballot: ballot(name, 0, 'A'), body: writeOf(`key ${name}`, 'v'.repeat(name % 7)) }
  if (name % 10 === 0 && entry.body.kind === 'write') return { ...entry, body: { ...entry.body, time: name } }
  if (name % 2 === 0) return entry
  const block = received(blockOf(runOf({ first: seq, ballot: entry.ballot, bodies: [entry.body] })))
  block.cursor.nextRun()
  return block.entriesOfRun()[0]!
}

const decodedOnly = (body: Entry['body']): unknown => (body instanceof EncodedWrite ? undefined : body)

test('adding, dropping and truncating give the same entries as in an array', async () => {
  const step = fc.tuple(fc.constantFrom('add', 'add', 'drop', 'truncate'), fc.oneof(fc.nat(4), fc.nat(60)))
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 30, size: 'max' }), steps => {
      let before = 10
      let names = 0
      const list = new EntryList(before)
      const twin: Entry[] = []
      for (const [action, count] of steps) {
        const removed = Math.min(count, twin.length)
        if (action === 'drop') list.drop((before += twin.splice(0, removed).length))
        else if (action === 'truncate') list.truncate(before + (twin.length -= removed) + 1)
        else {
          for (let added = 0; added < count; added++) {
            const entry = entryAt(before + twin.length + 1, ++names)
            twin.push(entry)
            list.add(entry)
          }
        }
        const last = before + twin.length
        expect([list.before, list.last, list.entry(before), list.entry(last + 1)]).toEqual([
          before,
          last,
          undefined,
          undefined
        ])
        const nameOf = (entry: Entry): unknown => {
          const { seq, ballot, body } = plainEntry(entry)
          return `${seq} ${ballot.epoch} ${body.kind === 'write' ? body.id.client : ''}`
        }
        expect(twin.map(({ seq }) => nameOf(list.entry(seq)!))).toEqual(twin.map(nameOf))
        expect(twin.map(({ ballot }) => list.find({ client: `key ${ballot.epoch}`, number: 1, base: 0 }))).toEqual(
          twin.map(({ seq }) => seq)
        )
        expect(twin.map(({ seq }) => list.writerAt(seq))).toEqual(twin.map(({ body }) => writerOf(body)))
        expect([list.decodedBody(before), list.decodedBody(last + 1)]).toEqual([undefined, undefined])
        expect(twin.filter(({ seq, body }) => list.decodedBody(seq) !== decodedOnly(body))).toEqual([])
        let time: number | undefined
        expect(twin.map(({ seq }) => list.timeAt(seq))).toEqual(twin.map(entry => (time = timeOf(entry) ?? time)))
        const half = twin.length >> 1
        expect([list.bytesBetween(before, before + half), list.bytesBetween(before + half, last)]).toEqual([
          totalBytes(twin.slice(0, half)),
          totalBytes(twin.slice(half))
        ])
      }
    })
  )
})

test('finding the partition time does not examine the later entries that have none', () => {
  const list = new EntryList(0)
  for (let seq = 1; seq <= 1000; seq++) list.add(entryAt(seq, seq === 1 ? 10 : 2))
  const examined = vi.spyOn(list, 'decodedBody')
  expect(list.timeAt(1000)).toBe(10)
  list.drop(1)
  expect(list.timeAt(1000)).toBeUndefined()
  expect(examined).toHaveBeenCalledTimes(1)
})

test('removed entries can be collected, also after their rows have moved', async () => {
  const list = new EntryList(0)
  const bodies: WeakRef<object>[] = []
  const add = (): void => {
    const body = writeOf('x')
    bodies.push(new WeakRef(body))
    list.add({ seq: list.last + 1, ballot: ballot(1, 0, 'A'), body })
  }
  const countKept = async (): Promise<number> => {
    // A weak reference keeps its target until the end of the task in which it was used.
    await setImmediate()
    collect()
    return bodies.filter(body => body.deref() !== undefined).length
  }
  for (let round = 0; round < 6; round++) {
    for (let count = 0; count < 5; count++) add()
    list.truncate(list.last)
    list.drop(list.last - 3)
    expect(await countKept()).toBe(3)
  }
})

test('a list gives up the rows of a burst once it has dropped the entries', () => {
  const bufferBytes = (): number => {
    // The second collection waits until the first has freed its buffers.
    collect()
    collect()
    return process.memoryUsage().arrayBuffers
  }
  const list = new EntryList(0)
  const entry = { ballot: ballot(1, 0, 'A'), body: { kind: 'noop' } } as const
  const empty = bufferBytes()
  for (let seq = 1; seq <= 200_000; seq++) list.add({ ...entry, seq })
  const full = bufferBytes()
  list.drop(list.last - 1)
  expect(bufferBytes() - empty).toBeLessThan((full - empty) / 4)
  expect(list.entry(200_000)).toMatchObject(entry)
})

test('lists share the numbers of their sources, and return them when they drop, truncate or detach', () => {
  const sources = new EntrySources()
  const [first, second] = [new EntryList(0, sources), new EntryList(0, sources)]
  const entries = [1, 2, 3, 4].map(seq => entryAt(seq, seq))
  for (const entry of entries) for (const list of [first, second]) list.add(entry)
  expect(sources.size).toBe(4)
  first.drop(1)
  first.truncate(4)
  second.detach()
  expect(sources.size).toBe(2)
  // These reuse the numbers that the detached list had.
  for (const seq of [4, 5]) first.add(entryAt(seq, 100 + seq))
  expect(sources.size).toBe(4)
  expect(entries.map(({ seq }) => plainEntry(second.entry(seq)!))).toEqual(entries.map(plainEntry))
  expect(second.changesBetween(1, 4)).toBe(3)
})

test('sizes stay exact beyond the range of 32 bits', () => {
  const list = new EntryList(0)
  const key = Uint8Array.of(1)
  const operations = Array(64).fill({ kind: 'put', key, value: new Uint8Array(2 ** 22 + 1) })
  const body = { kind: 'write', id: { client: 'c', number: 1, base: 0 }, operations } as const
  const entry = { seq: 0, ballot: ballot(1, 0, 'A'), body }
  for (let seq = 1; seq <= 40; seq++) list.add({ ...entry, seq })
  for (let seq = 1; seq < 40; seq++) expect(list.bytesBetween(0, seq)).toBe(seq * totalBytes([entry]))
})
