/** The words for a view change in which members have only updated their tags. */
import { expect, test } from 'vitest'
import type { ViewChange } from '../../../../membership/index.ts'
import { summarizeChange } from '../../../../store/health/change-summary.ts'
import { describeChange } from '../../../../store/health/change-words.ts'
import { CHANGE_TAG, encodeProposal } from '../../../../store/protocol/cluster/cluster-change.ts'
import { NODE_SERVICE_TAGS } from '../../../../store/protocol/service/service-tags.ts'

const member = (name: string, tags: object) => ({
  id: name,
  storeId: `store-${name}`,
  address: `${name}:1`,
  metadata: { weight: 1, tags }
})

const SERVICE = `${NODE_SERVICE_TAGS}users`
const proposal = (store: string) => ({
  [CHANGE_TAG]: encodeProposal({ revision: 0, change: { kind: 'setAside', store } })
})
const CATALOG = { [CHANGE_TAG]: encodeProposal({ revision: 0, change: { kind: 'catalog', digest: 'abc' } }) }

test.each([
  [{}, [CATALOG], 'a:1 reported that the declared indexes changed'],
  [{}, [proposal('store-b')], 'a:1 asked to set b:1 aside'],
  [{}, [{ [SERVICE]: '4 1000 x' }, { [SERVICE]: '4 1000 y' }], 'a:1 and b:1 opened the service users'],
  [{ [SERVICE]: '4 1000 x' }, [{ [SERVICE]: '4 1000 x closing' }], 'a:1 began to close the service users'],
  [{ [SERVICE]: '4 1000 x closing' }, [{}], 'a:1 closed the service users'],
  [{}, [{ [SERVICE]: '4 1000 x' }, { color: 'red' }], 'a:1 and b:1 changed']
])('from %j to %j: %s', (before, after, words) => {
  const previous = { members: ['a', 'b'].map(name => member(name, before)) }
  const updated = after.map((tags, at) => member('ab'[at]!, tags))
  const change = { previous, configuration: previous, joined: [], removed: [], updated }
  expect(describeChange(summarizeChange(change as unknown as ViewChange<unknown>))).toBe(words)
})
