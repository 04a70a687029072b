/**
 * With many slow, stalled or idle clients, a node with a small heap stays within a fixed memory limit and keeps
 * serving.
 */
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { connect as dial, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { beforeEach, describe, expect, onTestFinished, test } from 'vitest'
import type { Client } from '../../../store/client/client.ts'
import { connect } from '../../../store/client/connect.ts'
import { WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { NodeProcess } from '../../../store/testing/verify/node-process.ts'
import { extendedTest } from '../../extended.ts'
import { HELLO, pack, piece } from '../../bad-input/stranger.ts'
import { LINUX } from '../../platform.ts'

const KIB = 1024
const MIB = 1024 * KIB
const VALUE = Buffer.alloc(8 * MIB, 0xfe)
/** Without a limit per node, the clients of each test would take more than 800 MiB. */
const CLIENTS = 120
const GROWTH_MIB_MAX = 450

describe.runIf(LINUX)('a node with 128 MiB of heap', () => {
  let directory: string
  let node: NodeProcess
  let address: string
  let db: Client<string, Buffer>

  const memoryMib = async (field: 'VmRSS' | 'VmHWM'): Promise<number> =>
    Number(new RegExp(`${field}:\\s+(\\d+)`).exec(await readFile(`/proc/${node.pid}/status`, 'utf8'))![1]) / KIB

  async function start(partitions: number): Promise<number> {
    node = new NodeProcess(
      ['--found', '--listen', '127.0.0.1:0', '--directory', directory, '--partitions', String(partitions)],
      ['--max-old-space-size=128']
    )
    onTestFinished(() => node.kill())
    address = (await node.event('ready')).address
    db = await connect<string, Buffer>([address], { valueEncoding: 'buffer', deadlineMs: WAIT_TIMEOUT_MS })
    onTestFinished(() => db.close())
    await db.put('large', VALUE)
    return await memoryMib('VmRSS')
  }

  beforeEach(async () => {
    directory = await mkdtemp(join(tmpdir(), 'coterie-client-memory-'))
    onTestFinished(() => rm(directory, { recursive: true }))
  })

  function send(...parts: (string | Buffer)[]): Socket {
    const socket = dial(Number(address.split(':')[1]), '127.0.0.1').on('error', () => {})
    for (const part of parts) socket.write(part)
    onTestFinished(() => void socket.destroy())
    return socket
  }

  const head = (line: string, ...headers: string[]): string =>
    [`${line} HTTP/1.1`, 'host: localhost', ...headers, '', ''].join('\r\n')
  /** Resolves when the response has started. The socket reads only as much as its buffer holds. */
  const begun = (socket: Socket): Promise<unknown> =>
    new Promise(resolve => {
      socket
        .once('readable', () => {
          resolve(undefined)
        })
        .once('close', resolve)
    })
  const closed = (socket: Socket): Promise<unknown> =>
    new Promise(resolve => {
      socket.resume().once('close', resolve)
    })
  const clients = (begin: (index: number) => Socket, count = CLIENTS): Socket[] =>
    Array.from({ length: count }, (_, index) => begin(index))

  async function expectServing(beforeMib: number): Promise<void> {
    const url = `http://${address}/kv/small`
    expect((await fetch(url, { method: 'PUT', headers: { 'coterie-write': '1' }, body: 'value' })).status).toBe(204)
    expect(await (await fetch(url)).text()).toBe('value')
    await db.put('large', VALUE)
    expect((await memoryMib('VmHWM')) - beforeMib).toBeLessThan(GROWTH_MIB_MAX)
  }

  test('HTTP clients that do not read a large value', async () => {
    const before = await start(4)
    await Promise.all(clients(() => send(head('GET /kv/large'))).map(begun))
    await expectServing(before)
  })

  extendedTest('HTTP clients that stall in a large body, or send one in tiny chunks', async () => {
    const before = await start(4)
    const put = (framing: string): string => head('PUT /kv/upload', 'coterie-write: 1', framing)
    await begun(send(put('transfer-encoding: chunked'), '1\r\nx\r\n'.repeat(1_000_000), '0\r\n\r\n'))
    const stalled = clients(() => send(put(`content-length: ${VALUE.length}`), VALUE.subarray(1)))
    await Promise.race(stalled.map(begun))
    await expectServing(before)
  })

  extendedTest('WebSocket clients that stall in a frame, or in a message in pieces', async () => {
    const before = await start(4)
    const upgrade = head(
      'GET /transport',
      'connection: upgrade',
      'upgrade: websocket',
      'sec-websocket-version: 13',
      `sec-websocket-key: ${'A'.repeat(22)}==`
    )
    // A binary frame with a mask of zeros.
    const frame = (payload: Buffer, length = payload.length): Buffer => {
      const header = Buffer.from([0x82, 0xff, ...new Array<number>(12).fill(0)])
      header.writeUInt32BE(length, 6)
      return Buffer.concat([header, payload])
    }
    const hello = frame(pack(HELLO))
    const partial = frame(VALUE, 9 * MIB)
    const pieces = Buffer.concat(
      Array.from({ length: 128 }, (_, index) => frame(piece(1, 0, 9 * MIB, index * 64 * KIB, 64 * KIB)))
    )
    await Promise.race(clients(index => send(upgrade, hello, index % 2 === 0 ? partial : pieces)).map(closed))
    await expectServing(before)
  })

  extendedTest('event streams with large changes that are never read', async () => {
    const before = await start(16)
    await Promise.all(clients(index => send(head(`GET /changes?prefix=${'k'.repeat(index + 1)}`)), 64).map(begun))
    for (let index = 0; index < 8; index++) await db.put(`${'k'.repeat(64)}${index}`, VALUE.subarray(0, 4 * MIB))
    await expectServing(before)
  })
})
