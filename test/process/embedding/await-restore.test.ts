/** Applications that start beside a cluster that waits for its restore (rule B12), with real sockets and LevelDB. */
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import {
  connect,
  type Client,
  CoterieLevel,
  type CoterieNode,
  createNode,
  createService,
  restore,
  startNode,
  startNodeInThread,
  type ThreadNode
} from '../../../store/index.ts'
import { FIXTURE, FIXTURE_KEYS } from '../../unit/store/backup/scratch.ts'
import { launchCli } from '../harness/cli.ts'
import { embedded } from '../harness/embedded.ts'

const AWAITING = { awaitRestore: true }

function setVariable(value: string): void {
  vi.stubEnv('COTERIE_AWAIT_RESTORE', value)
  onTestFinished(() => void vi.unstubAllEnvs())
}

const coterie = async (node: { address: string }, ...args: string[]): Promise<string> =>
  (await launchCli([...args, `--node=${node.address}`]).result).stdout

describe.each(Object.entries({ startNode, startNodeInThread }))('%s', (_name, starter) => {
  test('waits because of the environment, runs after the restore, and restarts with the variable', async () => {
    const { start, keep, lines } = embedded<CoterieNode | ThreadNode>(starter)
    setVariable('true')
    const node = await start('a')
    const application = node.connect().then(async db => {
      await keep(db).queue('mail').add('welcome')
      await db.put('online', 'yes', { ephemeral: true })
      await db.lock('leader')
      return await db.get('user:1')
    })
    expect(await node.readiness()).toEqual({ ok: false, reason: expect.stringContaining('waiting for a restore') })
    expect(await coterie(node, 'status')).toMatch(/waiting for a restore[^]*--stop-waiting/)
    expect(await coterie(node, 'restore', '--abort')).toContain('waiting for a restore')
    expect(await coterie(node, 'restore', FIXTURE)).toMatch(/^restored/)
    expect(await application).toBe(FIXTURE_KEYS['user:1'])

    await node.close()
    lines.length = 0
    const again = await start('a')
    expect(await keep(await again.connect()).get('user:1')).toBe(FIXTURE_KEYS['user:1'])
    expect(lines.filter(({ message }) => /restore/i.test(message) && !message.startsWith('asked'))).toEqual([])
  })
})

test('services wait too, and start with the restored state', async () => {
  const { start, keep } = embedded(startNode)
  const node = await start('a', AWAITING)
  const options = { partitions: 1, leaseMs: 500, acquire: (_: number, { state }: { state: unknown }) => ({ state }) }
  const client = keep(new CoterieLevel(node.address)) as unknown as Client
  const starting = [
    createService(node, { ...options, name: 'counter', call: (_, { held }) => held.state }),
    createService(node, { ...options, name: 'other', client })
  ] as const
  const first = await Promise.race([...starting, coterie(node, 'status')])
  expect(first).toEqual(expect.stringContaining('waiting for a restore'))
  await restore(keep(await node.connect({ awaitRestore: false })), FIXTURE)
  const [counter, other] = await Promise.all(starting)
  expect(await counter.call('key', null, { deadlineMs: 60_000 })).toBe(41)
  await Promise.all([counter.close(), other.close()])
})

test("the deadline of a node's waitFor does not run during the wait", async () => {
  const { start } = embedded(startNode)
  const node = await start('a', AWAITING)
  const stop = new AbortController()
  let checks = 0
  // There are at most four checks per second.
  const onProgress = (): void => void (++checks > 16 && stop.abort())
  const waiting = node.waitFor('available', { deadlineMs: 3000, signal: stop.signal, onProgress })
  await expect(waiting).rejects.toMatchObject({ code: 'STORE_ABORTED' })
})

test('a signal, a close and an operator each end the wait', async () => {
  const { start, keep, log, lines } = embedded(startNode)
  const node = await start('a', AWAITING)
  const stop = new AbortController()
  const aborted = connect([node.address], { log, signal: stop.signal })
  const levels = [node.address, `${node.address}/name`].map(location => new CoterieLevel(location, { log }))
  const reads = Promise.allSettled(levels.map(level => level.get('key')))
  const patient = node.connect()
  await expect.poll(() => lines.filter(({ message }) => message.startsWith('connect() is waiting')).length).toBe(4)
  stop.abort()
  await expect(aborted).rejects.toMatchObject({ code: 'STORE_ABORTED' })
  await Promise.all(levels.map(level => level.close()))
  expect((await reads).map(({ status }) => status)).toEqual(['rejected', 'rejected'])
  expect(await coterie(node, 'restore', '--abort', '--stop-waiting')).toContain('serves applications')
  expect(await keep(await patient).count()).toBe(0)
})

test('the option outranks the variable, and only warns in a cluster that was bootstrapped without it', async () => {
  const { start, keep, lines, optionsOf } = embedded(startNode)
  setVariable('true')
  await (await start('a', { awaitRestore: false })).close()
  await keep(await (await start('a')).connect()).put('key', 'value')
  expect(lines.filter(({ fields }) => fields['option'] === 'awaitRestore')).toHaveLength(1)
  setVariable('maybe')
  expect(() => createNode(optionsOf('b'))).toThrow("COTERIE_AWAIT_RESTORE must be true or false, not 'maybe'")
})
