/**
 * Starts a node on DIRECTORY, and kills its process at step number STEP of the start. A step is the moment before a
 * sync, or after a rename or an open or write of LevelDB. Exits with 0 if the check of the directory has fewer steps.
 *
 *     node killed-start-program.js DIRECTORY STEP
 */
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { ClassicLevel } from 'classic-level'

const [directory = '', last] = process.argv.slice(2)
let steps = 0

function step(): void {
  if (++steps === Number(last)) process.kill(process.pid, 'SIGKILL')
}

type Methods = Record<string, (...parameters: unknown[]) => unknown>

function stepAfter(owner: object, name: string): void {
  const original = (owner as Methods)[name]!
  ;(owner as Methods)[name] = async function (...parameters) {
    const result = await original.apply(this, parameters)
    step()
    return result
  }
}

const { fsync } = fs
fs.fsync = ((descriptor, done) => {
  step()
  fsync(descriptor, done)
}) as typeof fsync
stepAfter(fs.promises, 'rename')
syncBuiltinESMExports()
const level = ClassicLevel.prototype as unknown as Methods
for (const name of ['_open', '_put']) stepAfter(level, name)
const chainedBatch = level._chainedBatch!
level._chainedBatch = function () {
  const batch = chainedBatch.call(this) as object
  stepAfter(batch, '_write')
  return batch
}

const { startNode } = await import('../../../store/launch/start.ts')
const exitWhenChecked = (_fields: object, message: string): void => {
  if (message.startsWith('checked the directory')) process.exit(0)
}
await startNode(
  { directory, listen: '127.0.0.1:0' },
  { log: { debug() {}, info: exitWhenChecked, warn() {}, error() {} } }
)
throw new Error('the directory was not checked')
