/** Measures a cluster that spans sites. It runs in the simulator, so no figure depends on the machine. */
import { ratio, rounded } from '../samples.ts'
import { moveSeconds, roundTrips } from './distance.ts'
import { CLIENTS, GET, OLD, PUT } from './sites.ts'
import { catchUp, largeGet, largePut, rebalance } from './thin-links.ts'

export const NETWORK_PARTS = ['links', 'limiter', 'round-trips'] as const
type Part = (typeof NETWORK_PARTS)[number]

const LINK_CASES = [
  { name: 'catch-up', run: catchUp, megabits: 20, partitions: 16, bytes: 20e6, hasLoad: true },
  { name: 'catch-up', run: catchUp, megabits: 20, partitions: 1024, bytes: 20e6, hasLoad: true },
  { name: 'rebalance', run: rebalance, megabits: 10, partitions: 64, bytes: 30e6, hasLoad: true },
  { name: 'rebalance, no clients', run: rebalance, megabits: 10, partitions: 64, bytes: 60e6, hasLoad: false },
  { name: 'one put', run: largePut, megabits: 20, partitions: 16, bytes: 8e6, hasLoad: true },
  { name: 'one get', run: largeGet, megabits: 20, partitions: 16, bytes: 8e6, hasLoad: true }
]

const LIMITER_CASES = [
  { name: 'gets, five sites', request: GET, sites: [['a', ...CLIENTS], ['b'], ['c'], ['d'], ['e']] },
  {
    name: 'puts, distant joiners',
    request: PUT,
    sites: [
      [...OLD, ...CLIENTS],
      ['d', 'e']
    ]
  }
]

export async function networkBench(seed: number, parts: readonly Part[] = NETWORK_PARTS): Promise<object[]> {
  const rows: object[] = []
  for (const { name, run, hasLoad, ...size } of parts.includes('links') ? LINK_CASES : [])
    rows.push({ table: 'links', name, ...size, ...(await run({ seed, hasLoad, ...size })) })
  for (const { name, request, sites } of parts.includes('limiter') ? LIMITER_CASES : []) {
    const aloneSeconds = rounded(await moveSeconds(seed, sites))
    const besideSeconds = rounded(await moveSeconds(seed, sites, request))
    rows.push({ table: 'limiter', name, aloneSeconds, besideSeconds, timeRatio: ratio(besideSeconds, aloneSeconds) })
  }
  return parts.includes('round-trips') ? [...rows, ...(await roundTrips(seed))] : rows
}
