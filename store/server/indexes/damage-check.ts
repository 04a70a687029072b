/**
 * Decides whether a copy that keeps failing is damaged (rule I6).
 *
 * Failures alone do not show that, since a key may be at fault, or a service that the store needs may be down. So only
 * failures without a key count, and a copy is given up only if the same code works in an empty directory between two
 * of them.
 *
 * Owns the runtime of that trial.
 */
import { type Clock, delay } from '../../../membership/environment/index.ts'
import type { PartitionHost } from '../partitions/host.ts'
import type { IndexRuntime, StoredUpdate } from './calls.ts'
import { emptyTrialRoot, hasFiles } from './directory.ts'

export interface DamageCheckComponents {
  readonly clock: Clock
  readonly host: Pick<PartitionHost, 'space'>
  /** The directory of the index, if there is one. */
  readonly root: string | undefined
  readonly launch: (root: string | undefined) => IndexRuntime
}

/** The first trial follows this many failures in a row, and each further one twice as many. */
const FAILURES_MIN = 3
const TRIAL_MS_MAX = 30_000

export class DamageCheck {
  readonly #components: DamageCheckComponents
  /** `replaced` lasts until the new copy has caught up, because a second rebuild would do no better. */
  #copy: 'trusted' | 'doubted' | 'replaced' = 'trusted'
  #failures = 0
  #trialAt = FAILURES_MIN

  constructor(components: DamageCheckComponents) {
    this.#components = components
  }

  /** True if the next failure decides. */
  get isInDoubt(): boolean {
    return this.#copy === 'doubted'
  }

  worked(): void {
    this.#failures = 0
    this.#trialAt = FAILURES_MIN
    if (this.#copy === 'doubted') this.#copy = 'trusted'
  }

  caughtUp(): void {
    if (this.#copy === 'replaced') this.#copy = 'trusted'
  }

  /**
   * Records a failure that no key is to blame for. Returns true if the copy must be discarded.
   * @param updates what `apply` has thrown on, unless the store has not come that far
   */
  async isDamaged(ending: AbortSignal, updates?: readonly StoredUpdate[]): Promise<boolean> {
    if (this.#copy === 'doubted') {
      this.#copy = 'replaced'
      return true
    }
    const { host, root } = this.#components
    if (++this.#failures < this.#trialAt || this.#copy === 'replaced') return false
    if (root === undefined || !host.space.admitsDerived(1)) return false
    this.#trialAt = 2 * this.#failures
    if (await this.#worksWhenEmpty(root, ending, updates)) this.#copy = 'doubted'
    return false
  }

  async #worksWhenEmpty(root: string, ending: AbortSignal, updates?: readonly StoredUpdate[]): Promise<boolean> {
    const { clock, launch } = this.#components
    let runtime: IndexRuntime | undefined
    async function trying(): Promise<boolean> {
      // Without files, another directory cannot help, and a second `open` might disturb the store that is open.
      if (!hasFiles(root)) return false
      const { calls } = (runtime = launch(emptyTrialRoot(root)))
      await calls.load()
      try {
        await calls.open()
        if (updates !== undefined) await calls.apply(updates)
        return true
      } finally {
        await calls.close()
      }
    }
    const over = new AbortController()
    const givingUp = delay(clock, TRIAL_MS_MAX, AbortSignal.any([ending, over.signal])).then(() => false)
    // A failure is the result here. Those of the copy itself are logged.
    const works = await Promise.race([trying().catch(() => false), givingUp])
    over.abort()
    await runtime?.end()
    return works
  }
}
