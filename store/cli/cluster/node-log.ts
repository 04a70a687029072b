/**
 * Logs a running node's lifecycle: one line per view change, rebalance and health problem, with advice where possible.
 *
 * Lines contain addresses, counts and durations, never keys or values.
 *
 * Owns: a timer, from `start` to `stop`.
 */
import type { CancelTimer, Clock, Log } from '../../../membership/environment/index.ts'
import type { Member, ViewChange } from '../../../membership/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import type { PartitionIndex, Placement } from '../../../ring/index.ts'
import { describeUpdate } from '../../health/change-summary.ts'
import { type Finding, assessState } from '../../health/cluster-health.ts'
import { summarizeReplicas } from '../../server/admin/own-status.ts'
import type { StoreNode } from '../../server/node/node.ts'
import type { Rebalance } from '../../server/node/events.ts'
import { isStillNeeded } from '../../server/node/partition-counts.ts'
import type { NodeStatus } from '../../health/status.ts'
import type { AgreedState } from '../../protocol/agreed-state.ts'
import { count, duration, list, number } from '../../../membership/base/index.ts'

/**
 * Status polling intervals: while a rebalance or problem is active, and while idle. The idle interval is longer because
 * polling every second costs as much CPU as the rest of an idle node.
 */
const POLL_MS = 1000
const IDLE_POLL_MS = 5000
/** Catching up is part of every restart and join. It is a problem only if no replica completes for this long. */
const CATCH_UP_MS = 10_000

/** The problems that a node can detect from its own status. Other problems are logged where they occur. */
const PROBLEM_KINDS: ReadonlySet<Finding['kind']> = new Set([
  'unavailable',
  'missing',
  'few-copies',
  'incomplete',
  'stalled',
  'standstill',
  'leaving'
])

const FIRST_VIEW_TEXTS: Partial<Record<ViewChange<unknown>['reason']['learned'], string>> = Object.freeze({
  founded: 'this node bootstrapped the cluster',
  resumed: 'this node resumed',
  joined: 'this node joined'
})

/**
 * True if this node's replicas show that the store had handed over all its partitions. The cluster agrees only on the
 * start of a drain, so a node can tell that it has ended only for the partitions of which it has a replica.
 * @param placement the last placement in which the store was a member
 */
function isKnownAsDrained(store: StoreId, placement: Placement | undefined, replicas: StoreNode['replicas']): boolean {
  if (placement === undefined) return true
  if (isStillNeeded(store, placement, replicas)) return false
  for (let partition = 0; partition < placement.partitions; partition++) {
    const wasHolder = placement.formerHolders(partition as PartitionIndex).includes(store)
    if (wasHolder && replicas.get(partition)?.isMember !== true) return false
  }
  return true
}

/**
 * Describes which nodes joined, left, restarted or are draining, and which stores were abandoned.
 * @param earlier the agreed state before the change
 */
function whatChanged(
  { previous, joined, removed, updated, reason, state, gap }: ViewChange<AgreedState>,
  earlier: AgreedState | undefined,
  replicas: StoreNode['replicas']
): string {
  if (previous === undefined && reason.learned === 'founded' && joined.length > 1)
    return `${count(joined.length, 'node')} bootstrapped the cluster together`
  if (previous === undefined) return FIRST_VIEW_TEXTS[reason.learned] ?? 'this node joined'
  const before = new Set(removed.map(({ storeId }) => storeId))
  const after = new Set(joined.map(({ storeId }) => storeId))
  const gone = removed.filter(({ storeId }) => !after.has(storeId))
  const hasWeight = ({ metadata }: Member): boolean => metadata.weight > 0
  const hadWeight = ({ id }: Member): boolean => previous.members.some(member => member.id === id && hasWeight(member))
  const weightless = gone.filter(member => !hasWeight(member))
  const drained = weightless.filter(
    ({ storeId }) => !gap && isKnownAsDrained(storeId, (earlier ?? state).placement, replicas)
  )
  const forced = [...state.forced].filter(
    ([partition, { epoch }]) => epoch !== earlier?.forced.get(partition)?.epoch
  ).length
  const givenUp = state.abandoned.filter(store => earlier?.abandoned.includes(store) !== true)
  const groups: readonly (readonly [readonly Member[], string])[] = [
    [joined.filter(({ storeId }) => !before.has(storeId)), 'joined'],
    [joined.filter(({ storeId }) => before.has(storeId)), 'restarted'],
    [gone.filter(hasWeight), 'left or crashed'],
    [drained, 'left after a drain'],
    [weightless.filter(member => !drained.includes(member)), 'left or crashed during or after a drain'],
    [updated.filter(member => hadWeight(member) && !hasWeight(member)), 'started draining'],
    [updated.filter(member => !hadWeight(member) && hasWeight(member)), 'stopped draining'],
    // `coterie force` sends its order as a tag, which should not be reported as a tag change.
    [
      updated.filter(
        member =>
          hadWeight(member) === hasWeight(member) &&
          forced + givenUp.length === 0 &&
          describeUpdate(member, previous) === undefined
      ),
      'changed weight, zone or tags'
    ],
    ...updated.flatMap(member => {
      const proposal = describeUpdate(member, previous)
      return proposal === undefined ? [] : [[[member], proposal] as const]
    })
  ]
  const changes = groups
    .filter(([members]) => members.length > 0)
    .map(([members, did]) => `${list(members.map(({ address }) => address))} ${did}`)
  if (givenUp.length > 0) changes.push(`coterie force abandoned the stores ${list(givenUp)}`)
  if (forced > 0) changes.push(`${count(forced, 'partition')} forced to continue from one replica`)
  return changes.join('; ')
}

export class NodeLog {
  readonly #node: Pick<StoreNode, 'on' | 'off' | 'recentStatus' | 'replicas'>
  readonly #log: Log
  readonly #clock: Clock
  #change: ViewChange<AgreedState> | undefined
  /** The rebalance still in progress on this node. */
  #rebalance: { readonly plan: Rebalance['plan']; readonly sinceMs: number } | undefined
  /** Keys of the problems found by the last poll. A problem is logged only if two consecutive polls find it. */
  #seen = new Set<string>()
  /** Messages of logged problems that are not resolved yet, by key. */
  readonly #logged = new Map<string, string>()
  /** Set while this node has incomplete replicas. `sinceMs` is when their number last fell. */
  #catchUp: { readonly incomplete: number; readonly sinceMs: number; readonly isStuck: boolean } | undefined
  #isolated = false
  #cancel: CancelTimer = () => {}

  constructor(
    node: Pick<StoreNode, 'on' | 'off' | 'recentStatus' | 'replicas'>,
    { log, clock }: { readonly log: Log; readonly clock: Clock }
  ) {
    this.#node = node
    this.#log = log
    this.#clock = clock
  }

  start(): void {
    this.#node.on('view-change', this.#onViewChange).on('rebalance', this.#onRebalance)
    this.#schedulePoll()
  }

  stop(): void {
    this.#cancel()
    this.#node.off('view-change', this.#onViewChange).off('rebalance', this.#onRebalance)
  }

  #schedulePoll(): void {
    const isIdle = this.#rebalance === undefined && this.#seen.size + this.#logged.size === 0 && !this.#isolated
    this.#cancel = this.#clock.setTimer(isIdle ? IDLE_POLL_MS : POLL_MS, () => {
      if (this.#change !== undefined) {
        const status = this.#node.recentStatus()
        this.#checkRebalance(status)
        this.#checkProblems(status, this.#change)
      }
      this.#schedulePoll()
    })
  }

  readonly #onViewChange = (change: ViewChange<AgreedState>): void => {
    const earlier = this.#change?.state
    this.#change = change
    // Wait for the resulting `rebalance` event, which is emitted in the same tick.
    queueMicrotask(() => {
      this.#logChange(change, earlier)
    })
  }

  readonly #onRebalance = ({ plan }: Rebalance): void => {
    const before = this.#rebalance?.plan.epoch
    if (before !== undefined)
      this.#log.info(
        {
          epoch: before,
          summary: `epoch ${before}: superseded by epoch ${plan.epoch} before it finished on this node`
        },
        'rebalance'
      )
    this.#rebalance = plan.moves.length === 0 ? undefined : { plan, sinceMs: this.#clock.now() }
    if (this.#rebalance === undefined) return
    this.#cancel()
    this.#schedulePoll()
  }

  #logChange(change: ViewChange<AgreedState>, earlier: AgreedState | undefined): void {
    const {
      configuration: { epoch, members },
      joined,
      removed,
      updated
    } = change
    const copies = this.#rebalance?.plan.epoch === epoch ? this.#rebalance.plan.moves.length : 0
    this.#log.info(
      {
        epoch,
        members: members.length,
        joined: joined.length,
        removed: removed.length,
        updated: updated.length,
        copies,
        summary: `epoch ${epoch}: ${whatChanged(change, earlier, this.#node.replicas)}; ${count(members.length, 'member')}${copies === 0 ? '' : `; ${count(copies, 'replica')} to create`}`
      },
      'view change'
    )
  }

  #checkRebalance({ rebalances, transfers: { handoversLeft, pending } }: NodeStatus): void {
    if (this.#rebalance === undefined) return
    const {
      plan: { epoch, moves },
      sinceMs
    } = this.#rebalance
    const { planned, done, superseded, bytes } = rebalances.find(rebalance => rebalance.epoch === epoch) ?? {
      planned: 0,
      done: 0,
      superseded: 0,
      bytes: 0
    }
    if (handoversLeft + pending.grace > 0 || done + superseded < planned) return
    this.#rebalance = undefined
    const tookMs = Math.round(this.#clock.now() - sinceMs)
    this.#log.info(
      {
        epoch,
        copies: moves.length,
        copiesHere: done,
        bytes,
        tookMs,
        summary: `epoch ${epoch}: finished on this node in ${duration(tookMs)}; received ${number(done)} of ${count(moves.length, 'replica')} (${count(bytes, 'byte')})`
      },
      'rebalance'
    )
  }

  /** Once true, it stays true until all replicas are complete, so that the problem is not reported as resolved early. */
  #isCatchUpStuck(incomplete: number): boolean {
    const [before, now] = [this.#catchUp, this.#clock.now()]
    const sinceMs = before === undefined || incomplete < before.incomplete ? now : before.sinceMs
    const isStuck = before?.isStuck === true || now - sinceMs >= CATCH_UP_MS
    this.#catchUp = incomplete === 0 ? undefined : { incomplete, sinceMs, isStuck }
    return incomplete > 0 && isStuck
  }

  #checkProblems(
    status: NodeStatus,
    { configuration: { members }, state: { expect, placement, abandoned } }: ViewChange<AgreedState>
  ): void {
    const isolated = status.membership === 'isolated'
    if (this.#isolated && !isolated) this.#log.info({}, 'a majority of the voters is reachable again')
    this.#isolated = isolated
    const addresses = Object.fromEntries(members.map(({ storeId, address }) => [storeId, address]))
    const report = { node: status.address, status: { ...status, inventory: summarizeReplicas(this.#node.replicas) } }
    const { findings } = assessState([report], { addresses, expect, placement, abandoned })
    const isStuck = this.#isCatchUpStuck(status.partitions.incomplete)
    // Remote followers lag briefly after every handover. If the lag persists, they log it themselves.
    const isOwn = ({ kind }: Finding): boolean => PROBLEM_KINDS.has(kind) && (kind !== 'incomplete' || isStuck)
    const problems = new Map(
      findings
        .filter(finding => finding.severity === 'problem' && isOwn(finding))
        .map(finding => [`${finding.kind} ${finding.nodes.join()}`, finding])
    )
    for (const [about, { kind, nodes, message, next }] of problems) {
      if (!this.#seen.has(about) || this.#logged.has(about)) continue
      this.#logged.set(about, message)
      this.#log.warn({ kind, nodes, summary: message, ...(next === undefined ? {} : { next }) }, 'problem')
    }
    for (const [about, message] of this.#logged) {
      if (problems.has(about)) continue
      this.#logged.delete(about)
      this.#log.info({ summary: message }, 'resolved')
    }
    this.#seen = new Set(problems.keys())
  }
}
