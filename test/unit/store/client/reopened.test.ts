/**
 * A session lasts as long as the client object. It survives closing and reopening, unless the client finds another
 * cluster.
 *
 * Mutations caught: `close` ends the session; the session continues in another cluster.
 */
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { nextTurn, silentLog } from '../../../../membership/environment/system.ts'
import { clusterNumber } from '../../../../store/protocol/cluster/cluster-number.ts'
import { Client } from '../../../../store/client/client.ts'
import { FakeCluster, ManualClock, NotingTransport, read, type Sent, values } from './fixture.ts'

/** A client that can be reopened, and the log indexes that its session reads require. */
function reopenable(): {
  client: Client
  open: (clusterId?: string) => Promise<void>
  sessionRead: () => Promise<number | undefined>
} {
  const cluster = new FakeCluster(['a', 'b', 'c'])
  let transport = new NotingTransport()
  const make = (): NotingTransport => (transport = new NotingTransport())
  const client = new Client(
    { transport: make, clock: new ManualClock(), random: new SeededRandom(7), log: silentLog },
    { seeds: ['a:1'] }
  )
  let number = cluster.number
  const next = async (): Promise<Sent> => {
    for (let turn = 0; turn < 10 && transport.sent.length === 0; turn++) await nextTurn()
    const [sent] = transport.sent.splice(0)
    return sent!
  }
  return {
    client,
    open: async clusterId => {
      const opened = client.open()
      const { message } = await next()
      number = clusterNumber(clusterId ?? cluster.configuration.clusterId)
      transport.deliver({
        request: message.request,
        kind: 'view',
        cluster: number,
        view: cluster.view(clusterId === undefined ? {} : { clusterId })
      })
      await opened
    },
    sessionRead: async () => {
      const got = client.get('k', { consistency: 'session' })
      const sent = await next()
      transport.deliver({ request: sent.message.request, cluster: number, ...values(40, 'v') })
      await got
      return read(sent).after
    }
  }
}

test('a session continues when its client is reopened', async () => {
  const { client, open, sessionRead } = reopenable()
  await open()
  expect(await sessionRead()).toBe(0)
  expect(await sessionRead()).toBe(40)
  await client.close()
  await open()
  expect(await sessionRead()).toBe(40)
})

test('a session starts over in another cluster', async () => {
  const { client, open, sessionRead } = reopenable()
  await open()
  await sessionRead()
  await client.close()
  await open('another cluster')
  expect(await sessionRead()).toBe(0)
})
