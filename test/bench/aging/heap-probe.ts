/**
 * Preloaded into a node with `--import` and `--expose-gc`, this module reports the size of the heap after a full
 * collection. It listens on a Unix socket that is named after the process ID, in the `directory` of its URL's query.
 */
import { createServer } from 'node:net'
import { join } from 'node:path'
import { isMainThread } from 'node:worker_threads'

const directory = new URL(import.meta.url).searchParams.get('directory')!

if (isMainThread) {
  createServer(socket => {
    // The first collection only queues the buffers that it finds unreachable.
    for (const _pass of [1, 2]) globalThis.gc!()
    const { heapUsed, arrayBuffers } = process.memoryUsage()
    socket.end(JSON.stringify(heapUsed + arrayBuffers))
  })
    .listen(join(directory, String(process.pid)))
    .unref()
}
