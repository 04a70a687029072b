/** How a watch finds its leaders, among nodes that the test plays from a table of leaders. */
import { expect, test } from 'vitest'
import type { PartitionIndex } from '../../../../../ring/index.ts'
import { SeededRandom } from '../../../../../membership/environment/index.ts'
import { NEXT_VIEW_TIMEOUT_MS } from '../../../../../store/client/routing/view-updates.ts'
import { seedsToRun } from '../../../../effort.ts'
import { FakeCluster, Fixture, hint, read, values, watch } from '../fixture.ts'

const NAMES = ['a', 'b', 'c', 'd', 'e']
const PARTITIONS = 256
const STEP_MS = 10

/** @param leaderOf returns the name of the leader, or undefined for a partition that is unavailable */
async function startWatch(leaderOf: (partition: number, replicas: string[]) => string | undefined) {
  const fixture = await Fixture.open(new FakeCluster(NAMES, { partitions: PARTITIONS }))
  const { transport, clock, cluster } = fixture
  const leaders = Array.from({ length: PARTITIONS }, (_, partition) =>
    leaderOf(
      partition,
      cluster.state.placement!.seats(partition as PartitionIndex).map(storeId => storeId.slice('store-'.length))
    )
  )
  const leads = (address: string, partition: number): boolean => address === `${leaders[partition]}:1`
  const subscribed = new Set<number>()
  const batches = new Map<number, number>()
  /** The nodes whose watch messages are lost, with the number of streams that were opened to each. */
  const lossy = new Map<string, number>()
  /** The nodes that do not respond to lookups. */
  const mute = new Set<string>()
  const respond = async (): Promise<void> => {
    for (const sent of await fixture.take()) {
      if (mute.has(sent.to)) continue
      const { partition } = read(sent)
      const leader = leaders[partition]
      if (leads(sent.to, partition)) fixture.answer(sent, values(0))
      else fixture.refuse(sent, 'NOT_LEADER', { hints: leader === undefined ? [] : [hint(leader)] })
    }
    for (const { to, message } of transport.watchMessages.splice(0)) {
      if (message.kind === 'watchClose') continue
      const { stream, partitions, positions } = message
      if (lossy.has(to) && message.kind === 'watchOpen') lossy.set(to, lossy.get(to)! + 1)
      if (lossy.has(to)) continue
      const number = batches.get(stream) ?? 0
      batches.set(stream, number + 1)
      for (const partition of partitions) if (leads(to, partition)) subscribed.add(partition)
      transport.deliver({
        kind: 'watchBatch',
        stream,
        number,
        segments: partitions.flatMap((partition, at) =>
          leads(to, partition) ? [partition, positions[at]!, 0, 0] : []
        ),
        entries: new Uint8Array(0),
        released: partitions.filter(partition => !leads(to, partition))
      })
    }
  }
  /** Returns the number of messages that the client has sent meanwhile. */
  const run = async (ms: number): Promise<number> => {
    const before = transport.messages
    for (let passedMs = 0; passedMs < ms; passedMs += STEP_MS) {
      await respond()
      await clock.advance(STEP_MS)
    }
    return transport.messages - before
  }
  const watcher = fixture.client.watch('')
  return { watcher, ready: watch(watcher.ready()), leaders, subscribed, lossy, mute, run }
}

test.each(seedsToRun(3))('finds every leader among the replicas while others are missing, seed %i', async seed => {
  const random = new SeededRandom(seed)
  const { leaders, subscribed, run } = await startWatch((_, replicas) =>
    random.chance(0.5) ? undefined : random.pick(replicas)
  )
  await run(200)
  expect(subscribed.size).toBe(leaders.filter(leader => leader !== undefined).length)
  await run(2000)
  // Four rounds, and two lookups that ask three replicas up to eight times.
  expect(await run(1000)).toBeLessThanOrEqual(4 * NAMES.length + 2 * 3 * 8)
})

test('a watch that has found its leaders, or has ended, stops searching', async () => {
  const found = await startWatch((_, replicas) => replicas[2])
  expect(await found.run(200)).toBeLessThanOrEqual(8 * NAMES.length)
  expect([found.ready.state, await found.run(3000)]).toEqual(['done', 0])
  const ended = await startWatch(() => undefined)
  await ended.run(3000)
  await ended.watcher.return()
  // The long poll for the next view is renewed once more.
  await ended.run(NEXT_VIEW_TIMEOUT_MS)
  expect(await ended.run(3000)).toBe(0)
})

test('one lookup finds a leader that the placement does not name, for all its partitions', async () => {
  const { ready, run } = await startWatch(() => 'e')
  expect(await run(1000)).toBeLessThan(PARTITIONS / 3)
  expect(ready.state).toBe('done')
})

test('other partitions are looked up while the first is unavailable', async () => {
  const { subscribed, run } = await startWatch((partition, replicas) =>
    partition < 2 ? undefined : replicas.includes('e') ? replicas[0] : 'e'
  )
  await run(6000)
  expect(subscribed.size).toBe(PARTITIONS - 2)
})

test('a node whose stream has timed out gets no other, although it responds to lookups, until it leads', async () => {
  const { leaders, subscribed, lossy, mute, run } = await startWatch(() => undefined)
  lossy.set('c:1', 0)
  mute.add('c:1')
  await run(2500)
  mute.clear()
  await run(4000)
  expect(lossy.get('c:1')).toBe(1)
  lossy.clear()
  leaders.fill('c')
  await run(3000)
  expect(subscribed.size).toBe(PARTITIONS)
})
