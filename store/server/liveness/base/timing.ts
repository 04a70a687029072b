/**
 * The durations of liveness, and the relations between them that the code relies on. The thresholds at which a node
 * counts as slow are in ../fitness/verdict.ts.
 *
 * Pure.
 */

const RESEND_MS = 1000
const ANNOUNCE_MS = 3000
const HISTORY_MS = 60_000
const DISK_TOLERANCE_MS = 100
const DISK_STALL_MS = 500

export const TIMING = Object.freeze({
  /** Confirming a report that a store is silent. */
  check: {
    /** A store is checked only after this much silence. Members that observe each other are never silent for longer. */
    quietMs: 900,
    /** The wait after each probe, in addition to a round trip. */
    stepMs: 170,
    /** After this process was saturated, it checks nothing for this long. Its peers may share its machine or load. */
    calmMs: 10_000,
    /**
     * A store that was found silent is not handed any leadership for this long. It may freeze again before it is found
     * slow, and moving hundreds of leaderships back and forth costs clients more than the freezes.
     */
    afterSilenceMs: 8000
  },
  /** Telling a distant peer from a troubled link. */
  link: {
    /** A longer round trip is due to a backlog, not to distance. */
    distanceMsMax: 1500,
    /** Distance explains jitter of up to one round trip, but no more than this. */
    jitterMsMax: 100,
    /**
     * Data that moves on a link explains at most this much of a probe's delay. Heavy packet loss also leaves TCP with a
     * backlog that barely moves, and clients suffer just as much from a link that is merely too thin.
     */
    queuedMsMax: 2000,
    /** A peer that has not responded for this long is unresponsive. */
    unresponsiveMs: 2500,
    /** The interval between the probes of a trial, which tests a link for loss. */
    trialMs: 200
  },
  /** Finding the paths to peers that are broken. */
  path: {
    /** A doubted path is probed this often. */
    stepMs: 500,
    /** It is broken after this long without a response. */
    limitMs: 2000,
    /** Once a path has been broken for this long, all others are tested. A crashed member is usually removed sooner. */
    surveyAfterMs: 5000,
    /** After an outage of this node, a path gets as long again to recover, up to this, because TCP backs off. */
    graceMsMax: 30_000,
    /** A path that calls avoid is probed this often, and a slower response does not count. */
    detourMs: 1000
  },
  /** Measuring how long a leader's work would wait at this node. */
  sampling: {
    /** The mean interval between samples: normally, and after a sign of trouble. */
    idleMs: 2000,
    troubledMs: 200,
    /** How long a part is tested after a sign of trouble. */
    testMs: { read: 10_000, write: 10_000, network: 30_000 },
    /** Healthy disks differ by this much, so a shorter wait counts as none. */
    diskToleranceMs: DISK_TOLERANCE_MS,
    /** The shortest wait that is a stall. For the network, it is just below TCP's shortest retransmission timeout. */
    stallMs: { pauses: 500, disk: DISK_STALL_MS, network: 150 },
    /** Being busy explains no stall of this length. Only the measured time of requests does. */
    longStallMs: 1000,
    /** The time that a partition's requests have cost counts half after this long. */
    halfLifeMs: 5000
  },
  /** Summarizing the samples. */
  history: {
    /** A sample with at least this delay is late. A window is late if half of its samples are. */
    lateMs: 10,
    /** Samples are capped at this value. */
    delayMsMax: 250,
    /** The resolution of the history. */
    slotMs: 100,
    /** The shortest window of samples. */
    windowMs: 3000,
    /** The delay is steady after this many late windows in a row. */
    lateWindows: 3,
    /** Everything within this time counts as one stall. */
    oneStallMs: 5000,
    /** Stalls are also compared within this period, so that the peers' earlier load does not hide a new fault. */
    shortMs: 15_000,
    usualMs: HISTORY_MS,
    /** Stalls are kept for this long, to show how many are usual. */
    longMs: 5 * HISTORY_MS
  },
  /** Comparing this node with its peers. */
  comparison: {
    /** The pause between two comparisons: normally, and after the peers were about as slow. */
    pauseMs: 2000,
    equalPauseMs: 10_000,
    resendMs: RESEND_MS,
    /** A round that has some reports ends after this long. By then, a silent peer has been asked four times. */
    responseMsMax: 4 * RESEND_MS,
    /** A disk that is less than four times as slow as these is already late, or stalled, under load. */
    idleWriteMs: { late: DISK_TOLERANCE_MS / 4, stalled: DISK_STALL_MS / 4 },
    /** For this long, a node reports how much CPU time it got under load. Peers with the same limit are not slow. */
    capacityMs: 3_600_000,
    /** For this long, a view change explains a delay. */
    viewChangeMs: 10_000
  },
  /** Keeping an unfit node from leading. */
  fitness: {
    /** A node counts as `slow` for this long after it was last found so, because stalls come and go. */
    slowMs: 10_000,
    /** A partition counts as hot for this long after its requests have paused the node. */
    hotMs: 30_000,
    /** The interval between announcements. It is shorter for a node that loses messages. */
    announceMs: ANNOUNCE_MS,
    lossyAnnounceMs: 500,
    /** How long an announcement stays valid if it was forwarded, or has no `forMs`. */
    validMs: 4 * ANNOUNCE_MS,
    /** The first probation, and the longest. */
    probationMs: 30_000,
    probationMsMax: 3_600_000,
    /** Being found unfit within this time after a probation is a relapse. */
    relapseMs: 600_000,
    /** A store's removals are forgotten this long after its latest removal, return or probation. */
    forgetMs: 120_000
  }
})

const rises = (...durations: number[]): boolean => durations.every((ms, at) => at === 0 || durations[at - 1]! < ms)

/** Returns the relations that these durations break. */
export function brokenRelations({
  check,
  link,
  path,
  sampling,
  history,
  comparison,
  fitness
}: typeof TIMING): string[] {
  const comparisonMs = comparison.pauseMs + comparison.responseMsMax
  const relations = {
    'a distant peer is neither unresponsive nor beyond a broken path':
      link.distanceMsMax < Math.min(link.unresponsiveMs, path.limitMs),
    'one lost probe does not break a path': 2 * path.stepMs < path.limitMs,
    'jitter is no stall': link.jitterMsMax < sampling.stallMs.network,
    'a wait for the disk is tolerated, then late, then a stall, then a long one': rises(
      sampling.diskToleranceMs,
      sampling.stallMs.disk,
      sampling.longStallMs
    ),
    'trouble makes sampling faster, so that a window has several samples': rises(
      sampling.troubledMs,
      sampling.idleMs,
      history.windowMs
    ),
    'a test lasts until a delay can be found steady':
      Math.min(...Object.values(sampling.testMs)) > history.lateWindows * history.windowMs,
    'a capped sample is still late': history.lateMs < history.delayMsMax,
    'each history holds several stalls, and is longer than the one before': rises(
      history.slotMs,
      2 * history.oneStallMs,
      history.shortMs,
      history.usualMs,
      history.longMs
    ),
    'a slow node stays slow until the next comparison has ended': comparisonMs < fitness.slowMs,
    'a store that was silent gets no leadership before a comparison has ended': comparisonMs < check.afterSilenceMs,
    'an announcement outlasts the loss of the next two': rises(
      3 * fitness.lossyAnnounceMs,
      3 * fitness.announceMs,
      fitness.validMs
    ),
    'probation outlasts slowness, and its reason is remembered beyond it': rises(
      fitness.slowMs,
      fitness.probationMs,
      Math.min(fitness.forgetMs, fitness.relapseMs, fitness.probationMsMax)
    )
  }
  return Object.entries(relations).flatMap(([relation, holds]) => (holds ? [] : [relation]))
}

const broken = brokenRelations(TIMING)
if (broken.length > 0) throw new Error(`invariant: the durations of liveness must ensure that ${broken.join('; ')}`)
