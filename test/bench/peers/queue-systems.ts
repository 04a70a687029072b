/** The queues that the `queue` benchmark compares: Coterie on three nodes, and BullMQ on one Redis server. */
import { Queue, Worker } from 'bullmq'
import { Redis } from 'ioredis'
import { connect } from '../../../store/index.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { freePorts, Server } from './server.ts'
import { PARTITIONS } from '../partition-count.ts'

export interface QueueSystem {
  readonly name: string
  /** The system's guarantee for an acknowledged job. */
  readonly promise: string
  readonly pids: readonly number[]
  put(key: string): Promise<unknown>
  add(queue: string): Promise<unknown>
  addMany(queue: string, count: number): Promise<unknown>
  /** Starts a worker with its own connections. @returns a function that stops it */
  work(queue: string, handler: () => Promise<unknown>, concurrency: number): Promise<() => Promise<void>>
  close(): Promise<void>
}

const TEXT = 'x'.repeat(100)

export async function coterie(): Promise<QueueSystem> {
  const cluster = await ProcessCluster.form({ nodes: 3, partitions: PARTITIONS })
  const db = await connect(cluster.addresses)
  const add = (queue: string): Promise<unknown> => db.queue(queue).add({ text: TEXT })
  return {
    name: 'coterie',
    promise: 'on the disks of a majority of three nodes',
    pids: cluster.addresses.map((_, index) => cluster.node(index).pid),
    put: key => db.put(key, TEXT),
    add,
    addMany: (queue, count) => Promise.all(Array.from({ length: count }, () => add(queue))),
    work: async (queue, handler, concurrency) => {
      const [client, stop] = [await connect(cluster.addresses), new AbortController()]
      const working = client.queue(queue).work(handler, { concurrency, signal: stop.signal })
      return async () => {
        stop.abort()
        await working
        await client.close()
      }
    },
    close: async () => {
      await db.close()
      await cluster.close()
    }
  }
}

export async function bullMq(): Promise<QueueSystem> {
  const [port] = await freePorts(1)
  const connection = { host: '127.0.0.1', port: port! }
  const durable = ['--appendonly', 'yes', '--appendfsync', 'always', '--save', '']
  const server = new Server('redis-server', ['--port', String(port), '--bind', connection.host, ...durable])
  const redis = new Redis(connection)
  // The client reconnects until the server is listening.
  redis.on('error', () => {})
  const queues = new Map<string, Queue>()
  const close = async (): Promise<void> => {
    await Promise.all([...queues.values()].map(queue => queue.close()))
    redis.disconnect()
    await server.close()
  }
  await redis.ping().catch(async (cause: unknown) => {
    await close()
    throw new Error(`redis-server did not start: ${server.output}`, { cause })
  })
  const queueOf = (name: string): Queue => {
    if (!queues.has(name))
      queues.set(name, new Queue(name, { connection, defaultJobOptions: { removeOnComplete: true } }))
    return queues.get(name)!
  }
  const job = { name: 'job', data: { text: TEXT } }
  return {
    name: 'bullmq',
    promise: 'on one disk: Redis runs with appendfsync always, and is not replicated',
    pids: [server.pid],
    put: key => redis.set(key, TEXT),
    add: queue => queueOf(queue).add(job.name, job.data),
    addMany: (queue, count) => queueOf(queue).addBulk(Array.from({ length: count }, () => job)),
    work: async (queue, handler, concurrency) => {
      const worker = new Worker(queue, handler, { connection, concurrency })
      await worker.waitUntilReady()
      return () => worker.close()
    },
    close
  }
}
