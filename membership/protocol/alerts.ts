/**
 * Reports: the alerts about one subject, merged into a mask with one bit per observer.
 *
 * In Rapid (Suresh et al., USENIX ATC '18, section 4.2) an alert is one observer's message about one edge. Here the
 * alerts about a subject are merged like votes, and a joiner's record is sent to each neighbour only once; after that
 * its digest identifies it (rule M11 of ../docs/protocol.md). Merging the reports of ten neighbours costs ten ORs, and
 * forwarding them takes a few bytes per subject.
 *
 * Bit i of a mask stands for the subject's i-th observer in the overlay, which is the same at every member of the
 * configuration.
 *
 * A member reports updates of its own metadata (rule M13), so the mask of an update has one bit. The newest version for
 * each member wins. A member that sends different metadata under the same version is faulty, and the second update is
 * ignored.
 *
 * Pure.
 */
import {
  isSameMetadata,
  type Member,
  type MemberId,
  recordDigest,
  type RecordDigest,
  type Update
} from '../model/configuration.ts'
import type { Overlay } from '../model/overlay.ts'

export type AlertKind = 'join' | 'remove' | 'update'

/** One subject, and which of its observers reported it. */
export interface Report {
  readonly status: AlertKind
  /** How many times the reports about this subject have been discarded and collected again in this configuration. */
  readonly attempt: number
  /** Set for a removal. */
  readonly subject?: MemberId
  /** Set for a join. */
  readonly record?: RecordDigest
  /** Set for a join, unless the receiver has the record already. */
  readonly joiner?: Member
  /** Set for an update. */
  readonly update?: Update
  /** Bit i is set if the subject's i-th observer reported it. 1 for an update. */
  readonly observers: number
}

/** The merged reports for one subject and attempt. */
export interface MergedReports {
  readonly status: AlertKind
  readonly attempt: number
  readonly subject: MemberId
  /** Set for a join. */
  readonly joiner: Member | undefined
  /** Set for an update. */
  readonly update: Update | undefined
  /** The observers that the bits of the mask stand for. */
  readonly observers: readonly MemberId[]
  readonly mask: number
}

/** The result of merging a report: its entry, and the bits that it added to the entry's mask. */
export interface MergeResult<E extends MergedReports = MergedReports> {
  readonly entry: E
  readonly newBits: number
}

/** The mask of an update, which only the member itself reports. */
const OWN_BIT = 1

/**
 * Beyond this many entries, reports of joins must wait for the next configuration. Other reports are always taken,
 * because the members bound their number, and because only they could then lead to that configuration.
 */
const ENTRIES_MAX = 65_536

/** The positions of the bits in a mask, ascending. */
export function bitsOf(mask: number): number[] {
  const bits: number[] = []
  for (let rest = mask >>> 0; rest !== 0; rest = (rest & (rest - 1)) >>> 0) bits.push(31 - Math.clz32(rest & -rest))
  return bits
}

/** The attempts of each subject or record digest. Invariant: each has an observer that no later attempt has. */
type Attempts = Map<string, readonly TableEntry[]>

type TableEntry = MergedReports & { mask: number }

/** A mask with one bit set for each observer. */
const maskOf = (observers: readonly MemberId[]): number => 2 ** observers.length - 1

/** The observers that have reported in `attempt` or later. */
function reportedSince(entries: readonly TableEntry[], attempt: number): number {
  let mask = 0
  for (const entry of entries) if (entry.attempt >= attempt) mask |= entry.mask
  return mask
}

/**
 * The reports that one member has made or received in one configuration.
 *
 * An observer's report supersedes those of its earlier attempts. A broken link or a blocked joiner starts new attempts
 * for as long as it lasts, and the table would otherwise grow until the next view change.
 */
export class ReportTable {
  readonly #overlay: Overlay
  readonly #removals: Attempts = new Map()
  readonly #joins: Attempts = new Map()
  readonly #updates = new Map<MemberId, TableEntry>()
  /** All entries in the order of arrival. Invariant: no mask is empty or has bits beyond its observers. */
  readonly #entries = new Set<TableEntry>()

  constructor(overlay: Overlay) {
    this.#overlay = overlay
  }

  /**
   * Merges a report. Returns undefined if it adds nothing, does not fit this configuration, or refers to an unknown
   * joiner record.
   */
  add(report: Report): MergeResult | undefined {
    if (report.update !== undefined) return this.#addUpdate(report.update)
    const { status, attempt, subject, record, observers } = report
    const attempts = status === 'join' ? this.#joins : this.#removals
    const key = (status === 'join' ? record : subject)!
    const entries = attempts.get(key) ?? []
    const known = entries.find(entry => entry.attempt === attempt)
    // The sender omits a record that it has sent, and cannot know that the entry which had it was superseded.
    const entry = known ?? this.#newEntry(report, report.joiner ?? entries[0]?.joiner)
    if (entry === undefined) return undefined
    const newBits = (observers & maskOf(entry.observers) & ~reportedSince(entries, attempt)) >>> 0
    if (newBits === 0) return undefined
    entry.mask = (entry.mask | newBits) >>> 0
    if (known === undefined) this.#entries.add(entry)
    if (known === undefined || entries.length > 1)
      attempts.set(key, this.#dropSuperseded(known === undefined ? [...entries, entry] : entries))
    return { entry, newBits }
  }

  #dropSuperseded(entries: readonly TableEntry[]): TableEntry[] {
    const current = entries.filter(({ attempt, mask }) => (mask & ~reportedSince(entries, attempt + 1)) !== 0)
    for (const entry of entries) if (!current.includes(entry)) this.#entries.delete(entry)
    return current
  }

  /** Whether an update conflicts with an earlier update for the same member and version. */
  contradicts({ member, version, metadata }: Update): boolean {
    const known = this.#updates.get(member)?.update
    return known?.version === version && !isSameMetadata(known.metadata, metadata)
  }

  entries(): Iterable<MergedReports> {
    return this.#entries
  }

  /** Undefined for a join if there are too many entries, or the joiner's record is unknown. */
  #newEntry({ status, attempt, subject, record }: Report, joiner: Member | undefined): TableEntry | undefined {
    if (status !== 'join') {
      return {
        status,
        attempt,
        subject: subject!,
        joiner,
        update: undefined,
        observers: this.#overlay.observersOf(subject!),
        mask: 0
      }
    }
    if (this.#entries.size >= ENTRIES_MAX || joiner === undefined || recordDigest(joiner) !== record) return undefined
    return {
      status,
      attempt,
      subject: joiner.id,
      joiner,
      update: undefined,
      observers: this.#overlay.observersOfJoiner(joiner.id),
      mask: 0
    }
  }

  #addUpdate(update: Update): MergeResult | undefined {
    const { member, version } = update
    const known = this.#updates.get(member)
    if (known !== undefined && known.update!.version >= version) return undefined
    if (!this.#overlay.isMember(member)) return undefined
    const entry = {
      status: 'update',
      attempt: 0,
      subject: member,
      joiner: undefined,
      update,
      observers: [member],
      mask: OWN_BIT
    } as const
    if (known !== undefined) this.#entries.delete(known)
    this.#updates.set(member, entry)
    this.#entries.add(entry)
    return { entry, newBits: OWN_BIT }
  }
}

/** The subject of a report: a member to remove, a joiner, or the reporting member's own update. */
export type ReportSubject =
  | { readonly subject: MemberId }
  | { readonly joiner: Member; readonly stuck?: readonly MemberId[] }
  | { readonly update: Update }

/** The report of one observer. Undefined if it does not observe the subject. */
export function createReport(
  observer: MemberId,
  overlay: Overlay,
  about: ReportSubject,
  attempt: number
): Report | undefined {
  if ('update' in about) return observer === about.update.member ? reportOfUpdate(about.update) : undefined
  const all = 'joiner' in about ? overlay.observersOfJoiner(about.joiner.id) : overlay.observersOf(about.subject)
  const index = all.indexOf(observer)
  if (index < 0) return undefined
  const stuck = 'joiner' in about ? (about.stuck ?? []) : []
  const observers = all.reduce((mask, id, bit) => (bit === index || stuck.includes(id) ? mask + 2 ** bit : mask), 0)
  if ('joiner' in about)
    return { status: 'join', attempt, record: recordDigest(about.joiner), joiner: about.joiner, observers }
  return { status: 'remove', attempt, subject: about.subject, observers }
}

/** Builds a report with the bits of `observers`, with or without the joiner's record. */
export function reportOf(
  { status, attempt, subject, joiner, update }: MergedReports,
  observers: number,
  withRecord: boolean
): Report {
  if (update !== undefined) return reportOfUpdate(update)
  if (joiner === undefined) return { status, attempt, subject, observers }
  const record = recordDigest(joiner)
  return withRecord ? { status, attempt, record, joiner, observers } : { status, attempt, record, observers }
}

function reportOfUpdate(update: Update): Report {
  return { status: 'update', attempt: 0, update, observers: OWN_BIT }
}

/** Subjects that detectors have declared faulty, and that this member may report. */
export interface ReportableFaults {
  /** Subjects whose host refused connections, or for which a later process of the same store responded. */
  readonly proven: readonly MemberId[]
  /** Subjects that did not respond while a majority of the cluster did. */
  readonly silent: readonly MemberId[]
}

/**
 * How a subject has responded in the last `probeWindow` intervals:
 * - `well`: in each of them.
 * - `rarely`: now and then, but in at most one of the last `probeFailures` + 1. Heavy loss looks like this.
 * - `partly`: otherwise. That includes one unbroken silence, which only its detector may judge.
 */
export type Hearing = 'well' | 'rarely' | 'partly'
