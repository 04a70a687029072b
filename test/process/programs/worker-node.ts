/**
 * A member process whose main thread blocks on request. worker.test.ts runs the built file.
 *
 * It reads one JSON command per line, `{ blockMs, everyMs, times }` or `{ mark }`, and prints one JSON event per line.
 * It exits when its standard input closes, at the latest after the current block of up to BLOCK_MAX_MS.
 *
 * Each event carries the process's `LocalClock` time, which excludes periods in which it was not scheduled. On a busy
 * machine that is less than wall time, and it is the time in which the detectors' guarantees are stated.
 */
import { createInterface } from 'node:readline'
import {
  createJsonLog,
  createSystemClock,
  createSystemRandom,
  createWebSocketTransport,
  Membership,
  StandIn,
  windowedPing
} from 'coterie/membership'
import { LocalClock } from '../../../membership/detection/local-clock.ts'

export interface WorkerNodeArguments {
  readonly name: string
  /** Absent for the bootstrap node, which waits for `expect` members. */
  readonly seed?: string
  readonly expect: number
  readonly standIn: boolean
}

export interface BlockCommand {
  readonly blockMs: number
  readonly everyMs: number
  readonly times: number
}

/** Requests a `mark` event with the same number. */
export interface MarkCommand {
  readonly mark: number
}

export type WorkerNodeEvent =
  | { readonly event: 'listening'; readonly address: string }
  | {
      readonly event: 'view'
      readonly epoch: number
      readonly names: readonly string[]
      readonly removed: readonly string[]
    }
  | { readonly event: 'status'; readonly status: string }
  /** The main thread has finished this many cycles of blocking and running. */
  | { readonly event: 'blocked'; readonly times: number }
  | { readonly event: 'mark'; readonly mark: number }

/** An event as it is printed. */
export type WorkerNodeLine = WorkerNodeEvent & { readonly localMs: number }

const BLOCK_MAX_MS = 60_000
/** How often the local clock is sampled. */
const BEAT_MS = 50

async function main({ name, seed, expect, standIn: withStandIn }: WorkerNodeArguments): Promise<void> {
  const [clock, random, log] = [createSystemClock(), createSystemRandom(), createJsonLog({ level: 'warn' })]
  const local = new LocalClock()
  const beat = (): void => {
    const now = clock.now()
    clock.setTimer(local.expect(local.read(now) + BEAT_MS) - now, beat)
  }
  beat()
  const emit = (event: WorkerNodeEvent): void => {
    process.stdout.write(JSON.stringify({ ...event, localMs: local.read(clock.now()) } satisfies WorkerNodeLine) + '\n')
  }
  const transport = createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 }, clock, random, log })
  await transport.start()
  emit({ event: 'listening', address: transport.address! })
  const standIn = withStandIn ? new StandIn({ clock, random, log }, { host: '127.0.0.1' }) : undefined
  await standIn?.start()
  const membership = new Membership(
    { environment: { clock, random, log, transport }, detector: standIn?.detector(windowedPing) ?? windowedPing },
    {
      clusterName: 'workers',
      rejoin: false,
      ...(seed === undefined ? { found: true, expect } : { seeds: [seed] }),
      metadata: { tags: { name, ...standIn?.tags } }
    }
  )
  membership.on('view-change', ({ configuration, removed }) => {
    const names = (members: typeof removed): string[] => members.map(member => member.metadata.tags['name']!).sort()
    emit({ event: 'view', epoch: configuration.epoch, names: names(configuration.members), removed: names(removed) })
  })
  membership.on('status', status => {
    emit({ event: 'status', status })
  })

  const idle = new Int32Array(new SharedArrayBuffer(4))
  function block({ blockMs, everyMs, times }: BlockCommand, done = 0): void {
    // `Atomics.wait` blocks the event loop like a computation, but without using CPU.
    Atomics.wait(idle, 0, 0, Math.min(blockMs, BLOCK_MAX_MS))
    setTimeout(() => {
      emit({ event: 'blocked', times: done + 1 })
      if (done + 1 < times) block({ blockMs, everyMs, times }, done + 1)
    }, everyMs - blockMs)
  }
  createInterface({ input: process.stdin })
    .on('line', line => {
      const command = JSON.parse(line) as BlockCommand | MarkCommand
      if ('mark' in command) emit({ event: 'mark', mark: command.mark })
      else block(command)
    })
    .on('close', () => {
      process.exit(0)
    })
  await membership.start()
}

await main(JSON.parse(process.argv[2]!) as WorkerNodeArguments)
