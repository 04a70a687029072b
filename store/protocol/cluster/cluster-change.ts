/**
 * The changes that an operator makes to a running cluster, and the controls that result from them.
 *
 * Rule C1. A member proposes a change in a reserved metadata tag, so every process sees the proposal in the same
 * configuration and applies it in the fold of the agreed state (agreed-state.ts). A change costs one view change, and
 * needs a quorum of members but no partition.
 *
 * A proposal names the revision of the controls that it is for. Each configuration consumes at most one proposal and
 * raises the revision, even if the change is refused. A tag that stays behind therefore never takes effect later.
 *
 * Every change must be idempotent, because its proposer repeats it until the controls reflect it (admin/configure.ts).
 *
 * Pure.
 */
import { wire } from '../../../membership/base/index.ts'
import type { Configuration } from '../../../membership/model/index.ts'
import { type PlacementTable, REPLICAS_MAX } from '../../../ring/index.ts'
import type { Ownership } from '../../../ring/internal.ts'
import { ANNOUNCED_FIELDS, Announcement, endsAnnouncement } from './announcement.ts'
import { RESERVED_TAGS } from './force-order.ts'
import { DECLARED_INDEX_LEVEL, featureRefusal, FIRST_LEVEL, orderLevel, OWNERSHIP_LEVEL } from './levels.ts'
import { REPAIR_CHANGES, REPAIR_CONTROLS, repairControlsAfter, storesAside } from './repair-controls.ts'
import { type ForcedEras, RESTORE_CHANGES, restoreAfter, RestoreState } from './restore-state.ts'

/** The tag that holds a member's latest proposal, as JSON. Membership limits a tag to 512 characters. */
export const CHANGE_TAG = `${RESERVED_TAGS}change`

/** Maximum number of token names that are revoked at the same time. */
export const REVOKED_MAX = 1024

/** The level from which an operator can announce a change, pause rebalancing and set its rate. */
const PLANNED_CHANGE_LEVEL = 2

/** In bytes per second. A node sends at least one chunk per second, which is 256 KiB by default. */
export const TRANSFER_RATE_LIMITS = Object.freeze({ min: 256 * 1024, max: 2 ** 31 })

const transferRate = wire.optional<number | undefined>(wire.integer(TRANSFER_RATE_LIMITS.min, TRANSFER_RATE_LIMITS.max))
const tokenName = wire.text(64, 1)
/** The names of revoked tokens, sorted. */
export const RevokedNames = wire.list(tokenName, REVOKED_MAX)
const catalogDigest = wire.optional<string | undefined>(wire.text(16, 1))
const replicaCount = wire.integer(1, REPLICAS_MAX)

/** The wire form of a change. */
export const ClusterChange = wire.union({
  /** Raises the cluster's level. `node.upgrade()` chooses the level, and waits until it is in effect. */
  upgrade: wire.object({ level: wire.integer(FIRST_LEVEL) }),
  /** Sets the number of replicas of each partition, from 1 to 16. One rebalance follows. */
  replicas: wire.object({ replicas: replicaCount }),
  ...RESTORE_CHANGES,
  /** Refuses all tokens with this name. */
  revoke: wire.object({ name: tokenName }),
  /** Accepts tokens with this name again. */
  unrevoke: wire.object({ name: tokenName }),
  /** Holds back joins, drains and changes of weight until the announced change is complete. */
  announce: wire.object(ANNOUNCED_FIELDS),
  /** Ends the announcement now. With an `epoch`, it ends only the announcement that was made then. */
  endAnnouncement: wire.object({ epoch: wire.optional(wire.natural()) }),
  /** Stops all transfers except those that restore lost replicas. */
  pauseRebalance: wire.object({}),
  resumeRebalance: wire.object({}),
  /** Overrides `transferBytesPerSecondMax` on every node, or ends the override if no rate is given. */
  transferRate: wire.object({ bytesPerSecond: transferRate }),
  /** Makes the nodes read the catalog of declared indexes, unless theirs has this digest. They propose it themselves. */
  catalog: wire.object({ digest: catalogDigest }),
  ...REPAIR_CHANGES
})
/** A change to the settings of a running cluster: the argument of `node.configure()`. */
export type ClusterChange = wire.Infer<typeof ClusterChange>

/** The stored form of the controls. Clients decode it too, and ignore fields that they do not know. */
export const Controls = wire.object({
  /** The number of proposals that the cluster has consumed. */
  revision: wire.natural(),
  /** The cluster's level, which decides the features that may be used. */
  level: wire.integer(FIRST_LEVEL),
  /** The level that an operator has ordered, until every member has recorded it. */
  nextLevel: wire.optional(wire.integer(FIRST_LEVEL)),
  /** The number of replicas of each partition. Absent if it has not been changed since the bootstrap. */
  replicas: wire.optional(replicaCount),
  /** The latest restore; absent if there has been none. */
  restore: wire.optional(RestoreState),
  /** The names of revoked tokens, sorted. */
  revoked: RevokedNames,
  /** The change of nodes that the cluster is waiting for. */
  announcement: wire.optional(Announcement),
  /** Present while rebalancing is paused. */
  isRebalancePaused: wire.optional<true | undefined>(wire.flag),
  /** The bytes per second that each node may send in transfers. Absent if each node uses its own option. */
  transferRate,
  /** Identifies the versions of the declared indexes. Absent while there are none. */
  catalogDigest,
  ...REPAIR_CONTROLS
})
/** The settings of a cluster that `node.configure()` changes. */
export type Controls = wire.Infer<typeof Controls>

export const INITIAL_CONTROLS: Controls = Object.freeze({ revision: 0, level: FIRST_LEVEL, revoked: Object.freeze([]) })

/** The part of the agreed state that decides whether a change is allowed. */
export interface ControlledState {
  readonly controls: Controls
  readonly placement: PlacementTable | undefined
  readonly ownership?: Ownership | undefined
  readonly forced: ForcedEras
}

/** The changes that level 1 does not have: their level, and what they are called in errors. */
const LATER_CHANGES: Partial<Record<ClusterChange['kind'], readonly [level: number, feature: string]>> = Object.freeze({
  announce: [PLANNED_CHANGE_LEVEL, 'announcing a change'],
  endAnnouncement: [PLANNED_CHANGE_LEVEL, 'announcing a change'],
  pauseRebalance: [PLANNED_CHANGE_LEVEL, 'pausing a rebalance'],
  resumeRebalance: [PLANNED_CHANGE_LEVEL, 'pausing a rebalance'],
  transferRate: [PLANNED_CHANGE_LEVEL, 'setting the transfer rate'],
  holdRepairs: [OWNERSHIP_LEVEL, 'holding repairs'],
  resumeRepairs: [OWNERSHIP_LEVEL, 'holding repairs'],
  forget: [OWNERSHIP_LEVEL, 'forgetting a store'],
  setAside: [OWNERSHIP_LEVEL, 'setting a store aside'],
  takeBack: [OWNERSHIP_LEVEL, 'setting a store aside'],
  catalog: [DECLARED_INDEX_LEVEL, 'declaring an index']
})

/** The error for a change that the cluster's level does not have. Undefined if it has the change. */
export function levelRefusal({ kind }: ClusterChange, controls: Controls): ReturnType<typeof featureRefusal> {
  const needs = LATER_CHANGES[kind]
  return needs === undefined ? undefined : featureRefusal(controls, ...needs)
}

/** The placement in which every store has its own weight and slots, even if it is absent or set aside (rule R4). */
export const ownerPlacementOf = ({
  placement,
  ownership
}: Pick<ControlledState, 'placement' | 'ownership'>): PlacementTable | undefined =>
  ownership?.ownerPlacement ?? placement

/** Sets an optional field. An undefined value removes it, so that equal controls have the same keys. */
function withField<Name extends 'announcement' | 'isRebalancePaused' | 'transferRate' | 'catalogDigest'>(
  controls: Controls,
  name: Name,
  value: Controls[Name]
): Controls {
  const { [name]: _old, ...rest } = controls
  return (value === undefined ? rest : { ...rest, [name]: value }) as Controls
}

/** Removes an announcement that ends with this configuration. */
function withoutEnded(controls: Controls, state: ControlledState, configuration: Configuration): Controls {
  const placement = ownerPlacementOf(state)!
  const { announcement, replicas = placement.replicas } = controls
  return announcement !== undefined &&
    endsAnnouncement(announcement, placement, replicas, configuration, storesAside(controls))
    ? withField(controls, 'announcement', undefined)
    : controls
}

/**
 * Returns the controls after a change, with their revision unchanged, or the reason why the change is refused. If the
 * change is already in effect, the result equals `state.controls`.
 */
export function controlsAfter(
  change: ClusterChange,
  state: ControlledState,
  configuration: Configuration
): Controls | string {
  const { controls } = state
  switch (change.kind) {
    case 'upgrade':
      return orderLevel(controls, change.level, configuration.members)
    case 'replicas':
      return change.replicas === state.placement?.replicas ? controls : { ...controls, replicas: change.replicas }
    case 'restoreCheck':
    case 'restoreStart':
    case 'restoreProgress':
    case 'restoreFinish':
    case 'restoreAbort': {
      const restore = restoreAfter(change, controls.restore, state.forced, configuration)
      return typeof restore === 'string' ? restore : { ...controls, restore }
    }
    case 'revoke':
      if (controls.revoked.includes(change.name)) return controls
      if (controls.revoked.length === REVOKED_MAX) return `${REVOKED_MAX} names are revoked already: rotate the secret`
      return { ...controls, revoked: [...controls.revoked, change.name].sort() }
    case 'unrevoke':
      return { ...controls, revoked: controls.revoked.filter(name => name !== change.name) }
    case 'announce': {
      const { nodes, leaving, timeoutMs } = change
      if (nodes === undefined && leaving === undefined) return 'an announcement needs nodes, leaving or both'
      const current = controls.announcement
      if (current?.timeoutMs === timeoutMs && current.nodes === nodes && current.leaving === leaving) return controls
      const conditions = { ...(nodes === undefined ? {} : { nodes }), ...(leaving === undefined ? {} : { leaving }) }
      const announcement = { ...conditions, timeoutMs, epoch: configuration.epoch }
      return withoutEnded({ ...controls, announcement }, state, configuration)
    }
    case 'endAnnouncement':
      if (change.epoch !== undefined && change.epoch !== controls.announcement?.epoch) return controls
      return withField(controls, 'announcement', undefined)
    case 'pauseRebalance':
      return withField(controls, 'isRebalancePaused', true)
    case 'resumeRebalance':
      return withField(controls, 'isRebalancePaused', undefined)
    case 'transferRate':
      return withField(controls, 'transferRate', change.bytesPerSecond)
    case 'catalog':
      return withField(controls, 'catalogDigest', change.digest)
    case 'holdRepairs':
    case 'resumeRepairs':
    case 'forget':
    case 'setAside':
    case 'takeBack':
      return repairControlsAfter(change, controls, state.ownership, configuration)
  }
}

const Proposal = wire.object({ revision: wire.natural(), change: ClusterChange })
type Proposal = wire.Infer<typeof Proposal>

const proposals = wire.codec(Proposal, problem => new SyntaxError(problem))

/** Returns the value of {@link CHANGE_TAG} for a proposal. */
export const encodeProposal = (proposal: Proposal): string => JSON.stringify(proposals.encode(proposal))

/** Returns undefined for an absent or invalid tag, because all processes must get the same result from any tags. */
export function decodeProposal(text: string | undefined): Proposal | undefined {
  if (text === undefined) return undefined
  try {
    return proposals.decode(JSON.parse(text))
  } catch (error) {
    if (error instanceof SyntaxError) return undefined
    throw error
  }
}

/** Returns the controls of a configuration, given the state of the previous configuration. */
export function nextControls(before: ControlledState, configuration: Configuration): Controls {
  const controls = withProposal(before, configuration)
  return controls.announcement === undefined ? controls : withoutEnded(controls, before, configuration)
}

function withProposal(before: ControlledState, configuration: Configuration): Controls {
  const { revision } = before.controls
  for (const { metadata } of configuration.members) {
    const proposal = decodeProposal(metadata.tags[CHANGE_TAG])
    // Rule U7: a release that does not know the change skips it too.
    if (proposal?.revision !== revision || levelRefusal(proposal.change, before.controls) !== undefined) continue
    const result = controlsAfter(proposal.change, before, configuration)
    return { ...(typeof result === 'string' ? before.controls : result), revision: revision + 1 }
  }
  return before.controls
}
