/**
 * Records the cluster's level in the data directory, so that a release that does not support the level refuses the
 * directory (rule U5, ../../protocol/cluster/levels.ts).
 *
 * A member records a level as soon as it is ordered, and then advertises that. A node that joins later, and the first
 * members of a new cluster, find the level already in effect. Their views are held back until it is on disk, because a
 * node with a view accepts entries of that level. They do not advertise it: no member waits for that, and it would add
 * a view change to every join.
 *
 * One window remains. A process that was removed before the upgrade and rejoins without a restart still has its old
 * view, and may store new entries while it records the level. If it crashes then and is started with the old release,
 * that release reports the directory as damaged instead of too new.
 */
import { type ClusterLevel, FIRST_LEVEL, requiredLevel } from '../../protocol/cluster/levels.ts'
import type { IdentityRecord } from '../storage/directory/identity.ts'

export class LevelRecorder {
  readonly #identity: IdentityRecord
  readonly #advertise: (level: number) => void
  #recorded: number
  /** Resolves when the latest write has succeeded or failed. */
  #written: Promise<void> = Promise.resolve()
  /** The views that wait for a write, oldest first. */
  readonly #held: { readonly level: number; readonly apply: () => void }[] = []

  /** @param advertise called when a level that is ordered, but not yet in effect, has become durable */
  constructor(identity: IdentityRecord, advertise: (level: number) => void) {
    this.#identity = identity
    this.#advertise = advertise
    this.#recorded = identity.identity.level ?? FIRST_LEVEL
  }

  /** The level that is durable in the directory. */
  get recorded(): number {
    return this.#recorded
  }

  /** Records the level of a view. Calls `apply` once the level in effect is durable, which is usually at once. */
  changeView(cluster: ClusterLevel, apply: () => void): void {
    const level = requiredLevel(cluster)
    if (level > (this.#identity.identity.level ?? FIRST_LEVEL)) this.#written = this.#record(level, cluster)
    this.#held.push({ level: cluster.level, apply })
    this.#release()
  }

  /** Resolves when the views so far have been applied, or the node has failed. */
  settled(): Promise<void> {
    return this.#written
  }

  async #record(level: number, cluster: ClusterLevel): Promise<void> {
    try {
      await this.#identity.update({ level })
    } catch {
      // `IdentityRecord` fails the node.
      return
    }
    this.#recorded = level
    this.#release()
    if (level > cluster.level) this.#advertise(level)
  }

  #release(): void {
    while (this.#held.length > 0 && this.#held[0]!.level <= this.#recorded) this.#held.shift()!.apply()
  }
}
