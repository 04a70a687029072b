/** Rule Q20: the occurrences of a cron expression, also where a time zone skips or repeats its times. */
import { expect, test } from 'vitest'
import { occurrenceText } from '../../../../../../store/protocol/queue/queue-schedules.ts'
import { InvalidSchedule, Occurrences } from '../../../../../../store/server/commands/queue/occurrences.ts'

const [STEP_MS, HOUR_MS, DAY_MS] = [900_000, 3_600_000, 86_400_000]

function following(cron: string, timeZone: string, start: string, count: number): string[] {
  const occurrences = new Occurrences(cron, timeZone)
  let time = Date.parse(start)
  return Array.from({ length: count }, () => occurrenceText((time = occurrences.after(time))).replace(':00Z', ''))
}

test.each([
  ['30 2 * * *', 'Europe/Berlin', '2027-03-27T12:00Z', '2027-03-28T01:00', '2027-03-29T00:30'],
  ['30 2 * * *', 'Europe/Berlin', '2027-10-30T12:00Z', '2027-10-31T00:30', '2027-11-01T01:30'],
  ['30 * * * *', 'Europe/Berlin', '2027-10-31T00:00Z', '2027-10-31T00:30', '2027-10-31T01:30'],
  ['30 23 * * *', 'America/Nuuk', '2027-03-27T12:00Z', '2027-03-28T01:00', '2027-03-29T00:30'],
  ['0 0 * * 3', 'UTC', '2027-01-10T12:00Z', '2027-01-13T00:00', '2027-01-20T00:00'],
  ['0 0 * * 0', 'UTC', '2027-01-10T12:00Z', '2027-01-17T00:00', '2027-01-24T00:00'],
  ['0 0 * * 7', 'UTC', '2027-01-10T12:00Z', '2027-01-17T00:00', '2027-01-24T00:00'],
  ['0 0 12 ? * FRI', 'UTC', '2027-01-10T12:00Z', '2027-01-15T12:00', '2027-01-22T12:00'],
  ['0 0 12 * MON', 'UTC', '2027-01-10T12:00Z', '2027-01-11T00:00', '2027-01-12T00:00'],
  ['0 0 L * *', 'UTC', '2027-01-10T12:00Z', '2027-01-31T00:00', '2027-02-28T00:00'],
  ['0 0 * * FRI#2', 'UTC', '2027-01-10T12:00Z', '2027-02-12T00:00', '2027-03-12T00:00'],
  ['@daily', 'Asia/Kathmandu', '2027-01-10T12:00Z', '2027-01-10T18:15', '2027-01-11T18:15'],
  ['0 0 29 2 *', 'Europe/Berlin', '2095-01-10T12:00Z', '2096-02-28T23:00', '2104-02-28T23:00']
])('%s in %s after %s', (cron, timeZone, start, ...expected) => {
  expect(following(cron, timeZone, start, 2)).toEqual(expected)
})

/** Each expression with the quarters of an hour that it matches. */
const EXPRESSIONS: Readonly<Record<string, (hour: number, minute: number) => boolean>> = {
  '0 0 * * *': (hour, minute) => hour === 0 && minute === 0,
  '15 2 * * *': (hour, minute) => hour === 2 && minute === 15,
  '30 1,2,23 * * *': (hour, minute) => [1, 2, 23].includes(hour) && minute === 30,
  '*/15 0-2 * * *': hour => hour <= 2,
  '0 */2 * * *': (hour, minute) => hour % 2 === 0 && minute === 0,
  '45 * * * *': (_, minute) => minute === 45,
  '*/15 * * * *': () => true
}

test.each([
  ['Europe/Berlin', 2027],
  ['Australia/Lord_Howe', 2027],
  ['America/Santiago', 2027],
  ['America/Havana', 2027],
  ['America/Nuuk', 2027],
  ['Antarctica/Troll', 2027],
  // It skipped a whole day.
  ['Pacific/Apia', 2011]
])('agrees with watching the clocks of %s around the changes of %i', (timeZone, year) => {
  const format = new Intl.DateTimeFormat('sv', { timeZone, dateStyle: 'short', timeStyle: 'short' })
  const localOf = (time: number): number => Date.parse(`${format.format(time).replace(' ', 'T')}Z`)
  const days = Array.from({ length: 366 }, (_, day) => Date.UTC(year, 0, day + 1))
  const changes = days.filter(day => localOf(day + DAY_MS) - localOf(day) !== DAY_MS)
  expect(changes.length).toBeGreaterThanOrEqual(2)
  for (const day of changes) {
    const times = Array.from({ length: (4 * DAY_MS) / STEP_MS }, (_, step) => day - 3 * HOUR_MS + step * STEP_MS)
    const locals = times.map(localOf)
    for (const [cron, matches] of Object.entries(EXPRESSIONS)) {
      const isMatch = (local: number): boolean =>
        matches(new Date(local).getUTCHours(), new Date(local).getUTCMinutes())
      let reached = locals[0]! - STEP_MS
      const expected = times.filter((_, index) => {
        if (cron.split(' ')[1] === '*') return isMatch(locals[index]!)
        let hasPassedMatch = false
        while (reached < locals[index]!) hasPassedMatch = isMatch((reached += STEP_MS)) || hasPassedMatch
        return hasPassedMatch
      })
      const occurrences = new Occurrences(cron, timeZone)
      for (const time of times.slice(0, (30 * HOUR_MS) / STEP_MS).flatMap(time => [time - 1, time]))
        expect(occurrences.after(time), `${cron} after ${occurrenceText(time)}`).toBe(expected.find(at => at > time))
      for (const time of [expected.at(-1)! - 1, expected.at(-1)!])
        expect(occurrences.latest(expected[0]!, time)).toBe(expected.findLast(at => at <= time))
    }
  }
})

test('finds the latest of millions of occurrences', () => {
  const [first, time] = [Date.UTC(2027, 0), Date.UTC(2037, 5)]
  expect(new Occurrences('* * * * * *', 'Europe/Berlin').latest(first, time + 999)).toBe(time)
})

test.each([
  ['0 0 30 2 *', 'UTC', 'never occurs'],
  ['* * 31 4,6 *', 'Europe/Berlin', 'never occurs'],
  ['0 0 1W,2W * +SAT', 'UTC', 'invalid character'],
  ['2030-01-01T00:00:00', 'UTC', 'invalid character'],
  ['2030-01-01', 'UTC', 'is invalid'],
  ['0 0 0 1 1 * 2030', 'UTC', 'is invalid'],
  ['60 * * * *', 'UTC', 'is invalid'],
  ['*/0 * * * *', 'UTC', 'is invalid'],
  ['0-99999999999 * * * *', 'UTC', 'is invalid'],
  ['@reboot', 'UTC', 'is invalid'],
  ['constructor', 'UTC', 'is invalid'],
  ['* * * * *', 'America/New_Yrok', 'is unknown']
])('refuses %s in %s', (cron, timeZone, message) => {
  const step = (): number => new Occurrences(cron, timeZone).after(0)
  expect(step).toThrow(InvalidSchedule)
  expect(step).toThrow(message)
})
