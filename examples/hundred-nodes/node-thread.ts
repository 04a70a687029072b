/** The entry point of a worker thread that hosts many nodes. The main thread terminates it. */
import './scaled-clock.ts'
import { parentPort, workerData } from 'node:worker_threads'
import { type Command, NodeHost, type Report } from './node-host.ts'

const report = (message: Report): void => {
  parentPort!.postMessage(message)
}

const host = new NodeHost(workerData === 'verbose', report)
parentPort!.on('message', (command: Command) => {
  host.receive(command)
})
report({ kind: 'ready' })
