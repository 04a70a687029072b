/**
 * The times at which a cron expression occurs in a time zone (rule Q20 of ../../../docs/internals/queues.md).
 *
 * croner parses the expression, and steps it on a calendar without daylight saving time. Temporal then turns these
 * *local times* into instants. croner's own support for time zones drops some skipped times, such as a nightly one in
 * Nuuk, and repeats others.
 *
 * A local time is a number here: the instant at which a clock in UTC shows it.
 *
 * Pure.
 */
import { Cron, CronPattern } from 'croner'

/**
 * Leaves out dates, which croner takes for a single run, and its `+` before the day of the week. With that, it can take
 * a second to find that an expression never occurs.
 */
const CRON_CHARACTERS = /^[\w*?,/#@ \t-]*$/

const CRON_OPTIONS = Object.freeze({ mode: '5-or-6-parts', utcOffset: 0 } as const)

/** The expression or the time zone cannot be used. The message is for the user. */
export class InvalidSchedule extends Error {}

export class Occurrences {
  readonly #cron: Cron
  readonly #text: string
  readonly #timeZone: string
  /** True if the expression matches every hour, and so names an interval rather than times of the day. */
  readonly #isHourly: boolean

  /** @throws {InvalidSchedule} */
  constructor(cron: string, timeZone: string) {
    this.#text = JSON.stringify(cron)
    this.#timeZone = timeZone
    try {
      this.#zoned(0)
    } catch (cause) {
      if (!(cause instanceof RangeError)) throw cause
      const message = `the time zone ${JSON.stringify(timeZone)} is unknown: pass a name such as 'Europe/Berlin'`
      throw new InvalidSchedule(message, { cause })
    }
    if (!CRON_CHARACTERS.test(cron))
      throw new InvalidSchedule(`the cron expression ${this.#text} has an invalid character`)
    try {
      this.#isHourly = new CronPattern(cron, undefined, CRON_OPTIONS).hour.every(Boolean)
      this.#cron = new Cron(cron, CRON_OPTIONS)
    } catch (cause) {
      const problem = (cause as Error).message.replace('CronPattern: ', '')
      throw new InvalidSchedule(`the cron expression ${this.#text} is invalid: ${problem}`, { cause })
    }
  }

  /** The first occurrence after a time. @throws {InvalidSchedule} if there is none */
  after(time: number): number {
    return this.#isHourly ? this.#shownAfter(time) : this.#instantOf(this.#localAfter(this.#latestLocal(time)))
  }

  /**
   * The last occurrence up to a time. It bisects, because an outage may have missed millions.
   * @param first an occurrence up to that time
   */
  latest(first: number, time: number): number {
    let [latest, end] = [first, time]
    // Invariant: no occurrence is after `end` and up to `time`.
    while (this.after(latest) <= end) {
      const middle = Math.floor((latest + end) / 2)
      const next = this.after(middle)
      if (next <= end) latest = next
      else end = middle
    }
    return latest
  }

  /** The first instant after a time at which the zone's clocks show a match, even for the second time. */
  #shownAfter(time: number): number {
    for (let from = time + 1; ;) {
      const zoned = this.#zoned(from)
      const offsetMs = offsetOf(zoned)
      const match = this.#localAfter(from - 1 + offsetMs) - offsetMs
      from = zoned.getTimeZoneTransition('next')?.epochMilliseconds ?? Infinity
      if (match < from) return match
    }
  }

  /** The latest local time that the zone's clocks have shown by then. In a repeated hour, that is the hour's end. */
  #latestLocal(time: number): number {
    const change = this.#zoned(time + 1).getTimeZoneTransition('previous')
    const times = change === null ? [time] : [time, change.epochMilliseconds - 1]
    return Math.max(...times.map(each => each + offsetOf(this.#zoned(each))))
  }

  /** The first instant at which the zone's clocks show a local time, or else the one at which they skip it. */
  #instantOf(local: number): number {
    const plain = Temporal.Instant.fromEpochMilliseconds(local).toZonedDateTimeISO('UTC').toPlainDateTime()
    const earlier = plain.toZonedDateTime(this.#timeZone, { disambiguation: 'earlier' })
    const isSkipped = earlier.epochMilliseconds + offsetOf(earlier) !== local
    return (isSkipped ? earlier.getTimeZoneTransition('next')! : earlier).epochMilliseconds
  }

  #localAfter(local: number): number {
    const next = this.#cron.nextRun(new Date(local))
    if (next === null) throw new InvalidSchedule(`the cron expression ${this.#text} never occurs`)
    return next.getTime()
  }

  #zoned(time: number): Temporal.ZonedDateTime {
    return Temporal.Instant.fromEpochMilliseconds(time).toZonedDateTimeISO(this.#timeZone)
  }
}

const offsetOf = (zoned: Temporal.ZonedDateTime): number => zoned.offsetNanoseconds / 1e6
