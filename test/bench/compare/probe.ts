/**
 * Preloaded into the processes of a checkout with `--import`, this module counts their work from outside. It listens on
 * a Unix socket, where each connection sends one command and receives the result as JSON.
 *
 * The query of its URL has the checkout's `root`, and the `directory` for the socket, which is named after the process
 * ID. Checkouts differ, so a counter whose class or method does not exist is absent from the result.
 */
import { existsSync, readFileSync } from 'node:fs'
import { Session } from 'node:inspector/promises'
import { createRequire } from 'node:module'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { GCProfiler, getHeapStatistics } from 'node:v8'
import { isMainThread } from 'node:worker_threads'

type Method = (this: unknown, ...args: unknown[]) => unknown
type Prototype = Record<string, Method>
/** Counts by name. `name.kind` is a part of `name`. */
export type Counts = Record<string, number>
export type ProbeCommand = keyof typeof commands

const query = new URL(import.meta.url).searchParams
const [root, directory] = [query.get('root')!, query.get('directory')!]
const dist = `${pathToFileURL(join(root, 'dist')).href}/`

/** The total and the parts of each counter. Counting allocates nothing, because allocation is measured as well. */
const counters = new Map<string, Map<string | undefined, number>>()

function counter(name: string): (kind?: string, amount?: number) => void {
  const parts = new Map<string | undefined, number>()
  counters.set(name, parts)
  return (kind, amount = 1) => parts.set(kind, (parts.get(kind) ?? 0) + amount)
}

/** The prototype of a class. Release 0.7.0 has the server's folders directly in `store/`. */
async function prototypeOf(name: string, path: string): Promise<Prototype | undefined> {
  const modules = [path, path.replace('/server/', '/')]
  for (const url of modules.map(module => new URL(`${module}.js`, dist)).filter(url => existsSync(url))) {
    const exported = ((await import(url.href)) as Record<string, { prototype: Prototype } | undefined>)[name]
    if (exported !== undefined) return exported.prototype
  }
  return undefined
}

const methodsOf = (prototype: Prototype): string[] =>
  Object.entries(Object.getOwnPropertyDescriptors(prototype))
    .filter(([name, { value }]) => typeof value === 'function' && name !== 'constructor')
    .map(([name]) => name)

/** Calls `before` with the first three arguments of each call. */
function intercept(prototype: Prototype, method: string, before: (a: unknown, b: unknown, c: unknown) => void): void {
  const original = prototype[method]!
  prototype[method] = function (...args) {
    before(args[0], args[1], args[2])
    return original.apply(this, args)
  }
}

const kindOf = (value: unknown): string => (value as { kind: string }).kind
const lengthOf = (value: unknown): number => (value as { length: number }).length

/** Counts the calls of a method, by the `kind` of one argument if its position is given. */
function countCalls(name: string, prototype: Prototype | undefined, method: string, kindAt?: 0 | 1): void {
  if (prototype?.[method] === undefined) return
  const add = counter(name)
  intercept(prototype, method, (first, second) => {
    add(kindAt === undefined ? undefined : kindOf(kindAt === 0 ? first : second))
  })
}

/**
 * `send` takes a message between replicas, and `sendBlock` a block or its ack. Each other kind of message has its own
 * method, such as `sendLease`.
 */
function countPeerMessages(channel: Prototype | undefined): void {
  if (channel === undefined) return
  const add = counter('peerMessages')
  for (const method of methodsOf(channel).filter(name => name.startsWith('send'))) {
    const kind = method.replace(/^send(.)/, (_, letter: string) => letter.toLowerCase())
    intercept(channel, method, (_to, second, third) => {
      if (method === 'send') add(kindOf(third))
      else add(method === 'sendBlock' && typeof second === 'object' ? kindOf(second) : kind)
    })
  }
}

/** A call that makes a frame longer adds a record, whose kind is the name of the method. */
function countWalRecords(builder: Prototype | undefined): void {
  if (builder === undefined) return
  const [addRecord, addBytes] = [counter('walRecords'), counter('walBytes')]
  for (const method of methodsOf(builder)) {
    const original = builder[method]!
    builder[method] = function (...args) {
      const before = lengthOf(this)
      const result = original.apply(this, args)
      if (lengthOf(this) > before) {
        addRecord(method)
        addBytes(undefined, lengthOf(this) - before)
      }
      return result
    }
  }
}

async function installCounters(): Promise<void> {
  const effects = await prototypeOf('EffectQueue', 'store/server/replication/protocol/effects')
  const { WebSocket } = createRequire(dist)('ws') as { WebSocket: { prototype: Prototype } }
  countCalls('replicaInputs', await prototypeOf('Replica', 'store/server/replication/replica'), 'apply', 1)
  countCalls('replicaEffects', effects, 'push', 0)
  countPeerMessages(await prototypeOf('PeerChannel', 'store/server/peers/channel'))
  countCalls('transportMessages', await prototypeOf('Connection', 'membership/transport/websocket/connection'), 'send')
  countCalls('socketFrames', WebSocket.prototype, 'send')
  countWalRecords(await prototypeOf('FrameBuilder', 'store/server/storage/wal/frames'))
  countCalls('walFrames', await prototypeOf('Wal', 'store/server/storage/wal/wal'), 'append')
}

/** Returns a function that returns the bytes allocated since: the heap's growth, plus what was collected meanwhile. */
function trackAllocation(): () => number {
  const profiler = new GCProfiler()
  const usedBefore = getHeapStatistics().used_heap_size
  profiler.start()
  return () => {
    let bytes = getHeapStatistics().used_heap_size - usedBefore
    for (const { beforeGC, afterGC } of profiler.stop().statistics)
      bytes += beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize
    return bytes
  }
}

let allocatedBytes: () => number
const session = new Session()

const commands = {
  /** Comes before the warm-up, because replacing a method discards the compiled code of its callers. */
  async install(): Promise<Counts> {
    await installCounters()
    return {}
  },
  startCounts(): Counts {
    for (const parts of counters.values()) parts.clear()
    allocatedBytes = trackAllocation()
    return {}
  },
  takeCounts(): Counts {
    const counts: Counts = { heapBytes: allocatedBytes() }
    for (const [name, parts] of counters) {
      counts[name] = [...parts.values()].reduce((total, count) => total + count, 0)
      for (const [kind, count] of parts) if (kind !== undefined) counts[`${name}.${kind}`] = count
    }
    return counts
  },
  async startCoverage(): Promise<Counts> {
    session.connect()
    await session.post('Profiler.enable')
    await session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: false })
    return {}
  },
  /** The calls of each of the product's functions since the previous command, by `file#offset`. */
  async takeCoverage(): Promise<Counts> {
    const { result } = await session.post('Profiler.takePreciseCoverage')
    const files = result.filter(({ url }) => url.startsWith(dist) && !url.startsWith(`${dist}test/`))
    return Object.fromEntries(
      files.flatMap(({ url, functions }) => {
        // In a chunk, a comment with its path precedes each module.
        const modules = [...readFileSync(new URL(url), 'utf8').matchAll(/^\/\/ \S+\.ts$/gm)]
        const fileAt = (offset: number): string => modules.findLast(({ index }) => index <= offset)?.[0] ?? url
        return functions.map(({ ranges: [whole] }) => [
          `${fileAt(whole!.startOffset)}#${whole!.startOffset}`,
          whole!.count
        ])
      })
    )
  }
}

if (isMainThread) {
  createServer(socket => {
    socket.once('data', command => {
      void Promise.resolve(commands[String(command) as ProbeCommand]()).then(result =>
        socket.end(JSON.stringify(result))
      )
    })
  })
    .listen(join(directory, String(process.pid)))
    .unref()
}
