/** The HTTP API. Most baselines are the same call of the client, behind a server that does nothing else. */
import { ok } from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type IncomingMessage, request } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { putsOf } from '../load.ts'
import type { Baseline, Row, Rows, Use } from '../row.ts'
import type { Scene } from '../scene.ts'
import { RECORD_PREFIX } from '../systems.ts'

interface Exchange {
  readonly method?: string
  readonly path: string
  readonly body?: string
  /** A text that the response must contain. */
  readonly expected?: string
}

async function exchange(address: string, { method = 'GET', path, body, expected = '' }: Exchange): Promise<void> {
  const outgoing = request(`http://${address}${path}`, { method, headers: { 'coterie-write': '1' } }).end(body)
  const [response] = (await once(outgoing, 'response')) as [IncomingMessage]
  const content = await text(response)
  if (response.statusCode! >= 300) throw new Error(`${method} ${path.slice(0, 80)}: ${response.statusCode} ${content}`)
  ok(content.includes(expected), 'the response lacks the expected text')
}

const onNode =
  (exchangeOf: (scene: Scene) => Exchange): Use =>
  s =>
  () =>
    exchange(s.systems.cluster.addresses[0]!, exchangeOf(s))

const besideClient = (exchangeOf: (scene: Scene) => Exchange, call: (scene: Scene) => Promise<unknown>): Row => ({
  use: onNode(exchangeOf),
  baseline: [
    'bare server',
    async s => {
      const server = createServer((incoming, response) => {
        text(incoming)
          .then(() => call(s))
          .then(
            result => response.end(typeof result === 'string' ? result : JSON.stringify(result)),
            (error: unknown) => response.writeHead(500).end(String(error))
          )
      })
      await once(s.own(server).listen(0, '127.0.0.1'), 'listening')
      const { port } = server.address() as AddressInfo
      return () => exchange(`127.0.0.1:${port}`, { ...exchangeOf(s), expected: '' })
    }
  ]
})

const getOf = (s: Scene): Exchange => ({ path: `/kv/${s.anyKey()}`, expected: s.value })
const pageOf =
  (route: string) =>
  (s: Scene): Exchange => ({
    path: `/${route}?prefix=${RECORD_PREFIX}&limit=${s.n}`,
    expected: s.systems.keys[s.n - 1]!
  })
const HEALTHZ: Baseline = ['/healthz', onNode(() => ({ path: '/healthz' }))]

function withLargeValue({ use, baseline }: Row): Row {
  return {
    size: 100_000,
    sizeMax: 8_000_000,
    baseline,
    async use(s) {
      await s.db.put('large', ''.padEnd(s.n, s.value))
      return await use(s)
    }
  }
}

export const HTTP_ROWS: Rows = {
  'http-get': besideClient(getOf, s => s.db.get(s.anyKey())),
  'http-scan': {
    size: 100,
    sizeMax: 1000,
    ...besideClient(pageOf('scan'), s => s.db.iterator({ prefix: RECORD_PREFIX, limit: s.n }).all())
  },
  'http-keys': {
    size: 20,
    sizeMax: 200,
    ...besideClient(pageOf('keys'), s => s.db.keys({ prefix: RECORD_PREFIX, limit: s.n }).all())
  },
  // The keys must fit into the URL.
  'http-values': {
    size: 5,
    sizeMax: 50,
    ...besideClient(
      s => ({ path: `/values?key=${s.someKeys().join('&key=')}`, expected: s.value }),
      s => s.db.getEntries(s.someKeys())
    )
  },
  ...Object.fromEntries(
    ['readyz', 'status', 'metrics', 'overview'].map(route => [
      `http-${route}`,
      { baseline: HEALTHZ, use: onNode(() => ({ path: `/${route}` })) }
    ])
  ),
  'http-put': besideClient(
    s => ({ method: 'PUT', path: `/kv/${s.anyKey()}`, body: s.value }),
    s => s.db.put(s.anyKey(), s.value)
  ),
  'http-batch': {
    size: 10,
    ...besideClient(
      s => ({ method: 'POST', path: '/batch', body: JSON.stringify({ operations: putsOf(s.someKeys(), s.value) }) }),
      s => s.db.batch(putsOf(s.someKeys(), s.value))
    )
  },
  'http-large-get': withLargeValue(
    besideClient(
      () => ({ path: '/kv/large' }),
      s => s.db.get('large')
    )
  ),
  'http-large-head': withLargeValue({
    baseline: ['http-get', onNode(getOf)],
    use: onNode(() => ({ method: 'HEAD', path: '/kv/large' }))
  })
}
