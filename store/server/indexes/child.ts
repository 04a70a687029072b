/** The script of an index's process. Its arguments are the URL of the user's module and the index's directory. */
import { Worker } from 'node:worker_threads'
import { describeThrown } from '../../protocol/command-outcome.ts'
import { closeInheritedFiles } from './inherited-files.ts'
import { OpenedIndex } from './opened-index.ts'
import { type ChildCall, type ChildMessage, type ChildResult, LIFELINE } from './runtime.ts'

// The main thread may be stuck in the user's code when the node ends, so another thread watches for that.
const WATCHDOG = `
  const end = () => process.kill(process.pid, 'SIGKILL')
  new (require('node:net').Socket)({ fd: ${LIFELINE} }).on('error', end).on('close', end).resume()`
new Worker(WATCHDOG, { eval: true, execArgv: [] })

// Terminals and service managers signal all processes of a node. The index must serve until the node has closed.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => {})

const [module, root] = process.argv.slice(2) as [string, string]
closeInheritedFiles(root)
const index = new OpenedIndex(module, root)
/** The running queries, by the number of their call. */
const queries = new Map<number, AbortController>()

async function perform(id: number, call: ChildCall): Promise<ChildResult> {
  try {
    if (call[0] !== 'query') return { id, value: await Reflect.apply(index[call[0]], index, call.slice(1)) }
    const [, input, partitions, tag] = call
    const { signal } = queries.getOrInsert(id, new AbortController())
    return { id, value: await index.query(input, partitions, { tag, signal }) }
  } catch (error) {
    return { id, error: describeThrown(error) }
  } finally {
    queries.delete(id)
  }
}

process.on('message', ({ id, call }: ChildMessage) => {
  if (call === 'abort') return queries.get(id)?.abort()
  // A send fails only if the node has ended. Without a callback, that would print an uncaught error.
  void perform(id, call).then(result => process.send!({ coterie: result }, () => {}))
})
