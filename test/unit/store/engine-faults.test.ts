/** Single faults of the storage engine: damage that it must report, and failures and delays that it must not take for damage. */
import { expect, test } from 'vitest'
import { BodyBytes } from '../../../store/log/body-bytes.ts'
import { BytePool } from '../../../store/log/byte-pool.ts'
import type { DurableState, StoreWrite } from '../../../store/log/effects.ts'
import { ERA_NUMBERS, NO_BALLOT } from '../../../store/log/entries.ts'
import { keptBody } from '../../../store/log/entry-codec.ts'
import { EngineHost, type RunningStore } from './engine-host.ts'
import { NO_COPIES, stateOf } from './engine-model.ts'

const STATE: DurableState = { ...stateOf(NO_COPIES), copy: 0, nextCopy: 1 }

/** An entry of about 1,100 bytes. */
function entry (seq: number): StoreWrite {
  const operations = [{ kind: 'put', key: Buffer.from('key'), value: Buffer.alloc(1000, seq) }] as const
  const body = keptBody({ kind: 'write', id: { client: 'c', number: seq, base: 0 }, operations }, new BytePool())
  return { kind: 'entry', copy: 0, entry: { seq, ballot: NO_BALLOT, body } }
}

/** A directory whose segments end after three entries. */
const newHost = (): EngineHost => new EngineHost(1, 'files', 6000)

const open = (host: EngineHost): Promise<RunningStore> => host.simulation.settle(host.open())

async function commit (host: EngineHost, { engine: { journal } }: RunningStore, writes: readonly StoreWrite[], state = STATE): Promise<void> {
  journal.add(0, [{ kind: 'state', state }, ...writes], new BodyBytes())
  await host.simulation.settle(journal.commit(true)!)
}

test('a forced partition starts its log again although a truncation has emptied it', async () => {
  const host = newHost()
  const store = await open(host)
  await commit(host, store, [entry(1), { kind: 'truncate', copy: 0, from: 1 }])
  await commit(host, store, [entry(ERA_NUMBERS)], { ...STATE, floor: ERA_NUMBERS - 1, applied: ERA_NUMBERS - 1 })
  host.crash(true)
  expect((await open(host)).partitions.get(0)!.entries.map(({ seq }) => seq)).toEqual([ERA_NUMBERS])
})

test('a write that fails during recovery is not reported as damage', async () => {
  for (let events = 0, isOpen = false; !isOpen; events++) {
    const host = newHost()
    await commit(host, await open(host), [entry(1)])
    host.crash(true)
    const opening = host.open().then(() => { isOpen = true }, (error: unknown) => { expect(error).toMatchObject({ code: 'STORE_DIRECTORY_INVALID' }) })
    await host.runEvents(events, () => isOpen)
    host.disk.failNextWrite()
    await host.simulation.settle(opening)
  }
})

test('the end of a segment is not visible to the collector before its commit resolves', async () => {
  const host = newHost()
  const { simulation, files, environment: { clock } } = host
  const store = await open(host)
  const dropped: number[] = []
  store.engine.start({ dropValues: ({ seq }) => { dropped.push(seq) }, failed: error => { throw error } })
  store.engine.reclaim(true)
  files.closeMs = 60_000
  const committed = commit(host, store, [entry(1), entry(2), entry(3)])
  for (let ms = 1000; ms < files.closeMs; ms += 1000) clock.setTimer(ms, () => { store.engine.tick(clock.now()) })
  await committed
  store.engine.stateWritten(0, STATE)
  await simulation.runFor(files.closeMs)
  expect(dropped).toEqual([])
})
