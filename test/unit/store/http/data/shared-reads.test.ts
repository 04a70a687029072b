/** Requests share reads without giving up linearizability. */
import { expect, test } from 'vitest'
import { nextTurn } from '../../../../../membership/environment/system.ts'
import { SharedReads } from '../../../../../store/http/data/shared-reads.ts'

test('requests that arrive during a read share the next read, never the one in flight', async () => {
  const reads = new SharedReads<string>()
  const begun: { readonly resolve: (value: string) => void; readonly reject: (error: Error) => void }[] = []
  const read = (key: string): Promise<string> =>
    reads.read(
      key,
      () =>
        new Promise((resolve, reject) => {
          begun.push({ resolve, reject })
        })
    )
  const results = Promise.all([read('a'), read('b'), read('a'), read('a')])
  expect(begun).toHaveLength(2)
  begun[0]!.resolve('old')
  begun[1]!.resolve('other')
  await nextTurn()
  expect(begun).toHaveLength(3)
  begun[2]!.resolve('new')
  expect(await results).toEqual(['old', 'other', 'new', 'new'])
  const failed = Promise.allSettled([read('a'), read('a')])
  begun[3]!.reject(new Error('unavailable'))
  expect((await failed).map(({ status }) => status)).toEqual(['rejected', 'rejected'])
  void read('a')
  expect(begun).toHaveLength(5)
})
