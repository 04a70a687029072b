/** The cache that lets all dashboards share one query of the cluster. */
import { expect, test } from 'vitest'
import { cached } from '../../../../../store/http/base/cached.ts'

test('loads again only when the last result is stale or has failed, and never concurrently', async () => {
  let now = 0
  let loads = 0
  const get = cached({ now: () => now }, 1000, () =>
    ++loads === 2 ? Promise.reject(new Error('failed')) : Promise.resolve(loads)
  )
  const first = get()
  now = 999
  expect([await first, await get()]).toEqual([1, 1])
  now = 1000
  await expect(get()).rejects.toThrow('failed')
  const third = get()
  now = 9000
  expect(await Promise.all([third, get()])).toEqual([3, 3])
})
