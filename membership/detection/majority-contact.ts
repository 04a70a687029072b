/**
 * Tracks whether this member is in contact with a majority, which it must be before it reports others for silence.
 *
 * Rule M14; not in the paper (Suresh et al., ATC '18). Silence proves nothing about a subject if the observer itself
 * was disconnected. While a switch restarts, all members are silent, and afterwards the links recover one by one.
 * Without this rule, members would be removed for their silence during the outage as soon as a majority could
 * communicate again. So a member that was cut off disregards that period and starts counting again when it reconnects.
 *
 * A member is in contact if a majority of the voters responds to its probes (rule M13). With up to K + 1 members, every
 * member observes all others and can count exactly. In a larger cluster, if the subjects' responses are inconclusive,
 * it also probes a sample of other members. Unless the sample covers the whole cluster, clearly more than half of it
 * must respond.
 *
 * Pure: time is an argument.
 */
import type { Member, MemberId } from '../model/configuration.ts'
import { hash32 } from '../model/hash.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { View } from '../model/view.ts'

/** The initial sample size. It grows to the maximum if the responses are inconclusive after one probe timeout. */
const SAMPLE_MIN = 20
/** The maximum sample size, which keeps memory and traffic independent of the cluster size. */
const SAMPLE_MAX = 100
/**
 * A sample of n shows a clear majority if more than n / 2 + 1.15 sqrt(n) members respond. If only half of the cluster
 * were reachable, that would happen by chance in 1 % of samples.
 */
const CONFIDENCE_MARGIN = 1.15
/** The number of probes per probe timeout, so that one lost message does not look like an outage. */
const QUICK_ROUNDS = 4
const SEED = 14n

/**
 * The `count`-th latest response time, that is, the time since which `count` members have responded. Infinity if
 * `count` is 0, and -Infinity if there are too few times.
 */
function latest(times: readonly number[], count: number): number {
  if (count <= 0) return Infinity
  return [...times].sort((a, b) => b - a)[count - 1] ?? -Infinity
}

const clearMajority = (count: number): number =>
  Math.min(count, Math.ceil(count / 2 + CONFIDENCE_MARGIN * Math.sqrt(count)))

export class MajorityContact {
  readonly #tuning: MembershipTuning
  readonly #ask: (member: Member) => void
  #view!: View
  /** When each subject last responded, or became a subject. */
  #subjects = new Map<MemberId, number>()
  /** When each sampled member last responded. Invariant: size <= SAMPLE_MAX. */
  readonly #sample = new Map<MemberId, number>()
  /** The members that were sampled last have until this time to respond. */
  #sampleDueMs = -Infinity
  #cursor = 0
  /** When a subject was declared faulty. Contact since that time still has to be confirmed. */
  #wantedMs: number | undefined
  /** A majority has responded since this time. Stored separately because the sample is discarded. */
  #confirmedMs = -Infinity
  #isLost = false
  /** The number of consecutive probe rounds with too few responses. */
  #rounds = 0
  #askAtMs = -Infinity
  #dueMs = Infinity

  /** @param ask sends a probe to a member */
  constructor(tuning: MembershipTuning, ask: (member: Member) => void) {
    this.#tuning = tuning
    this.#ask = ask
  }

  /** True while too few members respond. */
  get isLost(): boolean {
    return this.#isLost
  }

  get nextAtMs(): number {
    return this.#dueMs
  }

  enter(now: number, view: View): void {
    this.#view = view
    // A new subject has had no chance to respond, so treat it as just heard, unless that would end an outage.
    const sinceMs = this.#isLost ? now - this.#freshMs : now
    this.#subjects = new Map(view.subjects.map(id => [id, this.#subjects.get(id) ?? sinceMs]))
    this.#sample.clear()
    this.#confirmedMs = -Infinity
    this.#cursor = hash32(view.self.id, SEED) % view.size
    this.#dueMs = now
  }

  /** Records a probe response. Returns true if `advance` must be called. */
  answered(now: number, id: MemberId): boolean {
    if (this.#subjects.has(id)) this.#subjects.set(id, now)
    if (this.#sample.has(id)) this.#sample.set(id, now)
    return this.#isLost || this.#wantedMs !== undefined
  }

  /** When a subject last responded. */
  answeredMs(id: MemberId): number {
    return this.#subjects.get(id) ?? -Infinity
  }

  /**
   * Whether a majority has responded since `sinceMs`. If that is not yet known, sends probes; call again after
   * `advance`.
   */
  confirms(now: number, sinceMs: number): boolean {
    if (this.#isLost) return false
    if (this.#confirmedMs >= sinceMs || this.#majorityMs() >= sinceMs) return true
    if (this.#wantedMs === undefined) {
      this.#wantedMs = sinceMs
      this.#probeSilent(now)
    }
    return false
  }

  /** Sends the probes that are due. Returns true if contact has just been restored. */
  advance(now: number): boolean {
    const majorityMs = this.#majorityMs()
    if (this.#wantedMs !== undefined && majorityMs >= this.#wantedMs) {
      this.#wantedMs = undefined
      this.#confirmedMs = majorityMs
    }
    if (this.#isLost) {
      if (now - majorityMs >= this.#freshMs) {
        this.#probeSilent(now)
        return false
      }
      this.#isLost = false
      this.#settle(now, majorityMs)
      return true
    }
    const heardMs = Math.max(majorityMs, latest([...this.#subjects.values()], Math.ceil(this.#subjects.size / 2)))
    if (heardMs > now - this.#freshMs && this.#wantedMs === undefined) {
      this.#settle(now, heardMs)
      return false
    }
    this.#probeSilent(now)
    // When a third of the cluster has failed, only the full sample shows a clear majority.
    const lostAtMs = Math.max(
      Math.min(heardMs, this.#wantedMs ?? Infinity) + this.#freshMs + this.#tuning.probeTimeoutMs,
      this.#sampleDueMs
    )
    if (now < lostAtMs) this.#dueMs = Math.min(this.#dueMs, lostAtMs)
    else {
      this.#isLost = true
      this.#wantedMs = undefined
    }
    return false
  }

  /** The maximum age of a response that still counts. */
  get #freshMs(): number {
    return this.#tuning.probeIntervalMs + this.#tuning.probeTimeoutMs
  }

  /** Contact is confirmed until the responses at `heardMs` become stale. */
  #settle(now: number, heardMs: number): void {
    this.#rounds = 0
    this.#askAtMs = -Infinity
    this.#wantedMs = undefined
    this.#dueMs = heardMs + this.#freshMs
    if (this.#subjectsMs > now - this.#freshMs) this.#sample.clear()
  }

  /** The latest time since which a clear majority of the subjects has responded. */
  get #subjectsMs(): number {
    return latest([...this.#subjects.values()], clearMajority(this.#subjects.size))
  }

  /** The latest time since which a majority of the cluster is known to have responded. */
  #majorityMs(): number {
    const { electorate, majority, size, votes } = this.#view
    const sampled = [...this.#sample.values()]
    const bySample = sampled.length < SAMPLE_MIN ? -Infinity : latest(sampled, clearMajority(sampled.length))
    if (electorate.isPartial) {
      const known = electorate.voters.map(({ id }) => this.#subjects.get(id) ?? this.#sample.get(id) ?? -Infinity)
      const exact = latest(known, votes ? majority - 1 : majority)
      return electorate.size > SAMPLE_MAX ? Math.max(exact, bySample) : exact
    }
    if (this.#subjects.size + sampled.length >= size - 1)
      return latest([...this.#subjects.values(), ...sampled], majority - 1)
    return Math.max(this.#subjectsMs, bySample)
  }

  /**
   * Probes the subjects and sampled members that have not responded recently. The first few rounds follow in quick
   * succession.
   */
  #probeSilent(now: number): void {
    if (now >= this.#askAtMs) {
      const sinceMs = this.#wantedMs ?? now - this.#freshMs
      this.#extendSample(now)
      for (const [id, answeredMs] of [...this.#subjects, ...this.#sample])
        if (answeredMs < sinceMs) this.#ask(this.#view.member(id)!)
      const { probeIntervalMs, probeTimeoutMs } = this.#tuning
      this.#askAtMs = now + (++this.#rounds < QUICK_ROUNDS ? probeTimeoutMs / QUICK_ROUNDS : probeIntervalMs)
      if (now < this.#sampleDueMs) this.#askAtMs = Math.min(this.#askAtMs, this.#sampleDueMs)
    }
    this.#dueMs = this.#askAtMs
  }

  /** Grows the sample if the subjects' responses are inconclusive. */
  #extendSample(now: number): void {
    const {
      configuration: { members },
      electorate,
      self
    } = this.#view
    const freshMs = now - this.#freshMs
    // A member that hears no subject at all is cut off, and a sample would not help.
    if (!electorate.isPartial && (latest([...this.#subjects.values()], 1) <= freshMs || this.#subjectsMs > freshMs))
      return
    if (now < this.#sampleDueMs && [...this.#sample.values()].includes(-Infinity)) return
    const outsiders = electorate.isPartial ? electorate.voters : members
    let left = this.#sample.size === 0 ? SAMPLE_MIN : SAMPLE_MAX - this.#sample.size
    for (let i = 0; i < outsiders.length && left > 0; i++) {
      this.#cursor = (this.#cursor + 1) % outsiders.length
      const { id } = outsiders[this.#cursor]!
      if (id === self.id || this.#subjects.has(id) || this.#sample.has(id)) continue
      this.#sample.set(id, -Infinity)
      this.#sampleDueMs = now + this.#tuning.probeTimeoutMs
      left--
    }
  }
}
