/**
 * What a node answers over HTTP, on the port that it has for nodes and clients.
 *
 * | path | answer |
 * | --- | --- |
 * | `/healthz` | 200 while the process serves, else 503 |
 * | `/readyz` | 200 while it can answer for keys, else 503 with the reason |
 * | `/status` | the health of the cluster and the status of each member, as JSON |
 * | `/metrics` | metrics for Prometheus |
 * | `/kv/<key>` | GET, HEAD, PUT and DELETE of one key (keys.ts) |
 * | `/changes?prefix=` | changes as server-sent events |
 * | `/` | the page, which asks for `/overview` and `/forecast` |
 *
 * The transport has refused requests of foreign pages before they come here (request-guard.ts).
 *
 * Owns: a client of the cluster, made when a request first needs it.
 */
import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Clock, Log } from '../../membership/environment/environment.ts'
import { StoreError } from '../errors.ts'
import type { ViewChange } from '../../membership/index.ts'
import { type ClusterReport, plainReport, reportCluster, reportNewcomer } from '../node/cluster-report.ts'
import type { StoreNode } from '../node/node.ts'
import { answer, answerError, answerJson, answerText, HttpRefusal, requireReading } from './answers.ts'
import { ChangeLog } from './change-log.ts'
import { forecast } from './forecast.ts'
import { liveness, type ProbeAnswer, readiness } from './health.ts'
import { type ByteClient, KeyRoutes } from './keys.ts'
import { askMembers } from './members.ts'
import type { NodeMetrics, Sources } from './metrics.ts'
import { Overviews } from './overview.ts'
import { answerPage } from './page-files.ts'

export interface HttpServiceComponents {
  /** The node that answers. */
  readonly node: Pick<StoreNode, 'status' | 'on' | 'off'>
  /** The port of the node. */
  readonly transport: Sources['transport']
  /** Opens a client of the node's cluster. The signal ends the attempt. */
  readonly connect: (signal: AbortSignal) => Promise<ByteClient>
  readonly clock: Clock
  readonly log: Log
}

const PATHS = '/, /healthz, /readyz, /status, /metrics, /kv/<key>, /changes?prefix=<prefix>'

type Page = (response: ServerResponse, query: URLSearchParams) => void | Promise<void>

export class HttpService {
  readonly #parts: HttpServiceComponents
  readonly #keys: KeyRoutes
  readonly #changes = new ChangeLog()
  readonly #overviews: Overviews
  #client: Promise<ByteClient> | undefined
  #metrics: Promise<NodeMetrics> | undefined
  readonly #closing = new AbortController()

  constructor (parts: HttpServiceComponents) {
    this.#parts = parts
    this.#keys = new KeyRoutes(() => this.#connected(), parts.clock, this.#closing.signal)
    this.#overviews = new Overviews(() => this.#connected(), parts.clock, () => this.#changes.entries, () => parts.node.status())
    parts.node.on('view-change', this.#changed)
  }

  readonly #changed = (change: ViewChange<unknown>): void => { this.#changes.add(this.#parts.clock.wallNow(), change) }

  /** Answers a request, whatever it is. */
  readonly listener = (request: IncomingMessage, response: ServerResponse): void => {
    this.#serve(request, response).catch((error: unknown) => {
      if (response.destroyed || (this.#closing.signal.aborted && !request.complete)) {
        // Whoever asked has gone, or is cut off because the node closes.
        response.destroy()
        return
      }
      // What is left of the body is not read: it would block the next request of that connection.
      if (!request.complete && !response.headersSent) response.setHeader('connection', 'close')
      if (answerError(response, error)) this.#parts.log.error({ error, path: routeOf(request.url) }, 'an HTTP request failed')
    })
  }

  async #serve (request: IncomingMessage, response: ServerResponse): Promise<void> {
    const [path, query] = splitUrl(request.url ?? '/')
    if (path.startsWith('/kv/')) return await this.#keys.key(path.slice('/kv/'.length), query, request, response)
    if (path === '/changes') return await this.#keys.changes(query, request, response)
    const page = this.#pages.get(path)
    if (page === undefined && await answerPage(path, request, response)) return
    if (page === undefined) throw new HttpRefusal(404, 'NOT_FOUND', `There is nothing here. A node answers at ${PATHS}.`)
    requireReading(request.method)
    await page(response, query)
  }

  /** What is at each path, for GET. */
  readonly #pages = new Map<string, Page>([
    ['/healthz', response => { answerProbe(response, liveness(this.#parts.node.status())) }],
    ['/readyz', response => { answerProbe(response, readiness(this.#parts.node.status())) }],
    ['/status', async response => {
      const { nodes, health } = await this.#report()
      answerJson(response, 200, plainReport(nodes, health))
    }],
    ['/overview', async response => { answerJson(response, 200, await this.#overviews.get()) }],
    ['/forecast', async (response, query) => {
      const { view } = await this.#connected()
      const { nodes } = await this.#overviews.get()
      const spaces = nodes.flatMap(({ storeId, copies, status }) => status === undefined ? [] : [{ storeId, replicas: copies, space: status.space }])
      answerJson(response, 200, forecast(view!, query, spaces))
    }],
    ['/metrics', async response => {
      const metrics = await (this.#metrics ??= import('./metrics.ts').then(({ NodeMetrics }) => new NodeMetrics()))
      answer(response, 200, { 'content-type': metrics.contentType }, await metrics.text({ status: this.#parts.node.status(), transport: this.#parts.transport, changes: this.#changes }))
    }]
  ])

  async #report (): Promise<ClusterReport> {
    const own = this.#parts.node.status()
    if (own.epoch === 0) return reportNewcomer(own)
    const client = await this.#connected()
    return await reportCluster(client.view, [], asked => askMembers(client, asked), this.#parts.clock)
  }

  /** The client of this node. One that could not be opened is tried again with the next request. */
  async #connected (): Promise<ByteClient> {
    if (this.#closing.signal.aborted) throw new StoreError('STORE_CLOSED', 'the node is closed')
    const opening = this.#client ??= this.#parts.connect(this.#closing.signal)
    try {
      return await opening
    } catch (error) {
      if (this.#client === opening) this.#client = undefined
      throw error
    }
  }

  /** Ends the client, and with it all streams and requests that wait for the store. Cuts off those whose bodies are not complete. */
  async close (): Promise<void> {
    this.#closing.abort()
    this.#parts.node.off('view-change', this.#changed)
    const client = await this.#client?.catch(() => undefined)
    await client?.close()
    ;(await this.#metrics)?.close()
  }
}

function answerProbe (response: ServerResponse, { ok, reason }: ProbeAnswer): void {
  answerText(response, ok ? 200 : 503, reason)
}

/** The path of a request without its key, which does not belong in a log. */
const routeOf = (url = '/'): string => /^\/[^/?]{0,200}/.exec(url)?.[0] ?? '/'

function splitUrl (url: string): [path: string, query: URLSearchParams] {
  const at = url.indexOf('?')
  return at === -1 ? [url, new URLSearchParams()] : [url.slice(0, at), new URLSearchParams(url.slice(at + 1))]
}
