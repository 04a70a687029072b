/**
 * The stores that are reported as missing, and the addresses of former members.
 */
import { expect, test } from 'vitest'
import type { Configuration, Member } from '../../../../../membership/model/configuration.ts'
import { DEAD_MS, FormerMembers } from '../../../../../store/server/admin/former-members.ts'

const member = (name: string, weight = 1): Member =>
  ({
    id: `id of ${name}`,
    storeId: name.slice(0, 1),
    address: `127.0.0.1:${name.charCodeAt(0)}`,
    metadata: { weight, tags: {} }
  }) as unknown as Member

const change = (members: Member[], removed: Member[]): { configuration: Configuration; removed: Member[] } => ({
  configuration: { members } as unknown as Configuration,
  removed
})

test('reports a crashed store as missing until it returns, but not a drained store', () => {
  const former = new FormerMembers()
  former.changeView(0, change([member('a'), member('b'), member('c', 0)], []))
  expect(former.missing(5)).toEqual([])
  former.changeView(1000, change([member('a')], [member('b'), member('c', 0)]))
  former.forgetReplaced(store => store === 'b')
  expect(former.missing(13_000)).toEqual([{ storeId: 'b', address: '127.0.0.1:98', forMs: 12_000 }])
  expect(former.missing(13_000, ['b' as never]), 'given up').toEqual([])
  expect(former.addresses()).toEqual({ 'id of b': '127.0.0.1:98', 'id of c': '127.0.0.1:99' })
  former.changeView(2000, change([member('a'), member('b again')], []))
  expect(former.missing(13_000)).toEqual([])
})

test('does not report a store that restarts within one view change', () => {
  const former = new FormerMembers()
  former.changeView(0, change([member('a'), member('b again')], [member('b')]))
  expect(former.missing(1)).toEqual([])
  expect(former.addresses()).toEqual({ 'id of b': '127.0.0.1:98' })
})

test('remembers only the most recent former members', () => {
  const former = new FormerMembers()
  for (let number = 0; number < 1000; number++) {
    const gone = { ...member('x'), id: String(number), storeId: String(number) } as unknown as Member
    former.changeView(number, change([], [gone]))
  }
  expect(Object.keys(former.addresses())).toHaveLength(256)
  expect(former.missing(1000).map(({ storeId }) => storeId)).toEqual(
    Array.from({ length: 256 }, (_, index) => String(744 + index))
  )
})

test('lists a replaced store as dead for a day, and a missing store for as long as it is needed', () => {
  const former = new FormerMembers()
  former.changeView(0, change([member('a')], [member('b'), member('c'), member('d', 0)]))
  former.forgetReplaced(store => store === 'c')
  const ids = (stores: readonly { storeId: string }[]): string[] => stores.map(({ storeId }) => storeId)
  expect(ids(former.missing(1))).toEqual(['c'])
  expect(ids(former.dead(1))).toEqual(['b', 'c'])
  expect(ids(former.dead(DEAD_MS))).toEqual(['c'])
})

test('stops listing a store as dead when it returns, or another store takes over its address', () => {
  const former = new FormerMembers()
  former.changeView(0, change([], [member('b'), member('c')]))
  former.changeView(1, change([member('b again'), { ...member('c'), storeId: 'new' } as Member], []))
  expect(former.dead(2)).toEqual([])
})
