/** The requests that a program starts in one turn share a message per node. */
import { expect, test } from 'vitest'
import { watch, withBase, write, written } from '../fixture.ts'

const text = (bytes: Uint8Array): string => Buffer.from(bytes).toString()

test('sends the puts of one task in one message, in order, and settles each on its own', async () => {
  const fixture = await withBase('{k}')
  const before = fixture.transport.messages
  const puts = ['{k}a', '{k}b', '{k}a'].map((key, index) => watch(fixture.client.put(key, String(index))))
  const sent = await fixture.take()
  expect(fixture.transport.messages - before).toBe(1)
  expect(sent.map(one => write(one).operations)).toMatchObject(
    ['0', '1', '2'].map(value => [{ value: Buffer.from(value) }])
  )
  fixture.answer(sent[1]!, written(11))
  await fixture.turn()
  expect(puts.map(({ state }) => state)).toEqual(['pending', 'done', 'pending'])
})

test('sends the reads, conditional writes and atomic batches of one turn in one message', async () => {
  const fixture = await withBase('{k}')
  const { client, transport } = fixture
  const before = transport.messages
  for (let index = 0; index < 64; index++) watch(client.put(`{k}${index}`, 'v', { ifAbsent: true }))
  watch(client.get('{k}a'))
  watch(client.put('{k}b', 'v', { keepTtl: true, ttlMs: 1000 }))
  watch(client.batch([{ type: 'check', key: '{k}c', ifAbsent: true }]))
  const kinds = (await fixture.take()).map(({ message }) => message.kind)
  expect(kinds.slice(63)).toEqual(['write', 'read', 'write', 'transaction'])
  expect(transport.messages - before).toBe(1)
})

test('does not read the bytes of a write after it was aborted', async () => {
  const fixture = await withBase()
  const [controller, value] = [new AbortController(), Buffer.from('v')]
  const put = watch(fixture.client.put('k', value, { valueEncoding: 'buffer', signal: controller.signal }))
  const values: string[] = []
  fixture.transport.onSend = sent => {
    for (const operation of write(sent).operations) if (operation.kind === 'put') values.push(text(operation.value))
  }
  controller.abort()
  value.write('x')
  await fixture.turn()
  expect(values).toEqual(['v'])
  expect(put.error).toMatchObject({ code: 'STORE_ABORTED', definite: false })
  expect(fixture.transport.control.map(({ message }) => message.kind)).toEqual(['cancel'])
})

test('does not send a write to a node after concluding that it never went there', async () => {
  const fixture = await withBase()
  const [leader, follower] = fixture.cluster.seats('k')
  watch(fixture.client.put('k', 'v'))
  fixture.transport.link('refused', leader!)
  const writes = (await fixture.take()).filter(({ message }) => message.kind === 'write')
  expect(writes.map(({ to }) => to)).toEqual([follower])
})
