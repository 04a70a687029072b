/** The entry point of a process that hosts nodes. Its parent kills it. If the parent dies first, it cleans up. */
import './scaled-clock.ts'
import { rm } from 'node:fs/promises'
import { type Command, NodeHost, type Report } from './node-host.ts'
import { ownCpuMs } from './node-handle.ts'

const [root, verbose] = process.argv.slice(2) as [string, string?]
const host = new NodeHost(verbose === 'verbose', report)
let isOrphaned = false

function report(message: Report): void {
  process.send!({ ...message, cpuMs: ownCpuMs() }, (error: Error | null) => {
    // The parent may have died while this process was loading, before it listened for `disconnect`.
    if (error !== null) void cleanUpAndExit()
  })
}

async function cleanUpAndExit(): Promise<void> {
  if (isOrphaned) return
  isOrphaned = true
  await host.kill()
  await rm(root, { recursive: true, force: true }).catch((error: NodeJS.ErrnoException) => {
    // The nodes of another process are still writing. That process removes the rest.
    if (error.code !== 'ENOTEMPTY') throw error
  })
  process.exit(1)
}

// The terminal sends Ctrl-C to the whole process group. Ignore it and let the parent decide when to stop.
process.on('SIGINT', () => {})
process.on('disconnect', () => void cleanUpAndExit())
process.on('message', (command: Command) => {
  host.receive(command)
})
report({ kind: 'ready' })
