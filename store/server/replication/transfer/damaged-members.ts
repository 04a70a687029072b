/**
 * What a leader knows about the members whose replicas are marked as damaged (rule D3).
 *
 * A marked member reports itself to every leader. The leader rebuilds it only after the scrubber has found the leader's
 * own data to be good in this term, or else a damaged leader could overwrite the evidence against itself.
 *
 * Pure.
 */
import type { StoreId } from '../../../../membership/model/index.ts'

/**
 * - `reported`: the replicas have not been compared in this term.
 * - `rebuild`: the member gets a full transfer of the leader's data.
 * - `kept`: the comparison found no replica that is certainly good, so the member keeps its data.
 */
type Treatment = 'reported' | 'rebuild' | 'kept'

export class DamagedMembers {
  /** Undefined until a member is damaged, to keep leaders small. */
  #members: Map<StoreId, Treatment> | undefined

  get isEmpty(): boolean {
    return (this.#members?.size ?? 0) === 0
  }

  /** True while a rebuild is in progress. */
  get isRebuilding(): boolean {
    return this.#some(treatment => treatment === 'rebuild')
  }

  /** True while a member may still need the leader's data. */
  get needLeader(): boolean {
    return this.#some(treatment => treatment !== 'kept')
  }

  /** True if this member is damaged, and may still be rebuilt. */
  awaitsRebuild(member: StoreId): boolean {
    return (this.treatmentOf(member) ?? 'kept') !== 'kept'
  }

  #some(matches: (treatment: Treatment) => boolean): boolean {
    return this.#members !== undefined && [...this.#members.values()].some(matches)
  }

  treatmentOf(member: StoreId): Treatment | undefined {
    return this.#members?.get(member)
  }

  /** Records a member's report. Returns true if the replicas have to be compared. */
  report(member: StoreId): boolean {
    this.#members ??= new Map()
    if (!this.#members.has(member)) this.#members.set(member, 'reported')
    return this.#members.get(member) === 'reported'
  }

  /** Replaces all reports with the result of a comparison. */
  compared(damaged: readonly StoreId[], isLeaderGood: boolean): void {
    this.#members = new Map(damaged.map(member => [member, isLeaderGood ? 'rebuild' : 'kept']))
  }

  rebuilt(member: StoreId): void {
    this.#members?.delete(member)
  }

  /** Forgets absent members. A returning member may settle a conflict, so kept members are compared again. */
  viewChanged(live: ReadonlyMap<StoreId, number>): void {
    for (const [member, treatment] of this.#members ?? []) {
      if (!live.has(member)) this.#members!.delete(member)
      else if (treatment === 'kept') this.#members!.set(member, 'reported')
    }
  }
}
