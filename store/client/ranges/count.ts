/**
 * Counts the keys of a range. Nodes count their own keys page by page and return only the numbers.
 *
 * Like an iterator, a count is not a snapshot: it includes every key that exists from its start to its end exactly
 * once, and may or may not include keys that are written or deleted meanwhile.
 *
 * Owns nothing: `Pages` makes the requests.
 */
import { StoreError } from '../../base/errors.ts'
import { isEmpty, rest } from '../../protocol/records/key-range.ts'
import { WIRE_LIMITS } from '../../protocol/records/wire-limits.ts'
import type { Pages } from '../requests/page-fetcher.ts'

/** The number of keys that a node examines for one page. */
const PAGE_KEYS = WIRE_LIMITS.scanItemsMax

/**
 * @param limit the count stops at this number
 * @throws {StoreError} the error of a page that could not be read
 */
export async function countKeys(pages: Pages, limit = Infinity): Promise<number> {
  let count = 0
  let unread = pages.groups().map(partitions => ({ partitions, ...pages.range }))
  for (let keys = limit; unread.length > 0 && count < limit; keys *= 4) {
    const page = { reverse: false, returns: 'count', limit: Math.min(keys, PAGE_KEYS), bytesMax: 0 } as const
    const requests = unread.map(part => ({ ...part, ...page }))
    unread = []
    for (const [index, outcome] of (await pages.fetch(requests)).entries()) {
      if (outcome instanceof StoreError) throw outcome
      const { from, to } = requests[index]!
      const { next } = outcome.page
      count += outcome.page.count
      for (const partitions of outcome.uncovered) unread.push({ partitions, from, to })
      const left = next === null ? undefined : rest({ from, to }, false, next)
      if (left !== undefined && !isEmpty(left)) unread.push({ partitions: outcome.covered, ...left })
    }
  }
  return Math.min(count, limit)
}
