/**
 * A node, a client and the CLI meet release 0.1.0. A WebSocket server plays its node, with the hello
 * that it really sent.
 */
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test } from 'vitest'
import { WebSocket, WebSocketServer } from 'ws'
import { RELEASE_VERSION } from '../../../membership/base/index.ts'
import { type Log, silentLog } from '../../../membership/index.ts'
import { decodeMessage } from '../../../membership/transport/index.ts'
import { connect } from '../../../store/client/connect.ts'
import { startNode } from '../../../store/launch/start.ts'
import { transcriptOf } from './cli/terminal.ts'

/** The hellos of a node and a client of commit 3586704. */
const NODE_HELLO =
  'de0003a7636f746572696505a761646472657373af3132372e302e302e313a3337373537a372756ed9206338616135346337336133363136363933326465313333363239633039343538'
const CLIENT_HELLO =
  'de0004a7636f746572696505a761646472657373c0a372756ed9203937373166373434633034623463663765613739376361323466343333343965aa636f6e6e656374696f6ed9203130316164333538356633626435633763323435363364316632363563643662'
/** Far longer than the test may run, so a process that waited for its deadline would fail it. */
const DEADLINE_MS = 3_000_000
const SECRET = 'a secret that only this test uses, 0123456789'

async function newDirectory(): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'coterie-earlier-'))
  onTestFinished(() => rm(directory, { recursive: true, force: true }))
  return directory
}

/** Like 0.1.0, responds to a first frame of another version with its hello, and closes. */
async function earlierNode(): Promise<string> {
  const server = new WebSocketServer({ port: 0, host: '127.0.0.1' })
  onTestFinished(() => server.close())
  server.on('connection', socket => {
    socket.once('message', () => {
      socket.send(Buffer.from(NODE_HELLO, 'hex'))
      socket.close(1002)
    })
  })
  await once(server, 'listening')
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

describe('with release 0.1.0', () => {
  function expectExplained(text: string): void {
    expect(text).toContain(`runs Coterie 0.1.0 (wire version 5), but this process runs ${RELEASE_VERSION}`)
    expect(text).toContain(`stop all nodes, install ${RELEASE_VERSION} on every node and client`)
    expect(text).not.toMatch(/seed|tls|certificate/i)
  }

  test('a client and a joining node fail at once, with both versions and the steps', async () => {
    const seeds = [await earlierNode()]
    const joiner = { listen: '127.0.0.1:0', seeds, membership: { joinTimeoutMs: DEADLINE_MS } }
    for (const [code, attempt] of [
      ['STORE_NOT_SUPPORTED', () => connect(seeds, { deadlineMs: DEADLINE_MS })],
      [
        'MEMBERSHIP_JOIN_REFUSED',
        async () => startNode({ ...joiner, directory: await newDirectory() }, { log: silentLog })
      ],
      [
        'MEMBERSHIP_JOIN_REFUSED',
        async () => startNode({ ...joiner, directory: await newDirectory(), secret: SECRET }, { log: silentLog })
      ]
    ] as const) {
      const error = (await attempt().catch((error: unknown) => error)) as Error
      expect(error).toMatchObject({ code })
      expectExplained(error.message)
    }
  })

  test.each(['status', 'get key', 'upgrade'])('coterie %s does the same', async command => {
    const target = ['--node', await earlierNode(), '--deadline', `${DEADLINE_MS}ms`]
    const { code, text } = await transcriptOf([...command.split(' '), ...target])
    expect(code).toBe(command === 'status' ? 1 : 2)
    expectExplained(text)
  })

  test('a node that is dialled sends its version, and logs the steps once', async () => {
    const warnings: string[] = []
    const log: Log = { ...silentLog, warn: fields => void warnings.push(JSON.stringify(fields)) }
    const options = { found: true, listen: '127.0.0.1:0', partitions: 1, replicas: 1, secret: SECRET }
    const own = await startNode({ ...options, directory: await newDirectory() }, { log })
    onTestFinished(() => own.close())
    for (const hello of [NODE_HELLO, CLIENT_HELLO]) {
      const socket = new WebSocket(`ws://${own.address}/transport`)
      const [reply, closed] = [once(socket, 'message'), once(socket, 'close')]
      await once(socket, 'open')
      socket.send(Buffer.from(hello, 'hex'))
      expect(decodeMessage(((await reply) as [Buffer])[0])).toMatchObject({ coterie: 8 })
      await closed
    }
    await expect.poll(() => warnings.length).toBe(1)
    expectExplained(warnings[0]!)
  })
})
