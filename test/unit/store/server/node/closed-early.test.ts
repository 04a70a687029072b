/**
 * A node that is refused, or that is closed during its start (for example on an early SIGTERM), releases everything, so
 * that its directory can be used again.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { silentLog } from '../../../../../membership/environment/system.ts'
import { createNode, type CoterieNode, levelStorage, startNode } from '../../../../../store/launch/start.ts'

let directory: string
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'coterie-closed-early-'))
})
afterEach(() => {
  rmSync(directory, { recursive: true })
})

const create = (http: string | true): CoterieNode =>
  createNode({ directory, found: true, partitions: 8, http }, { log: silentLog })

/** Starts a new node on the directory. This fails if the closed node still holds it. */
async function expectFree(): Promise<void> {
  const node = await startNode({ directory, found: true, partitions: 8 }, { log: silentLog })
  expect(node.status().members).toBe(1)
  await node.close()
}

test.each([0, 1, 2, 4, 8, 16])('releases its directory when it is closed %i ms into its start', async ms => {
  const node = create(true)
  const ended = node.start().then(
    () => undefined,
    (error: unknown) => error
  )
  if (ms > 0) await pause(ms)
  await node.close()
  // It may have started by then.
  const error = await ended
  if (error !== undefined) expect((error as { code: unknown }).code).toMatch(/^(STORE|MEMBERSHIP)_CLOSED$/)
  if (ms === 0)
    expect(error).toMatchObject({ code: 'STORE_CLOSED', message: 'the node was closed before it had started' })
  await expectFree()
})

test.each([true, '127.0.0.1:0'] as const)('a node that was closed does not start (http: %s)', async http => {
  const node = create(http)
  await node.close()
  await expect(node.start()).rejects.toMatchObject({ code: 'STORE_CLOSED' })
  await expectFree()
})

test('releases a separate HTTP port when it is closed during its start', async () => {
  const node = create('127.0.0.1:0')
  const ended = expect(node.start()).rejects.toMatchObject({
    code: 'TRANSPORT_CLOSED',
    message: 'The transport was closed while it was starting'
  })
  await node.close()
  await ended
  await expectFree()
})

test('releases its directory when it is refused while its disk is full', async () => {
  const member = await startNode(
    { directory: join(directory, 'member'), found: true, partitions: 8 },
    { log: silentLog }
  )
  const options = { directory: join(directory, 'joiner'), seeds: [member.address] }
  let isFull = false
  const node = createNode(
    { ...options, partitions: 16 },
    {
      log: silentLog,
      storage: path => {
        const database = levelStorage(path)
        const put = database.put.bind(database) as (...given: unknown[]) => Promise<void>
        return Object.assign(database, {
          put: async (...given: unknown[]): Promise<void> => {
            if (isFull) throw new Error('no space left')
            await put(...given)
          }
        })
      }
    }
  )
  node.on('opened', () => {
    isFull = true
  })
  try {
    await expect(node.start()).rejects.toMatchObject({ code: 'MEMBERSHIP_JOIN_REFUSED' })
    const again = await startNode(options, { log: silentLog })
    await again.close()
  } finally {
    await member.close()
  }
})
