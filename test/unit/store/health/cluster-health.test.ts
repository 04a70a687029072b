/** The health assessment of a cluster, and its advice. */
import { describe, expect, test } from 'vitest'
import type { StoreId } from '../../../../membership/model/configuration.ts'
import {
  foldPlacement,
  type FoldState,
  type PartitionIndex,
  type Placement,
  type Roster
} from '../../../../ring/index.ts'
import { readiness, ReadinessProbe } from '../../../../store/http/reports/health.ts'
import {
  partitionStatesOf,
  assessHealth,
  type KnownCluster,
  type NodeReport
} from '../../../../store/health/cluster-health.ts'
import { plainReport, reportCluster } from '../../../../store/health/cluster-report.ts'
import type { ReplicaSummary, ReplicaSummaryEntry } from '../../../../store/health/replica-summary.ts'
import type { NodeStatus } from '../../../../store/health/status.ts'
import { decodeAgreedState } from '../../../../store/protocol/agreed-state.ts'
import type { ClusterView } from '../../../../store/protocol/client-messages.ts'
import { FakeCluster } from '../client/fixture.ts'

const PARTITIONS = 64
const addressOf = (name: string): string => `127.0.0.1:700${'abcdefgh'.indexOf(name)}`

const roster = (epoch: number, names: string, drained = ''): Roster =>
  ({
    epoch,
    members: names
      .split('')
      .map(name => ({ storeId: name, incarnation: 1, metadata: { weight: drained.includes(name) ? 0 : 1, zone: '' } }))
  }) as unknown as Roster

/** The placement after these configurations. */
function placed(replicas: number, ...configurations: string[]): FoldState {
  const [first, ...others] = configurations
  const options = { partitions: PARTITIONS, replicas }
  return others.reduce(
    (state, names, index) => foldPlacement.next(state, roster(index + 2, names)),
    foldPlacement.first(roster(1, first!), options)
  )
}

const cluster = (placement: FoldState | undefined, names: string, expected = 3): KnownCluster => ({
  addresses: Object.fromEntries(names.split('').map(name => [name, addressOf(name)])),
  expect: expected,
  placement
})

/** The replica summary of a store whose groups match a placement. The first member in `running` leads. */
function inventory(
  name: string,
  groups: Placement,
  running: readonly string[],
  change: (partition: number) => Partial<ReplicaSummaryEntry> = () => ({})
): ReplicaSummary {
  const { stores } = groups
  const entries = groups.partitionsOf(name as StoreId).map((partition): ReplicaSummaryEntry => {
    const slots = groups.seats(partition)
    const condition = slots.find(store => running.includes(store)) === name ? 'leading' : 'complete'
    const members = slots.map(store => stores.indexOf(store))
    return {
      partitions: [partition],
      forced: 0,
      generation: 0,
      members,
      condition,
      behind: [],
      stalled: [],
      ...change(partition)
    }
  })
  return { stores, entries }
}

/** `groups` lists the stores that hold the data. It defaults to the running stores. */
interface Change {
  groups?: string
  transfers?: object
  partitions?: object
  [field: string]: unknown
}

function up(
  name: string,
  of: string,
  { groups = of, transfers, partitions, ...change }: Change = {}
): Extract<NodeReport, { status: unknown }> {
  const status = {
    storeId: name,
    address: addressOf(name),
    version: '0.2.0',
    levels: { min: 1, max: 1 },
    level: 1,
    state: 'ready',
    membership: 'member',
    clusterId: 'cluster',
    epoch: 1,
    configurationId: 'one',
    members: of.length,
    placementDigest: 'digest',
    missing: [],
    scrub: { damage: [], unrepaired: 0, repairs: 0 },
    transactions: { commits: 0, conflicts: 0, locks: 0 },
    drain: { state: 'none', leading: 0, members: 0, copies: 0 },
    partitions: {
      total: PARTITIONS,
      seats: 0,
      leading: PARTITIONS / of.length,
      settled: 0,
      leftovers: 0,
      unavailable: 0,
      busy: 0,
      ...partitions
    },
    transfers: { stores: [], handovers: [], handoversLeft: 0, running: 0, waiting: 0, pending: {}, ...transfers },
    space: { liveBytes: 0, full: false },
    inventory: inventory(name, placed(3, groups), of.split('')),
    ...change
  } as unknown as NodeStatus
  return { node: addressOf(name), status }
}

const down = (name: string): NodeReport => ({
  node: addressOf(name),
  error: { code: 'STORE_DEADLINE_EXCEEDED', message: 'no answer' }
})
const all = (of: string, change: Change = {}): NodeReport[] => of.split('').map(name => up(name, of, change))
const missing = (name: string, forMs = 12_000): object => ({ storeId: name, address: addressOf(name), forMs })

test('summarizes a healthy cluster in one line with nodes, partitions and replicas', () => {
  const health = assessHealth(all('abcd'), cluster(placed(3, 'abcd'), 'abcd'))
  expect(health).toMatchObject({
    state: 'healthy',
    summary: 'healthy, 4 of 4 nodes, 64 partitions on 3 replicas',
    nodes: { present: 4, total: 4 }
  })
  expect(health.findings.filter(({ severity }) => severity === 'problem')).toEqual([])
})

test('a nearly full disk degrades the cluster, and the node stays ready', () => {
  const full = up('b', 'abcd', {
    space: { liveBytes: 0, freeBytes: 30 * 2 ** 20, reserveBytes: 32 * 2 ** 20, full: true }
  })
  expect(assessHealth([up('a', 'abcd'), full], cluster(placed(3, 'abcd'), 'abcd'))).toMatchObject({
    state: 'degraded',
    summary:
      'The disk is nearly full on 127.0.0.1:7001 (30 MiB free). All keys can be read and deleted, but partitions with a replica on a nearly full disk refuse new data.',
    findings: expect.arrayContaining([
      expect.objectContaining({
        kind: 'disk-full',
        nodes: [full.node],
        next: expect.stringContaining('when 40 MiB are free') as unknown
      })
    ]) as unknown
  })
  expect(readiness(full.status).ok).toBe(true)
})

test('names the space that refused replicas lack, and does not call complete partitions short', () => {
  const space = { liveBytes: 0, full: false, refused: { partitions: [3, 5], missingBytes: 3 * 2 ** 20 } }
  const reports = [...'acd'].map(name => up(name, 'abcd')).concat(up('b', 'abcd', { space }))
  expect(assessHealth(reports, cluster(placed(3, 'abcd'), 'abcd')).findings[0]).toMatchObject({
    kind: 'no-room',
    severity: 'problem',
    message:
      '127.0.0.1:7001 lacks at least 3.0 MiB of disk space for 2 new replicas, so the data stays on its current nodes'
  })
})

test('assumes that nodes which were not queried are running', () => {
  expect(assessHealth([up('a', 'abc')], cluster(placed(3, 'abc'), 'abc')).summary).toBe(
    'healthy, 3 of 3 nodes, 64 partitions on 3 replicas'
  )
})

describe('fault tolerance', () => {
  const tolerated = (reports: NodeReport[], known: KnownCluster): number | undefined =>
    assessHealth(reports, known).faultTolerance?.nodes
  // The fourth member holds no data, so only its vote matters.
  const withVoter = cluster(placed(3, 'abc'), 'abcd')
  const holders = all('abc')
  const voter = (change: Change = {}): NodeReport => up('d', 'abcd', { groups: 'abc', ...change })

  test('counts a voter only if it responds and can write its vote', () => {
    expect(tolerated([...holders, voter()], withVoter)).toBe(1)
    expect(tolerated([...holders, down('d')], withVoter)).toBe(0)
    expect(tolerated([...holders, voter({ hungDisk: { operation: 'write', forMs: 6000 } })], withVoter)).toBe(0)
    expect(tolerated([...holders, down('d')], { ...withVoter, agents: ['d' as StoreId] })).toBe(1)
  })

  test('counts the old group of a partition that has not moved yet', () => {
    const known = cluster(placed(3, 'abcde', 'abcd'), 'abcd')
    expect(tolerated(all('abcd', { groups: 'abcde' }), known)).toBe(0)
    expect(tolerated(all('abcd'), known)).toBe(1)
  })

  test('is 0 by the report of an isolated node alone, and unknown before the first placement', () => {
    expect(tolerated([up('a', 'abc')], cluster(placed(3, 'abc'), 'abc'))).toBe(1)
    expect(tolerated([up('a', 'abc', { membership: 'isolated' })], cluster(placed(3, 'abcde'), 'abcde'))).toBe(0)
    expect(tolerated([voter({ membership: 'isolated' })], cluster(placed(3, 'abc'), 'abcde'))).toBe(0)
    expect(tolerated(all('a'), cluster(undefined, 'a'))).toBeUndefined()
    expect(tolerated([down('a')], cluster(placed(3, 'abc'), 'abc'))).toBeUndefined()
  })
})

test('a draining node keeps its replicas while no other node can take them', () => {
  const options = { partitions: PARTITIONS, replicas: 3 }
  const placement = foldPlacement.next(foldPlacement.first(roster(1, 'abc'), options), roster(2, 'abc', 'c'))
  const [finding] = assessHealth(all('abc'), cluster(placement, 'abc')).findings.filter(
    ({ kind }) => kind === 'few-copies'
  )
  expect(finding).toMatchObject({
    message: 'Too few nodes remain for 3 replicas: a draining node keeps its replicas until another node joins',
    next: expect.stringMatching(/^start another node: /) as unknown
  })
})

describe('a node that is gone', () => {
  test('is missing until it returns if no other node can take its replicas', () => {
    const health = assessHealth(
      all('ab', { groups: 'abc', missing: [missing('c')] }),
      cluster(placed(3, 'abc', 'ab'), 'ab')
    )
    expect(health).toMatchObject({ state: 'degraded', nodes: { present: 2, total: 3 } })
    expect(health.summary).toBe(
      '1 of 3 nodes has been missing for 12 s: 127.0.0.1:7002. All keys can be read and written.'
    )
    expect(health.findings[0]!.next).toMatch(/^restart it with its data directory; if it is lost, start a new node/)
  })

  test('is missing only until other nodes have replaced its replicas', () => {
    const placement = placed(3, 'abcde', 'abcd')
    const waiting = { stores: ['e'], graceLeftMs: 48_000, pending: { grace: 9 } }
    const waited = assessHealth(
      all('abcd', { groups: 'abcde', missing: [missing('e')], transfers: waiting }),
      cluster(placement, 'abcd')
    )
    expect(waited).toMatchObject({ state: 'degraded', nodes: { total: 5 } })
    expect(waited.findings[0]!.next).toMatch(/otherwise the others copy its data in 48 s$/)
    const copying = assessHealth(
      all('abcd', { groups: 'abcde', missing: [missing('e', 70_000)] }),
      cluster(placement, 'abcd')
    )
    const lost = placed(3, 'abcde').partitionsOf('e' as StoreId).length
    expect(copying).toMatchObject({ state: 'degraded', partitions: { underReplicated: lost } })
    const unwitnessed = assessHealth(all('abcd', { groups: 'abcde' }), cluster(placement, 'abcd'))
    expect(unwitnessed.summary, 'all nodes have restarted since').toMatch(
      `${lost} partitions have fewer than 3 replicas`
    )
    const replaced = assessHealth(all('abcd', { missing: [missing('e', 300_000)] }), cluster(placement, 'abcd'))
    expect(replaced.summary).toBe('healthy, 4 of 4 nodes, 64 partitions on 3 replicas')
  })

  test('makes keys unavailable if too many are gone, and the advice mentions a forced recovery', () => {
    const reports = all('ade', { groups: 'abcde', missing: [missing('b'), missing('c')] })
    const before = placed(3, 'abcde')
    const unavailable = before
      .partitionsOf('b' as StoreId)
      .filter(partition => before.seats(partition).includes('c' as StoreId)).length
    const health = assessHealth(reports, cluster(placed(3, 'abcde', 'ade'), 'ade'))
    expect(health).toMatchObject({ state: 'unavailable', partitions: { unavailable } })
    expect(health.summary).toMatch(
      /^2 of 5 nodes have been missing for 12 s: .* The keys of \d+ of 64 partitions cannot be read or written\.$/
    )
    expect(health.findings[0]).toMatchObject({
      kind: 'unavailable',
      next: expect.stringContaining('coterie force --store b --store c') as unknown
    })
  })

  test('is reported as not responding while it is still a member', () => {
    const electing = assessHealth([up('a', 'abc'), up('b', 'abc'), down('c')], cluster(placed(3, 'abc'), 'abc'))
    expect(electing.summary).toMatch(/7002\. Requests for 2\d of 64 partitions wait until a leader is elected/)
    const one = assessHealth([...all('ab', { groups: 'abc' }), down('c')], cluster(placed(3, 'abc'), 'abc'))
    expect(one).toMatchObject({
      state: 'degraded',
      summary: '1 of 3 nodes does not respond: 127.0.0.1:7002. All keys can be read and written.'
    })
    const two = assessHealth([up('a', 'abc'), down('b'), down('c')], cluster(placed(3, 'abc'), 'abc'))
    expect(two).toMatchObject({
      state: 'unavailable',
      summary: '2 of 3 nodes do not respond: 127.0.0.1:7001 and 127.0.0.1:7002. No key can be read or written.'
    })
    // A forced recovery needs a majority of the voters.
    expect(two.findings.map(({ next }) => next).join()).not.toContain('force')
  })

  test.each([
    ['another store answers at its address', { storeId: 'new', epoch: 0, state: 'joining', membership: 'joining' }],
    ['another store has joined at its address since this view', { storeId: 'new', epoch: 2 }],
    ['it has restarted, and has not joined yet', { epoch: 0, state: 'joining', membership: 'joining' }],
    ['it was removed, and has not joined again', { membership: 'joining' }],
    ['it is closing', { state: 'closed' }]
  ])('does not count as present despite a response if %s', (_, change) => {
    const known = cluster(placed(3, 'abc'), 'abc')
    expect(assessHealth([...all('ab', { groups: 'abc' }), up('c', 'abc', change)], known)).toMatchObject({
      state: 'degraded',
      nodes: { present: 2 }
    })
    expect(assessHealth([up('a', 'abc'), up('b', 'abc', change), up('c', 'abc', change)], known).summary).toMatch(
      /No key can be read or written\.$/
    )
  })

  test('is listed together with another node that does not respond', () => {
    const health = assessHealth(
      [up('a', 'ab', { groups: 'abc', missing: [missing('c')] }), down('b')],
      cluster(placed(3, 'abc', 'ab'), 'ab')
    )
    expect(health.summary).toBe(
      '2 of 3 nodes are missing or not serving: 127.0.0.1:7001 and 127.0.0.1:7002. No key can be read or written.'
    )
  })
})

test('reports fewer replicas than configured when no node is missing', () => {
  const health = assessHealth(all('a'), cluster(placed(3, 'a'), 'a', 1))
  expect(health).toMatchObject({
    state: 'degraded',
    summary: 'Every key has 1 replica instead of 3. All keys can be read and written.'
  })
  expect(health.findings[0]!.next).toBe(
    'start 2 more nodes: coterie start --directory <path> --listen <host:port> --seed 127.0.0.1:7000'
  )
  expect(assessHealth(all('a'), cluster(placed(1, 'a'), 'a', 1)).state).toBe('healthy')
})

test('reports a cluster that is still waiting for nodes', () => {
  const health = assessHealth(
    [up('a', 'a', { state: 'waiting', partitions: { total: 0, leading: 0 } })],
    cluster(undefined, 'a')
  )
  expect(health).toMatchObject({
    state: 'waiting',
    summary: 'Waiting for 2 of 3 nodes: nothing can be stored until they have joined',
    nodes: { present: 1, total: 3 }
  })
  const holding = assessHealth([up('a', 'a', { state: 'waiting', heldJoiners: 1 })], cluster(undefined, 'a'))
  expect(holding.summary).toContain('Waiting for 1 of 3 nodes')
  const joining = assessHealth([up('b', 'b', { state: 'joining', epoch: 0 })], undefined)
  expect(joining).toMatchObject({ state: 'waiting', findings: [{ kind: 'joining' }] })
})

test('names the members that block joins, once for the nodes that they all block', () => {
  const blocked = (address: string, ...blockers: string[]) => ({ address, blockers })
  const { findings } = assessHealth(
    [
      up('a', 'abc', { blockedJoins: [blocked('y', 'a', 'b', 'c'), blocked('z', 'b')] }),
      up('b', 'abc', { blockedJoins: [blocked('y', 'c'), blocked('x', 'c')] })
    ],
    cluster(undefined, 'abc')
  )
  expect(findings.filter(({ kind }) => kind === 'joining').map(({ message }) => message)).toEqual([
    'x and y cannot join without the confirmation of c',
    'z cannot join without the confirmation of b'
  ])
})

test('the health is unknown if a member returns its status, but not its view', () => {
  expect(assessHealth([up('a', 'abc')], undefined)).toMatchObject({
    state: 'unknown',
    findings: [{ kind: 'no-answer' }]
  })
})

test('reports that no node responds, or that nodes disagree', () => {
  expect(assessHealth([down('a')], undefined)).toMatchObject({
    state: 'unknown',
    findings: [{ kind: 'no-answer', nodes: [addressOf('a')] }]
  })
  const older = { node: addressOf('b'), error: { code: 'STORE_NOT_SUPPORTED', message: 'the node speaks version 3' } }
  expect(assessHealth([older], undefined).summary).toBe(`${addressOf('b')}: the node speaks version 3`)
  expect(assessHealth([down('a'), older], undefined).findings).toMatchObject([
    { message: `${addressOf('b')}: the node speaks version 3`, next: expect.stringMatching(/^stop all nodes/) }
  ])
  expect(assessHealth([down('b'), down('a')], undefined).summary).toBe(
    `No node responds at ${addressOf('b')} and ${addressOf('a')}`
  )
  const known = cluster(placed(3, 'abc'), 'abc')
  const others = { clusterId: 'another', configurationId: 'two', placementDigest: 'other' }
  for (const [name, value] of Object.entries(others)) {
    const health = assessHealth([up('a', 'abc'), up('b', 'abc', { [name]: value }), up('c', 'abc')], known)
    expect(health, name).toMatchObject({ state: 'degraded', findings: [{ kind: 'conflict' }] })
  }
})

test('reports moving data until all replicas are built, even after the last handover', () => {
  const reports = all('abcd', { transfers: { running: 2, waiting: 3 } })
  const copying = assessHealth(reports, cluster(placed(3, 'abcd'), 'abcd'))
  expect(copying).toMatchObject({
    state: 'healthy',
    summary: 'healthy, 4 of 4 nodes, 64 partitions on 3 replicas, data is moving'
  })
  expect(copying.findings.map(({ message }) => message)).toContain('20 replicas are still being built')
})

test('treats a rebalance as a note, and a stalled rebalance as a problem', () => {
  const known = cluster(placed(3, 'abcd'), 'abcd')
  const handingOver = (transfers: object): NodeReport[] =>
    [...'abcd'].map((name, index) =>
      up(name, 'abcd', { transfers: { handoversLeft: 3, handovers: [index, 10 + index, 20 + index], ...transfers } })
    )
  const moving = assessHealth(handingOver({ leftMs: 4000 }), known)
  expect(moving).toMatchObject({
    state: 'healthy',
    summary: 'healthy, 4 of 4 nodes, 64 partitions on 3 replicas, data is moving'
  })
  expect(moving.findings[0]!.message).toBe('12 partitions are moving to other nodes, for about 4 s more')
  const still = assessHealth(handingOver({ standsStill: { state: 'silent', stores: ['d'], forMs: 9000 } }), known)
  expect(still.state).toBe('degraded')
  expect(still.summary).toMatch(
    /^12 partitions should move .* for 9 s: a node that should receive a replica does not respond \(127\.0\.0\.1:7003\)/
  )
})

test('reports failed, isolated and drained nodes, and partitions without a leader', () => {
  const known = cluster(placed(3, 'abcd'), 'abcd')
  const others = ['b', 'c', 'd'].map(name => up(name, 'abcd'))
  const kindsOf = (change: Change): string[] =>
    assessHealth([up('a', 'abcd', change), ...others], known).findings.map(
      ({ kind, severity }) => `${severity} ${kind}`
    )
  expect(kindsOf({ state: 'failed' })).toContain('problem failed')
  expect(kindsOf({ membership: 'isolated' })).toContain('problem isolated')
  expect(kindsOf({ drain: { state: 'drained', leading: 0, members: 0, copies: 0 } })).toContain('note leaving')
  expect(kindsOf({ drain: { state: 'draining', leading: 0, members: 0, copies: 7, blocked: 'too few' } })).toContain(
    'problem leaving'
  )
  expect(kindsOf({ inventory: inventory('a', placed(3, 'abcd'), []) })).toContain('problem electing')
})

test('agents that have lost their only voter still serve their keys', () => {
  const members = [...'abcd'].map(name => ({ storeId: name as StoreId, address: addressOf(name), votes: name === 'd' }))
  const awaitsQuorum = { clusterId: 'c', epoch: 1, members, departed: [], abandoned: [], restored: false }
  const agents = [...'abc'].map(name => up(name, 'abc', { membership: 'isolated', awaitsQuorum }))
  const voter = { node: addressOf('d'), error: { code: 'STORE_DEADLINE_EXCEEDED', message: 'no response' } }
  expect(assessHealth([...agents, voter], cluster(placed(3, 'abc'), 'abcd'))).toMatchObject({
    state: 'degraded',
    partitions: { unavailable: 0 }
  })
})

test('advises against another restart while a node is catching up', () => {
  const groups = placed(3, 'abc')
  const late = up('c', 'abc', {
    partitions: { incomplete: 5 },
    inventory: inventory('c', groups, [], partition => (partition < 5 ? { condition: 'behind' } : {}))
  })
  expect(assessHealth([...all('ab', { groups: 'abc' }), late], cluster(groups, 'abc'))).toMatchObject({
    state: 'degraded',
    summary: '127.0.0.1:7002 is catching up: 5 partitions left. All keys can be read and written.',
    findings: [{ kind: 'incomplete', next: 'wait until that is done before you restart another node' }]
  })
  expect(readiness(late.status)).toEqual({
    ok: false,
    reason: expect.stringMatching(/^This node is still catching up on 5 partitions/) as string
  })
})

test('the replacement of a lost store is ready when all lost replicas are rebuilt; the other nodes stay ready', async () => {
  const placement = placed(3, 'abcde', 'abcd', 'abcdf')
  let reports = all('abcdf', { groups: 'abcde' })
  let asked = 0
  const probeOf = (): ReadinessProbe => {
    const probe = new ReadinessProbe(() => {
      asked++
      return Promise.resolve(partitionStatesOf(reports, cluster(placement, 'abcdf')))
    })
    probe.changeView(placement)
    return probe
  }
  expect([(await probeOf().check(up('a', 'abcdf').status)).ok, asked]).toEqual([true, 0])
  const [probe, { status }] = [probeOf(), up('f', 'abcdf')]
  expect(await probe.check(status)).toEqual({
    ok: false,
    reason: expect.stringMatching(/^Lost replicas of \d+ partitions have not been rebuilt/) as string
  })
  reports = all('abcdf')
  expect([(await probe.check(status)).ok, (await probe.check(status)).ok, asked]).toEqual([true, true, 2])
})

test('a majority that may have lost entries in a power failure cannot elect a leader', () => {
  const groups = placed(3, 'abc')
  const doubted = ['a', 'b'].map(name =>
    up(name, 'ab', { inventory: inventory(name, groups, [], () => ({ condition: 'doubted' })) })
  )
  expect(assessHealth(doubted, cluster(placed(3, 'abc', 'ab'), 'ab')).partitions.unavailable).toBe(PARTITIONS)
})

describe('partitions in transition', () => {
  const view: ClusterView = new FakeCluster(['a', 'b', 'c']).view()
  const placement = decodeAgreedState(view.state).placement!
  /** For each query, how the replica summaries differ from those of a healthy cluster. */
  async function look(
    ...changes: readonly ((partition: number) => Partial<ReplicaSummaryEntry>)[]
  ): Promise<{ state: string; looks: number }> {
    let looks = 0
    const ask = async (): Promise<NodeReport[]> => {
      const change = changes[looks++]!
      return Object.entries(view.addresses).map(([storeId, address]) => ({
        node: address,
        status: up('a', 'abc', { storeId, address, inventory: inventory(storeId, placement, placement.stores, change) })
          .status
      }))
    }
    const clock = {
      now: () => 0,
      setTimer: (_ms: number, run: () => void) => {
        run()
        return () => {}
      }
    }
    const {
      health: { state }
    } = await reportCluster(view, [], ask, clock)
    return { state, looks }
  }
  const at = (where: number, change: Partial<ReplicaSummaryEntry>) => (partition: number) =>
    partition === where ? change : {}
  const leaderless = (where: number) => at(where, { condition: 'complete' })

  test('count only if a second query confirms them, since a leader change leaves a brief gap', async () => {
    expect(await look(() => ({}))).toEqual({ state: 'healthy', looks: 1 })
    expect(await look(leaderless(0), leaderless(1))).toEqual({ state: 'healthy', looks: 2 })
    expect(await look(leaderless(0), leaderless(0))).toEqual({ state: 'degraded', looks: 2 })
  })

  test('include a replica that fell behind between the queries, unless a handover explains it', async () => {
    const behind = [placement.stores.indexOf(placement.seats(1 as PartitionIndex)[1]!)]
    expect(await look(leaderless(0), at(1, { behind, generation: 1 }))).toMatchObject({ state: 'healthy' })
    expect(await look(leaderless(0), at(1, { behind }))).toMatchObject({ state: 'degraded' })
  })
})

describe('the JSON report', () => {
  const report = (nodes: NodeReport[]): object =>
    plainReport(nodes, assessHealth(nodes, cluster(placed(3, 'abc'), 'abc')))

  test('is ok when all nodes respond and agree', () => {
    expect(report(all('abc'))).toMatchObject({
      ok: true,
      health: { state: 'healthy' },
      nodes: [{ node: addressOf('a'), storeId: 'a' }, {}, {}]
    })
  })

  test('names the first node that does not respond, and gives advice', () => {
    expect(report([up('a', 'abc'), up('b', 'abc'), down('c')])).toMatchObject({
      ok: false,
      code: 'STORE_DEADLINE_EXCEEDED',
      message: `${addressOf('c')}: no answer`,
      next: expect.stringContaining('restart it') as string,
      nodes: [{}, {}, { node: addressOf('c'), error: { code: 'STORE_DEADLINE_EXCEEDED', message: 'no answer' } }]
    })
  })

  test('reports a conflict between two nodes that disagree', () => {
    const message = expect.stringContaining('have different placements in epoch 1') as string
    expect(report([up('a', 'abc'), up('b', 'abc', { placementDigest: 'other' }), up('c', 'abc')])).toMatchObject({
      ok: false,
      code: 'MEMBERSHIP_CONFLICT',
      message
    })
  })
})

test('reports a lock as stuck after 15 seconds, and names its home', () => {
  const health = (heldMs: number): ReturnType<typeof assessHealth> => {
    const transactions = { commits: 0, conflicts: 0, locks: 1, oldestLock: { partition: 3, home: 9, heldMs } }
    return assessHealth(
      [up('a', 'abc', { transactions }), up('b', 'abc'), up('c', 'abc')],
      cluster(placed(3, 'abc'), 'abc')
    )
  }
  expect(health(14_000).state).toBe('healthy')
  expect(health(15_000)).toMatchObject({
    state: 'degraded',
    summary: expect.stringMatching(/locked keys of partition 3 .* All keys that are not locked/) as string,
    findings: [{ kind: 'stuck-lock', next: expect.stringContaining('partition 9') as string }]
  })
})
