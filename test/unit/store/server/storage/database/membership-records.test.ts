/** Membership's records are where `sublevel()` put them in earlier releases, whatever an engine does with sublevels. */
import { expect, test } from 'vitest'
import type { Database } from '../../../../../../membership/environment/environment.ts'
import { BINARY } from '../../../../../../store/server/storage/base/layout.ts'
import { membershipRecords } from '../../../../../../store/server/storage/database/membership-records.ts'
import { memoryDatabase } from '../store-harness.ts'

const OPTIONS = { keyEncoding: 'utf8', valueEncoding: 'view' } as const
const [OLD, NEW] = [Uint8Array.of(1), Uint8Array.of(2)]

function withSeparateSublevel(): Database {
  const separate = memoryDatabase()
  return Object.assign(memoryDatabase(), { sublevel: () => separate })
}

test.each([
  ['an ordinary database', memoryDatabase],
  ['a database that is a sublevel itself', () => memoryDatabase().sublevel('node', BINARY) as unknown as Database],
  ['an engine that keeps its sublevels elsewhere', withSeparateSublevel]
])('in %s, this release and earlier ones share the records', async (_what, create) => {
  const database = create()
  const sublevel = database.sublevel<string, Uint8Array>('membership', OPTIONS)
  await sublevel.put('configuration', OLD, OPTIONS)
  const records = membershipRecords(database, true, call => call)
  expect(await records.getMany(['configuration', 'acceptor'], OPTIONS)).toEqual([OLD, undefined])
  await records.batch(
    [
      { type: 'del', key: 'configuration' },
      { type: 'put', key: 'acceptor', value: NEW }
    ],
    OPTIONS
  )
  expect(await records.get('acceptor', OPTIONS)).toEqual(NEW)
  expect(await sublevel.iterator(OPTIONS).all()).toEqual([['acceptor', NEW]])
})
