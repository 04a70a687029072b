/** Transports, clients and stand-ins that address their peers by name, with a resolver that the test controls. */
import { createSocket } from 'node:dgram'
import dns, { type LookupAddress } from 'node:dns'
import { once } from 'node:events'
import { getDefaultAutoSelectFamily, setDefaultAutoSelectFamily } from 'node:net'
import { expect, onTestFinished, test, vi } from 'vitest'
import type { LinkEvent } from '../../../../../membership/environment/environment.ts'
import { SeedList } from '../../../../../membership/environment/seeds.ts'
import { nextTurn, silentLog } from '../../../../../membership/environment/system.ts'
import type * as membership from '../../../../../membership/index.ts'
import type { WebSocketTransportOptions } from '../../../../../membership/transport/websocket/options.ts'
import {
  createWebSocketTransport,
  type WebSocketTransport
} from '../../../../../membership/transport/websocket/transport.ts'
import { connect } from '../../../../../store/client/connect.ts'
import { until } from '../../../../real-io.ts'
import { ManualClock } from '../../../store/client/fixture.ts'
import { CLUSTER } from '../tls/certificates.ts'

interface Resolver {
  /** The names of all lookups so far. */
  readonly asked: readonly string[]
  /** Ends the pending lookups of a name with these addresses, or with an error code. */
  answer(name: string, result: readonly string[] | string): void
}

/** Slow results outlive a test, so each test uses its own names. */
function fakeResolver(): Resolver {
  const asked: string[] = []
  let pending: { name: string; done(error: Error | null, found?: LookupAddress[]): void }[] = []
  const { lookup } = dns
  const spy = vi.spyOn(dns, 'lookup').mockImplementation(((name: string, options: object, done: () => void) => {
    if (!name.endsWith('.test')) return lookup(name, options, done)
    asked.push(name)
    pending.push({ name, done })
  }) as typeof dns.lookup)
  const answer: Resolver['answer'] = (name, result) => {
    for (const { done } of pending.filter(lookup => lookup.name === name)) {
      if (typeof result === 'string') done(Object.assign(new Error(`getaddrinfo ${result} ${name}`), { code: result }))
      else
        done(
          null,
          result.map(address => ({ address, family: 4 }))
        )
    }
    pending = pending.filter(lookup => lookup.name !== name)
  }
  onTestFinished(() => {
    for (const { name } of pending) answer(name, 'EAI_AGAIN')
    spy.mockRestore()
  })
  return { asked, answer }
}

async function started(options: WebSocketTransportOptions = {}): Promise<WebSocketTransport> {
  const transport = createWebSocketTransport(options)
  onTestFinished(() => transport.close())
  await transport.start()
  return transport
}

async function portOfPeer(options: WebSocketTransportOptions = {}): Promise<string> {
  return (await started({ listen: { host: '127.0.0.1', port: 0 }, ...options })).address!.split(':')[1]!
}

/** Starts an attempt, and returns its link event. */
const attempt = (transport: WebSocketTransport, address: string): Promise<LinkEvent> =>
  new Promise(resolve => {
    transport.onLink(event => {
      if (event.address === address) resolve(event)
    })
    transport.connect(address)
  })

test('the attempts of all transports share one lookup, and name DNS when they time out', async () => {
  const { asked } = fakeResolver()
  const clock = new ManualClock()
  const transports = [await started({ clock }), await started({ clock })]
  for (let round = 0; round < 2; round++) {
    const events = transports.flatMap(transport => [1, 2].map(port => attempt(transport, `shared.test:${port}`)))
    await clock.advance(5000)
    for (const event of await Promise.all(events)) {
      expect(event).toMatchObject({
        kind: 'unreachable',
        reason: 'has a host name whose DNS lookup has not finished within 5000 ms'
      })
    }
  }
  expect(asked).toEqual(['shared.test'])
})

test('a result that comes between two attempts serves the second', async () => {
  const { asked, answer } = fakeResolver()
  const address = `late.test:${await portOfPeer()}`
  expect(await attempt(await started({ connectTimeoutMs: 400 }), address)).toMatchObject({ kind: 'unreachable' })
  answer('late.test', ['127.0.0.1'])
  await nextTurn()
  expect(await attempt(await started(), address)).toEqual({ kind: 'opened', address })
  expect(asked).toEqual(['late.test'])
})

test.each([
  ['ENOTFOUND', 'has a host name that does not resolve in DNS'],
  ['EAI_AGAIN', 'has a host name whose DNS lookup failed: getaddrinfo EAI_AGAIN EAI_AGAIN.test']
])('%s names DNS, and the next attempt looks the name up again', async (code, reason) => {
  const { answer } = fakeResolver()
  const transport = await started()
  const address = `${code}.test:${await portOfPeer()}`
  const first = attempt(transport, address)
  answer(`${code}.test`, code)
  expect(await first).toEqual({ kind: 'unreachable', address, reason })
  const second = attempt(transport, address)
  answer(`${code}.test`, ['127.0.0.1'])
  expect(await second).toEqual({ kind: 'opened', address })
})

test.each([
  ['tries each address of a name', true, ['127.0.0.2', '127.0.0.1']],
  ['takes the first address if Node.js is told to try only one', false, ['127.0.0.1', '127.0.0.2']]
])('%s, while the lookup of another name hangs', async (_title, triesAll, addresses) => {
  const { answer } = fakeResolver()
  const before = getDefaultAutoSelectFamily()
  onTestFinished(() => setDefaultAutoSelectFamily(before))
  setDefaultAutoSelectFamily(triesAll)
  const transport = await started()
  transport.connect('hung.test:1')
  const address = `${triesAll}.test:${await portOfPeer()}`
  const event = attempt(transport, address)
  answer(`${triesAll}.test`, addresses)
  expect(await event).toEqual({ kind: 'opened', address })
})

test('a certificate is checked against the name, not against its address', async () => {
  const { answer } = fakeResolver()
  const address = `secure.test:${await portOfPeer({ tls: CLUSTER })}`
  const checkServerIdentity = vi.fn<(host: string) => undefined>()
  const tls = { ca: CLUSTER.cert, checkServerIdentity }
  const event = attempt(await started({ tls }), address)
  answer('secure.test', ['127.0.0.1'])
  expect(await event).toEqual({ kind: 'opened', address })
  expect(checkServerIdentity.mock.calls.map(([host]) => host)).toEqual(['secure.test'])
})

test('a client names DNS although its deadline passes before the attempt times out', async () => {
  fakeResolver()
  await expect(connect(['seed.test:1'], { deadlineMs: 400, log: silentLog })).rejects.toMatchObject({
    code: 'STORE_NO_SEED',
    message: expect.stringContaining('seed.test:1 has a host name whose DNS lookup has not finished')
  })
})

test('seed lists share one lookup', async () => {
  const { asked, answer } = fakeResolver()
  const reads = [1, 2].map(port => new SeedList([`dns:all.test:${port}`], { clock: new ManualClock() }).read())
  await until(() => asked.length > 0)
  answer('all.test', ['127.0.0.1'])
  expect((await Promise.all(reads)).map(({ addresses }) => addresses)).toEqual([['127.0.0.1:1'], ['127.0.0.1:2']])
  expect(asked).toEqual(['all.test'])
})

test("a stand-in's questions share the transport's lookup, and arrive", async () => {
  // Only the build has the script of the stand-in's thread.
  const built = new URL('../../../../../dist/membership/index.js', import.meta.url).href
  const { StandIn, createWebSocketTransport } = (await import(built)) as typeof membership
  const { asked, answer } = fakeResolver()
  const peer = createSocket('udp4').bind(0, '127.0.0.1')
  onTestFinished(() => void peer.close())
  await once(peer, 'listening')
  const [standIn, transport] = [new StandIn({}, { host: '127.0.0.1' }), createWebSocketTransport({})]
  onTestFinished(() => standIn.close())
  onTestFinished(() => transport.close())
  await Promise.all([standIn.start(), transport.start()])
  const target = { host: 'member.test', port: peer.address().port, token: '0'.repeat(32) }
  for (let probe = 0; probe < 5; probe++) standIn.ask(target, 100)
  expect(asked).toEqual(['member.test'])
  const event = attempt(transport, `member.test:${await portOfPeer()}`)
  answer('member.test', ['127.0.0.1'])
  await Promise.all([once(peer, 'message'), event])
  expect(asked).toEqual(['member.test'])
})
