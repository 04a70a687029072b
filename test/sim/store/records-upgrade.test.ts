/** Queues and ephemeral keys need level 2, and fenced writes do not. */
import { expect, test } from 'vitest'
import { INTERNALS } from '../../../store/client/internals.ts'
import { runCommand } from '../../../store/client/commands.ts'
import { QUEUE_COMMAND, shardPrefix } from '../../../store/protocol/queue-records.ts'
import { NEW, OLD, UpgradingCluster } from './upgrading.ts'

const refusal = (feature: string): object => ({
  code: 'STORE_UPGRADE_REQUIRED',
  definite: true,
  message: expect.stringMatching(`${feature} .*coterie upgrade`) as string
})

test('level 1 refuses them clearly, and the same client can use them after the upgrade', async () => {
  const cluster = await UpgradingCluster.of([NEW, NEW, OLD])
  const { simulation } = cluster
  const db = cluster.client()
  const queue = db.queue('jobs')
  await simulation.settle(db.open())
  const { runner } = db[INTERNALS]()

  const queueCalls = [
    () => queue.add('early'),
    () => db.transaction(tx => Promise.all([tx.put('order', ''), tx.enqueue('jobs', 'early')])),
    () => queue.work(() => {}),
    () => queue.counts(),
    () => queue.get('id'),
    () => queue.jobs('dead').next(),
    () => queue.cancel('id'),
    // The nodes do not rely on the client's check.
    () => runCommand(runner, QUEUE_COMMAND, {}, { tag: shardPrefix('jobs', 0) })
  ]
  for (const call of queueCalls)
    await expect(simulation.settle<unknown>(call())).rejects.toMatchObject(refusal('a queue'))
  const step = { kind: 'put', key: Buffer.from('online'), value: Buffer.alloc(0), session: 1 } as const
  const ephemeralCalls = [
    () => db.put('online', '', { ephemeral: true }),
    () => db.transaction(tx => tx.put('online', '', { ephemeral: true })),
    () =>
      runner.perform({ kind: 'transaction', startedAt: 0, steps: [step] }, runner.router.partitionOf(step.key), 0, {})
  ]
  for (const call of ephemeralCalls)
    await expect(simulation.settle<unknown>(call())).rejects.toMatchObject(refusal('an ephemeral key'))
  expect(await simulation.settle(db.queues())).toEqual([])

  const lock = await simulation.settle(db.lock('invoices'))
  await simulation.settle(db.put('fenced', 'yes', { lock }))
  await simulation.settle(lock.release())
  await expect(simulation.settle(db.del('fenced', { lock }))).rejects.toMatchObject({ code: 'LOCK_LOST' })
  expect(await simulation.settle(db.keys().all())).toEqual(['fenced'])

  await cluster.install(2, NEW)
  await simulation.settle(cluster.nodes.get(0)!.upgrade())
  await cluster.rest()
  await simulation.settle(db.put('online', '', { ephemeral: true }))
  await simulation.settle(queue.add('late'))
  const stop = new AbortController()
  const working = queue.work(
    async job => {
      await job.transaction(tx => tx.put(String(job.value), ''))
      stop.abort()
    },
    { signal: stop.signal }
  )
  await simulation.settle(working)
  expect(await simulation.settle(db.keys().all())).toEqual(['fenced', 'late', 'online'])
})

test('purging and removing a queue need level 3, and then apply to the jobs from level 2', async () => {
  const third = { min: 1, max: 3 }
  const cluster = await UpgradingCluster.of([third, third, NEW])
  const { simulation } = cluster
  const queue = cluster.client().queue('jobs')
  await simulation.settle(queue.add('early'))
  for (const call of [() => queue.purge('waiting'), () => queue.remove()])
    await expect(simulation.settle<unknown>(call())).rejects.toMatchObject(refusal('a queue needs level 3,'))
  await cluster.install(2, third)
  await simulation.settle(cluster.nodes.get(0)!.upgrade())
  await cluster.rest()
  expect(await simulation.settle(queue.remove())).toMatchObject({ count: 1, removed: true })
})
