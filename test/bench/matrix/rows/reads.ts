/** Gets, scans and counts of a store at rest. */
import { deepEqual, equal } from 'node:assert/strict'
import {
  ALL_RECORDS,
  besideLevel,
  COUNT,
  expectItems,
  GET,
  GET_MANY,
  onLevel,
  type Rows,
  SCAN,
  SHORT_SCAN,
  type Use,
  within
} from '../row.ts'
import type { Scene } from '../scene.ts'
import { RECORD_PREFIX } from '../systems.ts'

const listKeys: Use = s => () => expectItems(s.db.keys(s.someRange()).all(), s.n)

const seekTo =
  (targetsOf: (scene: Scene) => string[]): Use =>
  s =>
  async () => {
    const iterator = s.db.iterator()
    for (const target of targetsOf(s)) {
      iterator.seek(target)
      deepEqual(await iterator.next(), [target, s.value])
    }
    await iterator.close()
  }

export const READ_ROWS: Rows = {
  get: besideLevel(GET[1]),
  'get-absent': { baseline: GET, use: s => async () => equal(await s.db.get(`${s.anyKey()}?`), undefined) },
  has: { baseline: GET, use: s => async () => equal(await s.db.has(s.anyKey()), true) },
  getMany: besideLevel(GET_MANY[1], 100),
  hasMany: besideLevel(s => async () => equal((await s.db.hasMany(s.someKeys())).filter(Boolean).length, s.n), 100),
  'scan-all': besideLevel(SCAN[1], 500),
  'scan-forward': besideLevel(s => () => expectItems(s.db.iterator(s.someRange()), s.n), 500),
  'scan-reverse': besideLevel(s => () => expectItems(s.db.iterator({ ...s.someRange(), reverse: true }), s.n), 500),
  'scan-keys': besideLevel(listKeys, 500),
  'scan-limit1': besideLevel(s => () => expectItems(s.db.iterator({ gte: s.anyKey(), limit: 1 }).all(), 1)),
  'scan-limit10': besideLevel(SHORT_SCAN[1]),
  'scan-empty': besideLevel(s => () => expectItems(s.db.iterator(within(`${s.anyKey()}?`)).all(), 0)),
  'seek-far': besideLevel(
    seekTo(s => Array.from({ length: s.n }, () => s.anyKey())),
    10
  ),
  'seek-near': besideLevel(
    seekTo(s => s.someKeys(3 * s.n).filter((_, index) => index % 3 === 0)),
    10
  ),
  count: { size: 500, baseline: onLevel(listKeys, 'level keys'), use: COUNT[1] },
  'count-all': {
    size: ALL_RECORDS,
    baseline: onLevel(listKeys, 'level keys'),
    use: s => async () => equal(await s.db.count({ prefix: RECORD_PREFIX }), s.n)
  }
}
