/**
 * The disks of a random run. In half of the seeds, each node's disk has a random size, and during the faults about a
 * third of them are crowded: they have room for writes, but hardly any for new replicas (rule S31).
 */
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import type { DiskGauge } from '../../../../store/server/partitions/disk/disk-monitor.ts'
import { marginOf, reserveOf } from '../../../../store/protocol/cluster/disk-reserve.ts'
import { drawScale } from './sites.ts'

const TOTAL_BYTES = [2 ** 33, 2 ** 40] as const
/** A crowded disk's free space above the reserve, in margins. The least is still far more than a run writes. */
const HEADROOM = [0.2, 1.1] as const

export class DiskSizes {
  /** The option for the cluster. It is empty if this seed does not measure disks. */
  readonly options: { readonly gauge?: (index: number) => DiskGauge }
  /** Set while the faults last. */
  areCrowded = false
  readonly #seed: number

  constructor(seed: number) {
    this.#seed = seed
    this.options = new SeededRandom(seed).fork('has disks').chance(0.5) ? { gauge: index => this.#gauge(index) } : {}
  }

  #gauge(index: number): DiskGauge {
    const random = new SeededRandom(this.#seed).fork(`disk ${index}`)
    const totalBytes = Math.round(drawScale(random, TOTAL_BYTES))
    const reserveBytes = reserveOf(totalBytes)
    const marginBytes = marginOf(totalBytes - reserveBytes, reserveBytes)
    const leastBytes = random.chance(1 / 3) ? reserveBytes + random.between(...HEADROOM) * marginBytes : totalBytes
    const freeBytes = (): number => Math.round(this.areCrowded ? leastBytes : totalBytes)
    return {
      capacity: () => Promise.resolve({ totalBytes, freeBytes: freeBytes() }),
      usedBytes: () => Promise.resolve(totalBytes - freeBytes())
    }
  }
}
