/**
 * Starts the thread that runs a node's declared indexes. A thread will do, because it runs no code of the user's, and a
 * process would need 40 MB more.
 *
 * Owns the worker, which keeps the process alive until `end`.
 */
import { existsSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { Worker } from 'node:worker_threads'
import { messageOf } from '../../../../membership/base/index.ts'
import { BUNDLE_ADVICE } from '../../../base/import-module.ts'
import type { Channel, ChannelListener, Reply } from './messages.ts'

/**
 * The young generation would otherwise grow to several times the thread's other memory. The old one usually takes under
 * 10 MB, but must hold any parsed value of 8 MiB.
 */
const RESOURCE_LIMITS = Object.freeze({ maxYoungGenerationSizeMb: 3, maxOldGenerationSizeMb: 768 })

export function hostInWorker(listener: ChannelListener): Channel {
  // File tracers find the script only by this form. It is the built script even if the sources are run.
  const script = fileURLToPath(new URL('../../../../dist/store/server/indexes/declared/worker.js', import.meta.url))
  if (!existsSync(script)) throw new Error(`${script} does not exist: ${BUNDLE_ADVICE}`)
  // The user's preloaded modules and loaders have no work in this thread, and could take more memory than it does.
  const env = { ...process.env, NODE_OPTIONS: '' }
  const worker = new Worker(script, { name: 'coterie indexes', execArgv: [], env, resourceLimits: RESOURCE_LIMITS })
  let cause: unknown
  const onExit = (code: number): void => {
    const how = cause === undefined ? `exited with code ${code}` : `has failed: ${messageOf(cause)}`
    listener.crashed(new Error(`its thread ${how}`, { cause }))
  }
  worker.on('message', (reply: Reply) => listener.reply(reply))
  worker.on('error', error => (cause ??= error))
  worker.once('exit', onExit)
  return {
    post: request => worker.postMessage(request, request.kind === 'apply' ? [request.updates.bytes.buffer] : []),
    end: async () => void (await worker.off('exit', onExit).terminate())
  }
}
