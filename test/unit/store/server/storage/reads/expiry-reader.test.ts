/** What the expiry index lists, and what it costs to keep (rule S41). */
import { expect, onTestFinished, test, vi } from 'vitest'
import { EXACT_EXPIRY_LEVEL } from '../../../../../../store/protocol/cluster/levels.ts'
import { keyText } from '../../../../../../store/protocol/records/key-range.ts'
import { BodyBytes } from '../../../../../../store/server/log/body-bytes.ts'
import { roundedExpiry } from '../../../../../../store/server/replication/leader/guards/expiry.ts'
import type { ExpiryRecord } from '../../../../../../store/server/replication/protocol/effects.ts'
import { decodeExpiring, isExpiryKey } from '../../../../../../store/server/storage/base/layout.ts'
import { Compactor } from '../../../../../../store/server/storage/database/compactor.ts'
import { seedsToRun } from '../../../../../effort.ts'
import { EngineHost } from '../engine-host.ts'
import { NO_COPIES, stateOf } from '../engine-model.ts'

const [PARTITION, DATA_ID] = [0, 1]
const MONTH_MS = 30 * 86_400_000
const SESSIONS = 200

interface Change {
  readonly name: string
  /** Null deletes the key. */
  readonly value: Uint8Array | null
  readonly expires?: number
}

const textOf = ({ expires, key, seq }: ExpiryRecord): string => `${expires} ${keyText(key)} ${seq}`

async function start(level: number, seed = 1) {
  const host = new EngineHost(seed, 'files', 2 ** 30)
  const { simulation } = host
  const { engine } = await simulation.settle(host.open())
  engine.changeLevel(level)
  let seq = 0
  /** Returns the version of the changes. */
  const write = async (changes: readonly Change[]): Promise<number> => {
    const state = { ...stateOf(NO_COPIES), dataId: DATA_ID, nextDataId: 2 }
    seq++
    const items = changes.map(
      ({ name, ...item }) => ({ kind: 'item', dataId: DATA_ID, key: Buffer.from(name), seq, ...item }) as const
    )
    engine.journal.add(PARTITION, [{ kind: 'state', state }, ...items], new BodyBytes())
    await simulation.settle(engine.journal.commit(true))
    return seq
  }
  const stored = (): string[] =>
    [...host.disk.content.entries(undefined, false)]
      .filter(([key]) => isExpiryKey(key))
      .map(([key, record]) => textOf(decodeExpiring(key, record)))
  return { simulation, engine, write, stored, checkpoint: () => simulation.settle(engine.checkpoint()) }
}

test.each(seedsToRun(5))('a search misses no value, and the database has one record each (seed %i)', async seed => {
  const { simulation, engine, write, stored, checkpoint } = await start(EXACT_EXPIRY_LEVEL, seed)
  const random = simulation.random.fork('index')
  const below = (limit: number): number => Math.floor(random.next() * limit)
  const model = new Map<string, ExpiryRecord>()
  for (let round = 0; round < 150; round++) {
    const [name, kind, expires] = [`key ${below(30)}`, random.pick(['ttl', 'ttl', 'ttl', 'put', 'del']), 1 + below(8)]
    const value = kind === 'del' ? null : Buffer.alloc(random.pick([1, 2000]))
    const seq = await write([{ name, value, ...(kind === 'ttl' && { expires }) }])
    if (kind === 'ttl') model.set(name, { expires, key: Buffer.from(name), seq })
    else model.delete(name)
    const all = [...model.values()].map(textOf).sort()

    const running = random.chance(0.2) ? engine.checkpoint() : undefined
    const [upTo, limit] = [below(10), 1 + below(12)]
    const listed: ExpiryRecord[] = []
    for (let isDue = true; isDue;) {
      const spec = { after: listed.at(-1) ?? null, upTo, limit }
      const page = await simulation.settle(engine.reader.expiring(PARTITION, DATA_ID, spec))
      expect(page.length).toBeLessThanOrEqual(limit)
      expect(page.slice(0, -1).filter(record => record.expires > upTo)).toEqual([])
      listed.push(...page)
      isDue = page.length === limit && page.at(-1)!.expires <= upTo
    }
    const texts = listed.map(textOf)
    const end = listed.find(record => record.expires > upTo)
    expect(texts).toEqual(texts.toSorted())
    expect(texts).toEqual(expect.arrayContaining(all.filter(text => end === undefined || text < textOf(end))))
    if (running === undefined) continue
    await checkpoint()
    expect(stored()).toEqual(all)
  }
})

test('a search causes no checkpoint', async () => {
  const { simulation, engine, write, stored } = await start(EXACT_EXPIRY_LEVEL)
  await write([{ name: 'key', value: Buffer.from('value'), expires: 5 }])
  const found = await simulation.settle(engine.reader.expiring(PARTITION, DATA_ID, { after: null, upTo: 5, limit: 9 }))
  expect([found.map(textOf), stored()]).toEqual([['5 key 1'], []])
})

test('below its level, a replaced record stays until it is trimmed, as in older releases', async () => {
  const { write, stored, checkpoint } = await start(EXACT_EXPIRY_LEVEL - 1)
  for (const expires of [5, 6]) {
    await write([{ name: 'key', value: Buffer.from('value'), expires }])
    await checkpoint()
  }
  expect(stored()).toEqual(['5 key 1', '6 key 2'])
})

/**
 * Renews sessions with a TTL of a month, and then deletes them, as their expiry does. Counts the bytes for the log and
 * the database, and the deletions that earn a compaction.
 */
async function costOf(level: number, renewals: number, everyMs: number) {
  const { simulation, engine, write, stored, checkpoint } = await start(level)
  const [wrote, deleted] = [vi.spyOn(Compactor.prototype, 'wrote'), vi.spyOn(Compactor.prototype, 'deleted')]
  onTestFinished(() => void vi.restoreAllMocks())
  vi.clearAllMocks()
  const names = Array.from({ length: SESSIONS }, (_, index) => `session/${String(index).padStart(32, '0')}`)
  let expires = 0
  for (let round = 0; round <= renewals; round++) {
    expires = level < EXACT_EXPIRY_LEVEL ? roundedExpiry(round * everyMs, MONTH_MS) : round * everyMs + MONTH_MS
    await write(names.map(name => ({ name, value: Buffer.alloc(100), expires })))
    await checkpoint()
  }
  const records = stored().length
  await write(names.map(name => ({ name, value: null })))
  engine.deleter.forgetExpired(PARTITION, DATA_ID, expires)
  await simulation.settle(engine.deleter.trim())
  expect(stored()).toEqual([])
  const loggedBytes = (renewals + 1) * SESSIONS * (names[0]!.length + 100)
  const bytes = wrote.mock.calls.reduce((sum, [count]) => sum + count, loggedBytes)
  return { records, bytes, credited: deleted.mock.calls.reduce((sum, call) => sum + (call[3] ?? 1), 0) }
}

test.each([
  [0, 0],
  [30, 1000],
  [30, 3_600_000],
  [30, 86_400_000]
])('%i renewals, %i ms apart, cost at most a quarter more than with rounding', async (renewals, everyMs) => {
  const rounded = await costOf(EXACT_EXPIRY_LEVEL - 1, renewals, everyMs)
  const exact = await costOf(EXACT_EXPIRY_LEVEL, renewals, everyMs)
  expect(exact.records).toBe(SESSIONS)
  expect(exact.bytes).toBeLessThanOrEqual(1.25 * rounded.bytes)
  expect(exact.credited).toBeLessThanOrEqual(rounded.credited)
})
