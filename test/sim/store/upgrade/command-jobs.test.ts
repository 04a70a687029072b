/** A command can add jobs only once no node can be rolled back to a release without `store.enqueue`. */
import { expect, test } from 'vitest'
import type { Commands } from '../../../../store/index.ts'
import { LEVELS } from '../../../../store/protocol/cluster/levels.ts'
import { UpgradingCluster } from '../scenarios/upgrading.ts'

const commands: Commands = {
  async file(store) {
    store.put('{desk}issue', 'filed')
    await store.enqueue('mail', 'issue')
  }
}

test('U2: a command that adds a job fails, and writes nothing, until the level is raised', async () => {
  const cluster = await UpgradingCluster.of([{ ...LEVELS, max: 6 }], { replicas: 1, commands })
  const { simulation } = cluster
  await cluster.install(0, LEVELS)
  const db = await cluster.connect()
  const file = (): Promise<unknown> => simulation.settle(db.run('file', null, { tag: 'desk' }))
  const effects = (): Promise<unknown[]> =>
    simulation.settle(Promise.all([db.get('{desk}issue'), db.queue('mail').counts()]))

  await expect(file()).rejects.toMatchObject({ definite: true, cause: { code: 'STORE_UPGRADE_REQUIRED' } })
  expect(await effects()).toMatchObject([undefined, { waiting: 0 }])
  await simulation.settle(cluster.nodes.get(0)!.upgrade())
  await file()
  expect(await effects()).toMatchObject(['filed', { waiting: 1 }])
})
