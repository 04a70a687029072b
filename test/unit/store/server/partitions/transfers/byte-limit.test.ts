/**
 * The byte limit of transfers against its promise: in any period, a node sends at most what the rate allows, one
 * second's burst and one chunk, whatever the size of the values and however many transfers read at once.
 */
import { expect, test } from 'vitest'
import { delay } from '../../../../../../membership/environment/index.ts'
import { SeededRandom } from '../../../../../../membership/environment/seeded-random.ts'
import type { StoreId } from '../../../../../../membership/model/index.ts'
import { foldPlacement } from '../../../../../../ring/index.ts'
import { TransferSchedule } from '../../../../../../store/server/partitions/transfers/transfer-schedule.ts'
import { TransferWaker } from '../../../../../../store/server/partitions/transfers/transfer-waker.ts'
import { type Controls, TRANSFER_RATE_LIMITS } from '../../../../../../store/protocol/cluster/cluster-change.ts'
import { WIRE_LIMITS } from '../../../../../../store/protocol/records/wire-limits.ts'
import { Simulation } from '../../../../../../store/testing/world/simulation.ts'
import { seedsToRun } from '../../../../../effort.ts'
import { logUniform, type Sent, worstExcess } from '../../../../rate-model.ts'

const CHUNK_BYTES = 256 * 1024
const TARGET = 'a' as StoreId
const PLACEMENT = foldPlacement.first({
  epoch: 1,
  members: [{ storeId: TARGET, incarnation: 1, metadata: { zone: '', weight: 1 } }]
})

interface Run {
  readonly rate: number
  /** The sizes of the chunks of each transfer. */
  readonly transfers: readonly (readonly number[])[]
  readonly readMs: () => number
}

/** Runs transfers as a sender does: each waits for its turn, reads a chunk, and reads it again if it is not admitted. */
async function transfer({ rate, transfers, readMs }: Run): Promise<{ sent: Sent[]; reads: number }> {
  const simulation = new Simulation({ seed: 1 })
  const { clock } = simulation
  const schedule = new TransferSchedule({ transfersMax: 64, transferBytesPerSecondMax: rate, chunkBytes: CHUNK_BYTES })
  schedule.changeView(PLACEMENT, {} as Controls)
  const ticks: (() => void)[] = []
  const waker = new TransferWaker({
    replicaBytes: () => Infinity,
    schedule,
    clock,
    wake: partition => ticks[partition]!()
  })
  const result = { sent: [] as Sent[], reads: 0 }
  const send = async (chunks: readonly number[], partition: number): Promise<void> => {
    const limits = waker.transfersOf(partition)
    const sender = { target: TARGET, liveReplicas: 3 - (partition % 2), isRepair: partition % 2 === 1 }
    for (const bytes of chunks) {
      do {
        await new Promise<void>(resolve => {
          ticks[partition] = () => void (limits.ready(sender, clock.now()) && resolve())
          ticks[partition]()
        })
        result.reads++
        await delay(clock, readMs())
      } while (!limits.admit(sender, clock.now(), bytes))
      result.sent.push({ atMs: clock.now(), bytes })
    }
    limits.release(sender)
  }
  await simulation.settle(Promise.all(transfers.map(send)), 100_000_000)
  return result
}

/** A chunk ends with the value that crosses its size. */
const chunkOf = (valueBytes: number): number => Math.ceil(CHUNK_BYTES / valueBytes) * valueBytes

test.each(seedsToRun(40))('seed %i: transfers keep to the rate, and use it', async seed => {
  const random = new SeededRandom(seed)
  const rate = seed % 4 === 0 ? TRANSFER_RATE_LIMITS.min : logUniform(random, TRANSFER_RATE_LIMITS.min, 2 ** 26)
  const largest = seed % 3 === 0 ? WIRE_LIMITS.valueBytesMax : logUniform(random, 1000, WIRE_LIMITS.valueBytesMax)
  const valueBytes = (): number => (seed % 2 === 0 ? largest : logUniform(random, 1, largest))
  const transfers = Array.from({ length: 1 + random.below(48) }, () =>
    Array.from({ length: 1 + random.below(4) }, () => chunkOf(valueBytes()))
  )
  const { sent, reads } = await transfer({ rate, transfers, readMs: () => logUniform(random, 1, 100) })
  const chunks = transfers.flat()
  expect(worstExcess(sent, rate)).toBeLessThanOrEqual(rate + Math.max(...chunks))
  const neededMs = (1000 * chunks.reduce((sum, bytes) => sum + bytes)) / rate
  expect(sent.at(-1)!.atMs - sent[0]!.atMs).toBeLessThan(1.1 * neededMs + 1000)
  expect(reads).toBeLessThanOrEqual(2 * chunks.length)
})

test('chunks of small records are read once, and all at the same time while the rate allows it', async () => {
  const transfers = Array.from({ length: 16 }, () => Array.from({ length: 10 }, () => chunkOf(10_000)))
  const limited = await transfer({ rate: 2 ** 21, transfers, readMs: () => 300 })
  expect(limited.reads).toBe(160)
  const { sent, reads } = await transfer({ rate: 2 ** 26, transfers, readMs: () => 20 })
  expect([reads, Math.round(sent.at(-1)!.atMs - sent[0]!.atMs)]).toEqual([160, 9 * 20])
})

test('small replicas are read at the same time even at the lowest rate', async () => {
  const transfers = Array.from({ length: 16 }, () => [1000])
  const { sent } = await transfer({ rate: TRANSFER_RATE_LIMITS.min, transfers, readMs: () => 100 })
  expect(sent.at(-1)!.atMs - sent[0]!.atMs).toBeLessThan(150)
})
