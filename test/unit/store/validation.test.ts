/**
 * The checks for messages, records and options: what they accept, and their error messages.
 *
 * Mutations caught: an off-by-one limit; unsafe integers are accepted; an array counts as an object; a large value
 * floods the message.
 */
import { describe, expect, test } from 'vitest'
import { callSignal, checks, optionChecks, refuseUnknownNames } from '../../../store/base/validation.ts'

const { fail, integer, natural, boolean, text, bytes, list, record } = checks(
  (problem, cause) => new RangeError(`refused: ${problem}`, { cause })
)

describe('checks', () => {
  test('return what they accept, up to the limits', () => {
    expect([
      integer(1, 'x', 1, 3),
      integer(3, 'x', 1, 3),
      natural(0, 'x'),
      natural(Number.MAX_SAFE_INTEGER, 'x'),
      natural(5, 'x', 5)
    ]).toEqual([1, 3, 0, Number.MAX_SAFE_INTEGER, 5])
    expect([boolean(false, 'x'), text('abc', 'x', 3), list([1, 2], 'x', 2, item => natural(item, 'y') + 1)]).toEqual([
      false,
      'abc',
      [2, 3]
    ])
    const [data, object] = [new Uint8Array(3), { a: 1 }]
    expect(bytes(data, 'x', 3)).toBe(data)
    expect(record(object, 'x')).toBe(object)
  })

  test.each([
    ['an integer above the range', () => integer(4, 'a size', 1, 3), 'a size must be an integer from 1 to 3, not 4'],
    ['an integer below it', () => integer(0, 'a size', 1, 3), 'a size must be an integer from 1 to 3, not 0'],
    ['a fraction', () => natural(1.5, 'a size', 3), 'a size must be an integer from 0 to 3, not 1.5'],
    ['more than numbers can count', () => natural(2 ** 53, 'a size'), `not ${2 ** 53}`],
    ['a number as text', () => natural('1', 'a size', 3), "not '1'"],
    ['nothing', () => natural(undefined, 'a size', 3), 'not undefined'],
    ['an object that has no text', () => natural(Object.create(null), 'a size', 3), 'not an object'],
    ['a long text', () => natural('x'.repeat(1e6), 'a size', 3), `not '${'x'.repeat(50)}...'`],
    ['a word for true', () => boolean('true', 'a flag'), "a flag must be true or false, not 'true'"],
    ['a text that is too long', () => text('abcd', 'a name', 3), 'a name must be a string of at most 3 characters'],
    ['text as bytes', () => bytes('abc', 'a key', 3), 'a key must be a Uint8Array of at most 3 bytes'],
    [
      'a list that is too long',
      () => list([1, 2, 3], 'keys', 2, item => item),
      'keys must be a list of at most 2 items'
    ],
    ['a list as an object', () => record([], 'a message'), 'a message must be an object, not a list'],
    ['null as an object', () => record(null, 'a message'), 'a message must be an object, not null']
  ] as const)('refuse %s', (_name, check, message) => {
    expect(check).toThrow(RangeError)
    expect(check).toThrow(message)
  })

  test('pass on the cause', () => {
    const cause = new Error('why')
    expect(() => fail('it is broken', cause)).toThrow(
      expect.objectContaining({ message: 'refused: it is broken', cause })
    )
  })
})

test('options are refused with STORE_INVALID_OPTIONS', () => {
  const refused = (message: RegExp): unknown =>
    expect.objectContaining({ code: 'STORE_INVALID_OPTIONS', message: expect.stringMatching(message) as unknown })
  expect(() => optionChecks.integer(0, 'replicas', 1, 16)).toThrow(
    refused(/replicas must be an integer from 1 to 16, not 0/) as Error
  )
  expect(() => {
    refuseUnknownNames({ weigth: 1 }, ['weight'])
  }).toThrow(refused(/unknown option 'weigth' \(did you mean 'weight'\?\)/) as Error)
  expect(() => {
    refuseUnknownNames(null, ['weight'])
  }).toThrow(refused(/options must be an object with weight, not null/) as Error)
  expect(() => callSignal({ signal: 'soon' })).toThrow(refused(/signal must be an AbortSignal, not 'soon'/) as Error)
  expect([callSignal(undefined), callSignal({}), callSignal({ signal: null })]).toEqual([
    undefined,
    undefined,
    undefined
  ])
})
