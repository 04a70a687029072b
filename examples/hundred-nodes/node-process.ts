/** The entry point of a process that hosts one node. It exits when its parent exits or disconnects. */
import './scaled-clock.ts'
import { type Command, NodeHost, type Report } from './node-host.ts'
import { ownCpuMs } from './node-handle.ts'

const report = (message: Report): void => {
  if (process.connected) process.send!({ ...message, cpuMs: ownCpuMs() })
}

const host = new NodeHost(process.argv[2] === 'verbose', report)

// The terminal sends Ctrl-C to the whole process group. Ignore it and let the parent decide when to stop.
process.on('SIGINT', () => {})
process.on('disconnect', () => {
  void host.close().finally(() => {
    process.exit()
  })
})
process.on('message', (command: Command) => {
  host.receive(command)
})
report({ kind: 'ready' })
