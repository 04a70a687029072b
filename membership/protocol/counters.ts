/**
 * Event counters of one process, across all the member IDs that it has had.
 *
 * The protocol only increments the counters, so no behaviour depends on them.
 *
 * Pure.
 */
import type { MembershipMessage } from './messages.ts'

/** How this process learned of a configuration; see `Counters.viewChanges`. */
const VIEW_CHANGE_SOURCES = Object.freeze([
  'founded',
  'resumed',
  'joined',
  'fast',
  'recovery',
  'fetched',
  'jumped'
] as const)

/** Why a joiner was refused; see `Counters.joinsRefused`. */
const REFUSALS = Object.freeze([
  'protocol',
  'cluster',
  'settings',
  'incarnation',
  'fold',
  'unreachable',
  'full'
] as const)
export type JoinRefusalReason = (typeof REFUSALS)[number]

const KINDS = Object.freeze([
  'probe',
  'probe-reply',
  'join-ask',
  'join-request',
  'join-relay',
  'join-consent',
  'join-observers',
  'join-held',
  'join-redirect',
  'join-refused',
  'admitted',
  'snapshot',
  'fetch-decisions',
  'decisions',
  'alerts',
  'leave',
  'consensus',
  'returned',
  'present',
  'founding',
  'confirm',
  'confirmed'
] as const satisfies readonly MembershipMessage['kind'][])

const STATUSES = Object.freeze(['join', 'remove', 'update'] as const)
const LINK_EVENTS = Object.freeze(['opened', 'closed', 'refused', 'unreachable'] as const)

function zeros<Key extends string>(keys: readonly Key[]): Record<Key, number> {
  return Object.fromEntries(keys.map(key => [key, 0])) as Record<Key, number>
}

/** Event counters of one process. All start at 0 and never decrease. */
export class Counters {
  /**
   * Configurations installed, by how this process learned of them. `founded`: it bootstrapped the cluster. `resumed`:
   * it read the configuration from a disk after a restart. `joined`: it received the configuration when it joined.
   * `fast`, `recovery`: it took part in the decision, by fast votes or in a recovery. `fetched`: it received the
   * decision from other members, as agents always do. `jumped`: it received a full configuration, because no member's
   * log still had the missed decisions.
   */
  readonly viewChanges = zeros(VIEW_CHANGE_SOURCES)
  /** Members that joined in these view changes, excluding members that were present before this process. */
  membersJoined = 0
  /** Members that were removed or left. */
  membersRemoved = 0
  /** Members whose metadata changed. */
  membersUpdated = 0

  /** Alerts that this process raised, by status, excluding retransmissions. */
  readonly alertsMade = zeros(STATUSES)
  /** Distinct alerts that this process has seen, including its own, by status. */
  readonly alertsHeard = zeros(STATUSES)
  /** Received reports that added nothing, or did not apply to this configuration. */
  reportsRedundant = 0
  /**
   * Removals that this process echoed because too few other observers had reported them for too long (section 4.2,
   * "reinforcement").
   */
  alertsReinforced = 0
  /**
   * Implicit alerts that counted towards a cut. They were never sent, but their observers were removed in the same cut
   * (section 4.2).
   */
  alertsImplicit = 0
  /** Removals that were treated as stable because they had been unstable for too long (rule M7). */
  removalsPromoted = 0
  /**
   * Removals that were forgotten because too few observers reported them for too long (rule M7). A single broken link
   * causes this.
   */
  removalsLapsed = 0
  /**
   * Joins whose alerts were discarded and collected again, because not all observers could reach the joiner (rule M6).
   */
  joinsVoided = 0

  /** Cuts that this process proposed. */
  proposals = 0
  /** Fast votes that this process cast. */
  votesCast = 0
  /** Distinct fast votes that this process counted before the decision, including its own. */
  votesHeard = 0
  /** Classic ballots that this process started as coordinator, because the fast round failed or timed out (rule M2). */
  ballotsBegun = 0
  /** Decisions reached in the classic ballots that this process started. */
  ballotsWon = 0

  /** Join requests that this process received as a member. A joiner contacts several members, and retries. */
  joinRequests = 0
  /**
   * Refusals sent to joiners, by reason. `protocol`: a different protocol version. `cluster`: a different cluster.
   * `settings`: a fixed setting differs. `incarnation`: the joiner's store is already a member with the same or a
   * higher incarnation, or the joiner's disk is a copy. `fold`: the fold objected. `unreachable`: the joiner's address
   * does not respond. `full`: too many processes are joining at once.
   */
  readonly joinsRefused = zeros(REFUSALS)

  /** How often the cluster removed this process although it had not asked to leave. */
  removals = 0
  /** How often this process started to rejoin. */
  rejoins = 0
  /** How often a majority became unreachable. */
  isolations = 0

  /** Probes sent by the failure detectors. */
  probesSent = 0
  /** Probes that were answered before the next one to the same member was sent. */
  probesAnswered = 0
  /**
   * Probes that were not answered in time. Probes in neither count are still pending, or went to members that this
   * process no longer observes.
   */
  probesMissed = 0
  /** Answered probes that took 150 ms more than twice as long as the previous one to the same member. */
  probesLate = 0
  /** How often a failure detector declared a member faulty. */
  edgesFailed = 0

  /** How often this process heard of a later epoch and requested the missing decisions (rule M12). */
  catchUps = 0
  /** Ignored alerts, votes and requests to leave that belonged to another configuration. */
  messagesStale = 0
  /** Sent membership messages by kind. A message to several peers counts once for each. */
  readonly messagesSent = zeros(KINDS)
  /** Received membership messages by kind. */
  readonly messagesReceived = zeros(KINDS)
  /** Received messages that were malformed, or impossible in this configuration. */
  messagesRefused = 0
  /**
   * Link events on all channels: connections opened and closed, and attempts that were refused or found the peer
   * unreachable.
   */
  readonly links = zeros(LINK_EVENTS)

  /** Records written to the disk (rule M4). */
  recordsWritten = 0
  /**
   * Total milliseconds by which this process's timers fired late, usually because its event loop was blocked. This time
   * does not count towards timeouts (rule M10).
   */
  lateMs = 0
}
