/** Tests the stages in which a turn of the event loop ends. */
import { AsyncLocalStorage } from 'node:async_hooks'
import { expect, onTestFinished, test } from 'vitest'
import { createRealClock, nextTurn, TurnEndTask } from '../../../../membership/environment/index.ts'

/** An event loop whose turns the test runs. */
function manualLoop(): { afterTurn: (callback: () => void) => void; due: (() => void)[]; turn: () => void } {
  const due: (() => void)[] = []
  return { afterTurn: callback => due.push(callback), due, turn: () => due.splice(0).forEach(callback => callback()) }
}

test('runs the stages of all real clocks in order and in one turn, with promise callbacks after the work', async () => {
  const events: string[] = []
  const task = (stage: ConstructorParameters<typeof TurnEndTask>[1], then = (): void => {}): TurnEndTask =>
    new TurnEndTask(createRealClock(), stage, () => {
      events.push(stage)
      then()
    })
  const sockets = task('sockets')
  const messages = task('messages', () => sockets.schedule())
  const moreWork = task('work', () => messages.schedule())
  const work = task('work', () => void Promise.resolve().then(() => moreWork.schedule()))
  for (const scheduled of [task('log'), work, work]) scheduled.schedule()
  await nextTurn()
  expect(events).toEqual(['work', 'work', 'messages', 'sockets', 'log'])
})

test('runs a task that schedules itself once per turn, and then leaves the event loop idle', () => {
  const loop = manualLoop()
  let runs = 0
  const task: TurnEndTask = new TurnEndTask(loop, 'sockets', () => {
    if (++runs < 2) task.schedule()
  })
  task.schedule()
  loop.turn()
  expect(runs).toBe(1)
  loop.turn()
  expect([runs, loop.due]).toEqual([2, []])
})

test('still runs the other tasks after one has thrown', () => {
  const loop = manualLoop()
  const events: string[] = []
  new TurnEndTask(loop, 'messages', () => {
    throw new Error('a bug')
  }).schedule()
  for (const stage of ['messages', 'log'] as const) new TurnEndTask(loop, stage, () => events.push(stage)).schedule()
  expect(loop.turn).toThrow('a bug')
  loop.turn()
  expect(events).toEqual(['messages', 'log'])
})

test('runs a task in the async context of its creation, not that of the first task of the turn', async () => {
  const storage = new AsyncLocalStorage<string>()
  onTestFinished(() => storage.disable())
  const seen: unknown[] = []
  const taskOf = (owner: string): TurnEndTask =>
    storage.run(owner, () => new TurnEndTask(createRealClock(), 'work', () => seen.push(storage.getStore())))
  const [client, node] = [taskOf('client'), taskOf('node')]
  storage.run('command', () => client.schedule())
  node.schedule()
  await nextTurn()
  expect(seen).toEqual(['client', 'node'])
})
