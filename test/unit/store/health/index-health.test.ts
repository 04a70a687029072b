/** Tests how the statuses of indexes on several nodes are summed up. */
import { expect, test } from 'vitest'
import { indexTable, runningQueryTable } from '../../../../store/cli/cluster/index-table.ts'
import { indexFindings, summarizeIndexes } from '../../../../store/health/index-health.ts'
import type { IndexStatus } from '../../../../store/protocol/cluster/index-status.ts'

/** What a node of 0.8.0 reports. */
const OLD: IndexStatus = {
  name: 'search',
  version: 1,
  state: 'current',
  starting: false,
  partitions: { current: 4, building: 0, failed: 0 },
  ...{ builds: 0, drops: 0, changes: 0, rejected: 21, queries: 50, restarts: 0, lagEntries: 0, lagMs: 0 }
}
const MODULE: IndexStatus = {
  ...OLD,
  ...{ kind: 'module', fingerprint: 'aa', rejected: 0, rejectedByPartition: [], queries: 0, queryMs: 0, running: [] }
}
const { version: _, ...DECLARED }: IndexStatus = { ...MODULE, kind: 'declared' }

const nodesWith = (...indexes: (readonly IndexStatus[])[]): Parameters<typeof summarizeIndexes>[0] =>
  indexes.map((own, at) => ({ address: 'abcd'[at]!, indexes: own }))

test('an index has its worst state, and a note for each thing to do', () => {
  const nodes = nodesWith(
    [{ ...MODULE, version: 2, lagMs: 6000 }],
    [
      {
        ...MODULE,
        version: 10,
        fingerprint: 'bb',
        state: 'building',
        partitions: { current: 1, building: 3, failed: 0 }
      }
    ],
    [
      {
        ...MODULE,
        version: 2,
        state: 'failed',
        problem: 'no space',
        partitions: { current: 3, building: 0, failed: 1 }
      }
    ],
    []
  )
  expect(summarizeIndexes(nodes)).toEqual([
    {
      name: 'search',
      kind: 'module',
      state: 'failed',
      versions: [2, 10],
      fingerprints: ['aa', 'bb'],
      nodes: 3,
      partitions: { current: 8, building: 3, failed: 1 },
      lagMs: 6000,
      rejected: 0,
      running: []
    }
  ])
  expect(indexFindings(nodes).map(({ message }) => message)).toEqual([
    'Index search has failed on c: "no space"',
    'Index search is missing on d',
    'The nodes run 2 different versions of the code of index search',
    'Index search is up to 6 s behind the writes on a',
    'Index search is being built on b: 1 of 4 replicas are done'
  ])
  expect(indexFindings(nodesWith([MODULE], [OLD]))).toEqual([])
})

test('an invalid key counts once, and the events that an older node counts only if nothing else is known', () => {
  const rejecting = (...rejectedByPartition: [number, number][]): IndexStatus[] => [{ ...MODULE, rejectedByPartition }]
  const nodes = nodesWith(rejecting([0, 5], [1, 1]), rejecting([0, 2], [2, 1]), rejecting([1, 1]), [OLD])
  expect(summarizeIndexes(nodes)).toMatchObject([{ nodes: 4, rejected: 7 }])
  expect(summarizeIndexes(nodesWith([OLD], [OLD]))).toMatchObject([{ rejected: 21 }])
})

test('a module and the declared versions of its name are listed side by side, with their queries', () => {
  const running = [{ ms: 3000, token: 'app', fields: ['size', 'status'] }]
  const busy: IndexStatus = { ...DECLARED, fingerprint: 'bb', queries: 3, queryMs: 5, running }
  const indexes = summarizeIndexes(nodesWith([busy, DECLARED, { ...MODULE, queries: 1, queryMs: 7 }], [OLD]))
  expect(indexTable(indexes, undefined)).toEqual([
    'index   version   state    nodes  current  building  failed  lag    per query  invalid',
    'search  module 1  current  2      8        0         0       0.0 s  7.0 ms     0',
    'search  aa        current  1      4        0         0       0.0 s  -          0',
    'search  bb        current  1      4        0         0       0.0 s  2.5 ms     0'
  ])
  expect(runningQueryTable(indexes, undefined)[1]).toMatch(/^search +a +3 s +app +size, status$/)
})

test('the advice fits the kind of index, and blames a slow query', () => {
  const adviceFor = (index: IndexStatus): string =>
    indexFindings(nodesWith([{ ...index, lagMs: 9000, problem: 'disk I/O error' }], []))
      .map(({ next }) => next)
      .join()
  expect(adviceFor(DECLARED)).not.toMatch(/apply|overwrite|same indexes/)
  expect(adviceFor(MODULE)).toContain('make apply')
  expect(adviceFor({ ...MODULE, running: [{ ms: 8000 }] })).toContain('a slow query is running on a')
})
