/**
 * Increments in transactions and batches (rule X17), and the jobs of commands (rule Q22), under contention and faults.
 * Each call files an issue: it stores a key, counts it, and may add a job.
 */
import { describe, expect, test } from 'vitest'
import { delay } from '../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../ring/index.ts'
import { type Client, type Commands, StoreError } from '../../../../store/index.ts'
import { createTestWorld } from '../../../../store/testing/index.ts'
import { HAS_USUAL_SEEDS, seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { list, range } from '../../../unit/store/client/queue/world.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { StoreFaults } from '../scenarios/faults.ts'

/** They are in different partitions, so that a participant has the second. Each issue adds 1 and -2. */
const [COUNT, BALANCE] = ['count', 'debt']
const SYNC_MS = 50
const NUMBER = '{desk}number'

const commands: Commands = {
  async file(store, { id, hasId }: { id: string; hasId: boolean }) {
    const number = Number((await store.get(NUMBER)) ?? 0) + 1
    store.put(NUMBER, number)
    store.put(`{desk}issue/${id}`, number)
    await store.enqueue('mail', id, hasId ? { id } : {})
    return number
  }
}

const FORMS = {
  transaction: (db: Client, id: string) =>
    db.transaction(async tx => {
      await tx.increment(COUNT)
      await tx.increment(BALANCE, -2)
      await tx.put(`issue/${id}`, 'x'.repeat(100))
      await tx.enqueue('mail', id)
    }),
  batch: (db: Client, id: string) =>
    db.batch([
      { type: 'put', key: `issue/${id}`, value: 'x'.repeat(100) },
      { type: 'increment', key: COUNT },
      { type: 'increment', key: BALANCE, by: -2 }
    ]),
  command: (db: Client, id: string) => db.run('file', { id, hasId: id.endsWith('0') }, { tag: 'desk' })
}
type Form = keyof typeof FORMS
const FORM_NAMES = Object.keys(FORMS) as Form[]

/** Compares the counters and the jobs with the issues, and returns the IDs of those. */
async function audit(db: Client): Promise<string[]> {
  const idsOf = (entries: [string, string][]): string[] => entries.map(([key]) => key.split('/')[1]!)
  const counted = idsOf(await db.iterator({ prefix: 'issue/' }).all())
  const numbered = await db.iterator({ prefix: '{desk}issue/' }).all()
  const totals = (await db.getMany([COUNT, BALANCE, NUMBER])).map(value => Number(value ?? 0))
  expect(totals).toEqual([counted.length, 0 - 2 * counted.length, numbered.length])
  const numbers = numbered.map(([, number]) => Number(number) - 1)
  expect(numbers.sort((a, b) => a - b)).toEqual(range(numbered.length))

  const ids = [...counted, ...idsOf(numbered)].sort()
  const jobs = (await list(db.queue('mail'), 'waiting')).map(({ value }) => value)
  expect(jobs.sort()).toEqual(ids.filter(id => !id.startsWith('batch')))
  return ids
}

test('the counters are in different partitions', () => {
  for (const partitions of [4, 16]) expect(partitionOf(COUNT, partitions)).not.toBe(partitionOf(BALANCE, partitions))
})

describe.each(FORM_NAMES)('200 concurrent callers of a %s', form => {
  test('all succeed on slow disks, while another client keeps reading the counters', async () => {
    const world = createTestWorld(1, { disk: { syncMs: SYNC_MS } })
    await world.run(async () => {
      await world.startCluster(['a', 'b', 'c'], { partitions: 16 }, { commands })
      const [reader, ...clients] = await Promise.all(range(3).map(() => world.connect()))
      let isDone = false
      const read = async (): Promise<void> => {
        while (!isDone) await reader!.get(BALANCE)
      }
      const reading = read()
      const startedAt = world.now
      await Promise.all(range(200).map(index => FORMS[form](clients[index % 2]!, `${form} ${index}`)))
      // If they took turns, they would need at least 200 syncs in a row.
      expect(world.now - startedAt).toBeLessThan(100 * SYNC_MS)
      isDone = true
      await reading
      expect(await audit(reader!)).toHaveLength(200)
    })
  })
})

test.each(seedsToRun(ifExtended(12, 2)))('totals and jobs are exact under all faults: seed %i', async seed => {
  const replication = { logEntriesMax: 200, logMemoryBytesMax: seed % 2 === 0 ? 0 : 2 ** 26 }
  const cluster = new StoreCluster({ seed, size: 3 + (seed % 3), partitions: 4, commands, replication })
  const { simulation } = cluster
  const { clock, random } = simulation
  const faults = new StoreFaults(cluster)
  await cluster.form()
  const clients = [await cluster.connect(), await cluster.connect(), await cluster.connect()]
  const outcomes = new Map<string, 'ok' | 'failed' | 'unknown'>()
  let [isStopped, acknowledged, reads] = [false, 0, 0]

  const repeat = async (step: () => Promise<void>): Promise<void> => {
    while (!isStopped) {
      await step().catch((error: unknown) => {
        if (!(error instanceof StoreError) || /INVALID|COMMAND|CONDITION|CONFLICT/.test(error.code)) throw error
      })
      await delay(clock, random.between(0, 150))
    }
  }
  const file = async (db: Client): Promise<void> => {
    const form = random.pick(FORM_NAMES)
    const id = `${form} ${outcomes.size}`
    outcomes.set(id, 'unknown')
    try {
      await FORMS[form](db, id)
    } catch (error) {
      if ((error as StoreError).definite) outcomes.set(id, 'failed')
      throw error
    }
    outcomes.set(id, 'ok')
    if (form !== 'command') acknowledged++
  }
  const read = async (db: Client): Promise<void> => {
    const atLeast = acknowledged
    await using snapshot = random.chance(0.7) ? db.snapshot() : undefined
    const [count, balance] = (await db.getMany([COUNT, BALANCE], { snapshot })).map(value => Number(value ?? 0))
    expect(balance).toBe(0 - 2 * count!)
    expect(count).toBeGreaterThanOrEqual(atLeast)
    if (snapshot !== undefined) expect(await db.count({ prefix: 'issue/', snapshot })).toBe(count)
    reads++
  }
  const working = Promise.all([
    ...range(8).map(index => repeat(() => file(clients[index % 2]!))),
    ...range(2).map(() => repeat(() => read(clients[2]!)))
  ])
  const disturb = async (): Promise<void> => {
    for (const end = simulation.nowMs + 6000; simulation.nowMs < end;) {
      await delay(clock, random.between(100, 1000))
      const { down } = faults.victims
      if (down.length > 0 && random.chance(0.2)) faults.victims.restart(random.pick(down))
      else faults.disturb()
    }
    faults.heal()
    isStopped = true
  }
  await simulation.settle(Promise.all([working, disturb()]))
  await simulation.run({
    untilMs: simulation.nowMs + 120_000,
    until: () => faults.victims.busy.size === 0,
    everyMs: 100
  })
  await cluster.rest()
  await simulation.runFor(8000)

  const filed = new Set(await simulation.settle(audit(clients[2]!)))
  expect([...outcomes].filter(([id, outcome]) => outcome === (filed.has(id) ? 'failed' : 'ok'))).toEqual([])
  await cluster.compareData()
  if (HAS_USUAL_SEEDS) expect(Math.min(acknowledged, reads)).toBeGreaterThan(0)
})
