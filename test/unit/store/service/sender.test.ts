/** The sender of a move that is abandoned. Vitest fails on an unhandled rejection, which would end a user's process. */
import { expect, test } from 'vitest'
import type { StoreId } from '../../../../membership/model/index.ts'
import { Sender } from '../../../../store/service/homes/sender.ts'
import { Simulation } from '../../../../store/testing/world/simulation.ts'

const MOVE = { id: 1, partition: 0, to: 'b' as StoreId }
const PROGRESS = { kind: 'progress', move: MOVE.id, attempt: 0, received: 0, taken: 0, chunks: 0 } as const

test.each(['open', 'mark', 'transfer'] as const)('%s leaves no rejection unhandled after an abort', async method => {
  const simulation = new Simulation({ seed: 1 })
  const reason = new Error('abandoned')
  const sender = new Sender(
    {
      clock: simulation.clock,
      data: { export: () => ['row'], import() {}, drop() {}, mark: () => 0 },
      send() {},
      isBusy: () => false,
      async pace() {},
      closeFailed() {},
      signal: AbortSignal.abort(reason)
    },
    MOVE,
    1000
  )
  await expect(sender[method](undefined)).rejects.toBe(reason)
  sender.receive({ ...PROGRESS, error: 'the move has ended' })
  await simulation.runFor(2000)
})

test('an error from closing an unfinished export is reported, and the move fails with its own', async () => {
  const simulation = new Simulation({ seed: 1 })
  const [reason, closeError] = [new Error('abandoned'), new Error('the cursor does not close')]
  const reported: unknown[] = []
  const rows: Iterator<string> = {
    next: () => ({ value: 'row' }),
    return() {
      throw closeError
    }
  }
  const sender = new Sender(
    {
      clock: simulation.clock,
      data: { export: () => ({ [Symbol.iterator]: () => rows }), import() {}, drop() {} },
      send() {},
      isBusy: () => false,
      pace: () => Promise.reject(reason),
      closeFailed: error => reported.push(error),
      signal: new AbortController().signal
    },
    MOVE,
    1000
  )
  await expect(simulation.settle(sender.transfer(undefined))).rejects.toBe(reason)
  await simulation.runFor(2000)
  expect(reported).toEqual([closeError])
})
