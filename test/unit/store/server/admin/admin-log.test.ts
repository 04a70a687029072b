/** Admin requests are logged with their action and their caller's address, and without keys. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { createJsonLog, createSystemClock } from '../../../../../membership/environment/system.ts'
import type { StoreId } from '../../../../../membership/model/configuration.ts'
import { fetchStatuses } from '../../../../../store/cli/cluster/connection.ts'
import { NodeLog } from '../../../../../store/cli/cluster/node-log.ts'
import { connect, createNode } from '../../../../../store/index.ts'
import { logChange } from '../../../../../store/server/admin/admin-log.ts'
import { WAIT_TIMEOUT_MS } from '../../../../../store/testing/verify/eventually.ts'

test('clear, drain, update, force and leave are logged with their caller, and the other nodes name them too', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'coterie-admin-'))
  const lines: Record<string, unknown>[] = []
  const at =
    (level: string) =>
    (fields: object, message: string): void => {
      lines.push({ level, message, ...fields })
    }
  const log = { debug: () => {}, info: at('info'), warn: at('warn'), error: at('error') }
  const membership = { preset: 'test' } as const
  const first = createNode(
    { directory: join(folder, 'a'), found: true, expect: 2, partitions: 4, replicas: 1, membership },
    { log }
  )
  const nodeLog = new NodeLog(first, { log, clock: createSystemClock() })
  nodeLog.start()
  await first.start()
  const second = createNode({ directory: join(folder, 'b'), seeds: [first.address], membership }, { log })
  await second.start()
  const { address } = second
  const db = await connect([first.address])
  onTestFinished(async () => {
    nodeLog.stop()
    await Promise.all([db.close(), first.close(), second.close()])
    rmSync(folder, { recursive: true })
  })
  const ask = (change: Parameters<typeof fetchStatuses>[2]): Promise<unknown> =>
    fetchStatuses([address], { nodes: [address], deadlineMs: WAIT_TIMEOUT_MS }, change)

  await db.put('secret', 'value')
  await db.clear({ gte: 'secret' })
  await db.clear({ limit: 1 })
  await db.clear()
  const survivor = {
    partition: second.membership.state.placement!.partitionsOf(second.storeId)[0]!,
    store: second.storeId,
    empty: false
  }
  await ask({
    kind: 'force',
    force: { epoch: second.status().epoch, abandoned: ['f'.repeat(32) as StoreId], survivors: [survivor] }
  })
  await ask({ kind: 'drain', drain: true })
  await ask({ kind: 'drain', drain: false })
  await ask({ kind: 'update', update: { zone: 'b' } })
  await first.undrain()
  await ask({ kind: 'leave', leave: 'drained' })
  await vi.waitFor(
    () => {
      expect(first.status().members).toBe(1)
    },
    { timeout: WAIT_TIMEOUT_MS }
  )

  const remote = expect.stringMatching(/^127\.0\.0\.1:\d+$/) as string
  const actions = lines.filter(line => 'action' in line).map(({ level, action, caller }) => [level, action, caller])
  // An admin request that takes over a second is resent on its connection, and logged again.
  const isResent = (index: number): boolean =>
    actions[index]![1] !== 'clear' && actions[index]!.join() === actions[index - 1]?.join()
  expect(actions.filter((_, index) => !isResent(index))).toEqual([
    ['info', 'clear', remote],
    ['info', 'clear', remote],
    ['warn', 'clear', remote],
    ['warn', 'force', remote],
    ['warn', 'drain', remote],
    ['info', 'undrain', remote],
    ['info', 'update', remote],
    ['info', 'undrain', 'this process'],
    ['warn', 'leave', remote]
  ])
  const changes = lines.map(({ summary }) => String(summary)).join('\n')
  for (const did of ['started draining', 'stopped draining', 'left after a drain'])
    expect(changes).toContain(`${address} ${did}`)
  expect(changes).toContain(`abandoned the stores ${'f'.repeat(32)}`)
  expect(JSON.stringify(lines)).not.toContain('secret')
})

test("the line of an upgrade keeps its severity, beside the cluster's new level", () => {
  const lines: string[] = []
  logChange(createJsonLog({ write: line => void lines.push(line) }), 'ops', {
    configure: { kind: 'upgrade', level: 6 }
  })
  expect(JSON.parse(lines[0]!)).toMatchObject({ level: 'warn', action: 'upgrade', to: 6 })
})
