/**
 * The routes of declared indexes: `/index/<name>`, and its queries `/find`, `/count` and `/aggregate`.
 *
 * The node's own client may do anything, so each route looks up the version first, and then requires the permission for
 * its prefix. An index that the caller could not query counts as absent.
 *
 * The queries are POSTs without the header `coterie-write`. They change nothing, and browsers send the `Origin` of
 * every POST, so the transport has refused those of other sites.
 */
import { StoreError } from '../../base/errors.ts'
import { isMostlyInvalid } from '../../client/index-build.ts'
import { indexOf, listIndexVersions } from '../../client/index-versions.ts'
import { AGGREGATE_NAMES, FILTER_NAMES, FIND_NAMES, type IndexHandle } from '../../client/indexes/handle.ts'
import type { FindOptions } from '../../client/indexes/types.ts'
import { INDEX_NAME_RULE, isIndexName } from '../../protocol/indexes/names.ts'
import { type LiveVersion, newestReady } from '../../protocol/indexes/catalog.ts'
import { checkDeclaration, fingerprintOf } from '../../protocol/indexes/declaration.ts'
import { IndexPrefix } from '../../protocol/indexes/prefix.ts'
import type { Admission } from '../base/access.ts'
import type { BodyStream } from '../base/body-stream.ts'
import { type Fields, refuseBody } from '../base/json-body.ts'
import { entryJson } from '../base/json-values.ts'
import { HttpError, jsonBody, percentDecoded, requireParameters, respond, respondJson } from '../base/responses.ts'
import type { BodyShape } from './calls.ts'
import { type ByteClient, type KeyRoutes, requireWriteHeader } from './keys.ts'

export interface IndexResource {
  readonly methods: readonly string[]
  readonly handle: (bodyStream: BodyStream, query: URLSearchParams, admission: Admission) => Promise<void>
}

interface QueryRoute extends BodyShape {
  /** Returns the body of the response. The handle checks the options. */
  answer(index: IndexHandle, options: object): Promise<Buffer>
}

/** A page ends once its values have this many characters, because a full one could take 8 GB. */
const PAGE_LENGTH_MAX = 1024 * 1024

const DECLARATION: BodyShape = Object.freeze({
  names: ['prefix', 'fields', 'by', 'search'],
  example: '{"prefix":"users/","fields":{"age":"number"}}'
})

const withoutSignal = (names: readonly string[]): string[] => names.filter(name => name !== 'signal')

const QUERIES: ReadonlyMap<string, QueryRoute> = new Map(
  Object.entries<QueryRoute>({
    find: {
      names: withoutSignal(FIND_NAMES),
      example: '{"where":{"age >=":18},"limit":20}',
      async answer(index, options) {
        const { entries, ...rest } = await index.findText(options as FindOptions, PAGE_LENGTH_MAX)
        return Buffer.from(`{"entries":[${entries.map(entryJson).join()}],${JSON.stringify(rest).slice(1)}\n`)
      }
    },
    count: {
      names: withoutSignal(FILTER_NAMES),
      example: '{"where":{"age >=":18}}',
      answer: async (index, options) => jsonBody({ count: await index.count(options) })
    },
    aggregate: {
      names: withoutSignal(AGGREGATE_NAMES),
      example: '{"groupBy":"country","sum":"visits"}',
      answer: async (index, options) => jsonBody({ groups: await index.aggregate(options) })
    }
  })
)

export class IndexRoutes {
  readonly #connect: () => Promise<ByteClient>
  /** Reads and sends the bodies within the budgets. */
  readonly #keys: KeyRoutes

  constructor(connect: () => Promise<ByteClient>, keys: KeyRoutes) {
    this.#connect = connect
    this.#keys = keys
  }

  /** @param path what follows `/index/` @throws {HttpError} 400; 404 */
  resource(path: string): IndexResource {
    const [encoded = '', ...rest] = path.split('/')
    const name = percentDecoded(encoded, 'name of the index').toString()
    if (!isIndexName(name)) refuseBody(`Use /index/<name>. The name of an index is ${INDEX_NAME_RULE}.`)
    if (rest.length === 0)
      return { methods: ['GET', 'HEAD', 'PUT', 'DELETE'], handle: (...request) => this.#serveIndex(name, ...request) }
    const route = QUERIES.get(rest.join('/'))
    if (route === undefined)
      throw new HttpError(404, 'NOT_FOUND', `Not found. An index has the paths /${[...QUERIES.keys()].join(', /')}.`)
    return { methods: ['POST'], handle: (...request) => this.#query(name, route, ...request) }
  }

  async #serveIndex(name: string, bodyStream: BodyStream, query: URLSearchParams, admission: Admission): Promise<void> {
    const { method } = bodyStream.request
    requireParameters(query, method === 'DELETE' ? ['fingerprint'] : [])
    if (method === 'PUT') await this.#create(name, bodyStream, admission)
    else if (method === 'DELETE') await this.#drop(name, query.get('fingerprint'), bodyStream, admission)
    else await this.#describe(name, bodyStream, admission)
  }

  async #create(name: string, bodyStream: BodyStream, admission: Admission): Promise<void> {
    const { request, response, signal } = bodyStream
    admission.requireAccess({ kind: 'httpAnyKey' })
    requireWriteHeader(request)
    // The build can take hours, so it must not hold the body's share of the budgets.
    const declaration = await this.#keys.withFields(bodyStream, DECLARATION, async fields => checkDeclaration(fields))
    const fingerprint = fingerprintOf(name, declaration)
    const versions = await this.#visibleVersions(signal, admission)
    // As in the client, any caller that can query a ready version may declare it again.
    if (!versions.some(version => version.fingerprint === fingerprint && version.state === 'ready')) {
      admission.requireAccess({ kind: 'httpDeclare', index: name, prefix: declaration.prefix })
      try {
        await (await this.#connect()).createIndex(name, declaration, { signal })
      } catch (error) {
        throw isMostlyInvalid(error) ? new HttpError(422, error.code, error.message) : error
      }
    }
    respondJson(response, 200, { name, fingerprint })
  }

  async #drop(name: string, fingerprint: string | null, bodyStream: BodyStream, admission: Admission): Promise<void> {
    admission.requireAccess({ kind: 'httpDrop', index: name })
    requireWriteHeader(bodyStream.request)
    await (await this.#connect()).dropIndex(name, fingerprint === null ? {} : { fingerprint })
    respond(bodyStream.response, 204, {})
  }

  async #describe(name: string, bodyStream: BodyStream, admission: Admission): Promise<void> {
    const { signal } = bodyStream
    admission.requireAccess({ kind: 'httpAnyKey' })
    const index = await this.#open(name, { allTags: true }, signal, admission)
    const { fingerprint, declaration } = index
    await this.#keys.sendJson(bodyStream, async () => ({
      body: jsonBody({ name, fingerprint, declaration, ...(await index.status({ signal })) })
    }))
  }

  async #query(
    name: string,
    route: QueryRoute,
    bodyStream: BodyStream,
    query: URLSearchParams,
    admission: Admission
  ): Promise<void> {
    const { signal } = bodyStream
    admission.requireAccess({ kind: 'httpAnyKey' })
    if (query.size > 0) refuseBody(`Send the options in the body, such as ${route.example}.`)
    await this.#keys.withFields(bodyStream, route, async fields => {
      const index = await this.#open(name, fields, signal, admission)
      await this.#keys.sendJson(bodyStream, async () => ({ body: await route.answer(index, { ...fields, signal }) }))
    })
  }

  /**
   * Returns the newest ready version, if the caller may query it for this tag, or without one for all.
   * @throws {StoreError} INDEX_UNKNOWN; {HttpError} 400; 403
   */
  async #open(name: string, { tag, allTags }: Fields, signal: AbortSignal, admission: Admission): Promise<IndexHandle> {
    const version = newestReady(await this.#visibleVersions(signal, admission), name)
    if (version === undefined)
      throw new StoreError('INDEX_UNKNOWN', `there is no declared index '${name}' that is ready`, { definite: true })
    const { prefix } = version.declaration
    // A tenant that has only forgotten its tag must not be told to get a permission for all tenants.
    if (tag === undefined && allTags !== true && new IndexPrefix(prefix).isPerTag)
      refuseBody(`The prefix of the index '${name}' has {*}, so send either "tag" or "allTags": true.`)
    admission.requireAccess({ kind: 'httpFind', prefix, ...(typeof tag === 'string' && { tag }) })
    return indexOf(await this.#connect(), version, admission.tokenName)
  }

  async #visibleVersions(signal: AbortSignal, { grants }: Admission): Promise<LiveVersion[]> {
    const versions = await listIndexVersions(await this.#connect(), { signal })
    return versions.filter(({ declaration }) => grants.seesIndex(declaration.prefix))
  }
}
