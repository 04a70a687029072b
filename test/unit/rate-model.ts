/** The model of a rate limit. */
import type { Random } from '../../membership/environment/index.ts'

export interface Sent {
  readonly atMs: number
  readonly bytes: number
}

/** The most bytes by which any period exceeds the rate. @param sent in order of time */
export function worstExcess(sent: readonly Sent[], bytesPerSecond: number): number {
  let worst = 0
  for (const [first, { atMs: fromMs }] of sent.entries()) {
    let total = 0
    for (const { atMs, bytes } of sent.slice(first)) {
      total += bytes
      worst = Math.max(worst, Math.floor(total - (bytesPerSecond * (atMs - fromMs)) / 1000))
    }
  }
  return worst
}

/** An integer from `min` to `max`, of which every order of magnitude is equally likely. */
export const logUniform = (random: Random, min: number, max: number): number =>
  Math.round(min * (max / min) ** random.next())
