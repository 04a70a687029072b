/**
 * Counts the bytes that JavaScript copies from one byte array to another, including the copies into WebAssembly for
 * checksums. It replaces the methods that copy, for the whole process. Node.js's own code uses the originals.
 */
import type { Tally } from './tally.ts'

type Method = (this: unknown, ...values: unknown[]) => unknown

const lengthOf = (value: unknown): number => (ArrayBuffer.isView(value) ? value.byteLength : 0)

export function countCopies(tally: Pick<Tally, 'copiedBytes'>): void {
  const count = (owner: object, name: string, bytesOf: (result: unknown, values: unknown[]) => number): void => {
    const methods = owner as Record<string, Method>
    const original = methods[name]!
    methods[name] = function (...values) {
      // One of these methods may call another, depending on the version of Node.js. That is still one copy.
      const before = tally.copiedBytes
      const result = original.apply(this, values)
      tally.copiedBytes = before + bytesOf(result, values)
      return result
    }
  }
  const typedArray = Object.getPrototypeOf(Uint8Array.prototype) as object
  const ofSource = (_: unknown, [source]: unknown[]): number => lengthOf(source)
  count(typedArray, 'set', ofSource)
  count(typedArray, 'slice', lengthOf)
  count(Object.getPrototypeOf(Uint8Array) as object, 'from', ofSource)
  count(ArrayBuffer.prototype, 'slice', result => (result as ArrayBuffer).byteLength)
  count(Buffer.prototype as object, 'copy', result => result as number)
  count(Buffer, 'from', ofSource)
  count(Buffer, 'copyBytesFrom', lengthOf)
  count(Buffer, 'concat', lengthOf)
  globalThis.Uint8Array = new Proxy(Uint8Array, {
    construct(target, values, newTarget) {
      tally.copiedBytes += lengthOf(values[0])
      return Reflect.construct(target, values, newTarget === Uint8Array ? target : newTarget) as object
    }
  })
}
