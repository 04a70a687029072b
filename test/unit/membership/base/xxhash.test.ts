/**
 * The JavaScript xxHash, which is used until the WebAssembly has loaded, must give the same hashes. Otherwise processes
 * would place keys differently.
 *
 * Mutations caught: a wrong prime; a rotation that is one bit short; a four-byte tail read as single bytes; an ignored
 * seed.
 */
import * as fc from 'fast-check'
import loadXxhash from 'xxhash-wasm'
import { describe, expect, test } from 'vitest'
import { h32Range, h32Raw, h64, h64Raw, wasmLoaded, PORTABLE_HASHES } from '../../../../membership/base/xxhash.ts'

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text)

describe('the JavaScript implementation', () => {
  test('gives the published hashes of the empty input', () => {
    expect(PORTABLE_HASHES.h64('')).toBe(0xef46_db37_51d8_e999n)
    expect(PORTABLE_HASHES.h32Raw(bytes(''))).toBe(0x02cc_5d05)
  })

  test('agrees with the WebAssembly for any input length and seed', async () => {
    const wasm = await loadXxhash()
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 200 }), fc.bigInt(0n, 2n ** 64n - 1n), (input, seed) => {
        expect(PORTABLE_HASHES.h64Raw(input, seed)).toBe(wasm.h64Raw(input, seed))
        const seed32 = Number(seed & 0xffff_ffffn)
        expect(PORTABLE_HASHES.h32Raw(input, seed32)).toBe(wasm.h32Raw(input, seed32))
      }),
      { numRuns: 2000 }
    )
    await fc.assert(
      fc.property(fc.string({ unit: 'binary' }), text => {
        expect(PORTABLE_HASHES.h64(text)).toBe(wasm.h64(text))
      })
    )
  })

  test('hashes a range like a view of it, whether it is short or long', async () => {
    const wasm = await loadXxhash()
    const whole = fc.uint8Array({ minLength: 300, maxLength: 300 })
    await fc.assert(
      fc.property(whole, fc.nat(20), fc.nat(280), fc.integer(), (input, start, length, seed) => {
        const expected = wasm.h32Raw(input.slice(start, start + length), seed >>> 0)
        expect(h32Range(input, start, start + length, seed)).toBe(expected)
      }),
      { numRuns: 1000 }
    )
  })

  test('respects the offset of a view into a larger buffer', () => {
    const whole = bytes('0123456789012345678901234567890123456789')
    expect(PORTABLE_HASHES.h64Raw(whole.subarray(3, 38))).toBe(PORTABLE_HASHES.h64Raw(whole.slice(3, 38)))
    expect(PORTABLE_HASHES.h32Raw(whole.subarray(3, 38))).toBe(PORTABLE_HASHES.h32Raw(whole.slice(3, 38)))
  })
})

test('hashes do not change when the WebAssembly takes over', async () => {
  const hashes = (): unknown[] => [
    h64('user:1'),
    h64('user:1', 7n),
    h64Raw(bytes('user:1')),
    h32Raw(bytes('user:1'), 7)
  ]
  const before = hashes()
  await wasmLoaded
  expect(hashes()).toEqual(before)
  expect(before[0]).toBe(PORTABLE_HASHES.h64('user:1'))
})
