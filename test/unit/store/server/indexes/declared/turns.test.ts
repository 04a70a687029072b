/** How the calls of declared indexes overlap: snapshots, turns, aborts and crashes. */
import { statSync } from 'node:fs'
import { expect, test } from 'vitest'
import { StoreHost } from '../../../../../../store/server/indexes/declared/host.ts'
import { DeclaredLauncher } from '../../../../../../store/server/indexes/declared/launcher.ts'
import type { ChannelListener } from '../../../../../../store/server/indexes/declared/messages.ts'
import type { Pause, Steps } from '../../../../../../store/server/indexes/declared/steps.ts'
import { type Task, Turns } from '../../../../../../store/server/indexes/declared/turns.ts'
import { finish, Stores, updatesOf } from './stores.ts'
import { CALL, DECLARATION, opened, RECORDS, setAll, SUM, SUM_TEXT, sumIn } from './sums.ts'

/** Runs the callbacks of `later` when the test says so. */
class Rounds {
  readonly #due: (() => void)[] = []
  readonly later = (callback: () => void): void => void this.#due.push(callback)

  run(count = Infinity): void {
    for (let round = 0; round < count && this.#due.length > 0; round++) this.#due.shift()!()
  }
}

function inOwnThread(rounds: Rounds, started?: (listener: ChannelListener) => void): DeclaredLauncher {
  return new DeclaredLauncher(listener => {
    const host = new StoreHost(reply => listener.reply(reply), rounds.later)
    started?.(listener)
    return { post: request => host.receive(request), end: () => Promise.resolve() }
  })
}

test('a query reads the last commit before its start, whatever is written meanwhile', () => {
  const stores = new Stores(DECLARATION)
  const store = stores.stores[0]!
  const started = <Result>(steps: Steps<Result>): Steps<Result> => {
    expect(steps.next().done).toBe(false)
    return steps
  }
  const query = (): Steps<string> => started(store.query(SUM_TEXT, [0], undefined))
  stores.write(setAll(1))
  const queries = [query(), query()]
  const applying = started(store.apply(updatesOf(setAll(2), 1)))
  queries.push(query())
  finish(applying)
  queries.push(query())
  finish(started(store.drop(0)))
  expect(queries.map(steps => sumIn(finish(steps)) / RECORDS)).toEqual([1, 1, 1, 2])
  expect(sumIn(finish(store.query(SUM_TEXT, [0], undefined)))).toBe(0)
})

test('an interrupted apply changes nothing, and an interrupted drop leaves an invalid position', async () => {
  const stores = new Stores(DECLARATION)
  stores.write([...setAll(1), ['r/invalid', '[]']])
  const applying = stores.stores[0]!.apply(updatesOf(setAll(2), 1))
  for (let slice = 0; slice < 6; slice++) applying.next()
  expect(() => applying.throw(new Error('interrupted'))).toThrow('interrupted')
  expect(stores.reopen(0)).toEqual({ positions: [[0, 'stored']], tally: { rejected: [[0, 1]] } })
  expect(await stores.index.count({ where: { n: 1 } })).toBe(RECORDS)

  const dropping = stores.stores[0]!.drop(0)
  while ((await stores.index.count()) === RECORDS) dropping.next()
  dropping.return()
  expect(stores.reopen(0).positions).toEqual([[0, '']])
  finish(stores.stores[0]!.drop(0))
  expect([stores.reopen(0).positions, await stores.index.count()]).toEqual([[], 0])
})

test('queries that always overlap do not let the log grow without bound', () => {
  const logPagesMax = 40
  const stores = new Stores(DECLARATION, 1, 1, { checkpointPages: 10, logPagesMax })
  const store = stores.stores[0]!
  stores.write(setAll(0))
  const rounds = new Rounds()
  const turns = new Turns(rounds.later)
  const counts = { query: 0, write: 0 }
  let largest = 0
  const keepRunning = (kind: Task['kind'], call: () => Steps<unknown>): void => {
    const resolve = (): void => {
      counts[kind]++
      largest = Math.max(largest, statSync(`${stores.files[0]}-wal`).size)
      if (counts.write < 100) rounds.later(() => keepRunning(kind, call))
    }
    turns.start({ kind, steps: call(), resolve, reject: error => expect.unreachable(String(error)) })
  }
  for (let query = 0; query < 2; query++) {
    keepRunning('query', () => store.query(SUM_TEXT, [0], undefined))
    rounds.run(2)
  }
  keepRunning('write', () => store.apply(updatesOf(setAll(counts.write, 1).concat([[`r/x${counts.write}`, '{}']]), 1)))
  rounds.run()
  expect(counts.query).toBeGreaterThan(10)
  expect(largest / 4096).toBeLessThan(2 * logPagesMax)
})

test('writes get every other turn, and only two large queries advance at a time', () => {
  const rounds = new Rounds()
  const turns = new Turns(rounds.later)
  const trace: string[] = []
  const start = (name: string, kind: Task['kind'], pause: Pause): void => {
    function* steps(): Steps<void> {
      for (let slice = 0; slice < 2; slice++) {
        yield pause
        trace.push(name)
      }
    }
    turns.start({ kind, steps: steps(), resolve() {}, reject: error => expect.unreachable(String(error)) })
  }
  for (const name of ['A', 'B', 'C']) start(name, 'query', 'large')
  start('q', 'query', 'working')
  start('w', 'write', 'working')
  rounds.run()
  expect(trace.join('')).toBe('wAwBqACBqC')
})

test('an aborted query ends at its next pause, and closing an index ends only its own calls', async () => {
  const rounds = new Rounds()
  const launcher = inOwnThread(rounds)
  const [first, second] = [await opened(launcher), await opened(launcher)]
  const applied = [first, second].map(({ calls }) => calls.apply(updatesOf(setAll(1), 1)))
  rounds.run()
  await Promise.all(applied)

  const aborting = new AbortController()
  const aborted = first.calls.query(SUM, [0], { ...CALL, signal: aborting.signal })
  const [closed, other] = [first, second].map(({ calls }) => calls.query(SUM, [0], CALL))
  aborting.abort()
  await expect(aborted).rejects.toThrow('the caller has given up')
  await Promise.all([first.end(), expect(closed).rejects.toThrow('the index was closed')])
  rounds.run()
  expect(sumIn(await other!)).toBe(RECORDS)
})

test('a crash of the host ends all its runs, and the next run starts another', async () => {
  const listeners: ChannelListener[] = []
  const launcher = inOwnThread(new Rounds(), listener => listeners.push(listener))
  const runs = [await opened(launcher), await opened(launcher)]
  const crash = new Error('crashed')
  listeners[0]!.crashed(crash)
  expect(runs.map(({ ended }): unknown => ended.reason)).toEqual([crash, crash])
  await expect(runs[0]!.calls.drop(0)).rejects.toBe(crash)
  const next = await opened(launcher)
  await Promise.all(runs.map(run => run.end()))
  expect([listeners.length, sumIn(await next.calls.query(SUM, [0], CALL))]).toEqual([2, 0])
})
