/**
 * TLS between transports. Connections need a certificate from the cluster's authority, and a rejected process learns
 * why.
 *
 * Mutations caught: a TLS failure looks like a stopped node to a client, to `coterie status` or to a joiner.
 */
import { describe, expect, onTestFinished, test } from 'vitest'
import { connect, startNode } from '../../../../../store/index.ts'
import { CHANNELS, type LinkEvent } from '../../../../../membership/environment/environment.ts'
import { createSystemClock, createSystemRandom, silentLog } from '../../../../../membership/environment/system.ts'
import { dialFailure } from '../../../../../membership/transport/websocket/dial-failure.ts'
import { createWebSocketTransport } from '../../../../../membership/transport/websocket/transport.ts'
import type { WebSocketTransportOptions } from '../../../../../membership/transport/websocket/options.ts'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fillCoreOptions } from '../../../../../store/client/base/options.ts'
import { Runner } from '../../../../../store/client/calls/runner.ts'
import { CLUSTER, EXPIRED, STRANGER } from './certificates.ts'

const MUTUAL = { ...CLUSTER, ca: CLUSTER.cert, requestCert: true }

describe('TLS', () => {
  async function node(options: WebSocketTransportOptions) {
    const transport = createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 }, ...options })
    onTestFinished(() => transport.close())
    const received: unknown[] = []
    transport.receive(CHANNELS.store, message => {
      received.push(message)
    })
    await transport.start()
    return { transport, address: transport.address!, received }
  }

  /** Sends a message, and returns the first link event for the address. */
  function outcome(transport: ReturnType<typeof createWebSocketTransport>, address: string): Promise<LinkEvent> {
    return new Promise(resolve => {
      transport.onLink(event => {
        if (event.address === address) resolve(event)
      })
      transport.send(address, CHANNELS.store, 'hello')
    })
  }

  test('connects two processes with certificates from the same authority', async () => {
    const [a, b] = [await node({ tls: MUTUAL }), await node({ tls: MUTUAL })]
    expect(await outcome(a.transport, b.address)).toEqual({ kind: 'opened', address: b.address })
    await expect.poll(() => b.received).toEqual(['hello'])
  })

  test.each<[string, WebSocketTransportOptions, string | RegExp]>([
    [
      'does not use TLS',
      {},
      'closed the connection without a response: it may require TLS, which this process does not use'
    ],
    ['has no certificate', { tls: { ca: CLUSTER.cert } }, 'requires a client certificate, but this process has none'],
    [
      'has no certificate with TLS 1.2',
      { tls: { ca: CLUSTER.cert, maxVersion: 'TLSv1.2' } },
      /^rejected the TLS handshake \(.* alert handshake failure\)$/
    ],
    [
      'has a certificate from another authority',
      { tls: { ...STRANGER, ca: CLUSTER.cert } },
      'closed the connection without a response: it may have rejected the certificate of this process'
    ],
    [
      'has an expired certificate',
      { tls: { ...EXPIRED, ca: CLUSTER.cert } },
      'closed the connection without a response: it may have rejected the certificate of this process'
    ],
    [
      'does not trust the cluster',
      { tls: { ...CLUSTER, ca: STRANGER.cert } },
      'has a certificate from an untrusted authority'
    ],
    ['expects another name', { tls: { ...MUTUAL, servername: 'elsewhere' } }, 'has a certificate for another name']
  ])('reports the reason to a dialler that %s', async (_name, options, reason) => {
    const server = await node({ tls: MUTUAL })
    const other = await node(options)
    const named: unknown = typeof reason === 'string' ? reason : expect.stringMatching(reason)
    expect(await outcome(other.transport, server.address)).toEqual({
      kind: 'unreachable',
      address: server.address,
      reason: named,
      // A connection that is closed without a response proves nothing.
      isTlsRejected: String(reason).startsWith('closed the connection') ? undefined : true
    })
    expect(server.received).toEqual([])
  })

  test.each<[string, WebSocketTransportOptions, string]>([
    ['does not use TLS', {}, 'does not speak TLS'],
    ['has an expired certificate', { tls: EXPIRED }, 'has an expired certificate']
  ])('reports the reason if the server %s', async (_name, options, reason) => {
    const server = await node(options)
    const other = await node({ tls: MUTUAL })
    expect(await outcome(other.transport, server.address)).toEqual({
      kind: 'unreachable',
      address: server.address,
      reason,
      isTlsRejected: options.tls === undefined ? undefined : true
    })
  })

  test('gives no reason for a timeout', () => {
    expect(dialFailure(true, undefined, 'not connected within 5000 ms')).toEqual({})
  })

  test('includes the reason in the errors of clients, status requests and joiners', async () => {
    const { address } = await node({ tls: EXPIRED })
    const reason = `${address} has an expired certificate`
    const tls = { ca: CLUSTER.cert }
    await expect(connect([address], { tls, deadlineMs: 300 })).rejects.toMatchObject({
      code: 'STORE_NO_SEED',
      message: expect.stringMatching(`; ${reason}$`)
    })

    const clock = createSystemClock()
    const transport = createWebSocketTransport({ clock, tls })
    onTestFinished(() => transport.close())
    const options = fillCoreOptions({ seeds: [address], deadlineMs: 300 })
    const runner = new Runner({ transport, clock, random: createSystemRandom(), log: silentLog }, options)
    onTestFinished(() => runner.close())
    await expect(runner.ask(address, { kind: 'status' })).rejects.toMatchObject({
      code: 'STORE_DEADLINE_EXCEEDED',
      message: expect.stringMatching(`: the node at ${reason}$`)
    })

    const directory = await mkdtemp(join(tmpdir(), 'coterie-tls-'))
    onTestFinished(() => rm(directory, { recursive: true }))
    await expect(
      startNode({ directory, seeds: [address], membership: { joinTimeoutMs: 500 } }, { tls: MUTUAL })
    ).rejects.toMatchObject({
      code: 'MEMBERSHIP_JOIN_TIMEOUT',
      message: `Not admitted in time: no seed responded; ${reason}.`
    })
  })

  test('serves a client with a certificate, and not a client without TLS', async () => {
    const directory = await mkdtemp(join(tmpdir(), 'coterie-tls-'))
    onTestFinished(() => rm(directory, { recursive: true }))
    const started = await startNode({ directory, found: true, partitions: 16, replicas: 1 }, { tls: MUTUAL })
    onTestFinished(() => started.close())
    const client = await connect([started.address], { tls: { ...CLUSTER, ca: CLUSTER.cert } })
    onTestFinished(() => client.close())
    await client.put('key', 'value')
    expect(await client.get('key')).toBe('value')
    await expect(connect([started.address], { deadlineMs: 500 })).rejects.toMatchObject({ code: 'STORE_NO_SEED' })
  })
})
