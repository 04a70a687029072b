/** Runs examples/deploy/rollout.sh against a stand-in for kubectl, which serves the status of a simulated cluster. */
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { SeededRandom } from '../../../membership/environment/seeded-random.ts'
import { assessHealth, type KnownCluster, partitionStatesOf } from '../../../store/health/cluster-health.ts'
import { plainReport } from '../../../store/health/cluster-report.ts'
import { membersOf } from '../../../store/health/fault-tolerance.ts'
import { summarizeReplicas } from '../../../store/server/admin/own-status.ts'
import type { NodeStatus } from '../../../store/health/status.ts'
import { seedsToRun } from '../../effort.ts'
import { extendedTest, ifExtended } from '../../extended.ts'
import { POSIX } from '../../platform.ts'
import { StoreCluster } from '../../sim/store/harness/cluster.ts'

const SCRIPT = fileURLToPath(new URL('../../../examples/deploy/rollout.sh', import.meta.url))

/** It refuses the first `$REFUSALS` evictions, and reports a new pod as ready at the third look. */
const KUBECTL = `
  note() { echo "$1" >> calls; count=$(grep -cx "$1" calls); }
  case "$*" in
    *updateRevision*) echo new ;;
    'get statefulset'*) echo 1 ;;
    'get pods'*'!=new'*) echo "$OUTDATED" ;;
    'get pod '*podIP*) echo "10.1.0.$((\${3#coterie-} + 1))" ;;
    'get pod '*) note "look $3"; case $count in 1) echo old True ;; 2) echo new False ;; *) echo new True ;; esac ;;
    'exec '*'status --all --json') note "status $2"; cat "status-$(grep -c '^evicted' calls)" ;;
    'exec '*' status') ;;
    'exec --stdin '*' -- node '*) shift 5; "$NODE" "$@" ;;
    'create --raw '*/eviction*)
      cat > /dev/null
      if [ "$(grep -cx refused calls)" -lt "$REFUSALS" ]; then note refused; exit 1; fi
      note "evicted $(basename "$(dirname "$3")")" ;;
    *) exit 1 ;;
  esac`

/** A change to the status of a healthy node. Without a status, the node does not respond. */
type Trouble = (status: NodeStatus) => NodeStatus | undefined

const TROUBLES = {
  none: status => status,
  cpu: status => ({
    ...status,
    slow: { state: 'slow', cause: 'cpu', delayMs: 90, stalledMs: 0, peersDelayMs: 1, probationLeftMs: 1 }
  }),
  behind: ({ inventory, ...status }) => ({
    ...status,
    inventory: {
      stores: inventory!.stores,
      entries: inventory!.entries.map(entry =>
        entry.condition === 'complete' ? { ...entry, condition: 'behind' } : entry
      )
    }
  }),
  starved: (status): NodeStatus => TROUBLES.cpu(TROUBLES.behind(status)),
  hungRead: status => ({ ...status, hungDisk: { operation: 'read', forMs: 6000 } }),
  hungWrite: status => ({ ...status, hungDisk: { operation: 'write', forMs: 6000 } }),
  full: status => ({ ...status, space: { ...status.space, full: true } }),
  down: () => undefined
} satisfies Record<string, Trouble>

/** The trouble of each pod. */
type Troubles = readonly (keyof typeof TROUBLES)[]

const HEALTHY: Troubles = ['none', 'none', 'none']

describe.runIf(POSIX)('rollout.sh', () => {
  const clusters = new Map<number, { readonly known: KnownCluster; readonly statuses: readonly NodeStatus[] }>()

  beforeAll(async () => {
    for (const replicas of [2, 3]) {
      const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: 8, replicas })
      await cluster.rest()
      const nodes = [0, 1, 2].map(index => cluster.nodes.get(index)!)
      const { configuration, state } = nodes[0]!.membership
      clusters.set(replicas, {
        known: { ...membersOf(configuration), placement: state.placement, expect: state.expect },
        statuses: nodes.map(node => ({ ...node.status(), inventory: summarizeReplicas(node.replicas) }))
      })
    }
  })

  function inspect(troubles: Troubles, replicas = 3) {
    const { known, statuses } = clusters.get(replicas)!
    const reports = statuses.map((healthy, pod) => {
      const [node, status] = [healthy.address, TROUBLES[troubles[pod]!](healthy)]
      return status === undefined ? { node, error: { code: 'STORE_DEADLINE_EXCEEDED', message: '' } } : { node, status }
    })
    return { json: plainReport(reports, assessHealth(reports, known)), partitions: partitionStatesOf(reports, known) }
  }

  /** @param phases the state of the cluster before each eviction, and after the last */
  function rollOut(phases: readonly Troubles[], { outdated = [0, 1, 2], refusals = 0, replicas = 3, tries = 3 } = {}) {
    const cwd = mkdtempSync(join(tmpdir(), 'coterie-rollout-'))
    onTestFinished(() => rmSync(cwd, { recursive: true }))
    for (const [name, text] of Object.entries({ kubectl: KUBECTL, sleep: '', seq: `echo ${'1 '.repeat(tries)}` }))
      writeFileSync(join(cwd, name), `#!/bin/sh\n${text}`, { mode: 0o755 })
    for (const [evictions, troubles] of phases.entries())
      writeFileSync(join(cwd, `status-${evictions}`), JSON.stringify(inspect(troubles, replicas).json))
    const env = {
      PATH: `${cwd}:${process.env['PATH']!}`,
      NODE: process.execPath,
      OUTDATED: outdated.map(pod => `coterie-${pod}`).join(' '),
      REFUSALS: String(refusals)
    }
    const { status } = spawnSync(SCRIPT, { cwd, env })
    const calls = readFileSync(join(cwd, 'calls'), 'utf8').trim().split('\n')
    const evicted = calls.filter(call => call.startsWith('evicted')).map(call => Number(call.at(-1)))
    return { status, calls, evicted }
  }

  test('evicts a pod only after the previous one is back, and checks the cluster again after a refusal', () => {
    const restartOf = (name: string): string[] =>
      ['status', 'evicted', 'look', 'look', 'look'].map(call => `${call} ${name}`)
    expect(rollOut([HEALTHY, HEALTHY, HEALTHY], { outdated: [1, 2], refusals: 1 })).toMatchObject({
      status: 0,
      calls: ['status coterie-1', 'refused', ...restartOf('coterie-2'), ...restartOf('coterie-1'), 'status coterie-0']
    })
  })

  extendedTest.each(['cpu', 'starved'] as const)('restarts a pod whose trouble is %s first', trouble => {
    expect(rollOut([['none', 'none', trouble], HEALTHY, HEALTHY, HEALTHY])).toMatchObject({
      status: 0,
      evicted: [2, 0, 1]
    })
  })

  extendedTest('finishes although all pods are short of CPU, and stay so', () => {
    const slow: Troubles = ['cpu', 'cpu', 'cpu']
    expect(rollOut([slow, slow, slow, slow])).toMatchObject({ status: 0, evicted: [0, 1, 2] })
  })

  test.each(['behind', 'starved', 'hungRead', 'full', 'down'] as const)(
    'stops if the trouble of a new pod is %s',
    trouble => {
      expect(rollOut([HEALTHY, [trouble, 'none', 'none']], { outdated: [0, 1] })).toMatchObject({
        status: 1,
        evicted: [0]
      })
    }
  )

  test('fails if the last pod does not catch up', () => {
    expect(rollOut([HEALTHY, ['behind', 'none', 'none']], { outdated: [0] })).toMatchObject({ status: 1, evicted: [0] })
  })

  test('waits for a healthy cluster if that has only two replicas', () => {
    const options = { outdated: [0], replicas: 2 }
    expect(rollOut([['cpu', 'none', 'none']], options)).toMatchObject({ status: 1, evicted: [] })
    expect(rollOut([HEALTHY, HEALTHY], options)).toMatchObject({ status: 0, evicted: [0] })
  })

  test.each(seedsToRun(ifExtended(12, 1)))('never evicts a pod that a majority needs, seed %i', seed => {
    const random = new SeededRandom(seed)
    const kinds: Troubles = ['none', 'none', 'cpu', 'cpu', 'cpu', 'behind', 'starved', 'hungWrite', 'down']
    const troubles = HEALTHY.map(() => random.pick(kinds))
    const { evicted } = rollOut([troubles], { tries: 1 })
    if (troubles.every(trouble => trouble === 'none' || trouble === 'cpu')) expect(evicted).toHaveLength(1)
    const stopped = evicted.map(pod => clusters.get(3)!.statuses[pod]!.storeId)
    const isNeeded = inspect(troubles).partitions.some(
      ({ members, complete }) => 2 * complete.filter(store => !stopped.includes(store)).length <= members.length
    )
    expect(isNeeded && evicted.length > 0, troubles.join()).toBe(false)
  })
})
