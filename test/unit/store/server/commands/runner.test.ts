/**
 * The requests that the command runner sends to a replica, step by step. The test plays the replica.
 *
 * Mutations caught: an error is returned without being logged; a duplicate request runs twice; a node continues a
 * command that it cannot log; a conflicting command is not rerun.
 */
import { expect, test } from 'vitest'
import type { Clock } from '../../../../../membership/environment/environment.ts'
import { silentLog } from '../../../../../membership/environment/system.ts'
import { Call } from '../../../../../store/client/calls/call.ts'
import { ClientOrder } from '../../../../../store/server/commands/client-order.ts'
import { CommandRunner, type RunRequest } from '../../../../../store/server/commands/runner.ts'
import type { ReplicaResponse, Ticket } from '../../../../../store/server/replication/protocol/effects.ts'
import { NO_BALLOT } from '../../../../../store/server/log/entries.ts'
import { decodeRequest } from '../../../../../store/protocol/client-codec.ts'
import { decodeOutcome, encodeInput } from '../../../../../store/protocol/command-outcome.ts'
import type { Request } from '../../../../../store/server/replication/state/inputs.ts'

const PLACE = { partition: 0, partitions: 1, keyBytesMax: 100 }
const REDIRECT: ReplicaResponse = {
  kind: 'error',
  code: 'NOT_LEADER',
  message: 'ask another store',
  definite: true,
  epoch: 1
}
const CONFLICT: ReplicaResponse = { ...REDIRECT, code: 'CONDITION_FAILED' }

/** Runs everything that has become ready. */
const turn = (): Promise<void> =>
  new Promise(resolve => {
    setImmediate(resolve)
  })

interface Played {
  readonly runner: CommandRunner
  readonly time: { now: number }
  /** The requests that the runner has sent to the replica. */
  readonly asked: Request[]
  readonly answers: ReadonlyMap<Ticket, ReplicaResponse>
  run(ticket: Ticket, number?: number, isRenewal?: boolean): void
  /** Responds to the two reads of a run: the check for an existing result, and the command's own read. */
  read(value?: string): Promise<void>
}

function runnerWith(command: (value: string | undefined) => unknown, clock: Partial<Clock> = {}): Played {
  const asked: Request[] = []
  const answers = new Map<Ticket, ReplicaResponse>()
  const time = { now: 0 }
  const runner = new CommandRunner(
    {
      commands: { test: async store => command(await store.get('k')) },
      clock: { now: () => time.now, setTimer: () => () => {}, ...clock } as unknown as Clock,
      log: silentLog,
      order: new ClientOrder({ setTimer: () => () => {} }),
      inboxes: { stop: () => {} } as never,
      apply: (_partition, request) => {
        asked.push(request)
        return true
      },
      respond: (ticket, answer) => {
        answers.set(ticket, answer)
      },
      commit: () => expect.unreachable(),
      nodeClocks: () => [],
      epoch: () => 1
    },
    { timeoutMs: 1000, bytesInFlightMax: 1000 }
  )
  const input = encodeInput(null)
  return {
    runner,
    time,
    asked,
    answers,
    run: (ticket, number = 1, isRenewal = false) => {
      runner.run(
        ticket,
        { id: { client: 'c', number, base: 0 }, command: 'test', tag: Buffer.from('k'), input },
        PLACE,
        isRenewal
      )
    },
    read: async value => {
      for (let question = 0; question < 2; question++) {
        const { ticket, keys } = asked.shift() as Request & { kind: 'commandRead' }
        const values = keys.map(() => (value === undefined ? null : Buffer.from(value)))
        runner.onReadResult(ticket, { ballot: NO_BALLOT, values, versions: keys.map(() => 7) })
        await turn()
      }
    }
  }
}

test('logs a command that throws with its read set and without writes', async () => {
  const { runner, asked, answers, run, read } = runnerWith(value => {
    throw new Error(`found ${value}`)
  })
  run(1)
  await read('this')
  const [write] = asked as (Request & { kind: 'write' })[]
  expect(write).toMatchObject({ kind: 'write', operations: [], command: { reads: [{ ifVersion: 7 }] } })
  expect(decodeOutcome(write!.command!.outcome)).toEqual({ error: { name: 'Error', message: 'found this' } })
  expect(answers.size).toBe(0)
  const answer: ReplicaResponse = { kind: 'ran', outcome: write!.command!.outcome, seq: 8 }
  runner.onResponse(write!.ticket, answer)
  expect(answers.get(1)).toEqual(answer)
})

test('lets a duplicate request share the running command', async () => {
  const { runner, asked, answers, run, read } = runnerWith(() => 'once')
  run(1)
  run(2)
  await read()
  expect(asked).toHaveLength(1)
  runner.onResponse(asked[0]!.ticket, { kind: 'ran', outcome: new Uint8Array(1), seq: 8 })
  expect([...answers.keys()]).toEqual([1, 2])
})

test('reruns a conflicting command before the next command with its tag', async () => {
  const { runner, asked, run, read } = runnerWith(value => value)
  run(1, 1)
  run(2, 2)
  await read('old')
  const write = asked.shift()!
  await turn()
  // The next command has started by now, because the first counts as logged.
  expect(asked.map(({ kind }) => kind)).toEqual(['commandRead'])
  runner.onResponse(write.ticket, CONFLICT)
  await read('new')
  const [second, ...others] = asked.splice(0) as (Request & { kind: 'write' })[]
  expect(second).toMatchObject({ kind: 'write', id: { number: 2 } })
  expect(others).toMatchObject([{ kind: 'commandRead', id: { number: 1 } }])
})

test('reruns a conflicting command only while its client keeps retrying', async () => {
  const { runner, time, asked, answers, run, read } = runnerWith(value => value)
  const conflictAt = async (now: number): Promise<void> => {
    await read('changed')
    time.now = now
    runner.onResponse(asked.shift()!.ticket, CONFLICT)
    await turn()
  }
  run(1)
  await conflictAt(400)
  run(2)
  await conflictAt(800)
  expect(answers.size).toBe(0)
  await conflictAt(1200)
  expect(asked).toEqual([])
  expect([...answers.values()]).toMatchObject([
    { code: 'STORE_OVERLOADED', definite: true },
    { code: 'STORE_OVERLOADED', definite: true }
  ])
})

test('an endless loop that may have blocked the previous leader is interrupted, and logged as a failure', async () => {
  const call = new Call(
    { kind: 'run', command: 'spin', tag: Buffer.from('k'), input: encodeInput(null) },
    0,
    0,
    Infinity,
    () => {},
    () => {}
  )
  call.number = 1
  call.attemptsInDoubt = 1
  const asked: Request[] = []
  const clock = { now: () => 0, setTimer: () => () => {} } as unknown as Clock
  const runner = new CommandRunner(
    {
      commands: {
        spin: () => {
          for (;;);
        }
      },
      clock,
      log: silentLog,
      order: new ClientOrder({ setTimer: () => () => {} }),
      inboxes: { stop: () => {} } as never,
      apply: (_, request) => {
        asked.push(request)
        return true
      },
      respond: () => {},
      commit: () => expect.unreachable(),
      nodeClocks: () => [],
      epoch: () => 1
    },
    { timeoutMs: 20, bytesInFlightMax: 1000 }
  )
  runner.run(1, decodeRequest(call.request(0, 1, 1, 'c')) as RunRequest, PLACE)
  runner.onReadResult(asked.shift()!.ticket, { ballot: NO_BALLOT, values: [], versions: [] })
  await turn()
  expect(decodeOutcome((asked[0] as Request & { kind: 'write' }).command!.outcome)).toMatchObject({
    error: { name: 'TimeoutError' }
  })
})

test('redirects the client after losing leadership, even if the command catches the error', async () => {
  const { runner, asked, answers, run } = runnerWith(() => 'anything')
  run(1)
  runner.onReadResult(asked.shift()!.ticket, { ballot: NO_BALLOT, values: [], versions: [] })
  await turn()
  runner.onResponse(asked.shift()!.ticket, REDIRECT)
  await turn()
  expect([answers.get(1), asked]).toEqual([REDIRECT, []])
})

test('returns an indefinite error for an applied command whose result has left the log', async () => {
  const { runner, asked, answers, run } = runnerWith(() => 'anything')
  run(1)
  runner.onResponse(asked.shift()!.ticket, { kind: 'written', seq: 3 })
  await turn()
  expect(answers.get(1)).toMatchObject({ code: 'OPERATION_EXPIRED', definite: false })
})

test('renewals pass the backlog of their tag, and alternate with it', async () => {
  const { runner, asked, run } = runnerWith(() => null)
  for (const number of [1, 2, 3, 4, 5, 6]) run(number, number, number > 4)
  const started: number[] = []
  while (asked.length > 0) {
    const { ticket, id } = asked.shift() as Request & { kind: 'commandRead' }
    started.push(id.number)
    runner.onResponse(ticket, REDIRECT)
    await turn()
  }
  expect(started).toEqual([1, 5, 2, 6, 3, 4])
})

test('a renewal starts although other commands have used up the turn', async () => {
  const { runner, time, asked, run } = runnerWith(() => null, { afterTurn: () => {} })
  for (const number of [1, 2]) run(number, number)
  time.now += 100
  runner.onResponse(asked.shift()!.ticket, REDIRECT)
  await turn()
  expect(asked).toEqual([])
  run(3, 3, true)
  expect(asked).toMatchObject([{ id: { number: 3 }, isRenewal: true }])
})
