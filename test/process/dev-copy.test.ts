/** Rule S23: a development node joins no cluster through a copy of a directory. */
import { renameSync } from 'node:fs'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { readRecord } from '../../membership/environment/index.ts'
import { mayHaveGrown } from '../../store/node/dev-copy.ts'
import { type NodeOptions, resolveNodeOptions } from '../../store/node/options.ts'
import { decodeIdentity, type Identity, identityKey } from '../../store/storage/database/layout.ts'
import { writeIdentity } from '../../store/storage/directory/identity.ts'
import { failure, Nodes } from '../bad-input/nodes.ts'
import { freeAddress } from '../real-io.ts'
import { ENGINES, hashFiles, STORAGES } from './directories.ts'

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
  return { directory, seeds: others.map(node => node.address) }
}

async function editIdentity(directory: string, edit: (identity: Identity) => Identity): Promise<void> {
  const database = STORAGES.level(directory)
  await database.open()
  await writeIdentity(database, edit(decodeIdentity((await readRecord(database, identityKey))!)))
  await database.close()
}

/** Makes a directory look as release 0.4.0 left it. */
const forgetHome = (directory: string) => editIdentity(directory, ({ home: _, ...identity }) => identity)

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
  await forgetHome(moved)
  await expectRefusal(await nodes.copyOf(moved))
  await expectRejoin(moved)
})

test('a directory of 0.4.0 whose cluster began with three nodes is refused', async () => {
  const { directory } = await cluster({ found: true, expect: 3 })
  await forgetHome(directory)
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
  'without a home, a cluster with %o at %s may have grown from dev with %o: %s',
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
