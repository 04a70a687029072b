/** What the simulator lacks: a real crash, a blocked event loop, and several clients in one process. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test, type TestContext, vi } from 'vitest'
import { silentLog } from '../../../membership/environment/index.ts'
import { type Client, type CoterieNode, startNode } from '../../../store/index.ts'
import type { Task } from '../programs/job-worker-program.ts'

interface Scene {
  readonly node: CoterieNode
  readonly db: Client
}

/** Each test has its own node, so that the tests can wait for their leases concurrently. */
async function setUp({ onTestFinished }: TestContext): Promise<Scene> {
  const directory = await mkdtemp(join(tmpdir(), 'coterie-jobs-'))
  onTestFinished(() => rm(directory, { recursive: true }))
  const node = await startNode({ directory, found: true, partitions: 4, replicas: 1 }, { log: silentLog })
  onTestFinished(() => node.close())
  const db = await node.connect()
  onTestFinished(() => db.close())
  return { node, db }
}

/** Keeps a worker running until only dead letters are left. Returns the IDs of all runs. */
async function supervise({ node, db }: Scene, leaseMs: number, onStart = (): void => {}): Promise<string[]> {
  let output = ''
  let child: ChildProcess | undefined
  let closed: Promise<unknown> | undefined
  const left = async (): Promise<number> => {
    if (child === undefined) {
      const args = ['dist/test/process/programs/job-worker-program.js', node.address, String(leaseMs)]
      child = spawn(process.execPath, args, { stdio: ['pipe', 'pipe', 'inherit'] })
      child.stdout!.on('data', bytes => (output += bytes)).once('data', onStart)
      closed = once(child, 'close').then(() => (child = undefined))
    }
    const counts = await Promise.all(['a', 'b'].map(name => db.queue(name).counts()))
    return counts.reduce((sum, { waiting, delayed, running }) => sum + waiting + delayed + running, 0)
  }
  try {
    await vi.waitFor(async () => expect(await left()).toBe(0), { timeout: 150_000, interval: 300 })
  } finally {
    child?.kill('SIGKILL')
    await closed
  }
  return output.trim().split('\n')
}

test.concurrent('a crash buries its own job, but none that has not started and none of another client', async context => {
  const { node, db } = await setUp(context)
  const [a, b] = [db.queue<Task>('a'), db.queue<Task>('b')]
  const ids = Array.from({ length: 40 }, (_, index) => `{t}${index}`)
  await Promise.all(ids.map(id => a.add(id === '{t}5' ? { kills: true } : {}, { id, attempts: 1 })))
  await a.add({ kills: true, waitMs: 300 }, { id: 'poison', attempts: 3 })
  await b.add({ waitMs: 3000 }, { id: 'healthy', attempts: 3 })
  const runs = await supervise({ node, db }, 8000)
  expect(runs).toEqual(expect.arrayContaining(ids))
  expect([await a.get('{t}5'), await a.get('poison')]).toMatchObject([{ state: 'dead' }, { state: 'dead' }])
  expect(await b.get('healthy')).toBeUndefined()
})

test.concurrent.for<Task>([{}, { waitMs: 200 }])(
  'handlers that block the event loop do not outlast a lease together: %o',
  async (task, context) => {
    const { node, db } = await setUp(context)
    const ids = Array.from({ length: 10 }, (_, index) => `{t}${index}`)
    await Promise.all(ids.map(id => db.queue<Task>('a').add({ ...task, blockMs: 1300 }, { id })))
    const [stop, taken] = [new AbortController(), [] as string[]]
    let working: Promise<void> | undefined
    const runs = await supervise({ node, db }, 10_000, () => {
      working = db.queue('a').work(({ id }) => taken.push(id), { signal: stop.signal })
    })
    stop.abort()
    await working
    expect([runs, taken]).toEqual([ids, []])
  }
)
