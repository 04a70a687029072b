/** What crosses a thin link, compared with what has to, and how small requests fare meanwhile. */
import type { Client, CoterieNode } from '../../../store/index.ts'
import { createTestWorld, type TestWorld } from '../../../store/testing/index.ts'
import { rounded } from '../samples.ts'
import { BYTES_PER_MS_PER_MEGABIT, CLIENTS, fill, linkSites, type LoadResult, OLD, PUT, startLoad } from './sites.ts'

export interface LinkCase {
  readonly seed: number
  readonly megabits: number
  readonly partitions: number
  /** The size of the data set, or of the one value. */
  readonly bytes: number
  /** Whether another client sends small puts meanwhile. */
  readonly hasLoad: boolean
}

export interface LinkResult extends Partial<LoadResult> {
  readonly seconds: number
  /** All bytes between the sites, in both directions, over the payload that had to cross. */
  readonly sentRatio: number
  /** That payload, over what one link could have carried in the time. A put uses several links, and so exceeds 1. */
  readonly usefulShare: number
  readonly bytesResent: number
}

const VALUE_BYTES = 16_000
const PUTS_PER_SECOND = 10
const NODE_SITES = OLD.map(name => [name])
const PATIENT = Object.freeze({ deadlineMs: 500_000 })

interface Setting {
  readonly world: TestWorld
  readonly db: Client
  readonly nodes: readonly CoterieNode[]
}

/** @param work returns the bytes that had to cross */
function measure(
  { seed, megabits, partitions, hasLoad }: LinkCase,
  sites: readonly string[][],
  prepare: (setting: Setting) => Promise<unknown>,
  work: (setting: Setting) => Promise<number>
): Promise<LinkResult> {
  const world = createTestWorld(seed)
  return world.run(async () => {
    const nodes = await world.startCluster(OLD, { partitions })
    const [db, other] = [await world.connect(), await world.connect()]
    await db.waitFor('balanced')
    // Without a link, the simulator lets any stream overtake another. A link has the queue of the real transport.
    linkSites(world, NODE_SITES, Infinity, 1)
    await prepare({ world, db, nodes })
    const carried = linkSites(world, sites, megabits)
    const stopLoad = hasLoad ? startLoad(world, other, PUTS_PER_SECOND, PUT) : undefined
    const start = world.now
    const needed = await work({ world, db, nodes })
    const tookMs = world.now - start
    const load = await stopLoad?.()
    const bytesPerMs = megabits * BYTES_PER_MS_PER_MEGABIT
    // Copies that are still queued count too, so wait for a second in which the links are nine tenths idle.
    for (let before = -Infinity; carried() - before > 100 * bytesPerMs; await world.sleep(1000)) before = carried()
    return {
      seconds: rounded(tookMs / 1000),
      sentRatio: rounded(carried() / needed),
      usefulShare: rounded(needed / bytesPerMs / tookMs),
      bytesResent: nodes.reduce((sum, node) => sum + node.status().bytesResent, 0),
      ...load
    }
  })
}

/** A node returns behind the link, and has missed all data. */
export const catchUp = (options: LinkCase): Promise<LinkResult> =>
  measure(
    options,
    [['a', 'b', ...CLIENTS], ['c']],
    ({ world, db }) => {
      world.crash('c')
      return fill(world, db, options.bytes, VALUE_BYTES)
    },
    async ({ world, db }) => {
      await world.startNode('c')
      await db.waitFor('balanced', PATIENT)
      return options.bytes
    }
  )

/** Two nodes join behind the link. */
export const rebalance = (options: LinkCase): Promise<LinkResult> =>
  measure(
    options,
    [
      [...OLD, ...CLIENTS],
      ['d', 'e']
    ],
    ({ world, db }) => fill(world, db, options.bytes, VALUE_BYTES),
    async ({ world, db }) => {
      const joiners = await Promise.all([world.startNode('d'), world.startNode('e')])
      await db.waitFor('balanced', PATIENT)
      const replicas = joiners.reduce((sum, node) => sum + node.status().partitions.replicas, 0)
      return (options.bytes * replicas) / options.partitions
    }
  )

const FOUR_SITES = [...NODE_SITES, CLIENTS]

/** The value goes to its leader, and from there to two followers. */
export const largePut = (options: LinkCase): Promise<LinkResult> =>
  measure(
    options,
    FOUR_SITES,
    ({ db }) => db.put('large', ''),
    async ({ db }) => {
      await db.put('large', 'v'.repeat(options.bytes), PATIENT)
      return 3 * options.bytes
    }
  )

export const largeGet = (options: LinkCase): Promise<LinkResult> =>
  measure(
    options,
    FOUR_SITES,
    ({ world, db }) => fill(world, db, options.bytes, options.bytes),
    async ({ db }) => (await db.get('key 0', PATIENT))!.length
  )
