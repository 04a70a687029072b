/**
 * Tests the history checker against histories with a known verdict, and against a brute-force checker.
 *
 * The tests catch the following mutations: linearizing a pending get regardless of the register's value; applying a
 * write with an unknown outcome immediately, or never; never overwriting a value instead of keeping it until its last
 * get; treating observed writes as unobserved; sorting ends before starts at equal times; reporting a get without the
 * write that it observed; and trying only the first kind of write with an unknown outcome.
 */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { checkHistory } from '../../../../../store/testing/verify/checker.ts'
import type { HistoryOperation, RegisterValue } from '../../../../../store/testing/verify/history.ts'

type Line = readonly [kind: 'put' | 'del' | 'get', value: RegisterValue, start: number, end: number | undefined]

const history = (...lines: Line[]): HistoryOperation[] =>
  lines.map(([kind, value, start, end], process) => ({
    process,
    key: 'k',
    kind,
    start,
    end,
    ...(kind === 'put' ? { input: value } : kind === 'get' ? { output: value } : {})
  }))

const good: Record<string, HistoryOperation[]> = {
  'an empty history': [],
  'a get before any put': history(['get', undefined, 0, 1]),
  'sequential operations': history(
    ['put', 'a', 0, 1],
    ['get', 'a', 2, 3],
    ['del', undefined, 4, 5],
    ['get', undefined, 6, 7]
  ),
  'a get concurrent with a put sees it': history(['put', 'a', 0, 10], ['get', 'a', 1, 2]),
  'a get concurrent with a put does not see it': history(['put', 'a', 0, 10], ['get', undefined, 1, 2]),
  'two concurrent puts, ordered by a later get': history(
    ['put', 'a', 0, 10],
    ['put', 'b', 0, 10],
    ['get', 'b', 11, 12]
  ),
  'a put of unknown outcome that never happened': history(
    ['put', 'a', 0, undefined],
    ['get', undefined, 1, 2],
    ['get', undefined, 100, 101]
  ),
  'a put of unknown outcome that happened late': history(
    ['put', 'a', 0, undefined],
    ['get', undefined, 1, 2],
    ['get', 'a', 100, 101]
  ),
  'a deletion of unknown outcome that happened late': history(
    ['put', 'a', 0, 1],
    ['del', undefined, 2, undefined],
    ['get', 'a', 3, 4],
    ['get', undefined, 5, 6]
  ),
  'two deletions of unknown outcome, both seen': history(
    ['del', undefined, 0, undefined],
    ['del', undefined, 0, undefined],
    ['put', 'a', 1, 2],
    ['get', 'a', 3, 4],
    ['get', undefined, 5, 6],
    ['put', 'b', 7, 8],
    ['get', undefined, 9, 10]
  ),
  'puts and a deletion of unknown outcome that take effect out of order': history(
    ['put', 'x', 0, 1],
    ['del', undefined, 2, undefined],
    ['put', 'a', 2, undefined],
    ['put', 'a', 2, undefined],
    ['get', 'a', 3, 4],
    ['get', undefined, 5, 6],
    ['get', 'a', 7, 8]
  ),
  'a put that definitely failed and is not observed': [
    ...history(['get', undefined, 5, 6]),
    { process: 1, key: 'k', kind: 'put', input: 'a', start: 0, end: 1, definiteFailure: true }
  ],
  'a conditional write whose condition held': [
    ...history(['put', 'a', 0, 1], ['get', 'b', 4, 5]),
    { process: 2, key: 'k', kind: 'put', input: 'b', expected: { value: 'a' }, start: 2, end: 3 }
  ],
  'a conditional write of unknown outcome whose condition failed': [
    ...history(['put', 'a', 0, 1], ['get', 'a', 4, 5]),
    { process: 2, key: 'k', kind: 'put', input: 'b', expected: { value: undefined }, start: 2, end: undefined }
  ],
  'a value that expired': [
    ...history(['get', 'a', 2, 3], ['get', undefined, 9, 11]),
    { process: 2, key: 'k', kind: 'put', input: 'a', expiresAfter: 10, start: 0, end: 1 }
  ],
  'a value that expired between two puts with ifAbsent': [1, 11].map(
    (start, process): HistoryOperation => ({
      process,
      key: 'k',
      kind: 'put',
      input: start,
      expected: { value: undefined },
      expiresAfter: start + 9,
      start,
      end: start + 1
    })
  ),
  'a get without a response': history(['put', 'a', 0, 1], ['get', undefined, 2, undefined])
}

const bad: Record<string, HistoryOperation[]> = {
  'a stale read': history(['put', 'a', 0, 1], ['put', 'b', 2, 3], ['get', 'a', 4, 5]),
  'a lost update': history(['put', 'a', 0, 1], ['get', undefined, 2, 3]),
  'a value that was never written': history(['put', 'a', 0, 1], ['get', 'z', 2, 3]),
  'a value read before it was written': history(['get', 'a', 0, 1], ['put', 'a', 2, 3]),
  'a deletion undone': history(
    ['put', 'a', 0, 1],
    ['del', undefined, 2, 3],
    ['get', undefined, 4, 5],
    ['get', 'a', 6, 7]
  ),
  'reads that go back in time': history(
    ['put', 'a', 0, 1],
    ['put', 'b', 2, 20],
    ['get', 'b', 3, 4],
    ['get', 'a', 5, 6]
  ),
  'reads that disagree on the order of two puts': history(
    ['put', 'a', 0, 20],
    ['put', 'b', 0, 20],
    ['get', 'a', 1, 2],
    ['get', 'b', 3, 4],
    ['get', 'a', 5, 6]
  ),
  'a put of unknown outcome that happened twice': history(
    ['put', 'a', 0, undefined],
    ['get', 'a', 1, 2],
    ['put', 'b', 3, 4],
    ['get', 'b', 5, 6],
    ['get', 'a', 7, 8]
  ),
  'one deletion of unknown outcome that happened twice': history(
    ['del', undefined, 0, undefined],
    ['put', 'a', 1, 2],
    ['get', undefined, 3, 4],
    ['get', 'a', 5, 6],
    ['get', undefined, 7, 8],
    ['get', 'a', 9, 10]
  ),
  'a conditional write that applied although its condition was false': [
    ...history(['put', 'a', 0, 1]),
    { process: 2, key: 'k', kind: 'put', input: 'b', expected: { value: undefined }, start: 2, end: 3 }
  ],
  'two conditional writes that both replaced the same value': [
    ...history(['put', 'a', 0, 1]),
    ...['b', 'c'].map(
      (input, process): HistoryOperation => ({
        process,
        key: 'k',
        kind: 'put',
        input,
        expected: { value: 'a' },
        start: 2,
        end: 3
      })
    )
  ],
  'a value that expired too early': [
    ...history(['get', undefined, 8, 9]),
    { process: 2, key: 'k', kind: 'put', input: 'a', expiresAfter: 10, start: 0, end: 1 }
  ],
  'a value that expired and came back': [
    ...history(['get', undefined, 11, 12], ['get', 'a', 13, 14]),
    { process: 2, key: 'k', kind: 'put', input: 'a', expiresAfter: 10, start: 0, end: 1 }
  ],
  'a put that definitely failed but is observed': [
    ...history(['get', 'a', 5, 6]),
    { process: 1, key: 'k', kind: 'put', input: 'a', start: 0, end: 1, definiteFailure: true }
  ]
}

describe('known histories', () => {
  for (const [name, operations] of Object.entries(good))
    test(`linearizable: ${name}`, () => expect(checkHistory(operations)).toEqual({ ok: true }))
  for (const [name, operations] of Object.entries(bad)) {
    test(`not linearizable: ${name}`, () => {
      const result = checkHistory(operations)
      expect(result).toMatchObject({ ok: false, key: 'k' })
      // The reported operations must be contradictory on their own.
      if (!result.ok) expect(checkHistory(result.operations).ok).toBe(false)
    })
  }

  test('reports a value that was never written', () => {
    expect(checkHistory(bad['a value that was never written']!)).toMatchObject({
      reason: expect.stringContaining('no put had started to write')
    })
  })

  test('checks keys independently and reports only the faulty key', () => {
    const operations = [
      ...history(['put', 'a', 0, 1], ['get', 'a', 2, 3]),
      ...bad['a stale read']!.map(operation => ({ ...operation, key: 'other' }))
    ]
    expect(checkHistory(operations)).toMatchObject({ ok: false, key: 'other' })
  })
})

/** Applies the definition directly: tries every order of every subset that includes all completed operations. */
function bruteForce(operations: readonly HistoryOperation[]): boolean {
  const certain = operations.filter(
    operation => operation.definiteFailure !== true && !(operation.kind === 'get' && operation.end === undefined)
  )
  // Model expiry as a conditional delete with an unknown outcome.
  const expiries = certain.flatMap(({ key, input, expiresAfter }): HistoryOperation[] =>
    expiresAfter === undefined
      ? []
      : [{ process: -1, key, kind: 'del', expected: { value: input }, start: expiresAfter, end: undefined }]
  )
  const relevant = [...certain, ...expiries]
  const happened = new Set<HistoryOperation>()
  const search = (value: RegisterValue): boolean => {
    const left = relevant.filter(operation => !happened.has(operation))
    if (left.every(operation => operation.end === undefined)) return true
    for (const operation of left) {
      // Every operation that ended before this operation started must come first.
      if (left.some(other => other.end !== undefined && other.end < operation.start)) continue
      if (operation.kind === 'get' && operation.output !== value) continue
      if (operation.expected !== undefined && operation.expected.value !== value) continue
      happened.add(operation)
      const explained = search(
        operation.kind === 'put' ? operation.input : operation.kind === 'del' ? undefined : value
      )
      happened.delete(operation)
      if (explained) return true
    }
    return false
  }
  return search(undefined)
}

const randomOperation = fc
  .record({
    process: fc.nat(3),
    kind: fc.constantFrom('put', 'put', 'del', 'get', 'get', 'get'),
    value: fc.constantFrom<RegisterValue>(undefined, 'a', 'b', 'c'),
    start: fc.nat(12),
    length: fc.nat(6),
    unknown: fc.boolean(),
    expected: fc.option(fc.constantFrom<RegisterValue>(undefined, 'a', 'b', 'c'), { freq: 2, nil: null })
  })
  .map(
    ({ process, kind, value, start, length, unknown, expected }): HistoryOperation => ({
      process,
      key: 'k',
      kind: kind as HistoryOperation['kind'],
      start,
      end: unknown && kind !== 'get' ? undefined : start + length,
      ...(kind === 'put' ? { input: value ?? 'd' } : kind === 'get' ? { output: value } : {}),
      ...(kind === 'get' || expected === null ? {} : { expected: { value: expected } })
    })
  )

/** Histories in which each put writes a unique value, possibly with a TTL, and other operations refer to the values. */
const withTtl = fc.tuple(randomOperation, fc.option(fc.nat(8)))
const uniqueHistory = fc.array(withTtl, { maxLength: 7 }).map(all =>
  all.map(([operation, ttl], index): HistoryOperation => {
    const unique = (value: RegisterValue): RegisterValue => {
      const place = { a: 0, b: 1, c: 2 }[value as 'a' | 'b' | 'c']
      return place === undefined ? undefined : all.findIndex(([other], at) => other.kind === 'put' && at >= place)
    }
    const { kind, output, expected, start } = operation
    return {
      ...operation,
      ...(kind === 'put' ? { input: index } : {}),
      ...(kind === 'get' ? { output: unique(output) } : {}),
      ...(expected === undefined ? {} : { expected: { value: unique(expected.value) } }),
      ...(kind === 'put' && ttl !== null ? { expiresAfter: start + ttl } : {})
    }
  })
)

describe('compared with a brute-force checker', () => {
  test('agrees when values repeat', async () => {
    await fc.assert(
      fc.property(fc.array(randomOperation, { maxLength: 7 }), operations => {
        expect(checkHistory(operations).ok).toBe(bruteForce(operations))
      }),
      { numRuns: 4000 }
    )
  })

  test('agrees when every put writes a unique value', async () => {
    let rejected = 0
    await fc.assert(
      fc.property(uniqueHistory, operations => {
        const expected = bruteForce(operations)
        if (!expected) rejected++
        expect(checkHistory(operations).ok).toBe(expected)
      }),
      { numRuns: 4000 }
    )
    // Both verdicts must be common, or the comparison would prove little.
    expect(rejected).toBeGreaterThan(400)
    expect(rejected).toBeLessThan(3600)
  })

  test('reports a minimal, contradictory subset of the history', async () => {
    await fc.assert(
      fc.property(fc.oneof(uniqueHistory, fc.array(randomOperation, { maxLength: 7 })), operations => {
        const result = checkHistory(operations)
        if (result.ok) return
        expect(bruteForce(result.operations)).toBe(false)
        for (const operation of result.operations) {
          // Ignore `end`: a write that ended after the contradiction is reported without it.
          const isSame = (other: HistoryOperation): boolean =>
            other.start === operation.start &&
            other.kind === operation.kind &&
            other.input === operation.input &&
            other.output === operation.output
          expect(operations.some(isSame)).toBe(true)
          if (operation.kind !== 'get') continue
          expect(bruteForce(result.operations.filter(other => other !== operation))).toBe(true)
          // A reported get comes with every write of its value that started before the contradiction.
          const latest = Math.max(...result.operations.filter(other => other.kind === 'get').map(other => other.end!))
          const isWriter = (other: HistoryOperation): boolean =>
            other.kind !== 'get' && other.input === operation.output && other.start <= latest
          expect(result.operations.filter(isWriter).length).toBe(operations.filter(isWriter).length)
        }
      }),
      { numRuns: 2000 }
    )
  })
})

/** Generates the history of a truly atomic register: each operation takes effect at one instant in its interval. */
function atomicHistory(seed: number, workers: number, perWorker: number, unknown: number): HistoryOperation[] {
  const random = new SeededRandom(seed)
  const drafts: { operation: HistoryOperation; moment: number }[] = []
  for (let process = 0; process < workers; process++) {
    let time = random.next()
    for (let index = 0; index < perWorker; index++) {
      const start = time
      const end = start + random.next() * 10
      time = end + random.next()
      const kind = random.pick(['put', 'put', 'put', 'del', 'get', 'get', 'get', 'get'] as const)
      const lost = kind !== 'get' && random.chance(unknown)
      const moment = !lost
        ? random.between(start, end)
        : random.chance(0.5)
          ? random.between(start, start + 100)
          : Infinity
      const input = kind === 'put' ? { input: `${process}.${index}` } : {}
      drafts.push({ moment, operation: { process, key: 'k', kind, start, end: lost ? undefined : end, ...input } })
    }
  }
  let value: RegisterValue
  return drafts
    .sort((a, b) => a.moment - b.moment)
    .map(({ operation, moment }) => {
      if (operation.kind === 'get') return { ...operation, output: value }
      if (moment !== Infinity) value = operation.input
      return operation
    })
}

describe('long histories', () => {
  test('accepts 4,000 operations by 8 clients on one key, some with an unknown outcome', () => {
    expect(checkHistory(atomicHistory(1, 8, 500, 0.01))).toEqual({ ok: true })
  })

  test('finds one stale read among 4,000 operations and explains it with fewer than six', () => {
    const operations = atomicHistory(2, 8, 500, 0)
    const last = operations.findLastIndex(operation => operation.kind === 'get' && operation.output !== undefined)
    operations[last] = { ...operations[last]!, output: operations.find(operation => operation.kind === 'put')!.input! }
    const result = checkHistory(operations)
    expect(result.ok).toBe(false)
    if (!result.ok) expect(result.operations.length).toBeLessThan(6)
  })
})
