/** Which stalls of its links a node counts as its own (rule S27). */
import { describe, expect, test } from 'vitest'
import type { StoreId } from '../../../../../membership/model/configuration.ts'
import { DelayMeter } from '../../../../../store/server/liveness/fitness/delay-meter.ts'

/** A link stalls for `forMs` at each of the times. */
interface Link {
  readonly at: readonly number[]
  readonly forMs: number
}

const SOUND: Link = { at: [], forMs: 0 }
const EARLIER_OUTAGE: Link = { at: [2000], forMs: 8000 }
/** Loses one probe every 4 s. Links with different offsets never lose the same one. */
const lossy = (offset: number): Link => ({
  at: Array.from({ length: 8 }, (_, loss) => 25_000 + 4000 * loss + 900 * offset),
  forMs: 200
})

function stalledMs(links: readonly Link[]): number {
  const meter = new DelayMeter()
  const peers = links.map((_, peer) => String(peer) as StoreId)
  meter.setPeers(peers)
  for (const [index, { at, forMs }] of links.entries())
    for (const from of at)
      meter.stalled(from + forMs, { cause: 'network', from, to: from + forMs, peer: peers[index]! })
  const { worstMs, repeatedMs } = meter.stalls(60_000)
  return worstMs + repeatedMs
}

describe.each([
  { peers: 2, tooMany: 2 },
  { peers: 3, tooMany: 2 },
  { peers: 4, tooMany: 3 }
])('with $peers peers', ({ peers, tooMany }) => {
  const links = (bad: number, linkOf: (peer: number) => Link): Link[] =>
    Array.from({ length: peers }, (_, peer) => (peer < bad ? linkOf(peer) : SOUND))

  test('bad links count in full if they leave no majority, and otherwise not at all', () => {
    expect(stalledMs(links(tooMany, lossy))).toBe(1600)
    expect(stalledMs(links(tooMany, () => EARLIER_OUTAGE))).toBe(8000)
    expect(stalledMs(links(tooMany - 1, lossy))).toBe(0)
  })

  test('the earlier outages of other peers do not make one bad link count', () => {
    expect(stalledMs(links(tooMany, peer => (peer === 0 ? lossy(0) : EARLIER_OUTAGE)))).toBe(0)
  })

  test('an earlier outage does not hide that all links are bad', () => {
    const both = { at: [2000, 3000, ...lossy(0).at], forMs: 200 }
    expect(stalledMs(links(peers, peer => (peer === 0 ? both : lossy(peer))))).toBe(1600)
  })
})
