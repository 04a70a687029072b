/**
 * The conformance suite for storage plugins.
 *
 * Owns: the databases that it opens, in subdirectories of `directory`.
 */
import { MemoryLevel } from 'memory-level'
import { type Database, readRecord, SeededRandom, type StorageFactory } from '../../../membership/environment/index.ts'
import { compactable } from '../../server/storage/database/compactor.ts'
import { checkDatabase, selfTestStorage } from '../../server/storage/directory/self-test.ts'
import { recordsOf } from '../../server/storage/reads/record-source.ts'
import { type Filled, plainCount, withDefaults } from '../../../membership/base/index.ts'
import { optionChecks } from '../../base/validation.ts'
import { type Check, runChecks } from './check.ts'
import { expect } from './expect.ts'
import { runNodeOn } from './storage-node.ts'
import type { Supervisor } from './supervisor.ts'

/** Options for `checkStorage`. */
export interface StorageExpectations {
  /**
   * The parent directory of the test databases. The suite does not remove it.
   * @default 'check-storage'
   */
  readonly directory?: string | undefined
  /**
   * How many random seeds the randomized rule runs with.
   * @default 2
   */
  readonly seeds?: number | undefined
}

interface StorageSetting extends Filled<StorageExpectations> {
  readonly storage: StorageFactory
}

const BYTES = Object.freeze({ keyEncoding: 'view', valueEncoding: 'view' } as const)
const STEPS = 400
const LARGE_VALUE_BYTES = 4 * 1024 * 1024
/** Exceeds the key limit of engines that have one, which is the only way for the suite to make a batch fail. */
const HUGE_KEY_BYTES = 70_000
const REOPENINGS = 5
const CONCURRENT_CALLS = 16

type Entries = readonly (readonly [Uint8Array, Uint8Array | undefined])[]

type Operation = { type: 'put'; key: Uint8Array; value: Uint8Array } | { type: 'del'; key: Uint8Array }

const bytes = (text: string): Buffer => Buffer.from(text)
const texts = (entries: Entries): string[] =>
  entries.map(([key, value]) => `${Buffer.from(key).toString('hex')}=${Buffer.from(value ?? []).toString('hex')}`)
const all = async (database: Database, range: object = {}): Promise<string[]> =>
  texts(await database.iterator<Uint8Array, Uint8Array>({ ...range, ...BYTES }).all())

async function writeChained(database: Database, operations: readonly Operation[], options: object): Promise<void> {
  const batch = database.batch()
  for (const operation of operations) {
    if (operation.type === 'put') batch.put(operation.key, operation.value, BYTES)
    else batch.del(operation.key, BYTES)
  }
  await batch.write(options)
}

/** Reads a range in each of the ways that a node uses. */
async function readEveryWay(database: Database, range: object, pageSize: number): Promise<object> {
  const iterate = (options: object = {}) =>
    database.iterator<Uint8Array, Uint8Array>({ ...range, ...BYTES, ...options })
  const hex = (key: Uint8Array): string => Buffer.from(key).toString('hex')
  const [single, paged]: [Uint8Array, Uint8Array][][] = [[], []]
  for await (const entry of iterate()) single!.push(entry)
  const pages = iterate({ highWaterMarkBytes: 1, fillCache: false })
  for (let page; paged!.length <= single!.length && (page = await pages.nextv(pageSize)).length > 0;)
    paged!.push(...page)
  await pages.close()
  return {
    all: await all(database, range),
    next: texts(single!),
    nextv: texts(paged!),
    keys: (await database.keys<Uint8Array>({ ...range, keyEncoding: 'view' }).all()).map(hex),
    withoutValues: (await iterate({ values: false }).all()).map(([key]) => hex(key))
  }
}

let runs = 0
const newPlace = (directory: string): string => `${directory}/${process.pid}-${++runs}`

/** Gives a rule its own directories, and closes the databases that it leaves open. */
async function withDatabases(
  { storage, directory }: StorageSetting,
  supervisor: Supervisor,
  run: (open: (name: string) => Promise<Database>) => Promise<void>
): Promise<void> {
  const place = newPlace(directory)
  await run(async name => {
    const database = storage(`${place}-${name}`)
    checkDatabase(database, directory)
    await database.open()
    supervisor.defer(() => database.close())
    supervisor.progressed()
    return database
  })
}

/** Generates random keys, ranges and batches. The keys are short so that they collide. */
class RandomInputs {
  readonly #random: SeededRandom

  constructor(seed: number) {
    this.#random = new SeededRandom(seed)
  }

  below(limit: number): number {
    return this.#random.below(limit)
  }
  key(): Uint8Array {
    return Uint8Array.from({ length: 1 + this.below(3) }, () => [0, 1, 127, 128, 255][this.below(5)]!)
  }

  range(): object {
    return {
      ...(this.below(4) === 0 ? {} : { [this.below(2) === 0 ? 'gt' : 'gte']: this.key() }),
      ...(this.below(4) === 0 ? {} : { [this.below(2) === 0 ? 'lt' : 'lte']: this.key() }),
      reverse: this.below(2) === 0,
      limit: this.below(2) === 0 ? -1 : this.below(6)
    }
  }

  operations(step: number): Operation[] {
    return Array.from({ length: 1 + this.below(5) }, (_, index) =>
      this.below(3) === 0
        ? { type: 'del', key: this.key() }
        : { type: 'put', key: this.key(), value: Uint8Array.of(step & 255, step >> 8, index) }
    )
  }
}

export const STORAGE_CHECKS: readonly Check<StorageSetting>[] = [
  {
    name: 'passes the self-test that a node runs at startup',
    isPrerequisite: true,
    run: (setting, supervisor) =>
      withDatabases(setting, supervisor, async open => {
        await selfTestStorage(await open('tried'), setting.directory)
      })
  },
  {
    name: 'matches a reference model under random reads, writes, ranges and deletes',
    run: (setting, supervisor) =>
      withDatabases(setting, supervisor, async open => {
        for (let seed = 1; seed <= setting.seeds; seed++) {
          const inputs = new RandomInputs(seed)
          const database = await open(`random-${seed}`)
          const model = new MemoryLevel({ storeEncoding: 'view', ...BYTES }) as unknown as Database
          await model.open()
          for (let step = 0; step < STEPS; step++) {
            supervisor.progressed()
            const [choice, range] = [inputs.below(10), inputs.range()]
            if (choice < 4) {
              const operations = inputs.operations(step)
              const options = { ...BYTES, sync: step % 16 === 0 }
              await model.batch(operations, options)
              if (choice < 2) await database.batch(operations, options)
              else await writeChained(database, operations, options)
            } else if (choice === 4) {
              for (const each of [database, model]) await each.clear({ ...range, keyEncoding: 'view' })
            } else if (choice < 8) {
              const pageSize = 1 + inputs.below(8)
              expect(
                await readEveryWay(database, range, pageSize),
                `the entries of the range ${JSON.stringify(range)}`
              ).toEqual(await readEveryWay(model, range, pageSize))
            } else {
              const keys = [inputs.key(), inputs.key(), inputs.key()]
              const read = async (from: Database): Promise<string[]> => {
                const values = (await from.getMany(keys, BYTES)) as (Uint8Array | undefined)[]
                values.push(await readRecord(from, keys[0]!))
                return texts(values.map((value, index) => [keys[index % keys.length]!, value] as const))
              }
              expect(await read(database), 'the values of three keys').toEqual(await read(model))
            }
          }
          await model.close()
        }
      })
  },
  {
    name: 'keeps its data when the directory is reopened',
    run: (setting, supervisor) =>
      withDatabases(setting, supervisor, async open => {
        const written: string[] = []
        for (let time = 0; time < REOPENINGS; time++) {
          const database = await open('again')
          expect(await all(database), `the entries after ${plainCount(time, 'close')}`).toEqual(written)
          await database.batch([{ type: 'put', key: bytes(`key ${time}`), value: bytes('value') }], {
            ...BYTES,
            sync: true
          } as object)
          written.push(...texts([[bytes(`key ${time}`), bytes('value')]]))
          await database.close()
        }
      })
  },
  {
    name: 'writes nothing of a batch that fails',
    run: (setting, supervisor) =>
      withDatabases(setting, supervisor, async open => {
        const database = await open('failing')
        await database.put(bytes('old'), bytes('value'), BYTES)
        const before = await all(database)
        const batch = database.batch().del(bytes('old'), BYTES)
        for (const key of [bytes('first'), Buffer.alloc(HUGE_KEY_BYTES, 'k'), bytes('last')])
          batch.put(key, bytes('value'), BYTES)
        const [outcome] = await Promise.allSettled([batch.write({ sync: true } as object)])
        if (outcome.status === 'rejected')
          expect(await all(database), 'the entries after a batch with a key that is too long').toEqual(before)
        else
          expect((await all(database)).length, 'number of entries after a batch with a very long key').toBe(
            before.length + 2
          )
        await database.clear()
      })
  },
  {
    name: 'keeps directories separate',
    run: (setting, supervisor) =>
      withDatabases(setting, supervisor, async open => {
        const [one, other] = [await open('one'), await open('other')]
        await one.put(bytes('key'), bytes('value'), BYTES)
        expect(await all(other), 'the entries of the other directory').toEqual([])
      })
  },
  {
    name: 'stores a 4 MiB value',
    run: (setting, supervisor) =>
      withDatabases(setting, supervisor, async open => {
        const database = await open('long')
        const value = Buffer.alloc(LARGE_VALUE_BYTES, 'coterie')
        await database.put(bytes('key'), value, BYTES)
        const found = await readRecord(database, bytes('key'))
        expect(found !== undefined && Buffer.compare(found, value) === 0, 'the value is read back intact').toBe(true)
      })
  },
  {
    name: 'returns values that later reads and writes do not change',
    run: (setting, supervisor) =>
      withDatabases(setting, supervisor, async open => {
        const database = await open('memory')
        await database.put(bytes('key'), bytes('first'), BYTES)
        const first = (await readRecord(database, bytes('key')))!
        await database.put(bytes('key'), bytes('other'), BYTES)
        for (let index = 0; index < 100; index++) {
          await database.put(bytes(`more ${index}`), bytes('more'), BYTES)
          supervisor.progressed()
        }
        await readRecord(database, bytes('more 1'))
        expect(Buffer.from(first).toString(), 'the value that was read first').toBe('first')
      })
  },
  {
    name: 'can be closed while an iterator is open',
    run: (setting, supervisor) =>
      withDatabases(setting, supervisor, async open => {
        const database = await open('iterating')
        for (let index = 0; index < 10; index++) await database.put(bytes(`key ${index}`), bytes('value'), BYTES)
        await database.iterator(BYTES).nextv(3)
        await database.close()
        expect((await all(await open('iterating'))).length, 'number of entries after reopening').toBe(10)
      })
  },
  {
    name: `keeps all of many concurrent writes while ${CONCURRENT_CALLS} iterators are open, which must not exhaust a connection pool`,
    run: (setting, supervisor) =>
      withDatabases(setting, supervisor, async open => {
        const database = await open('concurrent')
        const entries = Array.from(
          { length: CONCURRENT_CALLS },
          (_, index) => [Buffer.of(1, index), Buffer.of(index)] as const
        )
        const iterators = entries.map(() => database.iterator(BYTES))
        await Promise.all(iterators.map(iterator => iterator.nextv(1)))
        await Promise.all(
          entries.map(([key, value]) => writeChained(database, [{ type: 'put', key, value }], { sync: true }))
        )
        await Promise.all(iterators.map(iterator => iterator.close()))
        expect(await all(database), 'the entries').toEqual(texts(entries))
      })
  },
  {
    name: 'has a working getSync, approximateSize and compactRange, if it offers them',
    run: (setting, supervisor) =>
      withDatabases(setting, supervisor, async open => {
        const database = await open('optional')
        const [key, absent] = [bytes('key'), bytes('last')]
        await database.put(key, bytes('value'), BYTES)
        const { getSync } = recordsOf(database)
        if (getSync !== undefined) {
          expect(getSync(absent), 'the result of getSync for an absent key').toBe(undefined)
          expect(texts([[key, getSync(key)]]), 'the result of getSync').toEqual(await all(database))
        }
        const able = compactable(database)
        if (able === undefined) return
        const size = await able.approximateSize(key, absent, { keyEncoding: 'view' })
        expect(size >= 0, 'approximateSize resolves to a number of bytes').toBe(true)
        await able.compactRange(key, absent, { keyEncoding: 'view' })
        expect(await all(database), 'the entries after compactRange').toEqual(texts([[key, bytes('value')]]))
      })
  },
  {
    name: 'runs a node that writes, reads and restarts',
    run: ({ storage, directory }, supervisor) => runNodeOn(storage, `${newPlace(directory)}-node`, supervisor)
  }
]

/**
 * Validates the expectations and fills in defaults.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function storageSetting(storage: StorageFactory, expectations: StorageExpectations = {}): StorageSetting {
  const { integer, names, text } = optionChecks
  names(expectations, ['directory', 'seeds'], 'expectation')
  const setting = withDefaults({ storage, directory: 'check-storage', seeds: 2 }, expectations)
  text(setting.directory, 'directory', Infinity)
  integer(setting.seeds, 'seeds', 1, Number.MAX_SAFE_INTEGER)
  return setting
}

/**
 * Runs the conformance suite for a storage plugin, which includes running a node on it. It takes a few seconds.
 *
 * The suite cannot verify that a write with `sync` has reached the disk. To test that, cut the machine's power
 * during writes, or trace its system calls. Killing the process tests only crash recovery.
 * @param storage a function that returns the database for a directory, as passed to `startNode`
 * @throws {ConformanceError} listing every rule that the storage violates, or only the self-test if a node would refuse
 * the storage
 * @throws {StoreError} STORE_INVALID_OPTIONS if `expectations` is invalid
 */
export async function checkStorage(storage: StorageFactory, expectations?: StorageExpectations): Promise<void> {
  await runChecks('storage', STORAGE_CHECKS, storageSetting(storage, expectations))
}
