/**
 * Samples how long a leader's work would wait on this node, and feeds the delay meter.
 *
 * A healthy node only watches its timers and the work that it does anyway, once every two seconds. After a sign of
 * trouble it samples ten times as often, and tests the suspect part: it reads a key, writes a byte, or probes
 * a few peers. A node that no longer leads keeps testing, so it does not look healthy merely because it has less to do.
 *
 * Owns its timer, and at most one test read and one test write.
 */
import { type CancelTimer, type Clock, latenessBeyondResolution } from '../../../../membership/environment/index.ts'
import type { StoreId } from '../../../../membership/model/index.ts'
import type { Contacts } from '../evidence/contacts.ts'
import { HUNG_MS, type HungDisk } from '../../../protocol/cluster/slow-status.ts'
import type { DelayCause, DelayMeter, Stall } from './delay-meter.ts'
import type { RequestTimer } from './request-timer.ts'
import { TIMING } from '../base/timing.ts'

/** Each of a node's timers reports the same pause, so the last tick before it is among this many. */
const TICKS_KEPT = 4
/**
 * Multiples of the golden ratio spread the samples evenly. Fixed intervals could always miss the pauses of a periodic
 * CPU quota.
 */
const GOLDEN_RATIO = 0.618_033_988_75

export interface SampledDisk {
  /** When the write in flight began, and the oldest read. Infinity if there is none. */
  writingSince(): number
  readingSince(): number
  /** Identifies the oldest read of a few keys that has left its queue. */
  oldestKeyRead(): object | undefined
  /** True while large writes explain why an operation has not returned. */
  isProgressing(): boolean
  /** Reads one key, ahead of any queued reads. */
  testRead(done: () => void): void
  /** Starts a write without effect. It counts like a write to the log. */
  testWrite(): void
}

export interface SamplerComponents {
  readonly clock: Clock
  readonly meter: DelayMeter
  readonly requests: RequestTimer
  readonly disk: SampledDisk
  readonly contacts: Pick<Contacts, 'probe'>
  /** The peers whose links are tested. */
  readonly peers: () => readonly StoreId[]
  /** Number of responses that this node has sent to clients so far. */
  readonly answered: () => number
  /** True while this node has a reason to be busy. */
  readonly isBusy: () => boolean
  /** Called after each sample. Returns the cause that must stay under test, if any. */
  readonly sampled: (now: number) => DelayCause | undefined
}

/** Counts how long one operation has been in flight, in sampling intervals, so that pauses do not add to it. */
class Pending {
  #operation: unknown
  #forMs = 0

  /** @param operation identifies the operation in flight; undefined or Infinity if there is none */
  observe(operation: unknown, waitMs = 0): number {
    const continues = operation === this.#operation && operation !== undefined && operation !== Infinity
    this.#operation = operation
    return (this.#forMs = continues ? this.#forMs + waitMs : 0)
  }
}

export class Sampler {
  readonly #components: SamplerComponents
  /** Until when samples are frequent, and until when each test runs. */
  readonly #until = { frequent: -Infinity, read: -Infinity, write: -Infinity, network: -Infinity }
  #samples = 0
  readonly #pending = { write: new Pending(), testRead: new Pending(), keyRead: new Pending() }
  #dueAt = -Infinity
  /** When the latest pause ended. The disk's results could not arrive before then. */
  #awakeSince = -Infinity
  /** The time of requests at the latest ticks, newest first. */
  readonly #ticks: { readonly at: number; readonly requestMs: number }[] = []
  #loadPauseAt = -Infinity
  /** When the latest write ended, and how long it took. */
  #writtenAt = -Infinity
  #writeMs = 0
  #testReadSince = Infinity
  /** The longest disk operation that has ended since the last sample. */
  #diskMs = 0
  #cancel: CancelTimer = () => {}

  constructor(components: SamplerComponents) {
    this.#components = components
  }

  get hungDisk(): HungDisk | undefined {
    const waits = this.#observePending(0)
    const operation = waits.write >= HUNG_MS ? 'write' : 'read'
    return waits[operation] < HUNG_MS ? undefined : { operation, forMs: Math.round(waits[operation]) }
  }

  /** When the latest pause ended that requests explain. */
  get loadPauseAt(): number {
    return this.#loadPauseAt
  }

  #observePending(waitMs: number): Record<HungDisk['operation'], number> {
    const { disk } = this.#components
    const { write, testRead, keyRead } = this.#pending
    if (disk.isProgressing()) for (const pending of [write, testRead, keyRead]) pending.observe(undefined)
    return {
      write: write.observe(disk.writingSince(), waitMs),
      read: Math.max(testRead.observe(this.#testReadSince, waitMs), keyRead.observe(disk.oldestKeyRead(), waitMs))
    }
  }

  /** How long the latest write took if the disk is idle, and otherwise 0. An idle disk may be slow without a sign. */
  idleWriteMs(now: number): number {
    return now - this.#writtenAt < TIMING.history.windowMs ? 0 : this.#writeMs
  }

  start(): void {
    this.#schedule(this.#components.clock.now())
  }

  stop(): void {
    this.#cancel()
    this.#dueAt = -Infinity
  }

  /** Called when any regular timer of this node has fired. */
  ticked(now: number, lateMs: number): void {
    const { disk } = this.#components
    if (lateMs >= TIMING.sampling.stallMs.pauses) this.#awakeSince = now
    // Rare samples would miss most hiccups, although the probes of a peer do not.
    else if (lateMs >= TIMING.sampling.stallMs.network) this.#watch(now, TIMING.history.usualMs)
    this.#paused(now, lateMs)
    if (now - disk.writingSince() >= TIMING.sampling.diskToleranceMs) this.#watch(now, TIMING.history.windowMs)
    // A read may only be large, or queued behind many others.
    if (now - disk.readingSince() >= TIMING.sampling.diskToleranceMs && this.#testReadSince === Infinity)
      this.test(now, 'read')
  }

  /** A pause is load if requests took half of its time. A node's first one is not timed, and counts as its worst. */
  #paused(now: number, lateMs: number): void {
    const { meter, requests } = this.#components
    const [from, requestMs] = [now - lateMs, requests.totalMs]
    const before = this.#ticks.find(({ at }) => at <= from)
    if (this.#ticks.unshift({ at: now, requestMs }) > TICKS_KEPT) this.#ticks.pop()
    if (lateMs < TIMING.sampling.stallMs.pauses) return
    requests.advance(now, true)
    if (requestMs - (before?.requestMs ?? requestMs) < lateMs / 2)
      return this.#waited({ cause: 'pauses', from, to: now })
    this.#loadPauseAt = now
    meter.stalled(now, { cause: 'load', from, to: now })
  }

  /** Called when a write to the log has finished. */
  written(now: number, tookMs: number): void {
    this.#writtenAt = now
    this.#writeMs = Math.min(tookMs, now - this.#awakeSince)
    this.#diskWaited(now, now - tookMs)
  }

  test(now: number, part: keyof typeof TIMING.sampling.testMs, forMs: number = TIMING.sampling.testMs[part]): void {
    this.#until[part] = Math.max(this.#until[part], now + forMs)
    this.#watch(now, forMs)
  }

  /** Writes unless the disk has done so in the last minute, so that `idleWriteMs` is current. */
  testIdleDisk(now: number): void {
    if (now - this.#writtenAt >= TIMING.history.usualMs) this.#testWrite()
  }

  /** Called when a member has been removed, which explains the probes that it has missed. */
  endNetworkTest(): void {
    this.#until.network = -Infinity
  }

  #watch(now: number, forMs: number): void {
    this.#until.frequent = Math.max(this.#until.frequent, now + forMs)
    if (this.#dueAt > now + 2 * TIMING.sampling.troubledMs) this.#schedule(now)
  }

  #schedule(now: number): void {
    const { clock, meter } = this.#components
    const meanMs = meter.isInWindow || now < this.#until.frequent ? TIMING.sampling.troubledMs : TIMING.sampling.idleMs
    const waitMs = meanMs * (0.5 + ((++this.#samples * GOLDEN_RATIO) % 1))
    this.#dueAt = now + waitMs
    this.#cancel()
    this.#cancel = clock.setTimer(waitMs, () => this.#sample(clock.now(), waitMs))
  }

  #sample(now: number, waitMs: number): void {
    const { clock, meter, requests, disk, answered, sampled } = this.#components
    const loopMs = latenessBeyondResolution(clock, now - this.#dueAt)
    this.ticked(now, loopMs)
    if (loopMs >= TIMING.sampling.stallMs.network && loopMs < TIMING.sampling.stallMs.pauses)
      meter.hiccuped(now, now - loopMs - waitMs)
    this.#diskWaited(now, Math.min(disk.writingSince(), this.#testReadSince))
    // The cache may serve the test read, although the reads of clients stall.
    this.#waited({ cause: 'disk', from: now - this.#observePending(waitMs).read, to: now })
    const totals = { answered: answered(), requestMs: requests.totalMs, cpuMs: clock.cpuMs?.() ?? 0 }
    meter.add({ at: now, loopMs, diskMs: this.#diskMs, ...totals })
    requests.advance(now, meter.late?.cause === 'cpu' || now - this.#awakeSince < TIMING.history.usualMs)
    this.#diskMs = 0
    if (now < this.#until.read) this.#testRead(now)
    if (now < this.#until.write) this.#testWrite()
    // Probes would add to the load of a saturated process, and measure only that.
    if (now < this.#until.network && meter.late?.cause !== 'cpu') this.#testNetwork(now - loopMs - waitMs, now)
    this.#schedule(now)
    // This comes last, because it may stop the node.
    const cause = sampled(now)
    if (cause === 'disk') for (const part of ['read', 'write'] as const) this.test(now, part, TIMING.history.windowMs)
    else if (cause === 'network') this.test(now, cause, TIMING.history.windowMs)
    else if (cause !== undefined) this.#watch(now, TIMING.history.windowMs)
  }

  #testRead(now: number): void {
    if (this.#testReadSince < Infinity) return
    this.#testReadSince = now
    this.#components.disk.testRead(() => {
      this.#testReadSince = Infinity
      this.#diskWaited(this.#components.clock.now(), now)
    })
  }

  #testWrite(): void {
    if (this.#components.disk.writingSince() === Infinity) this.#components.disk.testWrite()
  }

  /** Each probe stands for the time since the previous sample. */
  #testNetwork(from: number, to: number): void {
    const { meter, contacts } = this.#components
    const peers = this.#components.peers()
    // Either end of a single link could be at fault.
    if (peers.length < 2) return
    meter.setPeers(peers)
    for (const peer of peers) {
      contacts.probe(peer, ms => {
        // The probes behind a very late one are late too. If the backlog grows, their responses would say so too late.
        const behindMs = ms === Infinity ? 0 : Math.max(0, ms - TIMING.sampling.longStallMs)
        this.#waited({ cause: 'network', from, to: to + behindMs, peer }, ms)
      })
    }
  }

  #diskWaited(now: number, since: number): void {
    const from = Math.max(since, this.#awakeSince)
    if (now - from < TIMING.sampling.diskToleranceMs) return
    this.#diskMs = Math.max(this.#diskMs, now - from)
    this.#watch(now, TIMING.history.windowMs)
    this.#waited({ cause: 'disk', from, to: now })
  }

  #waited(stall: Stall & { readonly cause: keyof typeof TIMING.sampling.stallMs }, ms = stall.to - stall.from): void {
    const { clock, meter, isBusy } = this.#components
    if (ms < TIMING.sampling.stallMs[stall.cause]) return
    meter.stalled(clock.now(), ms < TIMING.sampling.longStallMs && isBusy() ? { ...stall, cause: 'load' } : stall)
  }
}
