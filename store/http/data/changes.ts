/**
 * `/changes?prefix=`: admits event streams, and decides the status of the response before the first event is sent.
 *
 * Owns: the memory budget that all streams share.
 */
import type { IncomingMessage } from 'node:http'
import type { Clock } from '../../../membership/environment/index.ts'
import { WATCH_SOURCE, type WatchSource, type WatchSourceOptions } from '../../client/watch/source.ts'
import { respond, HttpError, isTransient, bytesParameter, requireParameters, writeHead } from '../base/responses.ts'
import type { RequireAccess } from '../base/access.ts'
import { ByteBudget } from '../base/byte-budget.ts'
import { EventStream } from './event-stream.ts'
import type { BodyStream } from '../base/body-stream.ts'

/** Maximum number of open streams. Each holds up to 256 KiB of changes outside the shared budget. */
export const STREAMS_MAX = 64

/**
 * Without `x-accel-buffering`, nginx holds events back until its buffer is full. `no-transform` keeps other proxies
 * from compressing them.
 */
const HEADERS = Object.freeze({
  'content-type': 'text/event-stream; charset=utf-8',
  'cache-control': 'no-store, no-transform',
  'x-accel-buffering': 'no'
})

export interface ChangeRoutesComponents {
  /** Returns this node's client. */
  readonly connect: () => Promise<{ [WATCH_SOURCE](options: WatchSourceOptions): WatchSource }>
  readonly clock: Clock
  /** Aborted when the node closes. */
  readonly closing: AbortSignal
}

/** @throws {HttpError} 400 */
function isInitial(query: URLSearchParams): boolean {
  const value = query.get('initial') ?? 'false'
  if (value === 'true' || value === 'false') return value === 'true'
  throw new HttpError(400, 'STORE_INVALID_OPTIONS', 'The parameter initial must be true or false.')
}

const nonEmpty = (value: unknown): string | undefined => (typeof value === 'string' && value !== '' ? value : undefined)

const isReconnecting = ({ headers }: IncomingMessage): boolean =>
  headers.accept === 'text/event-stream' && headers['last-event-id'] !== undefined

export class ChangeRoutes {
  readonly #components: ChangeRoutesComponents
  readonly #budget: ByteBudget
  #streams = 0

  constructor(components: ChangeRoutesComponents, bytesMax: number) {
    this.#components = components
    this.#budget = new ByteBudget(components.clock, bytesMax)
  }

  /** Responds to a GET or HEAD request. */
  async serve(query: URLSearchParams, bodyStream: BodyStream, requireAccess: RequireAccess): Promise<void> {
    const { request, response } = bodyStream
    requireParameters(query, ['prefix', 'since', 'initial'], {
      hint: '. Write %26 for an & that is part of the prefix.'
    })
    const prefix = bytesParameter(request.url, 'prefix')
    requireAccess({ kind: 'httpPrefix', prefix })
    // An EventSource reconnects to its original URL, so its header is newer than the parameter.
    const since = nonEmpty(request.headers['last-event-id']) ?? nonEmpty(query.get('since'))
    try {
      await this.#stream({ prefix, since, initial: isInitial(query) }, bodyStream)
    } catch (error) {
      if (response.headersSent || !isTransient(error) || !isReconnecting(request)) throw error
      // An EventSource gives up for good after any status but 200, and retries after a stream that ends. The ID keeps
      // its position.
      respond(response, 200, HEADERS, `: this node cannot serve the stream now\nid: ${since ?? ''}\n\n`)
    }
  }

  async #stream(
    watch: Pick<WatchSourceOptions, 'prefix' | 'since' | 'initial'>,
    bodyStream: BodyStream
  ): Promise<void> {
    if (this.#streams >= STREAMS_MAX) {
      throw new HttpError(
        503,
        'STORE_OVERLOADED',
        `This node already has ${STREAMS_MAX} change streams. Use another node.`,
        { 'retry-after': '1' }
      )
    }
    const { connect, clock, closing } = this.#components
    this.#streams++
    let stream: EventStream | undefined
    try {
      const client = await connect()
      const createSource = (options: WatchSourceOptions): WatchSource => client[WATCH_SOURCE](options)
      stream = new EventStream({ createSource, bodyStream, budget: this.#budget, clock, closing }, watch)
      await stream.start()
      writeHead(bodyStream.response, 200, HEADERS)
      if (bodyStream.request.method === 'HEAD') bodyStream.response.end()
      else await stream.run()
    } finally {
      stream?.close()
      this.#streams--
    }
  }
}
