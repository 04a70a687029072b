/**
 * Runs a service on membership alone, in real processes. One hangs, one is killed, one joins and one leaves, and no two
 * ever act as a partition's owner at the same time.
 *
 * Mutations caught: `signal.aborted` does not check the clock; a new owner does not wait for the previous owner's
 * lease.
 */
import { type ChildProcess, fork } from 'node:child_process'
import { mkdtemp, readdir, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { POSIX } from '../../platform.ts'

const PROGRAM = fileURLToPath(new URL('../../../dist/test/process/programs/member-service-program.js', import.meta.url))
const PARTITIONS = 8

/** A message from a process: its address, that its service is running, or the result of a call. */
interface ChildMessage {
  readonly address?: string
  readonly serves?: true
  readonly call?: number
  readonly count?: number
  readonly error?: string
}

interface Waiting {
  readonly is: (received: ChildMessage) => boolean
  readonly resolve: (received: ChildMessage) => void
  readonly reject: (error: Error) => void
}

class Runner {
  readonly child: ChildProcess
  readonly #waiting = new Set<Waiting>()
  readonly serves: Promise<ChildMessage>
  #calls = 0

  constructor(file: string, seed: string) {
    this.child = fork(PROGRAM, [file, seed])
    this.child.on('message', message => {
      for (const waiting of this.#waiting)
        if (waiting.is(message as ChildMessage) && this.#waiting.delete(waiting))
          waiting.resolve(message as ChildMessage)
    })
    this.child.on('exit', code => {
      for (const { reject } of this.#waiting) reject(new Error(`the process ended with ${code}`))
    })
    this.serves = this.waitFor(({ serves }) => serves === true)
    // Avoid an unhandled rejection: a process that is killed at the end may never start serving.
    this.serves.catch(() => {})
  }

  /** Waits for a message. */
  waitFor(is: (received: ChildMessage) => boolean): Promise<ChildMessage> {
    return new Promise((resolve, reject) => {
      this.#waiting.add({ is, resolve, reject })
    })
  }

  /** Increments a key through this process. Returns the new count or the error. */
  async add(key: string): Promise<number | string> {
    const call = ++this.#calls
    const answer = this.waitFor(received => received.call === call)
    this.child.send({ call, key })
    const { count, error } = await answer
    return count ?? error!
  }
}

test.runIf(POSIX)(
  'each partition has at most one acting owner, whatever happens to the processes',
  async () => {
    const directory = await mkdtemp(join(tmpdir(), 'coterie-rooms-'))
    const runners: Runner[] = []
    const start = async (seed: string): Promise<{ readonly runner: Runner; readonly address: string }> => {
      const runner = new Runner(join(directory, `${runners.length}`), seed)
      runners.push(runner)
      const { address } = await runner.waitFor(received => received.address !== undefined)
      return { runner, address: address! }
    }
    const keys = Array.from({ length: 20 }, (_, index) => `room ${index}`)
    const addAll = async (runner: Runner): Promise<unknown[]> => await Promise.all(keys.map(key => runner.add(key)))
    try {
      const { runner: first, address } = await start('4')
      const [second, third, fourth] = (await Promise.all([1, 2, 3].map(() => start(address)))).map(
        ({ runner }) => runner
      ) as [Runner, Runner, Runner]
      await Promise.all(runners.map(({ serves }) => serves))
      const before = await addAll(first)
      expect(before.every(count => typeof count === 'number')).toBe(true)
      // No count is lost when processes join and leave.
      const { runner: fifth } = await start(address)
      await fifth.serves
      const ended = new Promise(resolve => {
        second.child.on('exit', resolve)
      })
      second.child.send('close')
      await ended
      const after = await addAll(fifth)
      const sum = (counts: readonly unknown[]): number =>
        counts.reduce((total: number, count) => total + (count as number), 0)
      expect(sum(after)).toBeGreaterThan(sum(before))
      expect(Math.min(...(after as number[]))).toBeGreaterThan(1)
      third.child.kill('SIGSTOP')
      await sleep(3000)
      third.child.kill('SIGCONT')
      fourth.child.kill('SIGKILL')
      await addAll(first)
      await sleep(1000)
      await addAll(third)
      const acts: { readonly at: bigint; readonly partition: number; readonly token: number }[] = []
      for (const name of await readdir(directory)) {
        // A process may be killed in the middle of a line.
        for (const line of (await readFile(join(directory, name), 'utf8')).split('\n').slice(0, -1)) {
          const [at, partition, token] = line.split(' ')
          acts.push({ at: BigInt(at!), partition: Number(partition), token: Number(token) })
        }
      }
      acts.sort((a, b) => (a.at < b.at ? -1 : 1))
      const latest = new Array<number>(PARTITIONS).fill(0)
      for (const { partition, token } of acts) {
        expect(token, `two owners of partition ${partition}`).toBeGreaterThanOrEqual(latest[partition]!)
        latest[partition] = token
      }
      expect(Math.min(...latest)).toBeGreaterThan(0)
    } finally {
      for (const { child } of runners) child.kill('SIGKILL')
      await rm(directory, { recursive: true })
    }
  },
  120_000
)
