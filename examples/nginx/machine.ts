/** One process of the example, which stands for a machine with several backends. It exits with its parent. */
import { createWebSocketTransport, Membership, silentLog } from 'coterie/membership'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'

const [seed, zone, count] = process.argv.slice(2) as [string, string, string]

/** An HTTP server that announces its address in a tag of its member. */
async function startBackend(): Promise<void> {
  const server = createServer((_request, response) => response.end(http)).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const http: string = `127.0.0.1:${(server.address() as AddressInfo).port}`

  const transport = createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 } })
  await transport.start()
  const options = { clusterName: 'web', seeds: [seed], metadata: { zone, tags: { http } } }
  await new Membership({ environment: { transport, log: silentLog } }, options).start()
}

process.on('disconnect', () => process.exit())
await Promise.all(Array.from({ length: Number(count) }, startBackend))
