/**
 * Three nodes with 256 partitions grow to 100 under clients, in waves whose nodes join together or one by one.
 *
 * The oracle would take too long at this size, so each client compares what it reads with what it has written.
 */
import { expect, test } from 'vitest'
import { foldPlacement, plan } from '../../../../ring/index.ts'
import { type CoterieNode, createAgreedStateFold } from '../../../../store/index.ts'
import { createTestWorld } from '../../../../store/testing/index.ts'
import { seedsToRun } from '../../../effort.ts'

const PARTITIONS = 256
const SIZES = [5, 10, 25, 50, 100]
const CLIENTS = 2
/** The first half is only loaded, and the clients write the second half. */
const KEYS = Array.from({ length: 8 * PARTITIONS }, (_, key) => `key ${key}`)
const LOADED = KEYS.length / 2

const MODES = [
  { name: 'together', waveMs: 0, thinkMs: 10, replication: {} },
  // A node takes about 5 s to send a replica, as it would for 300 MB at the default rate.
  { name: 'staggered', waveMs: 15_000, thinkMs: 500, replication: { transferBytesPerSecondMax: 800, chunkBytes: 512 } }
]

test.each(seedsToRun(1).flatMap(seed => MODES.map(mode => ({ seed, ...mode }))))(
  'seed $seed, $name: nothing is lost, and each wave copies at most 1.1 times its minimum',
  async ({ seed, waveMs, thinkMs, replication }) => {
    const world = createTestWorld(seed)
    const nodes: CoterieNode[] = []
    const values = KEYS.map((key, at) => (at < LOADED ? key.padEnd(1000) : undefined))
    let writes = 0
    let isGrowing = true
    // Otherwise each of the 100 nodes would compute the same placement in every view change.
    const fold = createAgreedStateFold()

    const start = (index: number) =>
      world.startNode(
        `node-${index}`,
        {
          seeds: ['node-0:7000', 'node-1:7000', 'node-2:7000'],
          expect: 3,
          partitions: PARTITIONS,
          zone: seed % 2 === 0 ? `zone ${index % 3}` : '',
          replication
        },
        { fold }
      )
    const copies = () => nodes.reduce((sum, node) => sum + node.status().rebalanceTotals.snapshots, 0)

    function isAtRest() {
      const statuses = nodes.map(node => node.status())
      if (statuses.some(({ members, partitions }) => members < nodes.length || partitions.leftovers > 0)) return false
      return statuses.reduce((sum, { partitions }) => sum + partitions.settled, 0) === PARTITIONS
    }

    /** Returns the number of copies, relative to a join of the same nodes in one view change. */
    async function growTo(size: number) {
      const { membership } = nodes[0]!
      if (waveMs > 0) await nodes[0]!.configure({ kind: 'transferRate' })
      const [before, copiesBefore] = [membership.state.placement!, copies()]
      const starts = []
      for (let index = nodes.length; index < size; index++) {
        starts.push(start(index))
        await world.sleep(((0.5 + world.random()) * waveMs) / (size - nodes.length))
      }
      nodes.push(...(await Promise.all(starts)))
      if (waveMs > 0) {
        expect(membership.configuration.epoch).toBeGreaterThan(before.epoch + 1)
        // Only a later join makes a copy useless, so the rest of the wave need not be slow.
        await nodes[0]!.configure({ kind: 'transferRate', bytesPerSecond: 2 ** 20 })
      }
      while (!isAtRest()) await world.sleep(1000)
      const together = foldPlacement.next(before, { ...membership.configuration, epoch: before.epoch + 1 })
      return (copies() - copiesBefore) / plan(before, together).moves.length
    }

    async function work(own: number) {
      const db = await world.connect()
      for (; isGrowing; await world.sleep(thinkMs)) {
        const at = LOADED + CLIENTS * Math.floor((world.random() * LOADED) / CLIENTS) + own
        expect(await db.get(KEYS[at]!)).toBe(values[at])
        await db.put(KEYS[at]!, (values[at] = `${++writes}`))
      }
    }

    async function grow() {
      for (const size of SIZES) {
        const writesBefore = writes
        expect(await growTo(size), `to ${size} nodes`).toBeLessThanOrEqual(1.1)
        expect(writes).toBeGreaterThan(writesBefore)
      }
      isGrowing = false
    }

    await world.run(async () => {
      nodes.push(...(await Promise.all([0, 1, 2].map(start))))
      const db = await world.connect()
      await Promise.all(KEYS.slice(0, LOADED).map((key, at) => db.put(key, values[at]!)))
      await Promise.all([grow(), ...Array.from({ length: CLIENTS }, (_, own) => work(own))])
      expect(await db.getMany(KEYS)).toEqual(values)
    }, 3_600_000)
  },
  // The staggered run takes about a minute of CPU time, and CI gives it a low priority.
  7_200_000
)
