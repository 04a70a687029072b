/** What the simulator lacks: a real crash, a blocked event loop, and several clients in one process. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { silentLog } from '../../membership/environment/index.ts'
import { type Client, type CoterieNode, startNode } from '../../store/index.ts'
import type { Task } from './job-worker-program.ts'

let directory: string
let node: CoterieNode
let db: Client

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'coterie-jobs-'))
  node = await startNode({ directory, found: true, partitions: 4, replicas: 1 }, { log: silentLog })
  db = await node.connect()
})
afterEach(async () => {
  await db.close()
  await node.close()
  await rm(directory, { recursive: true })
})

/** Keeps a worker running until only dead letters are left. Returns the IDs of all runs. */
async function supervise(leaseMs: number, onStart = (): void => {}): Promise<string[]> {
  let output = ''
  let child: ChildProcess | undefined
  let closed: Promise<unknown> | undefined
  const left = async (): Promise<number> => {
    if (child === undefined) {
      const args = ['dist/test/process/job-worker-program.js', node.address, String(leaseMs)]
      child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] })
      child.stdout!.on('data', bytes => (output += bytes)).once('data', onStart)
      closed = once(child, 'close').then(() => (child = undefined))
    }
    const counts = await Promise.all(['a', 'b'].map(name => db.queue(name).counts()))
    return counts.reduce((sum, { waiting, delayed, running }) => sum + waiting + delayed + running, 0)
  }
  try {
    await expect.poll(left, { timeout: 150_000, interval: 300 }).toBe(0)
  } finally {
    child?.kill('SIGKILL')
    await closed
  }
  return output.trim().split('\n')
}

test('a crash buries its own job, but none that has not started and none of another client', async () => {
  const [a, b] = [db.queue<Task>('a'), db.queue<Task>('b')]
  const ids = Array.from({ length: 40 }, (_, index) => `{t}${index}`)
  await Promise.all(ids.map(id => a.add(id === '{t}5' ? { kills: true } : {}, { id, attempts: 1 })))
  await a.add({ kills: true, waitMs: 300 }, { id: 'poison', attempts: 3 })
  await b.add({ waitMs: 3000 }, { id: 'healthy', attempts: 3 })
  const runs = await supervise(8000)
  expect(runs).toEqual(expect.arrayContaining(ids))
  expect([await a.get('{t}5'), await a.get('poison')]).toMatchObject([{ state: 'dead' }, { state: 'dead' }])
  expect(await b.get('healthy')).toBeUndefined()
}, 180_000)

test.each([{}, { waitMs: 200 }])(
  'handlers that block the event loop do not outlast a lease together: %o',
  async task => {
    const ids = Array.from({ length: 10 }, (_, index) => `{t}${index}`)
    await Promise.all(ids.map(id => db.queue<Task>('a').add({ ...task, blockMs: 1300 }, { id })))
    const [stop, taken] = [new AbortController(), [] as string[]]
    let working: Promise<void> | undefined
    const runs = await supervise(10_000, () => {
      working = db.queue('a').work(({ id }) => taken.push(id), { signal: stop.signal })
    })
    stop.abort()
    await working
    expect([runs, taken]).toEqual([ids, []])
  },
  180_000
)
