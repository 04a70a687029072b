/**
 * A node starts on a directory of layout 2 that was killed with unapplied entries (layout-2-contents.ts). Its data,
 * TTLs, watch cursors and retry records must all survive, also if the migration is killed.
 * test/unit/store/server/storage/directory/migration.test.ts interrupts every step in the simulator.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, readdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { MemoryLevel } from 'memory-level'
import { afterEach, beforeEach, expect, test } from 'vitest'
import type { Database, StorageFactory } from '../../../membership/environment/environment.ts'
import { createSystemClock, createWebSocketTransport, silentLog } from '../../../membership/index.ts'
import { connect } from '../../../store/client/connect.ts'
import { encodeRequest } from '../../../store/protocol/client-codec.ts'
import type { OperationId } from '../../../store/protocol/client-messages.ts'
import { levelStorage, startNode } from '../../../store/launch/start.ts'
import { BINARY } from '../../../store/server/storage/base/layout.ts'
import { parseSegmentName } from '../../../store/server/storage/segments/segment-store.ts'
import { runCli } from '../../../store/testing/verify/node-process.ts'
import { extendedCases } from '../../extended.ts'
import {
  type ClientMemory,
  CLUSTER_NAME,
  COMMANDS,
  CONTENTS,
  PUTS,
  RUNS,
  unpackLayout2,
  YEARS_MS
} from '../harness/layout-2-contents.ts'
import { requestsIn } from '../../unit/store/client/fixture.ts'

const PROGRAM = fileURLToPath(new URL('../../../dist/test/process/programs/migration-program.js', import.meta.url))

let root: string
let directory: string
let memory: ClientMemory

beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), 'coterie-migration-'))
  ;({ directory, memory } = await unpackLayout2(root))
})

afterEach(async () => {
  await rm(root, { recursive: true, force: true })
})

const segmentFiles = async (): Promise<string[]> =>
  (await readdir(directory)).filter(name => parseSegmentName(name) !== undefined)

/**
 * Starts a node on the directory, and checks everything that a client of the old node may rely on. Returns the log
 * lines about the migration.
 */
async function startAndCheck(storage: StorageFactory = levelStorage): Promise<string[]> {
  const lines: string[] = []
  const log = {
    ...silentLog,
    warn: (_fields: unknown, message: string) => {
      if (message.startsWith('migrat')) lines.push(message)
    }
  }
  const options = {
    directory,
    listen: '127.0.0.1:0',
    clusterName: CLUSTER_NAME,
    membership: { preset: 'test' }
  } as const
  const node = await startNode(options, { log, storage, commands: COMMANDS })
  // Commands are sent with the operation ids of the old client, which makes them retries.
  let retried: OperationId | undefined
  const transport = createWebSocketTransport({ clock: createSystemClock(), log: silentLog })
  const send = transport.send.bind(transport)
  transport.send = (to, channel, message, stream) => {
    if ((message as { kind?: string }).kind?.startsWith('watch') === true) return send(to, channel, message, stream)
    for (const request of requestsIn(message))
      send(to, channel, encodeRequest(request.kind === 'run' ? { ...request, id: retried! } : request), stream)
  }
  const client = await connect([node.address], { transport })
  try {
    for (const [index, { tag, ...input }] of RUNS.entries()) {
      retried = memory.ids[index]
      expect(await client.run('count', input, { tag })).toEqual({ count: 1, padding: 'x'.repeat(input.padding) })
    }
    expect(await client.iterator().all()).toEqual(CONTENTS)

    const changes = new Map<string, string | undefined>()
    for await (const event of client.watch('watched:', { since: memory.cursor })) {
      if (changes.set(event.key, event.value).size === PUTS.watched.length) break
    }
    expect(changes).toEqual(new Map(PUTS.watched.map(({ key, value }) => [key, value])))

    const { code, stdout, stderr } = await runCli(['export', '--node', node.address, '--deadline', '60s'])
    expect(code, stderr).toBe(0)
    const records = stdout
      .trimEnd()
      .split('\n')
      .map(line => JSON.parse(line) as { key: string; expiresAt?: string })
    const lasting = records.filter(({ expiresAt = '' }) => Date.parse(expiresAt) > Date.now() + YEARS_MS / 2)
    expect(lasting.map(({ key }) => key)).toEqual(['early:expires', 'last:expires', 'watched:expires'])
  } finally {
    await client.close()
    await node.close()
  }
  return lines
}

test('the directory is migrated once, and the migration is logged', async () => {
  const lines = await startAndCheck()
  expect(lines.at(0)).toContain('from layout 2 to layout 5')
  expect(lines.at(-1)).toContain('migrated the data directory')
  expect(await segmentFiles()).not.toEqual([])
  expect(await startAndCheck()).toEqual([])
})

test('with a storage plugin, the migration stays within that storage', async () => {
  const old = levelStorage(directory)
  const records = await old.iterator<Uint8Array, Uint8Array>(BINARY).all()
  await old.close()
  const database = new MemoryLevel<Uint8Array, Uint8Array>({ ...BINARY, storeEncoding: 'view' })
  await database.batch(records.map(([key, value]) => ({ type: 'put', key, value })))
  expect(await startAndCheck(() => database as unknown as Database)).not.toEqual([])
  expect(await segmentFiles()).toEqual([])
})

// The first rows are after the frame is written, and after the commit.
test.each([7, ...extendedCases(9, 1, 2, 3, 4, 5, 6, 8, 10)])(
  'the migration survives a SIGKILL after step %i',
  async step => {
    const [, signal] = (await once(
      spawn(process.execPath, [PROGRAM, directory, String(step)], { stdio: 'inherit' }),
      'exit'
    )) as unknown[]
    expect(signal).toBe('SIGKILL')
    await startAndCheck()
  }
)
