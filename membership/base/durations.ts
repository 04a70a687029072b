/** Durations that several layers need. */

export const DAY_MS = 86_400_000

/** The maximum delay of a Node.js timer, 24 days. A longer delay would fire at once. */
export const TIMER_MS_MAX: number = 2 ** 31 - 1
