/** The real thread of declared indexes. It runs the built script. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { silentLog } from '../../../../../../membership/environment/system.ts'
import { startNode, WIRE_LIMITS } from '../../../../../../store/index.ts'
import { DamagedCopy } from '../../../../../../store/server/indexes/calls.ts'
import { DeclaredLauncher } from '../../../../../../store/server/indexes/declared/launcher.ts'
import { prepareWorkerHost } from '../../../../../../store/server/indexes/declared/thread.ts'
import { temporaryDirectory, updatesOf, versionOf } from './stores.ts'
import { CALL, DECLARATION, opened, RECORDS, setAll, SUM, sumIn } from './sums.ts'

test('one worker thread runs all indexes, keeps their rows, and reports a corrupt file', async () => {
  const hosts = { started: 0, ended: 0 }
  const launcher = new DeclaredLauncher(listener => {
    const channel = prepareWorkerHost()(listener)
    hosts.started++
    return { ...channel, end: () => channel.end().then(() => void hosts.ended++) }
  })
  const [directory, corrupt] = [temporaryDirectory(), temporaryDirectory()]
  const first = await opened(launcher, directory)
  const tally = await first.calls.apply(updatesOf([...setAll(1), ['r/0', null], ['r/bad', '1']], 1))
  expect(tally).toEqual({ rejected: [[0, 1]], example: { key: '"r/bad"', reason: 'the value is not a JSON object' } })

  writeFileSync(join(corrupt, 'index.sqlite'), 'not a database'.repeat(100))
  const damaged = launcher.launch(versionOf(DECLARATION), corrupt)
  await expect(damaged.calls.open()).rejects.toBeInstanceOf(DamagedCopy)
  expect([damaged.ended.reason instanceof DamagedCopy, first.ended.aborted]).toEqual([true, false])
  await damaged.end()
  expect(hosts).toEqual({ started: 1, ended: 0 })
  await first.end()
  expect(hosts).toEqual({ started: 1, ended: 1 })
  expect(sumIn(await (await opened(launcher, directory)).calls.query(SUM, [0], CALL))).toBe(RECORDS - 1)
})

test('a node builds an index over the largest values, follows their changes, and returns them', async () => {
  const options = { directory: temporaryDirectory(), found: true, partitions: 1, replicas: 1 }
  await using node = await startNode(options, { log: silentLog })
  await using db = await node.connect()
  const largest = `{"n":1,"pad":"${'é'.repeat((WIRE_LIMITS.valueBytesMax - 16) / 2)}"}`
  const values = ['{}', largest, '{}', largest]
  for (const at of [0, 1, 2]) await db.put(`r/${at}`, values[at]!)
  const index = await db.createIndex('largest', DECLARATION)
  await db.put('r/3', largest)
  const { entries } = await index.find({ limit: 10 })
  expect(entries.map(({ value }, at) => JSON.stringify(value) === values[at])).toEqual([true, true, true, true])
})
