/** A client states its release, and gives up on a cluster that is too old for it or refuses it. */
import { expect, test } from 'vitest'
import { RELEASE_VERSION } from '../../../../../membership/base/index.ts'
import { LEVELS } from '../../../../../store/protocol/cluster/levels.ts'
import { FakeCluster, Fixture, watch } from '../fixture.ts'

function atLevel(cluster: FakeCluster, level: number): FakeCluster {
  cluster.state = { ...cluster.state, controls: { ...cluster.state.controls, level } }
  return cluster
}

test('states its release, and fails at once if a later node refuses it', async () => {
  const fixture = new Fixture(new FakeCluster(['a']))
  const opened = watch(fixture.client.open())
  const sent = await fixture.one('view')
  expect(sent.message).toMatchObject({ release: RELEASE_VERSION })
  fixture.refuse(sent, 'STORE_UPGRADE_REQUIRED')
  await fixture.turn()
  expect(opened).toMatchObject({ error: { cause: { code: 'STORE_UPGRADE_REQUIRED' } } })
})

test('refuses a cluster below the lowest level, and accepts one at that level', async () => {
  const fixture = new Fixture(atLevel(new FakeCluster(['a']), LEVELS.min - 1))
  const opened = fixture.client.open()
  fixture.answer(await fixture.one('view'), { kind: 'view', view: fixture.cluster.view() })
  await expect(opened).rejects.toMatchObject({
    cause: { code: 'STORE_UPGRADE_REQUIRED', message: expect.stringContaining('stop all nodes') }
  })
  expect((await Fixture.open(atLevel(new FakeCluster(['a']), LEVELS.min))).client.status).toBe('open')
})

test('accepts a cluster that has not chosen its level, but not the older level that it then chooses', async () => {
  const cluster = atLevel(new FakeCluster(['a'], { expect: 2, replicas: 1 }), 1)
  const fixture = await Fixture.open(cluster)
  const { epoch } = cluster
  watch(fixture.client.refresh())
  cluster.change(['b'], [])
  fixture.answer(await fixture.one('view'), { kind: 'view', view: atLevel(cluster, LEVELS.min - 1).view() })
  await fixture.turn()
  expect([fixture.client.view?.epoch, fixture.warnings]).toEqual([epoch, [expect.stringContaining('cannot use')]])
})
