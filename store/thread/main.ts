/** The script of a node's thread. */
import { parentPort, workerData } from 'node:worker_threads'
import type { ThreadSetup } from './messages.ts'
import { NodeServer } from './node-server.ts'

const port = parentPort!
const server = new NodeServer(
  // In a worker, `exit` ends only the thread, along with any timers and sockets that the user's module has left open.
  { post: message => port.postMessage(message), exit: () => process.exit(0) },
  workerData as ThreadSetup
)
port.on('message', server.receive)
