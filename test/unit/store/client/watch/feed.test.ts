/** The client's side of watch streams, against nodes that the test plays. */
import { expect, test } from 'vitest'
import type { Watcher } from '../../../../../store/client/watch/watcher.ts'
import { Fixture, read, values, watch } from '../fixture.ts'
import { packEntries, ScriptedStream } from './scripted-stream.ts'

const MIB = 2 ** 20

async function keys(watcher: Watcher<string, unknown>, count: number): Promise<string[]> {
  const found: string[] = []
  while (found.length < count) found.push((await watcher.next()).value!.key)
  return found
}

/** Starts a watch of one partition, at position 3 unless it resumes. */
async function watchTag(fixture: Fixture, since?: string) {
  const watcher = fixture.client.watch('{t}', { since })
  const ready = watcher.ready()
  const stream = await ScriptedStream.accepted(fixture)
  await ready
  return { watcher, stream }
}

/** Starts a watch of all partitions, at position 0 unless it resumes. */
async function watchAll(fixture: Fixture, since?: string) {
  const watcher = fixture.client.watch('', { since })
  const ready = watcher.ready()
  const streams = await ScriptedStream.opened(fixture)
  for (const stream of streams) stream.accept(0)
  await ready
  return { watcher, streams: streams as [ScriptedStream, ScriptedStream, ...ScriptedStream[]] }
}

/** Responds to leader lookups until the client opens its next stream. */
async function reopened(fixture: Fixture): Promise<ScriptedStream> {
  for (let passedMs = 0; passedMs < 2000; passedMs += 50) {
    for (const sent of await fixture.take()) if (sent.message.kind === 'read') fixture.answer(sent, values(3))
    const [stream] = await ScriptedStream.opened(fixture)
    if (stream !== undefined) return stream
    await fixture.clock.advance(50)
  }
  throw new Error('the client has opened no stream')
}

test('opens one stream per node, and a single stream for a tag', async () => {
  const fixture = await Fixture.open()
  const { streams } = await watchAll(fixture)
  expect(streams.map(({ to }) => to).sort()).toEqual(['a:1', 'b:1', 'c:1'])
  expect(streams.flatMap(({ open }) => open.partitions).sort()).toEqual([0, 1, 2, 3, 4, 5, 6, 7])
  const { stream } = await watchTag(fixture)
  const partition = fixture.cluster.partitionOf('{t}')
  expect(stream.open).toMatchObject({ onlyPartition: partition, partitions: [partition] })
  expect(await fixture.take()).toEqual([])
})

test('delivers the rest of two entries that earlier watches each left in the middle', async () => {
  const fixture = await Fixture.open()
  const entries = (name: string) => ({
    1: { [`${name}1a`]: '', [`${name}1b`]: '' },
    2: { [`${name}2a`]: '', [`${name}2b`]: '' }
  })
  const first = await watchAll(fixture)
  first.streams[0].push(entries('x'))
  expect(await keys(first.watcher, 1)).toEqual(['x1a'])
  const second = await watchAll(fixture, first.watcher.cursor)
  second.streams[1].push(entries('y'))
  expect(await keys(second.watcher, 3)).toEqual(['y1a', 'y1b', 'y2a'])
  const third = await watchAll(fixture, second.watcher.cursor)
  third.streams[0].push(entries('x'))
  third.streams[1].push({ 2: entries('y')[2] })
  expect(await keys(third.watcher, 4)).toEqual(['x1b', 'x2a', 'x2b', 'y2b'])
})

test('ends without an error if it is returned before it has started', async () => {
  const { client } = await Fixture.open()
  const [idle, starting] = [client.watch(''), client.watch('')]
  const next = starting.next()
  for (const watcher of [idle, starting]) await watcher.return()
  const done = { done: true, value: undefined }
  expect([await idle.next(), await next]).toEqual([done, done])
})

test.each(['key', 'value'] as const)('ends with LEVEL_DECODE_ERROR just before a %s it cannot decode', async part => {
  const cause = new SyntaxError('undecodable')
  const decode = (text: string): string => {
    if (text.endsWith('b')) throw cause
    return text
  }
  const strict = { name: 'strict', format: 'utf8', encode: String, decode } as const
  const fixture = await Fixture.open(undefined, { [`${part}Encoding`]: strict })
  const entries = { 4: { '{t}a': 'a', '{t}b': 'b', '{t}c': 'c' }, 5: { '{t}d': 'd' } }
  const { watcher, stream } = await watchTag(fixture)
  stream.push(entries)
  const first = await watcher.next()
  await expect(watcher.next()).rejects.toMatchObject({ code: 'LEVEL_DECODE_ERROR', cause })
  expect([watcher.ended.aborted, stream.isClosed]).toEqual([true, true])
  expect(await watcher.next()).toEqual({ done: true, value: undefined })
  expect(watcher.cursor).toBe(first.value!.cursor)
  const resumed = await watchTag(await Fixture.open(), watcher.cursor)
  resumed.stream.push(entries)
  expect(await keys(resumed.watcher, 3)).toEqual(['{t}b', '{t}c', '{t}d'])
})

test('advances its cursor past other keys, but never past a queued change', async () => {
  const fixture = await Fixture.open()
  const { watcher, stream } = await watchTag(fixture)
  const position = async (): Promise<number> => (await watchTag(fixture, watcher.cursor)).stream.open.positions[0]!
  stream.push({}, { upTo: 10 })
  expect(await position()).toBe(10)
  stream.push({ 11: { '{t}a': '' } })
  stream.push({}, { upTo: 20 })
  expect(await position()).toBe(10)
  await watcher.next()
  expect(await position()).toBe(20)
})

test('ignores a duplicate batch', async () => {
  const fixture = await Fixture.open()
  const { watcher, stream } = await watchTag(fixture)
  stream.push({ 4: { '{t}a': '' } })
  stream.nextNumber--
  stream.positions.set(stream.partition, 3)
  stream.push({ 4: { '{t}a': '' } })
  stream.push({ 5: { '{t}b': '' } })
  expect([await keys(watcher, 2), stream.isClosed]).toEqual([['{t}a', '{t}b'], false])
})

const FAULTS: Record<string, (stream: ScriptedStream, fixture: Fixture) => unknown> = {
  'a batch is lost': stream => {
    stream.nextNumber++
    stream.send()
  },
  'a span leaves a gap': stream => {
    stream.positions.set(stream.partition, 5)
    stream.push({ 6: { '{t}wrong': '' } })
  },
  'a span repeats an entry': stream => stream.push({ 4: { '{t}wrong': '' } }),
  'an entry is cut off': stream => {
    const entries = packEntries({ 5: { '{t}wrong': 'value' } }).subarray(0, -1)
    stream.send({ segments: [stream.partition, 4, 5, entries.length], entries })
  },
  'the node exceeds its credit': stream => stream.push({ 5: { '{t}wrong': 'x'.repeat(stream.credit) } }),
  'the node releases the partition': stream => stream.send({ released: [stream.partition] }),
  'the node resets the stream': ({ open }, { transport }) =>
    transport.deliver({ kind: 'watchReset', stream: open.stream, reason: 'test' }),
  'the connection closes': ({ to }, { transport }) => transport.link('closed', to),
  'the node misses a heartbeat': (_stream, { clock }) => clock.advance(6000)
}

test.each(Object.keys(FAULTS))('subscribes again from its own position when %s', async fault => {
  const fixture = await Fixture.open()
  const { watcher, stream } = await watchTag(fixture)
  stream.push({ 4: { '{t}a': '' } })
  await FAULTS[fault]!(stream, fixture)
  const next = await reopened(fixture)
  expect(next.open.positions).toEqual([4])
  next.push({ 5: { '{t}b': '' } })
  expect(await keys(watcher, 2)).toEqual(['{t}a', '{t}b'])
})

test('closes a stalled stream although its node responds to calls', async () => {
  const fixture = await Fixture.open()
  Object.assign(fixture.transport, { sinceProgressMs: () => Infinity })
  const { stream } = await watchTag(fixture)
  for (let passedMs = 0; passedMs < 6000 && !stream.isClosed; passedMs += 250) {
    const value = fixture.client.get('{t}a')
    const [sent] = await fixture.take()
    expect(sent!.to).toBe(stream.to)
    fixture.answer(sent!, values(3, 'x'))
    await value
    await fixture.clock.advance(250)
  }
  expect(stream.isClosed).toBe(true)
})

test('delivers what has arrived before it fails with WATCH_TOO_OLD', async () => {
  const fixture = await Fixture.open()
  const { watcher, stream } = await watchTag(fixture)
  stream.push({ 4: { '{t}a': '' } })
  stream.send({ error: { code: 'WATCH_TOO_OLD', message: 'gone' } })
  expect(await keys(watcher, 1)).toEqual(['{t}a'])
  await expect(watcher.next()).rejects.toMatchObject({ code: 'WATCH_TOO_OLD', definite: true })
})

test('grants credit only as changes are consumed, however often its stream is replaced', async () => {
  const fixture = await Fixture.open()
  const started = await watchTag(fixture)
  let { stream } = started
  let seq = 3
  const value = 'x'.repeat(MIB / 4 - 100)
  while (stream.credit > 0 && seq < 100) {
    for (let count = 0; count < 4; count++) stream.push({ [++seq]: { '{t}': value } })
    expect(stream.credit).toBe(MIB)
    fixture.transport.link('closed', stream.to)
    stream = await reopened(fixture)
  }
  expect(seq - 3, 'quarters of a MiB that are queued').toBe(20)
  await keys(started.watcher, 4)
  expect(stream.credit).toBe(MIB)
  await keys(started.watcher, 16)
  stream.push({ [++seq]: { '{t}': value + value + value } })
  await keys(started.watcher, 1)
  expect(stream.credit).toBeGreaterThan(1.7 * MIB)
})

test('grants credit for one oversized entry at a time', async () => {
  const fixture = await Fixture.open()
  const { watcher, streams } = await watchAll(fixture)
  const entries = { 1: { key: 'x'.repeat(3 * MIB) } }
  const bytes = packEntries(entries).length
  for (const stream of streams) stream.send({ blocked: { partition: stream.partition, bytes } })
  const granted = (): boolean[] => streams.map(({ credit }) => credit >= bytes)
  streams[0].push(entries)
  expect(granted()).toEqual([true, false, false])
  await watcher.next()
  expect(granted()).toEqual([true, true, false])
  // A loan also ends if its entry can no longer arrive.
  streams[1].send({ released: [streams[1].partition] })
  expect(granted()).toEqual([true, true, true])
})

test('a session read sees at least what a watch has received', async () => {
  const fixture = await Fixture.open()
  const { stream } = await watchTag(fixture)
  stream.push({ 9: { '{t}a': '' } })
  watch(fixture.client.get('{t}a', { consistency: 'session' }))
  expect(read(await fixture.one('read')).after).toBe(9)
})

test('all watches share one leader lookup, which ends with the last of them', async () => {
  const fixture = await Fixture.open()
  const watches = [await watchTag(fixture), await watchTag(fixture)]
  for (const { stream } of watches) stream.send({ released: [stream.partition] })
  expect(read(await fixture.one('read')).keys).toEqual([])
  for (const { watcher } of watches) await watcher.return()
  await fixture.clock.advance(10_000)
  expect(await fixture.take()).toEqual([])
})
