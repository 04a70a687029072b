/** Rule S23: a development node never joins the original cluster through a copy of a directory. */
import { once } from 'node:events'
import { renameSync } from 'node:fs'
import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { readRecord } from '../../../membership/environment/index.ts'
import { mayHaveGrown } from '../../../store/server/node/setup/dev-copy.ts'
import { type NodeOptions, resolveNodeOptions } from '../../../store/server/node/setup/options.ts'
import type { CoterieNode } from '../../../store/launch/start.ts'
import { decodeIdentity, type Identity, identityKey } from '../../../store/server/storage/base/layout.ts'
import { writeIdentity } from '../../../store/server/storage/directory/identity.ts'
import { extendedTest } from '../../extended.ts'
import { failure, Nodes } from '../../bad-input/nodes.ts'
import { freeAddress } from '../../real-io.ts'
import { ENGINES, hashFiles, STORAGES } from '../harness/directories.ts'

let nodes: Nodes
beforeEach(async () => {
  nodes = await Nodes.create()
})
afterEach(() => nodes.close())

/** Starts three nodes, and stops the founder. Returns its directory. */
async function cluster(options: Partial<NodeOptions>, storage = STORAGES.level) {
  const directory = nodes.directory()
  const first = await nodes.start({ directory, partitions: 4, ...options }, { storage })
  const others = await Promise.all([1, 2].map(() => nodes.start({ seeds: [first.address] })))
  await expect.poll(() => [first, ...others].map(node => node.status().members)).toEqual([3, 3, 3])
  await first.close()
  return { directory, others, seeds: others.map(node => node.address) }
}

async function editIdentity(directory: string, edit: (identity: Identity) => Identity): Promise<void> {
  const database = STORAGES.level(directory)
  await database.open()
  await writeIdentity(database, edit(decodeIdentity((await readRecord(database, identityKey))!)))
  await database.close()
}

/** Makes a directory look as release 0.4.0 left it. */
const forgetOrigin = (directory: string) => editIdentity(directory, ({ home: _, ...identity }) => identity)

async function expectRefusal(directory: string, options: Partial<NodeOptions> = {}, storage = STORAGES.level) {
  // SQLite and LMDB coordinate even their readers through these files.
  const hashes = () => Object.entries(hashFiles(directory)).filter(([name]) => !/-(shm|wal|lock)$/.test(name))
  const before = hashes()
  const node = nodes.create({ directory, dev: true, ...options }, { storage })
  expect(await failure(node.start())).toEqual({
    code: 'STORE_INVALID_OPTIONS',
    message: expect.stringMatching(/appears to be a copy.*coterie backup.*coterie restore/)
  })
  expect(() => node.membership).toThrow('has not been started')
  expect(hashes()).toEqual(before)
}

async function expectRejoin(directory: string, options: Partial<NodeOptions> = {}, storage = STORAGES.level) {
  const node = await nodes.start({ directory, dev: true, ...options }, { storage })
  expect(node.status().members).toBe(3)
  await node.close()
}

test.each(ENGINES)('a copy on %s is refused unchanged, and the original rejoins', async engine => {
  const { directory } = await cluster({ found: true }, STORAGES[engine])
  const copy = await nodes.copyOf(directory)
  const listen = await freeAddress()
  for (const options of [{}, { found: true }, { expect: 1 }, { listen, seeds: [listen] }, { seeds: [listen] }])
    await expectRefusal(copy, options, STORAGES[engine])
  await expectRejoin(directory, {}, STORAGES[engine])
})

test('a disk snapshot on another machine is refused, unless it gets seeds', async () => {
  const { directory, seeds } = await cluster({ found: true })
  await editIdentity(directory, identity => ({ ...identity, home: { ...identity.home!, host: 'another' } }))
  await expectRefusal(directory)
  await expectRejoin(directory, { seeds })
})

test('a development cluster that has grown restarts, also after a move or an upgrade, but not from a copy', async () => {
  const { directory } = await cluster({ dev: true })
  await expectRefusal(await nodes.copyOf(directory))
  await expectRejoin(directory)
  const moved = nodes.directory()
  renameSync(directory, moved)
  await expectRejoin(moved)
  await editIdentity(moved, identity => ({ ...identity, home: { ...identity.home!, host: 'another', inode: '1:1' } }))
  await expectRejoin(moved)
  await forgetOrigin(moved)
  await expectRefusal(await nodes.copyOf(moved))
  await expectRejoin(moved)
})

describe('the copy of a whole development cluster', () => {
  /** Returns the directories of a stopped cluster with one key, and a function that starts a node with its options. */
  async function stoppedCluster(stop: 'together' | 'in turn' = 'together') {
    const addresses = [await freeAddress(), await freeAddress(), await freeAddress()]
    const create = (directories: string[], index: number, options: Partial<NodeOptions> = {}) =>
      nodes.create({
        directory: directories[index]!,
        listen: addresses[index]!,
        ...(index === 0 ? { dev: true, partitions: 4 } : { seeds: [addresses[0]!] }),
        ...options
      })
    const start = (directories: string[], indexes: number[], options?: Partial<NodeOptions>) =>
      Promise.all(
        indexes.map(async index => {
          const node = create(directories, index, options)
          await node.start()
          return node
        })
      )
    const original = addresses.map(() => nodes.directory())
    const members = [...(await start(original, [0])), ...(await start(original, [1, 2]))]
    await using db = await members[0]!.connect()
    await db.put('greeting', 'hello')
    await db.waitFor('balanced')
    if (stop === 'in turn') for (const node of members.toReversed()) await node.close()
    await Promise.all(members.map(node => node.close()))
    const copy = () => Promise.all(original.map(directory => nodes.copyOf(directory)))
    return { addresses, original, copy, create, start }
  }

  async function expectGreeting(node: CoterieNode, greeting: string, next: string) {
    await using db = await node.connect()
    await db.waitFor('balanced')
    expect(await db.get('greeting')).toBe(greeting)
    await db.put('greeting', next)
  }

  test.each(['together', 'in turn'] as const)('starts, and leaves the original alone (stopped %s)', async stop => {
    const { original, copy, start } = await stoppedCluster(stop)
    const copied = await copy()
    for (const [directories, greeting] of [
      [copied, 'hello'],
      [copied, 'changed'],
      [original, 'hello']
    ] as const) {
      const members = await start(directories, [0, 1, 2])
      await expectGreeting(members[0]!, greeting, 'changed')
      await Promise.all(members.map(node => node.close()))
    }
  })

  extendedTest('starts with its first node last, and is then an original', async () => {
    const { copy, start } = await stoppedCluster()
    const copied = await copy()
    const others = await start(copied, [1, 2])
    const [first] = await start(copied, [0])
    await expectGreeting(first!, 'hello', 'changed')
    await others[0]!.close()
    await start(copied, [1])
    await first!.close()
    await expectRefusal(await nodes.copyOf(copied[0]!))
  })

  extendedTest('starts if it has no recorded origins', async () => {
    const { copy, start } = await stoppedCluster()
    const copied = await copy()
    for (const directory of copied) await forgetOrigin(directory)
    const [first] = await start(copied, [0, 1, 2])
    await expectGreeting(first!, 'hello', 'changed')
  })

  test('is refused while an original runs at any address, or another process has its address', async () => {
    const { addresses, original, copy, create } = await stoppedCluster()
    const copied = await copy()
    const waiting = create(original, 2, { listen: '127.0.0.1:0' })
    const started = failure(waiting.start())
    await once(waiting, 'opened')
    await expectRefusal(copied[0]!)
    await waiting.close()
    await started
    await nodes.found({ listen: addresses[1]! })
    await expectRefusal(copied[0]!)
  })

  test('is refused while an original runs that has been moved', async () => {
    const { original, copy, start } = await stoppedCluster()
    const copied = await copy()
    const moved = original.map(() => nodes.directory())
    original.forEach((directory, index) => renameSync(directory, moved[index]!))
    await start(moved, [1, 2])
    await expectRefusal(copied[0]!)
  })

  extendedTest('stays apart from the original after it has been used', async () => {
    const { original, copy, start } = await stoppedCluster()
    const copied = await copy()
    const close = (members: CoterieNode[]) => Promise.all(members.map(node => node.close()))
    await close(await start(copied, [1, 2]))
    const members = await start(copied, [0, 1, 2])
    await expectGreeting(members[0]!, 'hello', 'changed')
    await members[2]!.close()
    expect(await failure(start(original, [2]))).toMatchObject({ code: 'STORE_DIRECTORY_LOCKED' })
    await close(members)
    await start(original, [1, 2])
    await expectRefusal(copied[0]!)
    const [first] = await start(original, [0])
    await expectGreeting(first!, 'hello', 'hello')
  })

  extendedTest('can grow, and be copied again', async () => {
    const { addresses, copy, start } = await stoppedCluster()
    const copied = await copy()
    const members = await start(copied, [0, 1, 2])
    const options = { directory: nodes.directory(), seeds: [addresses[0]!] }
    await (await nodes.start(options)).close()
    await (await nodes.start(options)).leave()
    await Promise.all(members.map(node => node.close()))
    const again = await Promise.all(copied.map(directory => nodes.copyOf(directory)))
    const others = await start(copied, [1, 2])
    await expectRefusal(again[0]!)
    await Promise.all(others.map(node => node.close()))
    await expectGreeting((await start(again, [0, 1, 2]))[0]!, 'hello', 'changed')
  })

  extendedTest('is not suspected if only the development node has no recorded origin, as in an upgrade', async () => {
    const { original, create, start } = await stoppedCluster()
    await forgetOrigin(original[0]!)
    const first = create(original, 0)
    const started = first.start()
    await once(first, 'opened')
    await Promise.all([started, start(original, [1, 2])])
    await expectGreeting(first, 'hello', 'changed')
  })

  test('keeps the originals from starting while it waits for its peers', async () => {
    const { original, copy, create, start } = await stoppedCluster()
    const copied = await copy()
    const first = create(copied, 0)
    const started = first.start()
    await once(first, 'opened')
    expect(await failure(start(original, [1]))).toEqual({
      code: 'STORE_DIRECTORY_LOCKED',
      message: expect.stringContaining('runs on a copy')
    })
    const [second] = await start(copied, [1, 2])
    await started
    await expectGreeting(first, 'hello', 'changed')
    await second!.close()
    await start(copied, [1])
  })
})

test('the copy of a stopped cluster that ran without dev is refused', async () => {
  const { directory, others } = await cluster({ found: true })
  await Promise.all(others.map(node => node.close()))
  await expectRefusal(await nodes.copyOf(directory))
})

test('a directory of 0.4.0 whose cluster began with three nodes is refused', async () => {
  const { directory } = await cluster({ found: true, expect: 3 })
  await forgetOrigin(directory)
  await expectRefusal(directory)
})

test.each([
  [{}, '127.0.0.1:7000', {}, true],
  [{ partitions: 1024 }, '127.0.0.1:7000', {}, false],
  [{ partitions: 1024 }, '127.0.0.1:7000', { partitions: 1024 }, true],
  [{ expect: 3, partitions: 1024 }, '127.0.0.1:7000', { expect: 3, found: true }, true],
  [{}, '10.0.0.1:7000', {}, false],
  [{}, '10.0.0.1:7000', { listen: '0.0.0.0:7000' }, true]
])(
  'without an origin, a cluster with %o at %s may have grown from dev with %o: %s',
  (settings, address, given, result) => {
    const configuration = { settings: { expect: 1, partitions: 64, ...settings }, members: [{ storeId: 's', address }] }
    const options = resolveNodeOptions({ directory: 'data', dev: true, ...given })
    expect(mayHaveGrown(configuration as never, { storeId: 's' } as never, options, 0)).toBe(result)
  }
)

test('a copy of a cluster with one member opens', async () => {
  const directory = nodes.directory()
  const node = await nodes.found({ directory })
  await node.close()
  expect((await nodes.start({ directory: await nodes.copyOf(directory), dev: true })).storeId).toBe(node.storeId)
})
