/**
 * Decides what time it is for the schedules of a shard, and remembers which times are over for each of them (rules Q18
 * and Q19 of ../../../docs/internals/queues.md).
 *
 * Pure.
 */
import type { Timetable } from '../../../protocol/queue/queue-records.ts'
import { CLOCK_TOLERANCE_MS, type ScheduleRecord, type Span } from '../../../protocol/queue/queue-schedules.ts'
import { medianNear } from '../clock-median.ts'
import type { Occurrences } from './occurrences.ts'

/** Each outage and each step of the clocks starts a span. */
const SPANS_MAX = 8

/** The median of the nodes' clocks. Of two medians, it is the one that has moved less since the latest plan. */
export const timeFor = ({ plannedAt }: Timetable, clocks: readonly number[]): number => medianNear(clocks, plannedAt)

/** True if most clocks are behind the latest plan. One of two clocks does not prove that. */
export const hasGoneBack = ({ plannedAt }: Timetable, clocks: readonly number[]): boolean =>
  clocks.filter(clock => clock < plannedAt - CLOCK_TOLERANCE_MS).length > clocks.length / 2

/** How long it is until a command must advance the timetable. It is not positive if that is now. */
export function dueInMs(timetable: Timetable, clocks: readonly number[]): number {
  if (timetable.replanFrom !== undefined || hasGoneBack(timetable, clocks)) return 0
  return timetable.dueAt - timeFor(timetable, clocks)
}

const spanOf = (done: readonly Span[], time: number): Span | undefined =>
  done.find(([from, to]) => from <= time && time <= to)

/**
 * True if a due occurrence needs a job. Clocks that were behind may have planned one from before the declaration. While
 * the declaration itself is in the future, its clock may have been the wrong one.
 */
export function isOwed({ declaredAt, done }: ScheduleRecord, time: number, now: number): boolean {
  const precedesDeclaration = time <= declaredAt && declaredAt <= now
  return !precedesDeclaration && spanOf(done, time) === undefined
}

/** The first occurrence after a time that is not done. */
export function nextOpen(occurrences: Occurrences, done: readonly Span[], time: number): number {
  const next = occurrences.after(time)
  const span = spanOf(done, next)
  return span === undefined ? next : nextOpen(occurrences, done, span[1])
}

/** Adds an occurrence that is in none of the spans. The times that were missed before it stay open if there is room. */
export function withDone(occurrences: Occurrences, done: readonly Span[], time: number): Span[] {
  const index = done.findLastIndex(([from]) => from < time)
  const before = done[index]
  if (before !== undefined && occurrences.after(before[1]) === time) return done.with(index, [before[0], time])
  const spans = done.length < SPANS_MAX ? done : withSmallestGapClosed(done, index)
  return [...spans, [time, time] as const].sort(([a], [b]) => a - b)
}

/**
 * A gap that clocks have jumped over must stay open for their correction, and is most likely a large one.
 * @param current the index of the span that the clocks have passed last. The gap after it stays open in any case.
 */
function withSmallestGapClosed(spans: readonly Span[], current: number): Span[] {
  const gaps = spans.slice(1).map(([from], index) => (index === current ? Infinity : from - spans[index]![1]))
  const index = gaps.indexOf(Math.min(...gaps))
  return spans.toSpliced(index, 2, [spans[index]![0], spans[index + 1]![1]])
}

/** A span that reaches into the future would hold up the occurrences of another expression, so only its end is kept. */
export const doneForNewExpression = (done: readonly Span[], now: number): Span[] =>
  done.map(([from, to]) => [to <= now ? from : to, to])
