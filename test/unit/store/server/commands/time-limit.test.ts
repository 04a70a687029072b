/** What counts toward the time limit of a command. The test plays the clock and the replica. */
import { expect, test } from 'vitest'
import type { Clock } from '../../../../../membership/environment/environment.ts'
import { silentLog } from '../../../../../membership/environment/system.ts'
import { type CommandOutcome, decodeOutcome, encodeInput } from '../../../../../store/protocol/command-outcome.ts'
import { withBuiltIn } from '../../../../../store/server/commands/built-in/built-in.ts'
import { ClientOrder } from '../../../../../store/server/commands/client-order.ts'
import type { CommandStore } from '../../../../../store/server/commands/command.ts'
import { CommandRunner } from '../../../../../store/server/commands/runner.ts'
import { NO_BALLOT } from '../../../../../store/server/log/entries.ts'

const LIMIT_MS = 1000
const TIMEOUT = { error: { name: 'TimeoutError', message: 'the command took longer than 1000 ms' } }

/** A process whose time passes only when the test says so. */
class Process {
  readonly #timers = new Set<{ readonly dueMs: number; readonly fire: () => void }>()
  nowMs = 0
  #cpuMs = 0
  readonly clock: Clock = {
    now: () => this.nowMs,
    wallNow: () => this.nowMs,
    cpuMs: () => this.#cpuMs,
    setTimer: (delayMs, fire) => {
      const timer = { dueMs: this.nowMs + delayMs, fire }
      this.#timers.add(timer)
      return () => void this.#timers.delete(timer)
    }
  }

  /** As by SIGSTOP. */
  suspend(ms: number): void {
    this.nowMs += ms
  }

  compute(ms: number): void {
    this.nowMs += ms
    this.#cpuMs += ms
  }

  sleep(ms: number): Promise<void> {
    return new Promise(resolve => this.clock.setTimer(ms, resolve))
  }

  async runUntil(isDone: () => boolean): Promise<void> {
    for (await new Promise(setImmediate); !isDone(); await new Promise(setImmediate)) {
      const timer = [...this.#timers].sort((a, b) => a.dueMs - b.dueMs)[0]!
      this.#timers.delete(timer)
      this.nowMs = Math.max(this.nowMs, timer.dueMs)
      timer.fire()
    }
  }
}

type Body = (store: CommandStore, process: Process, run: number) => unknown

interface Result {
  readonly outcome: CommandOutcome
  readonly runs: number
  readonly tookMs: number
}

/**
 * Runs commands with different tags at once. A string names a built-in command.
 * @param onRead runs before the replica answers a read of keys
 */
async function run(
  bodies: readonly (Body | string)[],
  onRead: (process: Process) => unknown = () => {}
): Promise<Result[]> {
  const process = new Process()
  const [runs, results] = [bodies.map(() => 0), new Map<number, Result>()]
  const commands = withBuiltIn({
    test: (store, { index }: { index: number }) => (bodies[index] as Body)(store, process, ++runs[index]!)
  })
  const runner: CommandRunner = new CommandRunner(
    {
      commands,
      clock: process.clock,
      log: silentLog,
      order: new ClientOrder(process.clock),
      inboxes: { stop: () => {} } as never,
      apply: (_, request) => {
        if (request.kind === 'write') {
          const index = Number(request.id.client)
          results.set(index, {
            outcome: decodeOutcome(request.command!.outcome),
            runs: runs[index]!,
            tookMs: process.nowMs
          })
        } else if (request.kind === 'commandRead') {
          const { ticket, keys } = request
          const result = { ballot: NO_BALLOT, values: keys.map(() => null), versions: keys.map(() => 0) }
          void process
            .sleep(0)
            .then(() => keys.length > 0 && onRead(process))
            .then(() => runner.onReadResult(ticket, result))
        }
        return true
      },
      respond: () => expect.unreachable(),
      commit: () => expect.unreachable(),
      nodeClocks: () => [],
      epoch: () => 1
    },
    { timeoutMs: LIMIT_MS, bytesInFlightMax: 1e6 }
  )
  for (const [index, body] of bodies.entries()) {
    const [command, input] = [typeof body === 'string' ? body : 'test', encodeInput({ index, key: 'k', by: 1 })]
    const id = { client: String(index), number: 1, base: 0 }
    runner.run(
      index + 1,
      { id, command, tag: Buffer.from(id.client), input },
      { partition: 0, partitions: 1, keyBytesMax: 100 }
    )
  }
  await process.runUntil(() => results.size === bodies.length)
  return bodies.map((_, index) => results.get(index)!)
}

const done = (store: CommandStore): string => (store.put('k', 'v'), 'done')
const DONE = { value: 'done' }

test.each(['suspend', 'compute'] as const)('pauses during reads fail no command: %s', async pause => {
  const reads: Body = async store => {
    for (const key of ['a', 'b', 'c']) await store.get(key)
    return done(store)
  }
  for (const [body, outcome] of [
    [reads, DONE],
    ['coterie.increment', { value: 1 }],
    ['coterie.touch', { value: false }]
  ] as const)
    expect(await run([body], process => process[pause](100_000))).toMatchObject([{ outcome }])
})

test("a slow read fails a user's command, but no built-in one", async () => {
  expect(await run([store => store.get('k'), 'coterie.increment'], process => process.sleep(5000))).toMatchObject([
    { outcome: TIMEOUT, runs: 1 },
    { outcome: { value: 1 } }
  ])
})

test("a suspension within the command's own code does not count", async () => {
  const body: Body = async (store, process) => {
    for (const _ of [1, 2, 3]) {
      process.compute(200)
      process.suspend(1300)
      await store.get('k')
    }
    return done(store)
  }
  expect(await run([body])).toMatchObject([{ outcome: DONE, runs: 1 }])
})

test('a command that resumes right after other code has blocked the node gets another run', async () => {
  const body: Body = async (store, process, run) => {
    await process.sleep(1).then(() => run === 1 && process.compute(1300))
    return done(store)
  }
  expect(await run([body])).toMatchObject([{ outcome: DONE, runs: 2 }])
})

test('a command that blocks the node fails, and one that runs beside it does not', async () => {
  const gates = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const blocks: Body = async (store, process, run) => {
    await process.sleep(1)
    gates[run - 1]!.resolve()
    process.compute(1300)
    return done(store)
  }
  const beside: Body = async (store, _, run) => await gates[run - 1]!.promise.then(() => done(store))
  expect(await run([blocks, beside])).toMatchObject([
    { outcome: TIMEOUT, runs: 2 },
    { outcome: DONE, runs: 1 }
  ])
})

test.each([
  [990, DONE, 990],
  [1010, TIMEOUT, LIMIT_MS]
])('without pauses, the limit is exact: %i ms', async (ms, outcome, tookMs) => {
  const body: Body = (store, process) => process.sleep(ms).then(() => done(store))
  expect(await run([body])).toEqual([{ outcome, runs: 1, tookMs }])
})

test.each<[string, (store: CommandStore, process: Process) => unknown, number]>([
  ['computes between writes', (store, process) => (process.compute(1), done(store)), 1],
  ['waits for timers', (_, process) => process.sleep(10), 1],
  ['computes for long between timers', (_, process) => (process.compute(300), process.sleep(0)), 2],
  ['blocks without computing', (store, process) => (process.suspend(300), done(store)), 2]
])('an endless loop that %s is stopped', async (_, step, runs) => {
  const body: Body = async (store, process) => {
    while (!store.signal.aborted) await step(store, process)
  }
  expect(await run([body])).toMatchObject([{ outcome: TIMEOUT, runs }])
})
