/** The scanner accepts every valid batch in any chunks, and refuses a body that would expand at its first bytes. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { parseBatch } from '../../../../../store/http/data/batch.ts'
import { BatchScanner } from '../../../../../store/http/data/batch-scanner.ts'
import { WIRE_LIMITS } from '../../../../../store/protocol/records/wire-limits.ts'

const scan = (text: string): void => new BatchScanner().scan(Buffer.from(text))

test('counts the operations, whatever their strings contain and wherever the chunks end', async () => {
  const text = fc.string({ unit: fc.constantFrom(...'"\\,[]{}a€\n') })
  const options = { keyEncoding: 'utf8', valueEncoding: 'utf8', ifVersion: 1, ifAbsent: false, ttlMs: 1, keepTtl: true }
  const operations = fc.array(fc.record({ key: text, value: text }), { minLength: 1 })
  await fc.assert(
    fc.property(operations, fc.integer({ min: 1, max: 9 }), (given, size) => {
      const puts = given.map(fields => ({ type: 'put', ...fields, ...options }))
      const body = Buffer.from(JSON.stringify({ operations: puts }, null, size % 2))
      const scanner = new BatchScanner()
      for (let at = 0; at < body.length; at += size) scanner.scan(body.subarray(at, at + size))
      expect(scanner.operations).toBe(given.length)
    })
  )
})

test.each([
  ['[', 'list of operations'],
  ['{"operations":{', 'list of operations'],
  [`{${'"a":1,'.repeat(12)}`, 'list of operations'],
  ['{"operations":[{},[', 'Operation 1 must be an object'],
  ['{"operations":[{"value":{', 'Operation 0: a field cannot be a list or an object'],
  [`{"operations":[{${'"a":1,'.repeat(12)}`, 'Operation 0 has too many fields']
])('refuses a body that starts with %s', (start, message) => {
  expect(() => scan(start)).toThrow(message)
})

test('allows the largest number of operations, and refuses the next before it arrives', () => {
  const full = `{"operations":[${new Array(WIRE_LIMITS.transactionStepsMax).fill('{}').join()}`
  scan(`${full}]}`)
  expect(() => scan(`${full},`)).toThrow('at most 20000 operations')
})

test('a huge unknown name is refused without a search for a similar name, which would take gigabytes', () => {
  const body = Buffer.from(JSON.stringify({ operations: [{ type: 'put', ['x'.repeat(8_000_000)]: 1 }] }))
  expect(() => parseBatch(body)).toThrow('unknown field')
})
