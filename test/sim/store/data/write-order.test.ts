/**
 * One client's writes take effect in the order of their calls (rule S19). Random programs that await almost nothing
 * must have the results of a sequential model, beside a client whose transactions lock their keys.
 */
import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/index.ts'
import { INTERNALS } from '../../../../store/client/internals.ts'
import type { Client, StoreError } from '../../../../store/index.ts'
import { createTestWorld, type TestWorld } from '../../../../store/testing/index.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import {
  COMMANDS,
  contestedKey,
  HOUR_MS,
  KEYS,
  type Step,
  sublevelOf,
  TAGS,
  WriteProgram
} from '../scenarios/write-program.ts'

const NODES = ['node-1', 'node-2', 'node-3']
const ROUNDS = 8
const STEPS = 30
const DEADLINE_MS = 600_000

interface Setting {
  readonly name: string
  readonly syncMs: number
  readonly readMs: number
  /** The number of clients whose writes push old entries out of the logs before each round. */
  readonly floods?: number
  /** True if a node joins before every other round. */
  readonly grows?: true
}

const SETTINGS: readonly Setting[] = [
  { name: 'on a slow disk', syncMs: 20, readMs: 5 },
  { name: 'when locks outlast the time for which a leader lets a write wait', syncMs: 600, readMs: 50 },
  { name: "when the client's log indexes are out of date", syncMs: 1, readMs: 0.1, floods: 100 },
  { name: 'while partitions are handed over', syncMs: 5, readMs: 1, grows: true }
]

/** Takes shared locks on the program's keys, and exclusive locks on the contested keys, until `isDone`. */
async function contend(other: Client, random: SeededRandom, isDone: () => boolean): Promise<void> {
  const pick = (choices: readonly string[]): string => choices[Math.floor(random.next() * choices.length)]!
  while (!isDone()) {
    const [keys, tag] = [random.next() < 0.5 ? [pick(KEYS), pick(KEYS)] : [], pick(TAGS)]
    await other.transaction(async tx => {
      await tx.getMany(keys)
      await tx.put(contestedKey(tag), '')
      // The partition with the most bytes becomes the home, so that the others hold locks.
      await tx.put('ledger', 'x'.repeat(1000))
    })
  }
}

/** The manual promises no order for these two steps. */
function mustAwait(earlier: Step, later: Step): boolean {
  if (!earlier.tags.some(tag => later.tags.includes(tag))) return false
  if (earlier.kind === 'command') return later.kind !== 'command'
  return earlier.kind === 'clear' && later.kind === 'command' && !earlier.text.includes('"prefix":"!p!{')
}

async function runRound(world: TestWorld, db: Client, program: WriteProgram, setting: Setting): Promise<void> {
  const started: { readonly step: Step; readonly result: Promise<unknown> }[] = []
  for (let count = 0; count < STEPS; count++) {
    const step = program.next()
    for (const earlier of started) if (mustAwait(earlier.step, step)) await earlier.result
    started.push({ step, result: step.start(db).catch((error: StoreError) => error.code) })
    if (world.random() >= 0.25) continue
    // The response to a read updates the client's log index while writes with the older one are in flight.
    const read = db.get(KEYS[count % KEYS.length]!)
    await world.sleep(world.random() * 2 * setting.syncMs)
    started.push({ step: { ...step, text: 'get', expected: 0, tags: [] }, result: read.then(() => 0) })
  }
  const results = await Promise.all(started.map(({ result }) => result))
  const history = started.map(({ step }) => step.text).join('\n')
  expect(
    started.map(({ step }, index) => [step.text, results[index]]),
    history
  ).toEqual(started.map(({ step }) => [step.text, step.expected]))

  const { items } = program
  for (const [index, entry] of (await db.getEntries(KEYS)).entries()) {
    const key = KEYS[index]!
    const item = items.get(key)
    expect(entry?.value.trim(), `${key} after\n${history}`).toBe(item?.value)
    if (entry === undefined) continue
    if (item!.ttlHours !== undefined)
      expect(Math.ceil((entry.ttlMs ?? 0) / HOUR_MS - 0.1) + 0, `the TTL of ${key} after\n${history}`).toBe(
        item!.ttlHours
      )
    items.set(key, { ...item!, version: entry.version })
  }
}

async function runSeed(seed: number, setting: Setting): Promise<void> {
  const world = createTestWorld(seed, { disk: { readMs: setting.readMs, syncMs: setting.syncMs } })
  const random = new SeededRandom(seed)
  const { floods = 0 } = setting
  await world.run(async () => {
    const options = floods > 0 ? { replication: { logEntriesMax: 16 } } : {}
    const founder = { ...options, expect: 3, partitions: 8 }
    await Promise.all(
      NODES.map((name, index) => world.startNode(name, index === 0 ? founder : options, { commands: COMMANDS }))
    )
    const db = await world.connect({ deadlineMs: DEADLINE_MS, ...(seed % 4 === 3 && { operationsInFlightMax: 3 }) })
    const other = await world.connect({ deadlineMs: DEADLINE_MS })
    // A base expires only once more clients have written than the partition remembers.
    const crowd = await Promise.all(Array.from({ length: floods }, () => world.connect({ deadlineMs: DEADLINE_MS })))
    await sublevelOf(db).open()
    // A hook turns every put and del into a batch.
    if (seed % 3 === 2) db.hooks.prewrite.add(() => {})
    const program = new WriteProgram(
      random,
      new Map(),
      await db.lock('fence', { ttlMs: HOUR_MS }),
      setting.syncMs < 100
    )
    for (let round = 0; round < ROUNDS; round++) {
      for (const tag of TAGS) await Promise.all(crowd.map(client => client.put(contestedKey(tag), '')))
      if (setting.grows && round % 2 === 0) await world.startNode(`joiner-${round}`, {}, { commands: COMMANDS })
      let isDone = false
      const contention = contend(other, new SeededRandom(seed + round), () => isDone)
      await runRound(world, db, program, setting).finally(() => {
        isDone = true
      })
      await contention
    }
    expect(db[INTERNALS]().runner.order.isEmpty).toBe(true)
  }, HOUR_MS / 2)
}

describe.each(SETTINGS)('writes that are not awaited take effect in order $name', setting => {
  test.each(seedsToRun(ifExtended(8, 1)))('seed %i', seed => runSeed(seed, setting))
})
