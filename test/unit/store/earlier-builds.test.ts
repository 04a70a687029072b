/**
 * A node, a client and the CLI meet the builds from before 0.2.0. A WebSocket server plays such a build, with the hello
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
import { startNode } from '../../../store/start.ts'
import { transcriptOf } from './cli/terminal.ts'

/** The hellos of the nodes and the clients of commits 3586704, 125a2c0 and 00df34b. */
const BUILDS = [
  {
    wire: 5,
    node: 'de0003a7636f746572696505a761646472657373af3132372e302e302e313a3337373537a372756ed9206338616135346337336133363136363933326465313333363239633039343538',
    client:
      'de0004a7636f746572696505a761646472657373c0a372756ed9203937373166373434633034623463663765613739376361323466343333343965aa636f6e6e656374696f6ed9203130316164333538356633626435633763323435363364316632363563643662'
  },
  {
    wire: 6,
    node: 'de0003a7636f746572696506a761646472657373af3132372e302e302e313a3431313935a372756ed9206436316337303237303465663437663261303262633336306639623566323838',
    client:
      'de0004a7636f746572696506a761646472657373c0a372756ed9206432623064363830383836653738393135666262343531626565393338383664aa636f6e6e656374696f6ed9203631656530373564616461666630396639376339646235633233303263663161'
  },
  {
    wire: 7,
    node: 'de0003a7636f746572696507a761646472657373af3132372e302e302e313a3336313137a372756ed9206562383935643233613638656535346533343232626663363962306137633264',
    client:
      'de0004a7636f746572696507a761646472657373c0a372756ed9206436353535356563616162333336333636323138343432373863643161656636aa636f6e6e656374696f6ed9206663313162366166643065323737303133353139653033303138343934326632'
  }
]
/** Far longer than the test may run, so a process that waited for its deadline would fail it. */
const DEADLINE_MS = 3_000_000
const SECRET = 'a secret that only this test uses, 0123456789'

async function newDirectory(): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'coterie-earlier-'))
  onTestFinished(() => rm(directory, { recursive: true, force: true }))
  return directory
}

/** Like an earlier build, responds to a first frame of another version with its hello, and closes. */
async function earlierNode(hello: string): Promise<string> {
  const server = new WebSocketServer({ port: 0, host: '127.0.0.1' })
  onTestFinished(() => server.close())
  server.on('connection', socket => {
    socket.once('message', () => {
      socket.send(Buffer.from(hello, 'hex'))
      socket.close(1002)
    })
  })
  await once(server, 'listening')
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

describe.each(BUILDS)('with a build of wire version $wire', ({ wire, node, client }) => {
  function expectExplained(text: string): void {
    expect(text).toContain(`runs Coterie 0.1.0 (wire version ${wire}), but this process runs ${RELEASE_VERSION}`)
    expect(text).toContain(`stop all nodes, install ${RELEASE_VERSION} on every node and client`)
    expect(text).not.toMatch(/seed|tls|certificate/i)
  }

  test('a client and a joining node fail at once, with both versions and the steps', async () => {
    const seeds = [await earlierNode(node)]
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
    const target = ['--node', await earlierNode(node), '--deadline', `${DEADLINE_MS}ms`]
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
    for (const hello of [node, client]) {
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
