/**
 * View changes: the steps from one configuration to the next, as users see them, with an explanation of each.
 *
 * Suresh et al. (USENIX ATC '18), section 3: every process sees the same sequence of view changes. Explanations are
 * local, because two processes that agree on a cut may have counted different alerts.
 *
 * Pure.
 */
import { plainCount } from '../base/words.ts'
import { optionChecks } from '../base/option-validation.ts'
import type { ConsensusBallot } from './consensus-messages.ts'
import type { Configuration, Cut, Member, MemberId } from '../model/configuration.ts'
import type { AlertKind } from './alerts.ts'

/** How a configuration was decided, as seen by this process. Times are from this process's clock. */
export interface Explanation {
  /** The epoch of the configuration. */
  readonly epoch: number
  /**
   * How this process learned of the configuration. `founded`: it bootstrapped the cluster. `resumed`: it returned to
   * the configuration after a restart. `joined`: it received the configuration when it joined. `decided`: it took part
   * in the decision. `fetched`: it received the decision from other members. `jumped`: it received a full
   * configuration, because no member's log still had the missed decisions.
   */
  readonly learned: 'founded' | 'resumed' | 'joined' | 'decided' | 'fetched' | 'jumped'
  /** The observers that reported each change, as far as this process knows. */
  readonly alerts: readonly TallyExplanation[]
  /** The members whose votes decided, as far as this process knows. */
  readonly voters: readonly MemberId[]
  /** True if fast votes decided, false after a recovery, undefined if this process does not know the decision. */
  readonly fast: boolean | undefined
  /** The Paxos ballot that decided; undefined if this process does not know the decision. */
  readonly ballot: ConsensusBallot | undefined
  /** When this process saw the first alert, if it saw any. */
  readonly firstAlertAtMs: number | undefined
  /** When this process proposed a cut, if it did. */
  readonly proposedAtMs: number | undefined
  /** When this process learned of the configuration. */
  readonly decidedAtMs: number
}

/** The step from one configuration to the next. */
export interface ViewChange<State> {
  /** The new configuration. */
  readonly configuration: Configuration
  /** The previous configuration. Undefined for the first configuration that this process sees. */
  readonly previous: Configuration | undefined
  /** The decided changes. Undefined for the first configuration that this process sees, and after a `gap`. */
  readonly cut: Cut | undefined
  /** The members that joined. In the first configuration that this process sees, all members. */
  readonly joined: readonly Member[]
  /** The members that left or were removed. */
  readonly removed: readonly Member[]
  /** Members of both configurations whose metadata changed, as they are in `configuration`. */
  readonly updated: readonly Member[]
  /** The state that the fold derived for `configuration`. */
  readonly state: State
  /** True if decisions between `previous` and `configuration` were missed and could not be fetched. */
  readonly gap: boolean
  /** How the configuration was decided. {@link formatExplanation} formats it as text. */
  readonly reason: Explanation
}

/**
 * The members that are only in `after`, only in `before`, and in both with different metadata. Each list is sorted by
 * member id.
 */
export function difference(
  before: Configuration | undefined,
  after: Configuration
): { joined: Member[]; removed: Member[]; updated: Member[] } {
  const old = new Map(before?.members.map(member => [member.id, member]))
  const now = new Set(after.members.map(member => member.id))
  return {
    joined: after.members.filter(member => !old.has(member.id)),
    removed: (before?.members ?? []).filter(member => !now.has(member.id)),
    updated: after.members.filter(
      ({ id, metadataVersion }) => (old.get(id)?.metadataVersion ?? metadataVersion) !== metadataVersion
    )
  }
}

/** Selects the alerts that led to a cut. */
export function alertsFor({ joins, removals, updates }: Cut, alerts: readonly TallyExplanation[]): TallyExplanation[] {
  const changes = new Set<string>([
    ...joins.map(({ id }) => `join ${id}`),
    ...removals.map(id => `remove ${id}`),
    ...updates.map(({ member }) => `update ${member}`)
  ])
  return alerts.filter(({ status, subject }) => changes.has(`${status} ${subject}`))
}

/**
 * Formats an explanation as lines of text. Accepts an explanation that was read from JSON, where unknown values may be
 * null.
 * @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS if the argument is not an explanation, such as the undefined
 * that `explain` returns for an unknown epoch
 */
export function formatExplanation(explanation: Explanation): string {
  const { list, number, record } = optionChecks
  const given = record(explanation, 'explanation')
  number(given['decidedAtMs'], 'explanation.decidedAtMs', -Infinity)
  for (const name of ['alerts', 'voters']) list(given[name], `explanation.${name}`, Infinity, entry => entry)
  const { epoch, learned, alerts, voters, fast, ballot, firstAlertAtMs, proposedAtMs, decidedAtMs } = explanation
  const lines = [`epoch ${epoch}: ${learned} at ${decidedAtMs.toFixed(1)} ms`]
  if (fast != null && ballot != null) {
    const path = fast ? 'the fast path' : `recovery, ballot ${ballot.round} of member ${ballot.member}`
    lines.push(`  ${plainCount(voters.length, 'vote')}, by ${path}`)
  }
  if (firstAlertAtMs != null) lines.push(`  first alert ${(decidedAtMs - firstAlertAtMs).toFixed(1)} ms before`)
  if (proposedAtMs != null) lines.push(`  proposed ${(decidedAtMs - proposedAtMs).toFixed(1)} ms before`)
  for (const { subject, status, reporters, implicit, high } of alerts) {
    lines.push(
      `  ${status} ${subject}: ${plainCount(reporters.length, 'alert')} and ` +
        `${plainCount(implicit.length, 'implicit alert')} (${high} needed), from ${reporters.join(', ')}`
    )
  }
  return lines.join('\n')
}

/** The alerts about one subject, and the watermarks that they were compared with. */
export interface TallyExplanation {
  /** The member that the alerts are about. */
  readonly subject: MemberId
  /** Whether the subject joins, is removed, or updates its metadata. */
  readonly status: AlertKind
  /** The observers that reported it, in the order of arrival. */
  readonly reporters: readonly MemberId[]
  /** Observers that count as having reported it because they are suspected themselves (section 4.2). */
  readonly implicit: readonly MemberId[]
  /** L, the low watermark: with fewer alerts, the subject is ignored. */
  readonly low: number
  /** H, the high watermark: with this many alerts, the subject is stable and can be part of a cut. */
  readonly high: number
  /** True if the subject was treated as stable because it stayed between the watermarks for too long. */
  readonly promoted: boolean
}
