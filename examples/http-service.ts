/**
 * A small HTTP service for notes, built on Coterie.
 *
 * It covers what most services need: reads and writes, optimistic concurrency with ETags, expiry, a change stream,
 * errors mapped to HTTP statuses, and graceful shutdown. For convenience it runs three nodes in one process. In
 * production, run one node and one copy of this server per process, as embedded/server.ts does.
 *
 * Run it: npm run example -- http-service
 *
 * It prints some commands to try and runs until Ctrl-C. `--directory DIR` keeps the notes between runs, `--port N` sets
 * the service's port, and `--nodes 7101,7102,7103` sets the nodes' ports.
 */
import { connect, createNode, StoreError } from 'coterie'
import { mkdtemp, rm } from 'node:fs/promises'
import { once, setMaxListeners } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'

const NOTE_BYTES_MAX = 64 * 1024
/** How long a shutdown waits for the requests in flight. */
const SHUTDOWN_TIMEOUT_MS = 5000

const { values: options } = parseArgs({
  options: {
    directory: { type: 'string' },
    port: { type: 'string', default: '0' },
    nodes: { type: 'string', default: '7101,7102,7103' }
  }
})

/** Aborted on shutdown, to end the change streams, or the start if it is still under way. */
const shuttingDown = new AbortController()
// Every change stream adds a listener.
setMaxListeners(0, shuttingDown.signal)
const stopRequested = once(shuttingDown.signal, 'abort')
// Keep listening after the first signal: with `npm run`, one Ctrl-C can arrive twice.
for (const signal of ['SIGTERM', 'SIGINT', 'SIGHUP'] as const) process.on(signal, () => shuttingDown.abort())

const directory = options.directory ?? (await mkdtemp(join(tmpdir(), 'coterie-notes-')))

// Every node uses the same options on every start. The first time, they bootstrap the cluster together. Later they
// rejoin it, even with an empty disk.
const seeds = options.nodes.split(',').map(port => `127.0.0.1:${port}`)
const nodes = seeds.map((listen, index) =>
  createNode({
    directory: join(directory, String(index)),
    listen,
    seeds,
    expect: seeds.length,
    clusterName: 'notes',
    partitions: 64
  })
)

async function closeNodes(): Promise<void> {
  await Promise.all(nodes.map(node => node.close()))
  if (options.directory === undefined) await rm(directory, { recursive: true, force: true })
}

const db = await Promise.all(nodes.map(node => node.start(shuttingDown.signal)))
  .then(() => connect(seeds, { signal: shuttingDown.signal }))
  .catch(async (error: unknown) => {
    await closeNodes()
    if (shuttingDown.signal.aborted) process.exit()
    throw error
  })

/** Maps the expected error codes to HTTP statuses. Any other error is a 500. */
const STATUSES: Readonly<Record<string, number>> = {
  CONDITION_FAILED: 412,
  STORE_INVALID_KEY: 400,
  STORE_INVALID_VALUE: 413,
  STORE_INVALID_OPTIONS: 400,
  PARTITION_UNAVAILABLE: 503,
  STORE_OVERLOADED: 503,
  STORE_CLOSED: 503,
  STORE_DEADLINE_EXCEEDED: 504
}

async function bodyOf(request: IncomingMessage): Promise<string> {
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of request as AsyncIterable<Buffer>) {
    bytes += chunk.length
    if (bytes > NOTE_BYTES_MAX)
      throw new StoreError('STORE_INVALID_VALUE', `notes are limited to ${NOTE_BYTES_MAX} bytes`)
    chunks.push(chunk)
  }
  return Buffer.concat(chunks).toString('utf8')
}

/** Turns `If-Match: "7"` into a write condition. Clients get a note's version from the `ETag` header. */
function versionOf({ headers }: IncomingMessage): { ifVersion?: number } {
  const match = headers['if-match']
  return match === undefined ? {} : { ifVersion: Number(match.replaceAll('"', '')) }
}

async function serveNote(
  key: string,
  query: URLSearchParams,
  request: IncomingMessage,
  response: ServerResponse
): Promise<void> {
  if (request.method === 'GET') {
    const note = await db.getEntry(key)
    if (note === undefined) response.writeHead(404).end('note not found\n')
    else
      response
        .writeHead(200, { 'content-type': 'text/plain; charset=utf-8', etag: `"${note.version}"` })
        .end(note.value)
  } else if (request.method === 'PUT') {
    const seconds = query.get('seconds')
    const version = await db.putEntry(key, await bodyOf(request), {
      ...versionOf(request),
      ...(request.headers['if-none-match'] === '*' ? { ifAbsent: true } : {}),
      ...(seconds === null ? {} : { ttlMs: Number(seconds) * 1000 })
    })
    response.writeHead(204, { etag: `"${version}"` }).end()
  } else if (request.method === 'DELETE') {
    await db.delEntry(key, versionOf(request))
    response.writeHead(204).end()
  } else {
    response.writeHead(405, { allow: 'GET, PUT, DELETE' }).end()
  }
}

/** Streams changes as server-sent events until the client disconnects or the service shuts down. */
async function serveChanges(response: ServerResponse): Promise<void> {
  const stream = new AbortController()
  const { signal } = stream
  const end = (): void => {
    stream.abort()
  }
  response.on('close', end)
  shuttingDown.signal.addEventListener('abort', end, { signal })
  if (shuttingDown.signal.aborted) end()
  try {
    const watch = await db.watch('note:', { signal }).ready()
    response.writeHead(200, { 'content-type': 'text/event-stream', 'cache-control': 'no-store' }).flushHeaders()
    for await (const { key, value, reason } of watch)
      response.write(`data: ${JSON.stringify({ note: key.slice('note:'.length), text: value, reason })}\n\n`)
  } catch (error) {
    if (!signal.aborted) throw error
  }
  response.end()
}

async function serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { pathname, searchParams } = new URL(request.url ?? '/', 'http://service')
  try {
    if (pathname === '/changes') await serveChanges(response)
    else if (pathname.startsWith('/notes/'))
      await serveNote(`note:${decodeURIComponent(pathname.slice('/notes/'.length))}`, searchParams, request, response)
    else response.writeHead(404).end('try /notes/NAME or /changes\n')
  } catch (error) {
    const code = error instanceof StoreError ? error.code : error instanceof URIError ? 'STORE_INVALID_KEY' : undefined
    if (code === undefined) console.error(error)
    if (response.headersSent) response.destroy()
    else
      response
        .writeHead(STATUSES[code ?? ''] ?? 500)
        .end(`${code === undefined ? 'internal error' : (error as Error).message}\n`)
  }
}

const server = createServer((request, response) => {
  void serve(request, response)
})
server.listen(Number(options.port), '127.0.0.1', () => {
  const address = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  console.log(`serving notes at ${address}. Try:
  curl -X PUT --data 'milk, bread' ${address}/notes/shopping
  curl -i ${address}/notes/shopping
  curl -X PUT --data 'mine' -H 'If-None-Match: *' ${address}/notes/shopping     # 412: the note exists
  curl -X PUT --data 'gone soon' '${address}/notes/tea?seconds=10'
  curl -N ${address}/changes`)
})

await Promise.all([once(server, 'listening'), stopRequested])
// Finish the requests in flight, then close the client and the nodes.
setTimeout(() => server.closeAllConnections(), SHUTDOWN_TIMEOUT_MS).unref()
await once(server.close(), 'close')
await db.close()
await closeNodes()
console.log('shutdown complete')
