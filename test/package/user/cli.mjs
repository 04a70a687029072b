// Runs the installed `coterie` command.
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'
import { createInterface } from 'node:readline'

const require = createRequire(import.meta.url)

/** The folder of the package. With Yarn, it is inside an archive, and there is no node_modules. */
export const PACKAGE = dirname(require.resolve('coterie/package.json'))
const CLI = join(PACKAGE, require('coterie/package.json').bin.coterie)

/** The flags of a new single-node cluster on a free port. */
export const SINGLE_NODE = ['--found', '--listen', '127.0.0.1:0', '--partitions', '8']

/** Runs a command to its end. */
export const coterie = (...args) =>
  new Promise(resolve => {
    execFile(process.execPath, [CLI, ...args], (error, stdout, stderr) =>
      resolve({ code: error?.code ?? 0, stdout, stderr })
    )
  })

/** Runs `coterie start`, calls `work` with the node's address once it is ready, and kills the node. */
export async function withNode(args, env, work) {
  const options = { env: { ...process.env, ...env }, stdio: ['ignore', 'pipe', 'pipe'] }
  const child = spawn(process.execPath, [CLI, 'start', '--json', ...SINGLE_NODE, ...args], options)
  const closed = once(child, 'close')
  let errors = ''
  child.stderr.on('data', text => (errors += text))
  try {
    for await (const line of createInterface({ input: child.stdout })) {
      const { event, address } = JSON.parse(line)
      if (event === 'ready') return await work(address)
      errors += line
    }
    throw new Error(`the node exited before it was ready: ${errors}`)
  } finally {
    child.kill('SIGKILL')
    child.stdout.resume()
    await closed
  }
}
