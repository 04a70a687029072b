/**
 * Periodically logs how many members a new cluster is still waiting for. The cluster accepts no data until it has
 * reached its expected size.
 *
 * Owns the timer for the next check.
 */
import type { CancelTimer, Environment } from '../../../membership/environment/index.ts'
import type { Configuration } from '../../../membership/model/index.ts'
import { WaitingNotice } from '../../../membership/internal.ts'

const CHECK_MS = 1000

export class FormationNotice {
  readonly #environment: Pick<Environment, 'clock' | 'log'>
  readonly #heldCount: () => number
  #notice: WaitingNotice | undefined
  #cancel: CancelTimer = () => {}

  /** @param heldCount counts the nodes that are running, but will be admitted only together with the rest */
  constructor(environment: Pick<Environment, 'clock' | 'log'>, heldCount: () => number) {
    this.#environment = environment
    this.#heldCount = heldCount
  }

  /** Call this for each configuration that has too few members. */
  waits(configuration: Configuration, expected: number): void {
    const { clock, log } = this.#environment
    const members = configuration.members.length
    this.#notice ??= new WaitingNotice(clock.now())
    this.#cancel()
    this.#cancel = clock.setTimer(CHECK_MS, () => {
      const present = members + this.#heldCount()
      const level = present < expected ? this.#notice?.due(clock.now(), present) : undefined
      if (level !== undefined) {
        const seed = configuration.members[0]!.address
        log[level](
          { members, expected, seed },
          `waiting for ${expected - present} of ${expected} members: ` +
            `start ${expected - present === 1 ? 'it' : 'them'} with the seed ${seed}`
        )
      }
      this.waits(configuration, expected)
    })
  }

  /** Call this when the cluster has enough members, or when the node closes. */
  stop(): void {
    this.#cancel()
    this.#notice = undefined
  }
}
