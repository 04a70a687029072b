/**
 * The cluster changes that decide whose replicas are rebuilt, and when (cluster-change.ts). All but a hold need
 * the default placement strategy.
 *
 * Pure.
 */
import { wire } from '../../../membership/base/index.ts'
import type { Configuration, StoreId } from '../../../membership/model/index.ts'
import type { Ownership } from '../../../ring/internal.ts'

export const HOLD_LIMITS = Object.freeze({ durationMsMin: 1000, durationMsMax: 7 * 24 * 3600_000 })
/** Only one of them is a member. The others are absent, and stay aside if they return. */
const ASIDE_MAX = 64
const TAKEN_BACK_MAX = 16

const storeId = wire.text(256, 1)

const holdDuration = wire.integer(HOLD_LIMITS.durationMsMin, HOLD_LIMITS.durationMsMax)

const RepairHold = wire.object({
  /** When the hold ends, in milliseconds since 1970. Each node compares it with its own clock. */
  until: wire.natural(),
  /** No node holds repairs for longer after it learns of the hold, whatever its clock says. */
  durationMs: holdDuration
})
export type RepairHold = wire.Infer<typeof RepairHold>

export const REPAIR_CHANGES = {
  /**
   * Extends the grace period of absent stores for `durationMs`, from 1 second to 7 days. It replaces any earlier hold.
   * The node sets `until` from its clock, unless an earlier end is given.
   */
  holdRepairs: wire.object({ durationMs: holdDuration, until: wire.optional(wire.natural()) }),
  /** Ends the hold now. */
  resumeRepairs: wire.object({}),
  /** Gives the slots of an absent store to its substitutes for good. `store` is its ID or address. */
  forget: wire.object({ store: storeId }),
  /** Rebuilds a useless store's replicas elsewhere, even while it is a member. Nodes propose this by themselves. */
  setAside: wire.object({ store: storeId }),
  /** Gives a store that was set aside its slots back. Nodes propose this by themselves. */
  takeBack: wire.object({ store: storeId })
}
type RepairChange = wire.Infer<ReturnType<typeof wire.union<typeof REPAIR_CHANGES>>>

export const REPAIR_CONTROLS = {
  /** The latest hold of repairs, which may be over. */
  repairHold: wire.optional(RepairHold),
  /** The store that was last forgotten, and the epoch in which that took effect. */
  forgotten: wire.optional(wire.object({ store: storeId, epoch: wire.natural() })),
  /** The IDs of the stores that are set aside. */
  aside: wire.optional<readonly string[] | undefined>(wire.list(storeId, ASIDE_MAX)),
  /** The IDs of the stores that were last taken back, once for each time. A store that relapses stays aside longer. */
  takenBack: wire.optional<readonly string[] | undefined>(wire.list(storeId, TAKEN_BACK_MAX))
}
type RepairControls = wire.Infer<ReturnType<typeof wire.object<typeof REPAIR_CONTROLS>>>

export const storesAside = ({ aside = [] }: RepairControls): readonly StoreId[] => aside as readonly StoreId[]

export const timesTakenBack = ({ takenBack = [] }: RepairControls, store: StoreId): number =>
  takenBack.filter(other => other === store).length

/** The store that the configuration of this epoch forgets, if any. */
export const forgottenIn = ({ forgotten }: RepairControls, epoch: number): StoreId[] =>
  forgotten?.epoch === epoch ? [forgotten.store as StoreId] : []

/** Keeps some of the stores aside. An empty list is left out, so that equal controls have the same keys. */
export function keepingAside<Controls extends RepairControls>(
  controls: Controls,
  stays: (store: StoreId) => boolean
): Controls {
  if (storesAside(controls).every(stays)) return controls
  const { aside: _all, ...rest } = controls
  const aside = storesAside(controls).filter(stays)
  return (aside.length === 0 ? rest : { ...rest, aside }) as Controls
}

/** See `controlsAfter`. */
export function repairControlsAfter<Controls extends RepairControls>(
  change: RepairChange,
  controls: Controls,
  ownership: Ownership | undefined,
  { epoch, members }: Configuration
): Controls | string {
  if (change.kind === 'holdRepairs') {
    const { until, durationMs } = change
    return until === undefined ? 'a hold needs an end' : { ...controls, repairHold: { until, durationMs } }
  }
  if (change.kind === 'resumeRepairs') {
    const { repairHold: _ended, ...rest } = controls
    return rest as Controls
  }
  if (ownership === undefined) return 'missing stores keep their slots only with the default placement strategy'
  const { ownerPlacement } = ownership
  const [store, aside] = [change.store as StoreId, storesAside(controls)]
  switch (change.kind) {
    case 'forget':
      if (members.some(member => member.storeId === store))
        return `store ${store} is a member: drain it, or stop it before you forget it`
      return ownerPlacement.weightOf(store) === 0 ? controls : { ...controls, forgotten: { store, epoch } }
    case 'setAside': {
      if (aside.includes(store)) return controls
      if (ownerPlacement.weightOf(store) === 0) return `store ${store} owns no slots`
      const others = members.filter(member => member.storeId !== store && ownerPlacement.weightOf(member.storeId) > 0)
      if (aside.length === ASIDE_MAX || others.some(member => aside.includes(member.storeId)))
        return 'another store is set aside'
      if (others.length < ownerPlacement.replicas) return 'too few other stores remain'
      return { ...controls, aside: [...aside, store] }
    }
    case 'takeBack': {
      if (!aside.includes(store)) return controls
      const takenBack = [...(controls.takenBack ?? []), store].slice(-TAKEN_BACK_MAX)
      return { ...keepingAside(controls, other => other !== store), takenBack }
    }
  }
}
