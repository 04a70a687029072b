/** Simulated clusters that span sites, and the loads that the network benchmark puts on them. */
import { type Client, StoreError } from '../../../store/index.ts'
import type { TestWorld } from '../../../store/testing/index.ts'

export const OLD = ['a', 'b', 'c']
export const CLIENTS = ['client-1', 'client-2']
export const ROUND_TRIP_MS = 40
export const BYTES_PER_MS_PER_MEGABIT = 125

/** Links every pair of sites. Returns a function that tells how many bytes these links have carried. */
export function linkSites(
  world: TestWorld,
  sites: readonly string[][],
  megabits: number,
  roundTripMs = ROUND_TRIP_MS
): () => number {
  const shape = { latencyMs: roundTripMs / 2, bandwidthBytesPerMs: megabits * BYTES_PER_MS_PER_MEGABIT }
  const links = sites.flatMap((one, index) => sites.slice(0, index).map(other => world.link(one, other, shape)))
  return () => links.reduce((sum, { bytes }) => sum + bytes, 0)
}

/** Writes about `bytes` in values of `valueBytes`, and waits until they are applied. */
export async function fill(world: TestWorld, db: Client, bytes: number, valueBytes: number): Promise<void> {
  const value = 'v'.repeat(valueBytes)
  const keys = Array.from({ length: bytes / valueBytes }, (_, index) => `key ${index}`)
  while (keys.length > 0) await Promise.all(keys.splice(0, 100).map(key => db.put(key, value)))
  await world.sleep(8000)
}

export type SmallRequest = (db: Client, key: string) => Promise<unknown>
export const PUT: SmallRequest = (db, key) => db.put(key, 'x')
export const GET: SmallRequest = (db, key) => db.get(key)

export interface LoadResult {
  readonly smallRequests: number
  readonly smallErrors: number
  readonly smallMsMax: number
}

/** Sends small requests at a fixed rate, until the returned function is called. */
export function startLoad(
  world: TestWorld,
  db: Client,
  perSecond: number,
  request: SmallRequest
): () => Promise<LoadResult> {
  const requests: Promise<void>[] = []
  let [smallErrors, slowestMs, isRunning] = [0, 0, true]
  const send = async (): Promise<void> => {
    const start = world.now
    try {
      await request(db, `small ${requests.length % 500}`)
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      smallErrors++
    }
    slowestMs = Math.max(slowestMs, world.now - start)
  }
  const loop = (async () => {
    for (; isRunning; await world.sleep(1000 / perSecond)) requests.push(send())
  })()
  return async () => {
    isRunning = false
    await Promise.all([loop, ...requests])
    return { smallRequests: requests.length, smallErrors, smallMsMax: Math.round(slowestMs) }
  }
}
