/**
 * Starts the thread that runs a node's declared indexes. A thread will do, because it runs no code of the user's, and a
 * process would need 40 MB more.
 *
 * Owns the worker, which keeps the process alive until `end`.
 */
import { readFileSync } from 'node:fs'
import { Worker } from 'node:worker_threads'
import { messageOf } from '../../../../membership/base/index.ts'
import { BUNDLE_ADVICE } from '../../../base/import-module.ts'
import type { Channel, ChannelListener, Reply } from './messages.ts'

/**
 * The young generation would otherwise grow to several times the thread's other memory. The old one usually takes under
 * 10 MB, but must hold any parsed value of 8 MiB.
 */
const RESOURCE_LIMITS = Object.freeze({ maxYoungGenerationSizeMb: 6, maxOldGenerationSizeMb: 768 })

let script: string | Error | undefined

/**
 * Returns what starts the thread. The text of its script is read now, because a deploy may have removed or replaced the
 * package by the time that an index is declared. A program that lacks the file fails only then.
 */
export function prepareWorkerHost(): (listener: ChannelListener) => Channel {
  const text = (script ??= readScript())
  return listener => {
    if (text instanceof Error) throw text
    return hostInWorker(text, listener)
  }
}

function readScript(): string | Error {
  try {
    // webpack and file tracers find the script only by this form. It is the built script even if the sources are run.
    return readFileSync(new URL('../../../../dist/prebundled/index-thread.cjs', import.meta.url), 'utf8')
  } catch (cause) {
    return new Error(`the script of its thread cannot be read (${messageOf(cause)}): ${BUNDLE_ADVICE}`, { cause })
  }
}

function hostInWorker(text: string, listener: ChannelListener): Channel {
  // The user's preloaded modules and loaders have no work in this thread, and could take more memory than it does.
  const isolation = { execArgv: [], env: { ...process.env, NODE_OPTIONS: '' } }
  const worker = new Worker(text, {
    eval: true,
    name: 'coterie indexes',
    resourceLimits: RESOURCE_LIMITS,
    ...isolation
  })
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
