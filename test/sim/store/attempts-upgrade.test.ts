/** The rules of attempts need level 3. A worker follows those of level 2 until the cluster is upgraded. */
import { expect, test } from 'vitest'
import { blamed } from '../../../store/client/calls/blame.ts'
import { GiveUpError, type Job, StoreError } from '../../../store/index.ts'
import { clusterNumber } from '../../../store/protocol/cluster-number.ts'
import { LEVELS } from '../../../store/protocol/levels.ts'
import { TrueState } from './true-state.ts'
import { UpgradingCluster } from './upgrading.ts'

test('level 2 stores no new record, and a running worker takes up level 3', async () => {
  const cluster = await UpgradingCluster.of([LEVELS, LEVELS, { min: 1, max: 2 }])
  const { simulation } = cluster
  const truth = new TrueState(cluster)
  simulation.addInvariant(() => truth.update())
  const [db, dying] = [cluster.client(), cluster.client()]
  const queue = db.queue('jobs')
  const add = (id: string, attempts: number) => simulation.settle(queue.add(null, { id, attempts, backoffMs: 0 }))
  await add('lost', 2)
  void dying.queue('jobs').work(() => simulation.host(cluster.clientHosts[1]!).crash(), { leaseMs: 1000 })
  await simulation.runFor(500)

  const runs: Record<string, number[]> = {}
  const handler = ({ id, attempt }: Job): void => {
    const count = (runs[id] ??= []).push(attempt)
    if (id === 'refused' && count < 3)
      throw blamed(new StoreError('STORE_DISK_FULL', 'full'), 'cluster', clusterNumber(db.view!.clusterId))
    if (id.startsWith('hopeless')) throw new GiveUpError('no')
  }
  void queue.work(handler, { onError: () => {} })
  await add('refused', 1)
  await add('hopeless', 2)
  await simulation.runFor(5000)
  expect(runs).toEqual({ lost: [2], refused: [1, 1, 1], hopeless: [1, 2] })
  expect(truth.states.flatMap(state => [...state]).join()).not.toMatch(/history|lapse|"\d+-\d+":\["\w+",\d+,/)

  await cluster.install(2, LEVELS)
  await simulation.settle(cluster.nodes.get(0)!.upgrade())
  await cluster.rest()
  await simulation.run({
    untilMs: simulation.nowMs + 5000,
    until: () => db.view!.epoch === cluster.nodes.get(0)!.status().epoch
  })
  await add('hopeless too', 2)
  await simulation.runFor(5000)
  expect(runs['hopeless too']).toEqual([1])
})
