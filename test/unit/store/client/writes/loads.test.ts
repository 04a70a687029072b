/**
 * When a client sends a batch as a load, and in which stream. test/sim/store/data/loads.test.ts has a whole cluster.
 */
import { expect, test } from 'vitest'
import { ORDERED_STREAM } from '../../../../../store/protocol/bundles.ts'
import type { ClientRequest } from '../../../../../store/protocol/client-messages.ts'
import { bundleOf, FakeCluster, Fixture, values, watch, written } from '../fixture.ts'

/** A client of one node that has a base for the partitions of these keys, and a list of its messages. */
async function open(keys: string[]): Promise<{ fixture: Fixture; messages: [kind: unknown, stream: unknown][] }> {
  const cluster = new FakeCluster(['a'], { replicas: 1 })
  const fixture = await Fixture.open(cluster)
  for (const key of keys) {
    watch(fixture.client.get(key))
    fixture.answer(await fixture.one('read'), values(10, null))
  }
  const messages: [unknown, unknown][] = []
  const send = fixture.transport.send.bind(fixture.transport)
  fixture.transport.send = (to, channel, message, stream?: number) => {
    const { kind = bundleOf(message).isLoad ? 'load' : 'short' } = message as { readonly kind?: string }
    if (kind !== 'view') messages.push([kind, stream])
    send(to, channel, message)
  }
  return { fixture, messages }
}

const KEYS = ['a', 'b', 'c', 'd']

const load = ({ client }: Fixture, signal?: AbortSignal): unknown =>
  watch(
    client.batch(
      KEYS.map(key => ({ type: 'put', key, value: 'v' })),
      { atomic: false, signal }
    )
  )

test('neither a later write nor a cancellation can overtake a load, and batches do not share one', async () => {
  const { fixture, messages } = await open(KEYS)
  const controller = new AbortController()
  // Requests whose order does not matter avoid a busy stream.
  fixture.transport.isBusy = () => true
  load(fixture, controller.signal)
  load(fixture)
  watch(fixture.client.put('a', 'later'))
  controller.abort()
  await fixture.turn()
  expect(messages).toEqual(['load', 'load', 'short', 'cancel'].map(kind => [kind, ORDERED_STREAM]))
})

test.each([
  ['write to the same key', ({ client }: Fixture, large: string) => client.put('{z}k', large)],
  ['command of the same tag', ({ client }: Fixture, large: string) => client.run('set', large, { tag: 'z' })]
])('a large %s, which has its own stream, waits for a load', async (_, start) => {
  const { fixture, messages } = await open(['{z}k', ...KEYS])
  const operations = ['{z}k', ...KEYS].map(key => ({ type: 'put', key, value: 'v' }) as const)
  watch(fixture.client.batch(operations, { atomic: false }))
  watch<unknown>(start(fixture, 'x'.repeat(70_000)))
  const sent = await fixture.take()
  expect(messages).toEqual([['load', ORDERED_STREAM]])
  for (const one of sent) fixture.answer(one, written(11))
  await fixture.turn()
  expect(messages).toHaveLength(2)
})

test('sends bundles for a minute after a load got no response', async () => {
  const { fixture, messages } = await open(KEYS)
  load(fixture)
  await fixture.clock.advance(59_000)
  expect(messages.filter(([kind]) => kind === 'load')).toHaveLength(1)
  expect(messages).toContainEqual(['short', ORDERED_STREAM])
  await fixture.clock.advance(3000)
  load(fixture)
  await fixture.turn()
  expect(messages.at(-1)).toEqual(['load', ORDERED_STREAM])
})

test('keeps sending loads if a busy node has reported their writes as stalled', async () => {
  const { fixture, messages } = await open(KEYS)
  load(fixture)
  await fixture.take()
  await fixture.clock.advance(600)
  const { request, cluster, requests } = fixture.transport.control.at(-1)!.message as ClientRequest & { kind: 'check' }
  fixture.transport.deliver({ kind: 'progress', request, cluster, working: [], stalled: requests })
  await fixture.clock.advance(800)
  expect(messages, 'the writes have timed out').toContainEqual(['short', ORDERED_STREAM])
  const operations = KEYS.map(tag => ({ type: 'put', key: `{${tag}}other`, value: 'v' }) as const)
  watch(fixture.client.batch(operations, { atomic: false }))
  await fixture.turn()
  expect(messages.at(-1)).toEqual(['load', ORDERED_STREAM])
})
