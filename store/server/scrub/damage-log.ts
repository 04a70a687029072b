/** Logs and counts the damage that scrubbing finds, and keeps what is not repaired yet for the node's status. */
import type { Clock, Log } from '../../../membership/environment/index.ts'
import { DAMAGE_ADVICE, type ScrubStatus } from '../../health/scrub-status.ts'
import type { Damage } from '../../protocol/scrub-messages.ts'

/** The most pieces of damage that a status lists. */
const LISTED_MAX = 16

export class DamageLog {
  readonly #log: Log
  readonly #clock: Clock
  /** The damage that this node cannot repair, by partition, or under `files` for its own files. */
  readonly #open = new Map<number | 'files', readonly Damage[]>()
  #found = 0
  #repairs = 0
  #lastRepair: { readonly at: number; readonly message: string } | undefined

  constructor({ log, clock }: { readonly log: Log; readonly clock: Clock }) {
    this.#log = log
    this.#clock = clock
  }

  /** Records the result of a check, which replaces the earlier result for the same subject. */
  record(subject: number | 'files', found: readonly Damage[]): void {
    const known = this.#open.get(subject) ?? []
    for (const damage of found) {
      if (!known.some(({ message, state }) => message === damage.message && state === damage.state)) this.add(damage)
    }
    // Other repairs end without another result. A replica that is being rebuilt is listed by its own node.
    const open = found.filter(
      ({ kind, state }) => state === 'unrepairable' || (state === 'repairing' && kind === 'table')
    )
    if (open.length === 0) this.#open.delete(subject)
    else this.#open.set(subject, open)
  }

  /** Logs and counts one piece of damage. */
  add({ kind, partition, storeId, message, state }: Damage): void {
    this.#found++
    const fields = { kind, partition, store: storeId, next: DAMAGE_ADVICE[state] }
    this.#log.error(fields, `found damage: ${message}`)
    if (state === 'repaired') this.repaired(message)
  }

  repaired(message: string): void {
    this.#repairs++
    this.#lastRepair = { at: this.#clock.now(), message }
    this.#log.warn({ next: DAMAGE_ADVICE.repaired }, `repaired damage: ${message}`)
  }

  /** Drops the results of partitions that another node reports from now on. */
  forget(isObsolete: (partition: number) => boolean): void {
    for (const subject of this.#open.keys()) if (subject !== 'files' && isObsolete(subject)) this.#open.delete(subject)
  }

  /** @param marked this node's replicas that wait for a rebuild */
  status(marked: readonly Damage[]): Omit<ScrubStatus, 'partitionsChecked' | 'bytesRead'> {
    const open = [...[...this.#open.values()].flat(), ...marked]
    const last = this.#lastRepair
    return {
      damageFound: this.#found,
      repairs: this.#repairs,
      unrepaired: open.length,
      damage: open.slice(0, LISTED_MAX),
      ...(last === undefined ? {} : { lastRepair: { agoMs: this.#clock.now() - last.at, message: last.message } })
    }
  }
}
