/** What an operator sees of a rebalance: its view changes, the estimate of the time left, and its duration. */
import { expect, test } from 'vitest'
import type { ChangeSummary } from '../../../../store/health/change-summary.ts'
import type { Inspection } from '../../../../store/health/wait.ts'
import { ClusterFeed } from '../../../../store/cli/cluster/cluster-feed.ts'
import { paceOf } from '../../../../store/http/reports/rebalance-overview.ts'
import { createTestWorld } from '../../../../store/testing/index.ts'
import { Simulation } from '../../../../store/testing/world/simulation.ts'
import { extendedTest } from '../../../extended.ts'

test.each([1, 2, 3, 4, 5])('the feed reports each epoch once and in order, from any node (seed %i)', async seed => {
  const { random } = new Simulation({ seed })
  const below = (limit: number): number => Math.floor(random.next() * limit)
  const answered = new Set<number>()
  const feed = new ClusterFeed(1, ['named'], (_node, epoch) => {
    if (below(3) > 0) return Promise.resolve(undefined)
    answered.add(epoch)
    const none = { joined: [], removed: [], updated: [], draining: [], joinedCount: 0, removedCount: 0 }
    return Promise.resolve<ChangeSummary>({ ...none, members: epoch })
  })
  const reported: number[] = []
  let [epoch, seen] = [1, 1]
  for (let poll = 0; poll < 100; poll++) {
    epoch += below(4)
    const all = Array.from({ length: below(5) }, (_, node) => ({
      status: { address: `n${node}`, epoch: epoch - below(3), uptimeMs: below(1000) }
    }))
    seen = Math.max(seen, ...all.map(({ status }) => status.epoch))
    for await (const event of feed.viewChanges({ all } as unknown as Inspection)) {
      reported.push(event.epoch)
      expect(event.members).toBe(answered.has(event.epoch) ? event.epoch : undefined)
      expect(event.summary.includes('no member can tell')).toBe(!answered.has(event.epoch))
    }
    expect(reported).toEqual(Array.from({ length: seen - 1 }, (_, index) => index + 2))
  }
})

extendedTest('under a rate limit, the estimate stays close although the senders take turns', async () => {
  const world = createTestWorld(1)
  await world.run(async () => {
    const bytesPerSecond = 2 ** 18
    const [node] = await world.startCluster(['a', 'b', 'c'], { partitions: 16 })
    const db = await world.connect()
    for (let key = 0; key < 400; key++) await db.put(`k${key}`, 'x'.repeat(100_000))
    await node!.configure({ kind: 'transferRate', bytesPerSecond })
    await world.sleep(5000)
    const joiner = await world.startNode('d')
    const startedAt = world.now
    const predictedEnds: number[] = []
    await node!.waitFor('balanced', {
      onProgress: ({ leftMs }) => void (leftMs !== undefined && predictedEnds.push(world.now + leftMs))
    })
    const tookMs = world.now - startedAt
    expect(predictedEnds.length).toBeGreaterThan(30)
    expect(Math.max(...predictedEnds.map(at => Math.abs(at - world.now)))).toBeLessThan(tookMs / 5)

    await world.sleep(60_000)
    const statuses = [node!.status(), joiner.status()]
    const { epoch } = joiner.status()
    const pace = paceOf({ epoch }, statuses, [], bytesPerSecond)
    expect(pace.bytesPerSecondMax).toBe(bytesPerSecond)
    expect(Math.abs(pace.tookMs! - tookMs)).toBeLessThan(2000)
    const changes = [
      { epoch, atMs: 7000 },
      { epoch: epoch - 1, atMs: 0 }
    ]
    expect(paceOf({ epoch, since: epoch - 1 }, statuses, changes, undefined)).toEqual({ tookMs: pace.tookMs! + 7000 })
    expect(paceOf({ epoch, since: epoch - 1 }, statuses, [], undefined)).toEqual({})
  })
})
