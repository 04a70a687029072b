/**
 * Writing or reading an 8 MiB value does not delay small operations on other partitions of the same leader. The tests
 * use real sockets and check the order of messages, not their timing: on every hop, the small message arrives before
 * the last piece of the large message.
 *
 * Mutations caught: the client, the node's responses or replication use a single stream; responses have no size limit.
 */
import { MemoryLevel } from 'memory-level'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { type Channel, CHANNELS, type Database, type Transport } from '../../../membership/environment/environment.ts'
import { createSystemClock, createSystemRandom, silentLog } from '../../../membership/environment/system.ts'
import { createWebSocketTransport, type WebSocketTransport } from '../../../membership/transport/websocket/transport.ts'
import { partitionOf } from '../../../ring/index.ts'
import { BodyBytes } from '../../../store/server/log/body-bytes.ts'
import type { Operation } from '../../../store/protocol/client-messages.ts'
import { Client } from '../../../store/client/client.ts'
import { StoreNode } from '../../../store/server/node/node.ts'
import { appendOfRun, decodeBlockMessage } from '../../../store/server/peers/block-messages.ts'
import { type Packet, unpack } from '../../../store/server/peers/packets.ts'
import type { GroupMessage } from '../../../store/server/replication/protocol/messages.ts'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { requestsIn } from './client/fixture.ts'
import { extendedTest } from '../../extended.ts'

const PARTITIONS = 16
const LONG = 8 * 1024 * 1024
const parts = { clock: createSystemClock(), random: createSystemRandom(), log: silentLog }

/** The messages in order of arrival, such as `leader: write small`, `leader: read 3` or `follower 1: append large`. */
let story: string[] = []
let onStory: (line: string) => void = () => {}
function tell(line: string): void {
  story.push(line)
  onStory(line)
}

/** The label for a put's value: its text, or `large`. */
const nameOf = (operations: readonly Pick<Operation, 'kind'>[]): string => {
  const { value } = operations[0] as { value?: Uint8Array }
  return value === undefined ? 'nothing' : value.length === LONG ? 'large' : Buffer.from(value).toString()
}

/** The messages between replicas in a packet, or the appends that a block stands for. */
function* replicaMessagesIn(message: unknown): Generator<GroupMessage> {
  if (message instanceof Uint8Array) {
    const { message: sent } = decodeBlockMessage(message, new BodyBytes().pool, PARTITIONS)
    while (sent.kind === 'block' && sent.block.cursor.nextRun()) yield appendOfRun(sent)
  }
  const { m: packet } = message as { m?: Packet }
  if (packet !== undefined) for (const item of unpack(packet, new BodyBytes())) yield item.message
}

function listen(transport: Transport, who: () => string): Transport {
  const heard = (channel: Channel, message: unknown): void => {
    if (channel === CHANNELS.client) {
      for (const request of requestsIn(message)) {
        if (request.kind === 'read') tell(`${who()}: read ${request.keys.length}`)
        else if (request.kind === 'write') tell(`${who()}: write ${nameOf(request.operations)}`)
      }
    } else if (channel === CHANNELS.store) {
      for (const said of replicaMessagesIn(message)) {
        if (said.kind !== 'append') continue
        for (const { body } of said.entries)
          if (body.kind === 'write' && body.operations !== null) tell(`${who()}: append ${nameOf(body.operations)}`)
      }
    }
  }
  return new Proxy(transport, {
    get(target, name) {
      if (name === 'receive') {
        const receive: Transport['receive'] = (channel, receiver) => {
          target.receive(channel, (message, from) => {
            heard(channel, message)
            receiver(message, from)
          })
        }
        return receive
      }
      const value: unknown = Reflect.get(target, name, target)
      return typeof value === 'function' ? (value.bind(target) as unknown) : value
    }
  })
}

describe('a value of 8 MiB', () => {
  const nodes: StoreNode[] = []
  const sockets: WebSocketTransport[] = []
  let client: Client<string, Uint8Array>
  let leader: number
  /** The large key is in one partition, the small one in another; both have the same leader. */
  let keys: { large: string; small: string }

  beforeAll(async () => {
    for (let index = 0; index < 3; index++) {
      const socket = createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 }, ...parts })
      const transport = listen(socket, () => (index === leader ? 'leader' : `follower ${index}`))
      const storage = (): Database =>
        new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as unknown as Database
      const node = new StoreNode(
        { environment: { ...parts, transport, storage } },
        {
          directory: String(index),
          ...(index === 0 ? { found: true, expect: 3, partitions: PARTITIONS } : { seeds: [nodes[0]!.address] })
        }
      )
      nodes.push(node)
      sockets.push(socket)
      // The others are admitted together.
      if (index === 0) await node.start()
    }
    await Promise.all(nodes.slice(1).map(node => node.start()))
    const seeds = nodes.map(({ address }) => address)
    client = new Client(
      { ...parts, transport: createWebSocketTransport(parts) },
      { seeds, valueEncoding: 'view', deadlineMs: 60_000 }
    )
    const names = Array.from({ length: 200 }, (_, index) => `key ${index}`)
    await Promise.all(names.map(name => client.put(name, Buffer.from('before'))))
    const leads = (index: number): number[] =>
      [...nodes[index]!.replicas].flatMap(([partition, { leader }]) => (leader?.serving === true ? [partition] : []))
    await eventually(WAIT_TIMEOUT_MS, async () =>
      [0, 1, 2].some(index => leads(index).length > 1) ? undefined : 'no node leads two partitions'
    )
    leader = [0, 1, 2].find(index => leads(index).length > 1)!
    const [large, small] = leads(leader).map(
      partition => names.find(name => partitionOf(Buffer.from(name), PARTITIONS) === partition)!
    )
    keys = { large: large!, small: small! }
  }, 60_000)

  afterAll(async () => {
    await client.close()
    await Promise.all(nodes.map(node => node.close()))
  })

  test('that is being written is overtaken by small writes on each hop, which are acknowledged first', async () => {
    story = []
    let later: Promise<void> | undefined
    // Write as soon as the leader has the large value and is about to replicate it.
    onStory = line => {
      if (line === 'leader: write large')
        later = client.put(keys.small, Buffer.from('later')).then(() => {
          tell('later is acknowledged')
        })
    }
    const large = client.put(keys.large, new Uint8Array(LONG)).then(() => {
      tell('large is acknowledged')
    })
    await client.put(keys.small, Buffer.from('small'))
    await large
    await later
    const followers = [0, 1, 2].filter(index => index !== leader)
    const waiting = (): number[] => followers.filter(index => !story.includes(`follower ${index}: append large`))
    await eventually(WAIT_TIMEOUT_MS, async () =>
      waiting().length === 0 ? undefined : `the followers ${String(waiting())} have not got it`
    )
    const place = (line: string): number => {
      expect(story).toContain(line)
      return story.indexOf(line)
    }
    expect(place('leader: write small')).toBeLessThan(place('leader: write large'))
    for (const index of followers)
      expect(place(`follower ${index}: append later`)).toBeLessThan(place(`follower ${index}: append large`))
    expect(place('later is acknowledged')).toBeLessThan(place('large is acknowledged'))
  })

  test('that is being read is overtaken by small responses', async () => {
    const node = sockets[leader]!
    const before = node.traffic.sent.bytes
    let large: Uint8Array | undefined
    const reading = client.get(keys.large).then(value => {
      large = value
    })
    expect(Buffer.from((await client.get(keys.small))!).toString()).toBe('later')
    expect(large).toBeUndefined()
    expect(node.traffic.sent.bytes - before).toBeLessThan(LONG)
    await reading
    expect(large).toHaveLength(LONG)
  })

  extendedTest('is split across responses in a multi-key read, with at most two values per response', async () => {
    const names = Array.from({ length: 6 }, (_, index) => `{${keys.large}}${index}`)
    for (const [index, name] of names.entries())
      await client.put(name, new Uint8Array(index % 2 === 0 ? LONG : 10).fill(index))
    story = []
    const found = await client.getMany([...names, `{${keys.large}}absent`])
    expect(found.map(value => (value === undefined ? 'absent' : `${value[0]}: ${value.length}`))).toEqual([
      ...names.map((_, index) => `${index}: ${index % 2 === 0 ? LONG : 10}`),
      'absent'
    ])
    // 8 MiB fill a response. Ten bytes leave room for the next value, whatever its size.
    expect(story.filter(line => line.startsWith('leader: read'))).toEqual([
      'leader: read 7',
      'leader: read 6',
      'leader: read 4',
      'leader: read 2'
    ])
  })
})
