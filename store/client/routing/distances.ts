/**
 * Measures the round trip to each node, and finds the near replicas for `stale` and `session` reads.
 *
 * Only probes measure distance, because the time of a read also depends on its size and the disk. So no read has to
 * travel far to find out whether a node is still far. Reads start the probes, and an idle client sends none. A node is
 * probed while it is new, while it is passed over, and after a read whose time does not fit its distance.
 *
 * A node is far if even its fastest recent probe took much longer than the median probe of another replica. Jitter
 * widens the gap between those two figures, so it makes nodes look alike.
 *
 * A near node can still be slow to read, for example because of its disk. It is passed over for a while if its reads
 * keep taking much longer than another replica's would. If large values are the cause, the other replica turns out to
 * be no faster, and the reads return.
 *
 * Pure: time is an argument.
 */
import { backoff } from '../../../membership/base/index.ts'
import type { Address } from '../../../membership/environment/index.ts'

/** The number of round trips that are kept for each node. */
const SAMPLES = 5
/** A time is much longer than another if it exceeds it by this factor and this margin. */
const FAR_FACTOR = 1.5
const FAR_MARGIN_MS = 2
/** The pause between two probes of a node doubles for as long as their results agree. */
const PAUSE_FIRST_MS = 10
const PAUSE_MAX_MS = 2000
/** The minimum pause for `measure` once a node has all its samples. The probes of a busy node rarely agree. */
const MEASURE_PAUSE_MS = 1000
/** A probe without a response is replaced after this long. */
const PROBE_TIMEOUT_MS = 5000
/** Reads may take this much longer than probes without counting as delayed. */
const DELAY_IGNORED_MS = 20
/** A node's delay counts for this long after its latest read. The next read then measures it again. */
const DELAY_KEPT_MS = 5000
/** Maximum number of tracked nodes. The oldest entry is evicted first. */
const NODES_MAX = 10_000

interface Distance {
  readonly address: Address
  readonly knownSince: number
  /** The latest round trips, oldest first. Invariant: length <= SAMPLES. */
  readonly samples: number[]
  /** Both are Infinity while there is no sample. */
  fastestMs: number
  medianMs: number
  /** The number of consecutive probes that agreed with the median. */
  agreements: number
  /** True if a read since the last probe did not agree with the median. */
  isInDoubt: boolean
  /** The moving average of the time by which reads exceed the round trip, and when the latest ended. */
  delayMs: number
  readAt: number
  /** Rises with each delayed read, and falls with each other one. Invariant: 0 <= delayedReads <= SAMPLES. */
  delayedReads: number
  /** The request number of the probe in flight. */
  request: number | undefined
  probedAt: number
  nextProbeAt: number
}

export class Distances {
  readonly #sendProbe: (to: Address) => number
  readonly #nodes = new Map<Address, Distance>()
  /** The nodes with a probe in flight, by its request number. */
  readonly #probed = new Map<number, Distance>()

  /** @param sendProbe sends a request to which a node responds at once, and returns its number */
  constructor(sendProbe: (to: Address) => number) {
    this.#sendProbe = sendProbe
  }

  /** Returns the replicas that are about as near as the nearest, and sends the probes that are due. */
  nearest(now: number, replicas: readonly Address[]): readonly Address[] {
    if (replicas.length < 2) return replicas
    const prompt = this.#withoutSlow(now, replicas)
    let nearestMs = Infinity
    for (const address of prompt) nearestMs = Math.min(nearestMs, this.#distanceOf(now, address).medianMs)
    return replicas.filter(address => {
      const node = this.#distanceOf(now, address)
      // The first round trip takes at least as long as it has taken so far.
      const isFar = isMuchLonger(node.samples.length === 0 ? now - node.knownSince : node.fastestMs, nearestMs)
      if (isFar || node.isInDoubt || node.agreements < SAMPLES) this.#probe(now, node)
      return !isFar && prompt.includes(address)
    })
  }

  #withoutSlow(now: number, replicas: readonly Address[]): readonly Address[] {
    let bestMs = Infinity
    for (const address of replicas) {
      const node = this.#distanceOf(now, address)
      bestMs = Math.min(bestMs, node.medianMs + delayOf(now, node))
    }
    return replicas.filter(address => {
      const node = this.#distanceOf(now, address)
      const delayMs = node.delayedReads > SAMPLES / 2 ? delayOf(now, node) : 0
      return delayMs <= DELAY_IGNORED_MS || !isMuchLonger(node.medianMs + delayMs, bestMs)
    })
  }

  /** Keeps measuring these nodes, for `farthestMs`. */
  measure(now: number, addresses: readonly Address[]): void {
    for (const address of addresses) {
      const node = this.#distanceOf(now, address)
      if (node.samples.length < SAMPLES || now - node.probedAt >= MEASURE_PAUSE_MS) this.#probe(now, node)
    }
  }

  /** The round trip to the farthest node that has been measured, or 0. */
  get farthestMs(): number {
    let farthestMs = 0
    for (const { fastestMs } of this.#nodes.values())
      if (fastestMs < Infinity) farthestMs = Math.max(farthestMs, fastestMs)
    return farthestMs
  }

  /** Records how long a node took to respond to a read. */
  readTook(now: number, address: Address, ms: number): void {
    const node = this.#nodes.get(address)
    if (node === undefined) return
    if (!agree(ms, node.medianMs)) node.isInDoubt = true
    const delayMs = Math.max(0, ms - node.medianMs)
    node.delayMs += (delayMs - node.delayMs) / (now - node.readAt < DELAY_KEPT_MS ? SAMPLES : 1)
    node.readAt = now
    node.delayedReads = Math.max(0, Math.min(SAMPLES, node.delayedReads + (delayMs > DELAY_IGNORED_MS ? 1 : -1)))
  }

  /** Handles a response. Returns false if it does not belong to a probe. */
  receive(now: number, request: number): boolean {
    const node = this.#probed.get(request)
    if (node === undefined) return false
    this.#forgetProbe(node)
    const ms = now - node.probedAt
    node.agreements = agree(ms, node.medianMs) ? node.agreements + 1 : 0
    node.isInDoubt = false
    node.nextProbeAt = now + backoff(node.agreements, PAUSE_FIRST_MS, PAUSE_MAX_MS)
    if (node.samples.push(ms) > SAMPLES) node.samples.shift()
    const sorted = [...node.samples].sort((a, b) => a - b)
    node.fastestMs = sorted[0]!
    node.medianMs = sorted[(sorted.length - 1) >> 1]!
    return true
  }

  /** Forgets a node whose connection has failed. Its probe is lost, and the address may come back in another place. */
  forget(address: Address): void {
    const node = this.#nodes.get(address)
    if (node !== undefined) this.#forgetProbe(node)
    this.#nodes.delete(address)
  }

  #probe(now: number, node: Distance): void {
    if (now < node.nextProbeAt) return
    this.#forgetProbe(node)
    node.request = this.#sendProbe(node.address)
    node.probedAt = now
    node.nextProbeAt = now + PROBE_TIMEOUT_MS
    this.#probed.set(node.request, node)
  }

  #forgetProbe(node: Distance): void {
    if (node.request !== undefined) this.#probed.delete(node.request)
    node.request = undefined
  }

  #distanceOf(now: number, address: Address): Distance {
    const known = this.#nodes.get(address)
    if (known !== undefined) return known
    if (this.#nodes.size >= NODES_MAX) this.forget(this.#nodes.keys().next().value!)
    const node: Distance = {
      address,
      knownSince: now,
      samples: [],
      fastestMs: Infinity,
      medianMs: Infinity,
      agreements: 0,
      isInDoubt: false,
      delayMs: 0,
      readAt: -Infinity,
      delayedReads: 0,
      request: undefined,
      probedAt: now,
      nextProbeAt: now
    }
    this.#nodes.set(address, node)
    return node
  }
}

const delayOf = (now: number, { delayMs, readAt }: Distance): number => (now - readAt < DELAY_KEPT_MS ? delayMs : 0)

const isMuchLonger = (ms: number, thanMs: number): boolean => ms > thanMs * FAR_FACTOR + FAR_MARGIN_MS

const agree = (a: number, b: number): boolean => !isMuchLonger(a, b) && !isMuchLonger(b, a)
