/** Messages that are built inside their own encoding. */
import { expect, test } from 'vitest'
import { encodeMessage, joinMessage } from '../../../../../membership/transport/index.ts'

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')

test.each([2, 255, 256, 65_535, 65_536, 200_000])('a joined message of %i bytes has the usual encoding', length => {
  const whole = Uint8Array.from({ length }, (_, index) => index % 251)
  const expected = hex(encodeMessage(whole))
  const message = joinMessage(whole.subarray(0, 2), whole.subarray(2))
  expect(hex(message)).toBe(hex(whole))
  const encoded = encodeMessage(message)
  expect(encoded.buffer).toBe(message.buffer)
  expect([hex(encoded), hex(encodeMessage(message))]).toEqual([expected, expected])
})

test('messages keep their encodings when others are joined or encoded in between', () => {
  const first = joinMessage(Uint8Array.of(1), Uint8Array.of(2))
  const second = joinMessage(Uint8Array.of(3), Uint8Array.of(4))
  expect([first, 7, second].map(message => hex(encodeMessage(message)))).toEqual(['c4020102', '07', 'c4020304'])
})
