/**
 * The keys of one run of a command: they are identified by their bytes, and no earlier key vouches for an invalid one.
 */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../../ring/index.ts'
import { CommandRun } from '../../../../../store/server/commands/run.ts'
import { NO_BALLOT } from '../../../../../store/server/log/entries.ts'
import { isInternalKey } from '../../../../../store/protocol/records/internal-keys.ts'
import { keyText } from '../../../../../store/protocol/records/key-range.ts'

const SCOPE = { tag: Buffer.from('a'), partition: partitionOf('a', 2), partitions: 2, keyBytesMax: 20 }

/** As bytes, `é` is the Latin-1 form of one string, and `Ã©` the UTF-8 form of another. */
const parts = fc.array(fc.constantFrom('{', '}', 'a', 'b', '{a}', '{é}', 'é', 'Ã©', '\ud800'), { maxLength: 3 })
const text = fc.tuple(fc.constantFrom('', 'coterie.lock/'), parts).map(([start, rest]) => start + rest.join(''))
const key = fc.oneof(
  text,
  text.map(given => Buffer.from(given, 'latin1'))
)

test.each([false, true])('keys behave like their bytes (internal keys: %s)', async hasInternalKeys => {
  const steps = fc.array(fc.tuple(fc.constantFrom('get', 'put', 'del'), key), { minLength: 30, maxLength: 60 })
  await fc.assert(
    fc.property(steps, async script => {
      const run = new CommandRun(SCOPE, hasInternalKeys, keys =>
        Promise.resolve({ ballot: NO_BALLOT, values: keys.map(() => null), versions: keys.map(() => 0) })
      )
      const model = new Map<string, string | undefined>()
      for (const [index, [method, given]] of script.entries()) {
        const bytes = Buffer.from(given)
        const name = bytes.toString('latin1')
        const isValid =
          !(typeof given === 'string' && given.includes('\ud800')) &&
          bytes.length <= SCOPE.keyBytesMax &&
          isInternalKey(bytes) === hasInternalKeys &&
          partitionOf(bytes, SCOPE.partitions) === SCOPE.partition
        const call = async (): Promise<unknown> =>
          method === 'put' ? run.put(given, index) : await Promise.resolve(run[method](given))
        if (!isValid) await expect(call()).rejects.toMatchObject({ code: 'STORE_INVALID_KEY' })
        else if (method === 'get') expect(await call()).toBe(model.get(name))
        else {
          await call()
          model.set(name, method === 'put' ? String(index) : undefined)
        }
        // The caller may reuse its buffer.
        if (typeof given !== 'string') given.fill(0)
      }
      expect(run.operations.map(({ key }) => keyText(key))).toEqual([...model.keys()])
      expect(run.operations.map(({ key }) => Buffer.from(key).toString('latin1'))).toEqual([...model.keys()])
    }),
    { numRuns: 50, seed: 1 }
  )
})
