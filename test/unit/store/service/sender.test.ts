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
      warn() {},
      signal: AbortSignal.abort(reason)
    },
    MOVE,
    1000
  )
  await expect(sender[method](undefined)).rejects.toBe(reason)
  sender.receive({ ...PROGRESS, error: 'the move has ended' })
  await simulation.runFor(2000)
})
