/**
 * On a lossless network, a leader never retransmits an append.
 *
 * Mutation caught: a tick runs before new entries are sent.
 */
import { expect, onTestFinished, test, vi } from 'vitest'
import { RetryTimer } from '../../../../store/server/plane/retry-timer.ts'
import { StoreCluster } from '../harness/cluster.ts'

const KEYS = Array.from({ length: 32 }, (_, index) => `key ${index}`)
const DURATION_MS = 10_000

test.each([150, 320, 400, 480, 1100])(
  'writes with pauses of %i ms cause no retry',
  async pauseMs => {
    const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: 16 })
    const { simulation } = cluster
    const client = await cluster.connect()
    const write = (): Promise<unknown> => simulation.settle(Promise.all(KEYS.map(key => client.put(key, 'value'))))
    await write()
    await cluster.rest()
    const missed = vi.spyOn(RetryTimer.prototype, 'missed')
    onTestFinished(() => {
      missed.mockRestore()
    })
    for (let elapsedMs = 0; elapsedMs < DURATION_MS; elapsedMs += pauseMs) {
      await write()
      await simulation.runFor(pauseMs)
    }
    expect(missed.mock.calls.length).toBe(0)
  },
  60_000
)
