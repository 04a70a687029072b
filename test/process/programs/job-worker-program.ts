/** Works on the queues `a` and `b`, each through its own client, and prints the ID of each job that it starts. */
import { writeSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { connect } from '../../../store/client/index.ts'

export interface Task {
  readonly kills?: true
  readonly waitMs?: number
  readonly blockMs?: number
}

// Exits with the test's process, even if that is killed.
process.stdin.on('end', () => process.exit(1)).resume()

const [address, leaseMs] = process.argv.slice(2)
const clients = { a: await connect([address!]), b: await connect([address!]) }
await Promise.all(
  Object.entries(clients).map(([name, db]) =>
    db.queue<Task>(name).work(
      async job => {
        const { kills, waitMs, blockMs } = job.value
        writeSync(1, `${job.id}\n`)
        if (waitMs !== undefined) await delay(waitMs)
        if (kills) process.kill(process.pid, 'SIGKILL')
        await Promise.resolve()
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, blockMs ?? 0)
        // Handlers that resume together keep their jobs, but the worker cannot know that in time.
        if (waitMs === undefined) job.signal.throwIfAborted()
      },
      { concurrency: 16, leaseMs: Number(leaseMs) }
    )
  )
)
