/** The script of the thread that runs a node's declared indexes. It is bundled into one file. */
import { parentPort } from 'node:worker_threads'
import { StoreHost } from './host.ts'
import type { Request } from './messages.ts'

const port = parentPort!
const host = new StoreHost(reply => port.postMessage(reply), setImmediate)
port.on('message', (request: Request) => host.receive(request))
