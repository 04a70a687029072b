/** How a watch with `initial` merges chunks with changes. The test plays the node and the range reads. */
import { expect, test, vi } from 'vitest'
import { type RangeBounds, rangeOf } from '../../../../../store/protocol/records/key-range.ts'
import { WATCH_SOURCE } from '../../../../../store/client/watch/source.ts'
import { StoreError } from '../../../../../store/base/errors.ts'
import { WIRE_LIMITS } from '../../../../../store/protocol/records/wire-limits.ts'
import { Fixture } from '../fixture.ts'
import { ScriptedStream } from './scripted-stream.ts'

/** Each range read returns the next of `reads`. The window holds two of their entries. */
async function startSource(reads: (Record<string, string> | Error)[]) {
  const fixture = await Fixture.open()
  vi.spyOn(fixture.client, 'iterator').mockImplementation(function* (bounds: RangeBounds) {
    // Rejects the same bounds as a real iterator.
    rangeOf(bounds)
    const read = reads.shift()!
    if (read instanceof Error) throw read
    for (const [key, value] of Object.entries(read)) yield [Buffer.from(`{t}${key}`), Buffer.from(value)]
  } as never)
  const options = { prefix: Buffer.from('{t}'), since: undefined, initial: true, windowBytes: 400, wake: () => {} }
  const source = fixture.client[WATCH_SOURCE](options)
  const started = source.start()
  const stream = await ScriptedStream.accepted(fixture, 3)
  await started
  /** Consumes events until the source waits for a node. */
  const drain = async (): Promise<string[]> => {
    await fixture.turn()
    const events: string[] = []
    for (let event = source.peek(); event !== undefined; event = source.peek()) {
      source.consume()
      events.push(typeof event === 'string' ? event : `${event.key.toString().slice(3)}=${event.value?.toString()}`)
      await fixture.turn()
    }
    return events
  }
  expect(await drain()).toEqual(['reset'])
  return { fixture, stream, drain }
}

test('never follows a value that it has read with an older change', async () => {
  const { fixture, stream, drain } = await startSource([{ a: '5' }])
  await ScriptedStream.accepted(fixture, 5)
  expect(await drain()).toEqual([])
  stream.push({ 4: { '{t}a': '4' } })
  expect(await drain()).toEqual([])
  stream.push({ 5: { '{t}a': '5' }, 6: { '{t}a': '6' } })
  expect(await drain()).toEqual(['a=5', 'synced', 'a=6'])
})

test('delivers a change before the chunk, applies a change within it, and leaves a change after it', async () => {
  const { fixture, stream, drain } = await startSource([{ a: '1', b: '1', c: '1' }, { c: '4' }])
  stream.push({ 4: { '{t}a': null, '{t}b': '4', '{t}c': '4' } })
  await ScriptedStream.accepted(fixture, 4)
  expect(await drain()).toEqual(['b=4'])
  stream.push({ 5: { '{t}b': null } })
  await ScriptedStream.accepted(fixture, 5)
  expect(await drain()).toEqual(['b=undefined', 'c=4', 'synced'])
})

test('retries a range read through an outage, and starts over if the changes are lost meanwhile', async () => {
  const outage = new StoreError('STORE_DEADLINE_EXCEEDED', 'outage')
  const { fixture, stream, drain } = await startSource([outage, { a: '1' }, { b: '9' }])
  stream.send({ error: { code: 'WATCH_TOO_OLD', message: 'gone' } })
  await fixture.clock.advance(100)
  // The node confirms the end of the outage, the position of the chunk, and the new feed.
  await ScriptedStream.accepted(fixture, 9)
  await ScriptedStream.accepted(fixture, 9)
  await ScriptedStream.accepted(fixture, 9)
  expect(await drain()).toEqual(['reset'])
  await ScriptedStream.accepted(fixture, 9)
  expect(await drain()).toEqual(['b=9', 'synced'])
})

test('continues after a chunk that ends with a key of the maximum length', async () => {
  const longest = 'a'.repeat(WIRE_LIMITS.keyBytesMax - '{t}'.length)
  const { fixture, drain } = await startSource([{ [longest]: '1' }, { b: '2' }, {}])
  await ScriptedStream.accepted(fixture)
  expect(await drain()).toEqual([`${longest}=1`])
  await ScriptedStream.accepted(fixture)
  expect(await drain()).toEqual(['b=2'])
  await ScriptedStream.accepted(fixture)
  expect(await drain()).toEqual(['synced'])
})
