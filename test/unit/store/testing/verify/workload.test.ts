/**
 * Tests the workload and checks of `coterie verify` on an in-memory database. A correct database must pass, and each
 * injected bug in conditions or scans must be detected.
 *
 * The tests catch the following mutations: not comparing pages with versions; recording a failed condition as a plain
 * failure, or ignoring it when its value is unknown; recording deletes without versions; not recording the keys that a
 * scan omits; and omitting the condition from a history line.
 */
import { describe, expect, test } from 'vitest'
import { Simulation } from '../../../../../store/testing/world/simulation.ts'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { checkHistory } from '../../../../../store/testing/verify/checker.ts'
import type { HistoryOperation } from '../../../../../store/testing/verify/history.ts'
import { historyLine } from '../../../../../store/testing/verify/history-file.ts'
import { checkPages } from '../../../../../store/testing/verify/pages.ts'
import { checkVersions } from '../../../../../store/testing/verify/versions.ts'
import { runWorkload, type WorkloadResult } from '../../../../../store/testing/verify/workload.ts'
import { Steps, type WorkloadEntry, type WorkloadDatabase } from '../../../../../store/testing/verify/workload-steps.ts'

type Batch = Parameters<WorkloadDatabase['batch']>[0]
type Condition = Pick<Batch[number], 'ifVersion' | 'ifAbsent'>

/** A bug to inject into the database. */
type Fault =
  | 'a write that applies despite a failed condition'
  | 'an ignored condition'
  | 'a failed condition that reports a stale version'
  | 'a condition that fails spuriously'
  | 'a batch that partly applies despite a failed condition'
  | 'a scan that omits a key'
  | 'a scan that returns a stale value'
  | 'a tag scan that is not consistent'
  | 'a scan that returns a deleted key'

class DatabaseError extends Error {
  readonly code: string
  readonly definite: boolean
  readonly version: number | undefined
  readonly operation: number | undefined

  constructor(code: string, definite: boolean, { version, operation }: { version?: number; operation?: number } = {}) {
    super(code)
    this.code = code
    this.definite = definite
    this.version = version
    this.operation = operation
  }
}

/**
 * An in-memory database. Each operation takes effect at some instant between the call and the response, and some
 * responses are lost.
 */
class TestDatabase implements WorkloadDatabase {
  readonly #simulation: Simulation
  readonly #fault: Fault | undefined
  readonly #data = new Map<string, WorkloadEntry>()
  /** Each key's entry before its last change. */
  readonly #past = new Map<string, WorkloadEntry | undefined>()
  #version = 0

  constructor(simulation: Simulation, fault?: Fault) {
    this.#simulation = simulation
    this.#fault = fault
  }

  #faulty(fault: Fault): boolean {
    return this.#fault === fault && this.#simulation.random.chance(0.1)
  }

  #sleep(): Promise<void> {
    return new Promise(resolve => {
      this.#simulation.clock.setTimer(this.#simulation.random.next() * 10, resolve)
    })
  }

  async #perform<Result>(act: () => Result): Promise<Result> {
    await this.#sleep()
    const roll = this.#simulation.random.next()
    if (roll < 0.02) throw new DatabaseError('STORE_OVERLOADED', true)
    if (roll < 0.04) {
      // The operation takes effect late, or never.
      if (roll < 0.03)
        void this.#sleep()
          .then(this.#sleep.bind(this))
          .then(act)
          .catch(() => {})
      throw new DatabaseError('STORE_DEADLINE_EXCEEDED', false)
    }
    const result = act()
    await this.#sleep()
    return result
  }

  #holds(key: string, { ifVersion, ifAbsent }: Condition): boolean {
    const version = this.#data.get(key)?.version ?? 0
    return (ifVersion === undefined || ifVersion === version) && (ifAbsent !== true || version === 0)
  }

  #set(key: string, entry: WorkloadEntry | undefined): void {
    this.#past.set(key, this.#data.get(key))
    if (entry === undefined) this.#data.delete(key)
    else this.#data.set(key, entry)
  }

  #write(operations: Batch): number {
    const failed = this.#faulty('an ignored condition')
      ? -1
      : operations.findIndex(operation => !this.#holds(operation.key, operation))
    const invented = operations.findIndex(({ ifVersion }) => ifVersion !== undefined)
    const version = ++this.#version
    const apply = (operation: Batch[number]): void => {
      this.#set(operation.key, operation.type === 'put' ? { value: operation.value, version } : undefined)
    }
    if (failed >= 0) {
      const { key } = operations[failed]!
      const reported = this.#faulty('a failed condition that reports a stale version')
        ? (this.#past.get(key)?.version ?? 0)
        : (this.#data.get(key)?.version ?? 0)
      if (this.#faulty('a write that applies despite a failed condition')) operations.forEach(apply)
      if (this.#faulty('a batch that partly applies despite a failed condition'))
        operations.filter((_, index) => index !== failed).forEach(apply)
      throw new DatabaseError('CONDITION_FAILED', true, { version: reported, operation: failed })
    }
    if (invented >= 0 && this.#faulty('a condition that fails spuriously'))
      throw new DatabaseError('CONDITION_FAILED', true, { version: 0, operation: invented })
    operations.forEach(apply)
    return version
  }

  get(key: string): Promise<string | undefined> {
    return this.#perform(() => this.#data.get(key)?.value)
  }

  getEntry(key: string): Promise<WorkloadEntry | undefined> {
    return this.#perform(() => this.#data.get(key))
  }

  async getMany(keys: string[]): Promise<(string | undefined)[]> {
    return await Promise.all(keys.map(key => this.get(key)))
  }

  async put(key: string, value: string): Promise<void> {
    await this.putEntry(key, value)
  }

  putEntry(key: string, value: string, options: Condition = {}): Promise<number> {
    return this.#perform(() => this.#write([{ type: 'put', key, value, ...options }]))
  }

  async del(key: string, options: Condition = {}): Promise<void> {
    await this.#perform(() => this.#write([{ type: 'del', key, ...options }]))
  }

  async batch(operations: Batch): Promise<void> {
    await this.batchEntries(operations)
  }

  batchEntries(operations: Batch): Promise<number[]> {
    return this.#perform(() => {
      const version = this.#write(operations)
      return operations.map(() => version)
    })
  }

  iterator({ gte, lt, reverse }: { gte: string; lt: string; reverse: boolean }): {
    all(): Promise<[string, string][]>
  } {
    return {
      all: async () => {
        const within = (key: string): boolean => key >= gte && key < lt
        const torn = gte.includes('{') && this.#fault === 'a tag scan that is not consistent'
        // A torn scan reads each key at a different instant.
        const found = torn
          ? (
              await Promise.all(
                ['0', '1', '2', '3'].map(async number => [gte + number, await this.get(gte + number)] as const)
              )
            ).flatMap(([key, value]): [string, string][] => (value === undefined ? [] : [[key, value]]))
          : await this.#perform(() =>
              [...this.#data].filter(([key]) => within(key)).map(([key, { value }]): [string, string] => [key, value])
            )
        const some = found[Math.floor(this.#simulation.random.next() * found.length)]
        if (some !== undefined && this.#faulty('a scan that omits a key')) found.splice(found.indexOf(some), 1)
        const past = some === undefined ? undefined : this.#past.get(some[0])
        if (past !== undefined && this.#faulty('a scan that returns a stale value')) some![1] = past.value
        const deleted = [...this.#past].find(
          ([key, entry]) => within(key) && entry !== undefined && !found.some(([other]) => other === key)
        )
        if (deleted !== undefined && this.#faulty('a scan that returns a deleted key'))
          found.push([deleted[0], deleted[1]!.value])
        found.sort(([a], [b]) => (a < b ? -1 : 1) * (reverse ? -1 : 1))
        return found
      }
    }
  }
}

/** Returns the first problem that the checks of `coterie verify` find. */
function verdict(history: readonly HistoryOperation[]): string | undefined {
  const checked = checkHistory(history)
  return checked.ok ? (checkVersions(history) ?? checkPages(history)) : checked.reason
}

function run(seed: number, fault?: Fault): Promise<WorkloadResult> {
  const simulation = new Simulation({ seed })
  const work = runWorkload(
    { clock: simulation.clock, random: simulation.random.fork('workload') },
    {
      clients: [new TestDatabase(simulation, fault)],
      workers: 6,
      keys: 8,
      operationsPerWorker: 100,
      prefix: 'w',
      weights: { put: 2, del: 1, get: 2, getEntry: 3, putIf: 4, delIf: 1, batchIf: 3, scan: 1, scanTag: 2 }
    }
  )
  return simulation.settle(work)
}

const faults: readonly Fault[] = [
  'a write that applies despite a failed condition',
  'an ignored condition',
  'a failed condition that reports a stale version',
  'a condition that fails spuriously',
  'a batch that partly applies despite a failed condition',
  'a scan that omits a key',
  'a scan that returns a stale value',
  'a tag scan that is not consistent',
  'a scan that returns a deleted key'
]

describe('a database', () => {
  test('that is correct passes despite failures and lost responses', async () => {
    for (let seed = 1; seed <= 10; seed++) {
      const { history, errors } = await run(seed)
      expect(verdict(history), `seed ${seed}`).toBeUndefined()
      expect(errors).toMatchObject({
        STORE_DEADLINE_EXCEEDED: expect.any(Number),
        STORE_OVERLOADED: expect.any(Number)
      })
      const [held, failed, unknown] = [
        history.filter(({ expected, end }) => expected !== undefined && end !== undefined),
        history.filter(({ kind, call, end }) => kind === 'get' && call!.action.endsWith('If') && end !== undefined),
        history.filter(
          ({ expected, end, definiteFailure }) =>
            expected !== undefined && end === undefined && definiteFailure !== true
        )
      ]
      expect(history.some(({ kind, version }) => kind === 'del' && version !== undefined)).toBe(true)
      expect(Math.min(held.length, failed.length, unknown.length), `seed ${seed}`).toBeGreaterThan(0)
    }
  })

  test.each(faults)('with %s fails the checks', async fault => {
    const found: number[] = []
    for (let seed = 1; seed <= 5; seed++) {
      // Some responses contradict their own request, which makes the workload throw.
      const wrong = await run(seed, fault).then(
        ({ history }) => verdict(history),
        (error: unknown) => String(error)
      )
      if (wrong !== undefined) found.push(seed)
    }
    // Faults are injected at random, so not every seed exposes them.
    expect(found.length, `seeds ${found.join()}`).toBeGreaterThanOrEqual(2)
  })
})

test('runs every action once with allFirst, however low its weight', () => {
  const weights = { put: 1000, del: 0, get: 0, batch: 0, getMany: 0, scan: 0.001, putIf: 0.001 }
  const actions = (allFirst: boolean): string[] => {
    const steps = new Steps(new SeededRandom(1), { keys: 8, prefix: 'w', ttlMsMax: 1000, weights, allFirst })
    return Array.from({ length: 6 }, () => steps.choose(0).action)
  }
  expect(actions(true)).toEqual(['put', 'scan', 'putIf', 'put', 'put', 'put'])
  expect(new Set(actions(false))).toEqual(new Set(['put']))
})

describe('a page of a scan', () => {
  const page = (number: number, start: number, values: Record<string, string | undefined>): HistoryOperation[] =>
    Object.entries(values).map(([key, output]) => ({
      process: 1,
      key,
      kind: 'get',
      ...(output === undefined ? {} : { output }),
      call: { number, action: 'scanTag', page: true },
      start,
      end: start + 1
    }))
  const put = (key: string, input: string, version: number, start: number): HistoryOperation => ({
    process: 2,
    key,
    kind: 'put',
    input,
    version,
    start,
    end: start + 50
  })
  const writes = [
    put('a', 'a1', 1, 0),
    put('b', 'b1', 1, 0),
    put('a', 'a2', 2, 10),
    put('b', 'b2', 2, 10),
    put('c', 'c3', 3, 20)
  ]

  test('must reflect whole batches, and every write before its newest value', () => {
    for (const values of [
      { a: 'a1', b: 'b1', c: undefined },
      { a: 'a2', b: 'b2', c: undefined },
      { a: 'a2', b: 'b2', c: 'c3' },
      { c: 'c3' }
    ]) {
      expect(checkPages([...writes, ...page(1, 30, values)])).toBeUndefined()
    }
    expect(checkPages([...writes, ...page(1, 30, { a: 'a1', b: 'b2' })])).toContain(
      'a=a1 (version 1), although a was already at version 2'
    )
    expect(checkPages([...writes, ...page(1, 30, { a: 'a2', b: 'b1' })])).toContain('b=b1')
    expect(checkPages([...writes, ...page(1, 30, { b: 'b1', c: 'c3' })])).toContain('b=b1')
    // Two separate pages may show different instants.
    expect(checkPages([...writes, ...page(1, 30, { a: 'a1' }), ...page(2, 30, { b: 'b2' })])).toBeUndefined()
  })

  test('must not contain a value that was deleted before its newest value', () => {
    const deletion: HistoryOperation = { process: 2, key: 'a', kind: 'del', version: 3, start: 20, end: 70 }
    expect(checkPages([...writes, deletion, ...page(1, 30, { a: 'a2', c: 'c3' })])).toContain(
      'although a was already at version 3'
    )
    expect(checkPages([...writes, deletion, ...page(1, 30, { c: 'c3', a: undefined })])).toBeUndefined()
  })
})

describe('versions', () => {
  const at = (start: number): { process: number; key: string; start: number; end: number } => ({
    process: 1,
    key: 'k',
    start,
    end: start + 1
  })

  test('of deletes and unknown values must increase, and a delete cannot share its version with a value', () => {
    expect(
      checkVersions([
        { ...at(0), kind: 'put', input: 'a', version: 1 },
        { ...at(2), kind: 'del', version: 2 },
        { ...at(4), kind: 'get', version: 3, valueUnknown: true }
      ])
    ).toBeUndefined()
    expect(
      checkVersions([
        { ...at(0), kind: 'del', version: 2 },
        { ...at(2), kind: 'put', input: 'a', version: 1 }
      ])
    ).toContain('after version 2')
    expect(
      checkVersions([
        { ...at(0), kind: 'del', version: 2 },
        { ...at(0), kind: 'put', input: 'a', version: 2 }
      ])
    ).toContain('belongs to both a deletion and a')
    expect(
      checkVersions([
        { ...at(0), kind: 'put', input: 'a', version: 2 },
        { ...at(2), kind: 'get', version: 1, valueUnknown: true }
      ])
    ).toContain('after version 2')
    expect(
      checkVersions([
        { ...at(0), kind: 'del', version: 2 },
        { ...at(2), kind: 'get', version: 2, valueUnknown: true }
      ])
    ).toContain('belongs to a deletion')
  })
})

test('writes conditions, versions and call numbers to the history file', () => {
  const call = { number: 7, action: 'putIf' }
  expect(
    JSON.parse(
      historyLine({
        process: 1,
        key: 'k',
        kind: 'put',
        input: 'b',
        expected: { value: undefined },
        version: 9,
        call,
        start: 1,
        end: 2.5
      })
    )
  ).toEqual({
    process: 1,
    type: 'put',
    key: 'k',
    input: 'b',
    output: null,
    start: 1_000_000,
    end: 2_500_000,
    expires: null,
    condition: { value: null },
    version: 9,
    action: 'putIf',
    call: 7,
    outcome: 'ok'
  })
  const line = (operation: Partial<HistoryOperation>): unknown =>
    JSON.parse(historyLine({ process: 1, key: 'k', kind: 'put', input: 'b', start: 1, end: undefined, ...operation }))
  expect(line({})).toMatchObject({
    condition: null,
    version: null,
    action: 'put',
    call: null,
    end: null,
    outcome: 'unknown'
  })
  expect(line({ expected: { value: 'a' }, definiteFailure: true })).toMatchObject({
    condition: { value: 'a' },
    outcome: 'failed'
  })
  expect(line({ kind: 'get', input: undefined, version: 3, valueUnknown: true, end: 2 })).toMatchObject({
    type: 'get',
    output: null,
    version: 3,
    end: 2_000_000,
    outcome: 'unknown'
  })
})
