/** Counts the steps that a transaction sends, and the records that checkpoints read for it. */
import { afterEach, expect, test, vi } from 'vitest'
import { DataHandler } from '../../../../store/server/node/handlers/data-handler.ts'
import { UpdateBuilder } from '../../../../store/server/storage/database/update-builder.ts'
import { NEW, OLD, UpgradingCluster } from '../scenarios/upgrading.ts'

const KEYS = Array.from({ length: 20 }, (_, number) => `key ${number}`)
const puts = (value: string) => KEYS.map(key => ({ type: 'put', key, value }) as const)

afterEach(() => void vi.restoreAllMocks())

test('a transaction that rewrites 20 keys and creates one has 22 steps', async () => {
  const handle = vi.spyOn(DataHandler.prototype, 'handle')
  const cluster = await UpgradingCluster.of([NEW, NEW, OLD])
  const { simulation } = cluster
  const db = await cluster.connect()
  await simulation.settle(db.batch(puts('old')))
  handle.mockClear()
  let runs = 0
  const rewrite = db.transaction(async tx => {
    const keys = [...KEYS, 'absent']
    const values = await tx.getMany(keys)
    if (++runs === 1) await db.put(KEYS[7]!, 'changed')
    for (const [index, key] of keys.entries()) await tx.put(key, `${values[index]}+`)
  })
  await simulation.settle(rewrite)
  const sent = handle.mock.calls.flatMap(([request]) => (request.kind === 'transaction' ? request.steps.length : []))
  expect(sent).toEqual([KEYS.length + 2, KEYS.length + 2])
  expect(await simulation.settle(db.getMany([KEYS[6]!, KEYS[7]!]))).toEqual(['old+', 'changed+'])
})

test("a write's own condition fails the transaction, although the write also carries the check of a read", async () => {
  const cluster = await UpgradingCluster.of([NEW, NEW, NEW])
  const db = await cluster.connect()
  await cluster.simulation.settle(db.batch(puts('old')))
  const body = vi.fn<Parameters<typeof db.transaction>[0]>(async tx => {
    await tx.getMany(KEYS)
    for (const key of KEYS) await tx.put(key, 'new', { ifAbsent: key === KEYS[7] })
  })
  await expect(cluster.simulation.settle(db.transaction(body))).rejects.toMatchObject({ code: 'CONDITION_FAILED' })
  expect(body).toHaveBeenCalledOnce()
})

test('checkpoints read neither the slots nor the keys that earlier ones have changed', async () => {
  const cluster = await UpgradingCluster.of([NEW, NEW, NEW])
  const { simulation } = cluster
  const db = await cluster.connect()
  const wereRead = vi.spyOn(UpdateBuilder.prototype, 'wereRead')
  const recordsRead = async (value: string): Promise<number> => {
    wereRead.mockClear()
    await simulation.settle(db.batch(puts(value)))
    await simulation.runFor(10_000)
    return wereRead.mock.calls.flatMap(([read]) => read).length
  }
  // A new key in ascending order is not cached, so its second change may need a read too.
  expect((await recordsRead('first')) + (await recordsRead('second'))).toBeGreaterThan(0)
  expect(await recordsRead('third')).toBe(0)
  await cluster.compareData()
})
