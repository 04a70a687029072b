/** `connect()` over real WebSockets, to a node that follows the client protocol. */
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { expect, test } from 'vitest'
import { CHANNELS } from '../../../../membership/environment/environment.ts'
import { createSystemClock, silentLog } from '../../../../membership/environment/system.ts'
import { createMemoryHub } from '../../../../membership/transport/memory.ts'
import { createWebSocketTransport } from '../../../../membership/transport/websocket/transport.ts'
import { connect } from '../../../../store/client/connect.ts'
import { requestsIn, FakeCluster } from './fixture.ts'

test('reads back a written value, and close() releases all resources', async () => {
  const node = createWebSocketTransport({
    clock: createSystemClock(),
    log: silentLog,
    listen: { host: '127.0.0.1', port: 0 }
  })
  await node.start()
  const address = node.address!
  const cluster = new FakeCluster(['a'])
  const data = new Map<string, Uint8Array>()
  node.receive(CHANNELS.client, (message, from) => {
    const request = requestsIn(message)[0]!
    const answer = (response: Record<string, unknown>): void =>
      from.reply({ request: request.request, cluster: cluster.number, ...response })
    if (request.kind === 'view')
      return answer({ kind: 'view', view: cluster.view({ addresses: { 'store-a': address } }) })
    if (request.kind === 'status') return answer({ kind: 'status', status: 'fine' })
    if (request.kind === 'read') {
      const values = request.keys.map(key => data.get(Buffer.from(key).toString()) ?? null)
      return answer({ kind: 'values', values, versions: values.map(() => 1), seq: 1 })
    }
    if (request.kind !== 'write') throw new Error(`this node serves no '${request.kind}'`)
    if (request.id.base === -1)
      return answer({ kind: 'error', code: 'BASE_REQUIRED', message: '', definite: true, epoch: 1, seq: 0 })
    for (const operation of request.operations)
      if (operation.kind === 'put') data.set(Buffer.from(operation.key).toString(), operation.value)
    answer({ kind: 'written', seq: 1 })
  })
  try {
    await using db = await connect<string, { n: number }>([address], { valueEncoding: 'json' })
    await db.put('k', { n: 7 })
    expect(await db.get('k')).toEqual({ n: 7 })
    expect(await db.get('absent')).toBeUndefined()
    expect(await db.nodeStatus(address)).toBe('fine')
  } finally {
    await node.close()
  }
  await expect(connect([address], { deadlineMs: 300 })).rejects.toMatchObject({
    name: 'StoreError',
    code: 'STORE_NO_SEED',
    message: expect.stringContaining(`${address} refuses connections`) as unknown
  })
})

test('stops connecting at once if the signal is aborted, before or during the call', async () => {
  const silent = createServer()
  await new Promise<void>(resolve => {
    silent.listen(0, '127.0.0.1', resolve)
  })
  const { port } = silent.address() as AddressInfo
  try {
    const reason = new Error('enough')
    const ending = new AbortController()
    const connecting = connect([`127.0.0.1:${port}`], { signal: ending.signal, deadlineMs: 2 ** 31 - 1 })
    await once(silent, 'connection')
    ending.abort(reason)
    await expect(connecting).rejects.toMatchObject({ code: 'STORE_ABORTED', cause: reason })
    await expect(
      connect([`127.0.0.1:${port}`], { signal: ending.signal, deadlineMs: 2 ** 31 - 1 })
    ).rejects.toMatchObject({ code: 'STORE_ABORTED' })
  } finally {
    silent.close()
  }
})

test('rejects a custom transport that is invalid or is combined with tls', async () => {
  const refused = { code: 'STORE_INVALID_OPTIONS' }
  await expect(connect(['a:1'], { transport: {} as never })).rejects.toMatchObject(refused)
  await expect(connect(['a:1'], { transport: createMemoryHub().transport(), tls: {} })).rejects.toMatchObject(refused)
  await expect(connect(['a:1'], { transport: createMemoryHub().transport(), deadlineMs: 100 })).rejects.toMatchObject({
    code: 'STORE_NO_SEED'
  })
})
