import fc from 'fast-check'
import { Packr } from 'msgpackr/pack'
import { describe, expect, it } from 'vitest'
import { decodeMessage, encodeMessage } from '../../../../../membership/transport/framing/message-codec.ts'
import { encodeSmall, ROOM_BYTES_MIN } from '../../../../../membership/transport/framing/small-messages.ts'

const packr = new Packr({ useRecords: false, encodeUndefinedAsNil: true })
const hex = (bytes: Uint8Array | undefined): string | undefined => bytes && Buffer.from(bytes).toString('hex')

const EDGES = [5, 7, 8, 15, 16, 31, 32, 53].flatMap(bits =>
  [-1, 0, 1].flatMap(step => [2 ** bits + step, step - 2 ** bits])
)

const messages = (text: fc.Arbitrary<string>, bytesMax: number): fc.Arbitrary<unknown> =>
  fc.letrec(tie => ({
    value: fc.oneof(
      { maxDepth: 2 },
      fc.constantFrom(null, undefined, true, false, -0, ...EDGES),
      fc.integer(),
      fc.double({ noNaN: true }),
      text,
      fc.uint8Array({ maxLength: bytesMax, size: 'max' }),
      fc.array(tie('value'), { maxLength: 18, size: 'max' }),
      fc.dictionary(text, tie('value'), { maxKeys: 4, noNullPrototype: true })
    )
  })).value

describe('small messages', () => {
  it('encodes every small plain message, with the same bytes as msgpackr', () => {
    const property = fc.property(messages(fc.string({ maxLength: 64, size: 'max' }), 300), message => {
      const expected = packr.pack(message)
      fc.pre(expected.length < ROOM_BYTES_MIN - 16)
      expect(hex(encodeSmall(message, 64))).toBe(hex(expected))
    })
    fc.assert(property, { seed: 1, numRuns: 2000 })
  })

  it('leaves other messages to msgpackr, and never overwrites an earlier message', () => {
    const text = fc.oneof(fc.string({ maxLength: 70, size: 'max' }), fc.constantFrom('aé', '\u0100', '\ud800', '😀'))
    const all = fc.sample(messages(text, 300), { seed: 1, numRuns: 200 })
    expect(all.map(encodeMessage).map(hex)).toEqual(all.map(message => hex(packr.pack(message))))
  })

  it('encodes any kind of value across the end of a slab', () => {
    const tail = [{ name: 'text', number: 0.5 }, [], {}, new Uint8Array(12), 'a'.repeat(40), 2 ** 31]
    for (let length = 16 * 1024 - 120; length <= 16 * 1024; length++) {
      // Use up the current slab, so that the message starts a new one.
      while (encodeMessage(new Uint8Array(1000)).byteOffset + 1003 <= 16 * 1024 - ROOM_BYTES_MIN);
      const message = [new Uint8Array(length), ...tail]
      expect(hex(encodeMessage(message))).toBe(hex(packr.pack(message)))
    }
  })

  it('declines values that are not plain, and nesting beyond the limit', () => {
    for (const value of [new Date(0), new Map(), new Set(), new Uint16Array(1), 1n, Symbol('s'), () => {}, [[[]]]])
      expect(encodeSmall([value], 3)).toBeUndefined()
    expect(encodeSmall([[[]]], 3)).toBeDefined()
  })

  it('allows a getter to encode another message', () => {
    const message = {
      before: 'text',
      get inner() {
        return encodeMessage({ kind: 'inner' })
      }
    }
    const { before, inner } = decodeMessage(encodeMessage(message)) as typeof message
    expect([before, decodeMessage(inner)]).toEqual(['text', { kind: 'inner' }])
  })
})
