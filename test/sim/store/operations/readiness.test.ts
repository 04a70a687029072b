/** A load balancer must keep its other targets while one node is deployed. */
import { expect, test } from 'vitest'
import { seedsToRun } from '../../../effort.ts'
import { createTestWorld } from '../../../../store/testing/index.ts'

const NAMES = ['a', 'b', 'c']

test.each(seedsToRun(3))('seed %i: restarted nodes stay ready while another leaves and is replaced', async seed => {
  const world = createTestWorld(seed)
  await world.run(async () => {
    const first = await world.startCluster(NAMES)
    await first[0]!.waitFor('balanced')
    const seeds = first.map(({ address }) => address)
    for (const name of NAMES) world.crash(name)
    const [leaver, ...others] = await Promise.all(NAMES.map(name => world.startNode(name, { seeds, found: false })))
    await leaver!.waitFor('balanced')
    const reasons = new Set<string>()
    let isDeployed = false
    const probe = async () => {
      for (; !isDeployed; await world.sleep(2))
        for (const { ok, reason } of await Promise.all(others.map(node => node.readiness())))
          if (!ok) reasons.add(reason)
    }
    const probing = probe()
    await leaver!.leave()
    const replacement = await world.startNode('d')
    expect(await replacement.readiness()).toMatchObject({ ok: false })
    await replacement.waitFor('balanced')
    isDeployed = true
    await probing
    expect([...reasons]).toEqual([])
    expect(await replacement.readiness()).toMatchObject({ ok: true })
  })
})
