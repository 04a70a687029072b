/** One process of an HTTP service that counts visits. It runs its own node in a worker thread. */
import { startNodeInThread, StoreError, tlsFromFiles } from 'coterie'
import { once } from 'node:events'
import { createServer, type IncomingMessage } from 'node:http'
import { setTimeout as delay } from 'node:timers/promises'

const { PORT = '8080', DIRECTORY = 'data', LISTEN, SEEDS, DEV, SECRET_FILE, TLS, LEAVE_ON_STOP } = process.env
if (!SEEDS && DEV !== 'true') throw new Error('set SEEDS to the addresses of the three nodes, or DEV=true to run alone')
if (TLS === '') throw new Error('set TLS to the directory of the certificates, or unset it')
/** How long the load balancer takes to notice that a process is no longer ready. */
const UNREADY_MS = 1000

const node = await startNodeInThread(
  {
    directory: DIRECTORY,
    listen: LISTEN,
    secretFile: SECRET_FILE,
    ...(SEEDS ? { seeds: SEEDS.split(','), expect: 3 } : { dev: true })
  },
  { tls: TLS ? tlsFromFiles({ ca: `${TLS}/ca.crt`, cert: `${TLS}/tls.crt`, key: `${TLS}/tls.key` }) : undefined }
)
// A node that has failed, such as on a disk error, does not recover. Let the supervisor restart the process.
node.on('failed', () => process.exit(1))
const db = await node.connect()
let isStopping = false

async function route({ method, url = '' }: IncomingMessage): Promise<[status: number, body: string]> {
  if (url === '/ready') {
    if (isStopping) return [503, 'stopping']
    const { ok, reason } = await node.readiness()
    return [ok ? 200 : 503, reason]
  }
  if (!/^\/visits\/[\w-]{1,100}$/.test(url)) return [404, 'try /visits/NAME']
  return [200, String(method === 'POST' ? await db.increment(url) : ((await db.get(url)) ?? 0))]
}

function failure(error: unknown): [status: number, body: string] {
  console.error(error)
  // Only a definite error guarantees that the visit was not counted.
  return error instanceof StoreError && error.definite ? [503, 'try again'] : [500, 'outcome unknown']
}

const server = createServer((request, response) => {
  void route(request)
    .catch(failure)
    .then(([status, body]) => response.writeHead(status, isStopping ? { connection: 'close' } : {}).end(body))
})
// Longer than the load balancer's idle timeout, and than any pause of this process.
server.keepAliveTimeout = 65_000
await once(server.listen(Number(PORT), '127.0.0.1'), 'listening')
console.log(`serving at http://127.0.0.1:${PORT}/visits/NAME`)

await new Promise<void>(resolve => {
  process.on('SIGTERM', resolve).on('SIGINT', resolve)
  node.on('left', resolve)
})
isStopping = true
await delay(UNREADY_MS)
// From now on, a second signal closes at once. An earlier one may be the first again, forwarded by npm or a wrapper.
const closeNow = (): Promise<void> => node.close().then(() => process.exit())
process.on('SIGTERM', closeNow).on('SIGINT', closeNow)
await once(server.close(), 'close')
await db.close()
await (LEAVE_ON_STOP === 'true' ? node.leaveOrClose() : node.close())
