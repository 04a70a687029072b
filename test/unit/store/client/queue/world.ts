/** A small simulated cluster for the tests of queues, fenced writes and ephemeral keys. */
import { silentLog } from '../../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../../ring/index.ts'
import type { Client, Commands, Job, JobInfo, JobState, Queue, WorkOptions } from '../../../../../store/index.ts'
import { createTestWorld, type TestWorld, type TestWorldOptions } from '../../../../../store/testing/index.ts'

export interface Scene {
  readonly world: TestWorld
  readonly db: Client
  readonly warnings: string[]
  /** The first node that has a key's partition. */
  readonly holderOf: (key: string | Uint8Array) => string
  readonly connect: () => Promise<Client>
  /** Waits in virtual time until a condition holds. */
  readonly until: (condition: () => unknown) => Promise<void>
  /** Starts a worker, and returns a function that stops it. */
  readonly work: <T>(
    handler: (job: Job<T>) => unknown,
    options?: WorkOptions<T>,
    client?: Client
  ) => () => Promise<void>
}

export const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

export const never = (): Promise<never> => new Promise(() => {})

export async function list(queue: Queue, state: JobState): Promise<JobInfo[]> {
  const jobs: JobInfo[] = []
  for await (const job of queue.jobs(state)) jobs.push(job)
  return jobs
}

/** Workers use the queue `jobs`. */
export async function inWorld(
  body: (scene: Scene) => Promise<void>,
  {
    nodes = ['a'],
    commands = {},
    disk,
    replicas = Math.min(3, nodes.length)
  }: { nodes?: string[]; commands?: Commands; replicas?: number; disk?: TestWorldOptions['disk'] } = {}
): Promise<void> {
  const world = createTestWorld(1, { disk })
  const warnings: string[] = []
  const connect = (): Promise<Client> =>
    world.connect({ log: { ...silentLog, warn: (_, text) => warnings.push(text) } })
  await world.run(async () => {
    const started = await world.startCluster(nodes, { replicas }, { commands })
    const db = await connect()
    await body({
      world,
      db,
      warnings,
      holderOf: key => nodes[started.findIndex(node => node.replicas.get(partitionOf(key, 16))?.data !== undefined)]!,
      connect,
      until: async condition => {
        while (!(await condition())) await world.sleep(20)
      },
      work: <T>(handler: (job: Job<T>) => unknown, options: WorkOptions<T> = {}, client = db) => {
        const stop = new AbortController()
        const working = client.queue<T>('jobs').work(handler, { ...options, signal: stop.signal })
        return () => {
          stop.abort()
          return working
        }
      }
    })
  })
}
