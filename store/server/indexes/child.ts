/** The script of an index's process. Its arguments are the URL of the user's module and the index's directory. */
import { Worker } from 'node:worker_threads'
import { importUserModule } from '../../base/import-module.ts'
import { exportsOf } from '../../base/module-exports.ts'
import { describeThrown } from '../../protocol/command-outcome.ts'
import { checkDefinition } from './definition.ts'
import { closeInheritedFiles } from './inherited-files.ts'
import { OpenedIndex } from './opened-index.ts'
import { type ChildCall, type ChildResult, LIFELINE } from './runtime.ts'

// The main thread may be stuck in the user's code when the node ends, so another thread watches for that.
const WATCHDOG = `
  const end = () => process.kill(process.pid, 'SIGKILL')
  new (require('node:net').Socket)({ fd: ${LIFELINE} }).on('error', end).on('close', end).resume()`
new Worker(WATCHDOG, { eval: true, execArgv: [] })

// Terminals and service managers signal all processes of a node. The index must serve until the node has closed.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => {})

const [module, root] = process.argv.slice(2) as [string, string]
closeInheritedFiles(root)
let index: OpenedIndex | undefined

async function perform([method, ...parameters]: ChildCall): Promise<ChildResult> {
  try {
    index ??= new OpenedIndex(checkDefinition(exportsOf(await importUserModule(module)), 'its module'), root)
    return { value: await Reflect.apply(index[method], index, parameters) }
  } catch (error) {
    return { error: describeThrown(error) }
  }
}

process.on('message', (call: ChildCall) => {
  void perform(call).then(result => process.connected && process.send!({ coterie: result }))
})
