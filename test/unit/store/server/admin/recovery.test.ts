/** Planning a forced recovery without a quorum, and how clients treat the abandoned stores (rule S14). */
import { describe, expect, test } from 'vitest'
import { LinkProgress } from '../../../../../membership/environment/index.ts'
import {
  type ClusterId,
  foundingConfiguration,
  type Member,
  type MemberId,
  type StoreId
} from '../../../../../membership/model/configuration.ts'
import { planForce } from '../../../../../store/server/admin/force.ts'
import type { NodeReport } from '../../../../../store/health/member-states.ts'
import { findQuorumLoss, quorumLossAdvice } from '../../../../../store/health/quorum-loss.ts'
import type { AwaitedQuorum, NodeStatus } from '../../../../../store/health/status.ts'
import type { Survey, SurveyRow } from '../../../../../store/health/survey.ts'
import { NodeHealth } from '../../../../../store/client/routing/node-health.ts'
import { Router } from '../../../../../store/client/routing/router.ts'
import { NO_BALLOT } from '../../../../../store/server/log/entries.ts'
import { createAgreedStateFold, encodeAgreedState } from '../../../../../store/protocol/agreed-state.ts'
import type { ClusterView } from '../../../../../store/protocol/client-messages.ts'

const stores = (names: string): StoreId[] => names.split('').map(name => name as StoreId)
const addressOf = (name: string): string => `${name}.example:7000`
const addressesOf = (names: string): Record<string, string> =>
  Object.fromEntries(stores(names).map(name => [name, addressOf(name)]))

const memberOf = (name: string): Member => ({
  id: name as MemberId,
  address: addressOf(name),
  storeId: name as StoreId,
  incarnation: 1,
  metadata: { zone: '', weight: 1, tags: {} },
  metadataVersion: 0
})

/** The configuration of five voters, of which c, d and e are lost in these tests. */
const QUORUM: AwaitedQuorum = {
  clusterId: 'cluster',
  epoch: 9,
  members: stores('abcde').map(storeId => ({ storeId, address: addressOf(storeId), votes: true })),
  departed: [],
  abandoned: [],
  restored: false
}

function survey(name: string, row: Partial<SurveyRow> = {}): Survey {
  const copy = { last: { ballot: NO_BALLOT, seq: 20 }, commit: 19, level: true, settled: true }
  const group = { generation: 1, groupEpoch: 5, forced: 0, members: stores('abc') }
  return {
    storeId: name as StoreId,
    epoch: QUORUM.epoch,
    configurationId: 'nine',
    members: addressesOf('abcde'),
    abandoned: [],
    rows: [{ partition: 0, ...group, copy, seats: stores('abc'), former: [], ...row }],
    awaitsQuorum: { ...QUORUM, self: memberOf(name), sinceViewChangeMs: 0 }
  }
}

const plan = (a: Partial<SurveyRow>, b = a) => planForce([survey('a', a), survey('b', b)], stores('cde'))

describe('a plan without a quorum', () => {
  test('does not force a group whose majority has survived, unless it is about to hand over to lost stores', () => {
    expect(plan({})).toMatchObject({ partitions: [], order: { recovery: { epoch: 300_009 } } })
    expect(plan({ next: stores('abd') }, {}).partitions).toEqual([])
    expect(plan({ next: stores('ade') }, {}).partitions).toMatchObject([{ partition: 0, survivor: 'a' }])
  })

  test('waits for an absent former holder only if it may be in a later group', () => {
    const row = { members: stores('acd'), former: stores('x') }
    const none = { ...row, copy: null }
    expect(plan({ ...row, formerEpochs: [5] }, none).refused).toEqual([])
    expect(plan({ ...row, formerEpochs: [6] }, none).refused).toHaveLength(1)
    expect(plan({ ...none, formerEpochs: [5] }, none).refused).toHaveLength(1)
  })

  test('prefers an undamaged replica to an equally advanced one', () => {
    const row = { members: stores('abcde') }
    expect(plan({ ...row, damaged: true }, row).partitions).toMatchObject([{ survivor: 'b' }])
    expect(plan({ ...row, damaged: true }, row).partitions[0]).not.toHaveProperty('damaged')
  })

  test('reports that the only replica left is damaged', () => {
    const row = { members: stores('acd') }
    expect(plan({ ...row, damaged: true }, { ...row, copy: null }).partitions).toMatchObject([
      { survivor: 'a', damaged: true }
    ])
  })

  test('is the same in whatever order the surveys are given', () => {
    const surveys = ['a', 'b'].map(name => survey(name, { members: stores('abcde'), seats: stores('cde') }))
    expect(planForce(surveys.toReversed(), stores('cde'))).toEqual(planForce(surveys, stores('cde')))
  })
})

describe('status', () => {
  const waiting = (name: string): NodeReport => ({
    node: addressOf(name),
    status: { storeId: name, address: addressOf(name), state: 'joining', awaitsQuorum: { ...QUORUM } } as NodeStatus
  })
  const silent = (name: string, code = 'STORE_DEADLINE_EXCEEDED'): NodeReport => ({
    node: addressOf(name),
    error: { code, message: '' }
  })
  const reports = [waiting('a'), waiting('b'), silent('c'), silent('d')]

  test('prints the command together with a warning about network partitions', () => {
    expect(quorumLossAdvice(findQuorumLoss([...reports, silent('e')])!)).toMatch(
      /may still be serving clients.*: coterie force --store c --store d --store e --node a.example:7000$/
    )
  })

  test('finds no loss if a member was not queried, or responds with another version', () => {
    expect(findQuorumLoss(reports)).toBeUndefined()
    expect(findQuorumLoss([...reports, silent('e', 'STORE_NOT_SUPPORTED')])).toBeUndefined()
  })
})

test('a client neither returns to an abandoned store nor accepts a later view that contains one', () => {
  const settings = { partitions: 4, replicas: 3, expect: 3 }
  const state = createAgreedStateFold().initial(
    foundingConfiguration('cluster' as ClusterId, 'test', settings, ...stores('abc').map(memberOf))
  )
  const view = (epoch: number, members: string, abandoned = ''): ClusterView => ({
    clusterId: 'cluster',
    clusterName: 'test',
    epoch,
    configurationId: String(epoch),
    addresses: addressesOf(members),
    state: encodeAgreedState({ ...state, abandoned: stores(abandoned) })
  })
  const router = new Router(new NodeHealth(new LinkProgress({})))
  router.install(view(1, 'abc'))
  router.install(view(200_001, 'a', 'bc'))
  expect(router.departed('b' as StoreId)).toBeUndefined()
  expect(router.install(view(300_000, 'bc', 'a'))).toBe(false)
  expect(router.members).toEqual([addressOf('a')])
})
