/**
 * The agreed state of a restore, and the cluster changes that advance it (../../docs/internals/transactions.md).
 *
 *     checking -> writing -> finished
 *         \----------\-----> aborted
 *
 * Rule B7. Nodes reject the reads and writes of applications in `checking` and `writing`. The state is part of the
 * configuration, so it outlasts the restoring process and any restart.
 *
 * Rule B8. Entering `writing` starts a new history: every partition starts empty at the log index `base`, above all
 * versions of the cluster that was backed up. Aborting from `writing` starts yet another history, which discards the
 * partial data.
 *
 * Rule B12. A cluster that is bootstrapped to wait for its restore starts in `checking`, without a backup. The first
 * `restoreCheck` names one. Aborting that restore makes the cluster wait for the next, and only aborting the wait
 * itself opens the cluster empty.
 *
 * Each change names the restore or the history that it is for, so a delayed duplicate cannot affect a later one.
 *
 * Pure.
 */
import { wire } from '../../../membership/base/index.ts'
import type { Configuration } from '../../../membership/model/index.ts'
import { ERA_NUMBERS, ERAS, RESERVED_TAGS } from './force-order.ts'

/** The highest first log index of a history. It leaves an era for the history, and a few for aborts and recoveries. */
export const BASE_MAX = (ERAS - 8) * ERA_NUMBERS
/** The highest `tokenEpoch`. Above 2^33 epochs, the fencing tokens of services would not be safe integers. */
export const TOKEN_EPOCH_MAX = 2 ** 33 - 2 ** 26
/** Maximum number of dropped index versions that a restore remembers. The catalog has the same limit. */
export const DROPPED_MAX = 256

const backup = wire.text(64, 1)
const number = wire.integer(1)
const epoch = wire.natural()
const dropped = wire.optional<readonly string[] | undefined>(wire.list(wire.text(16, 1), DROPPED_MAX))

/** The stored form of the cluster's latest restore. */
export const RestoreState = wire.object({
  /** Counts the restores of the cluster. */
  number,
  /** Identifies the backup, together with the options that affect the result. */
  backup,
  phase: wire.oneOf(['checking', 'writing', 'finished', 'aborted']),
  /** The epoch in which the restore entered `checking` or last started over. Its writes carry this number. */
  epoch,
  /** How many of the backup's partitions are completely written, in the order in which a restore writes them. */
  done: wire.natural(),
  /** The log index at which the current history starts; 0 if no restore has started one. */
  base: wire.natural(),
  /** Services add this to the epoch when they compute a fencing token. */
  epochOffset: wire.natural(),
  /** Present if the cluster has never served applications, because it was bootstrapped to wait for a restore. */
  isAwaited: wire.optional<true | undefined>(wire.flag),
  /** The fingerprints of the declared indexes that were dropped before `base` (rule V4). */
  dropped
})
/** The latest restore of a cluster. */
export type RestoreState = wire.Infer<typeof RestoreState>

/** The kinds of `ClusterChange` that belong to a restore. */
export const RESTORE_CHANGES = {
  /** Closes the cluster to applications, so that the restore can verify that the cluster is empty. */
  restoreCheck: wire.object({ number, backup }),
  /** Starts a history at `base` or above, and has services count epochs from `tokenEpoch` or above. */
  restoreStart: wire.object({
    number,
    base: wire.natural(BASE_MAX),
    tokenEpoch: wire.natural(TOKEN_EPOCH_MAX),
    dropped
  }),
  /** Records progress, from which an interrupted restore resumes. */
  restoreProgress: wire.object({ epoch, done: wire.natural() }),
  /** Opens the cluster to applications. */
  restoreFinish: wire.object({ epoch }),
  /** Discards what the restore has written, and opens the cluster to applications. */
  restoreAbort: wire.object({ number })
}

type Kinds = typeof RESTORE_CHANGES
export type RestoreChange = { [Kind in keyof Kinds]: { readonly kind: Kind } & wire.Infer<Kinds[Kind]> }[keyof Kinds]

/** The forced recoveries since the current history started, by partition. */
export type ForcedEras = ReadonlyMap<number, { readonly epoch: number; readonly era: number }>

export const isRestoring = (
  restore: RestoreState | undefined
): restore is RestoreState & { phase: 'checking' | 'writing' } =>
  restore?.phase === 'checking' || restore?.phase === 'writing'

/** The `backup` of a restore that has not begun. */
const NO_BACKUP = 'none'

/** The first state of a cluster that waits for its restore. */
export const AWAITED_RESTORE: RestoreState = Object.freeze({
  number: 1,
  backup: NO_BACKUP,
  phase: 'checking',
  epoch: 0,
  done: 0,
  base: 0,
  epochOffset: 0,
  isAwaited: true
})

/** True until the restore that a new cluster waits for has finished. */
export const holdsApplications = (restore: RestoreState | undefined): boolean =>
  isRestoring(restore) && restore.isAwaited === true

/** True while the cluster waits for a restore that has not begun. */
export const awaitsBackup = (restore: RestoreState | undefined): boolean =>
  holdsApplications(restore) && restore!.backup === NO_BACKUP

/** What to tell an operator while `awaitsBackup` holds. */
export const AWAITED_ADVICE =
  'run coterie restore with a backup, or start without data with coterie restore --abort --stop-waiting'

export const RESTORE_AWAITED = `this cluster is waiting for a restore: ${AWAITED_ADVICE}`

/** What to tell an operator while `isRestoring` holds. */
export const RESTORE_ADVICE =
  'wait for coterie restore to finish; if it has stopped, run it again with the same backup, or empty the cluster with coterie restore --abort'

export const RESTORE_UNFINISHED = `a backup is being restored into this cluster: ${RESTORE_ADVICE}`

export const RESTORE_ENDED = 'the restore was aborted, finished or restarted by another process'

/** A log index in a later era than `index`, even if `index` is at the end of its era and has advanced since. */
export const eraAbove = (index: number): number => (Math.floor(index / ERA_NUMBERS) + 2) * ERA_NUMBERS

/** Returns the state after a change, or the reason why the change is refused. */
export function restoreAfter(
  change: RestoreChange,
  restore: RestoreState | undefined,
  forced: ForcedEras,
  configuration: Configuration
): RestoreState | string {
  if (change.kind === 'restoreCheck') return afterCheck(change, restore, configuration)
  if (restore === undefined) return 'no restore has been started in this cluster'
  // The abort has made the cluster wait for the next restore.
  if (change.kind === 'restoreAbort' && awaitsBackup(restore) && change.number === restore.number - 1) return restore
  if ('number' in change ? change.number !== restore.number : change.epoch !== restore.epoch) return RESTORE_ENDED
  const { phase } = restore
  const { epoch } = configuration
  switch (change.kind) {
    case 'restoreStart': {
      if (!isRestoring(restore)) return RESTORE_ENDED
      if (phase === 'writing' && forced.size === 0) return restore
      if (followsForce(restore, forced)) return { ...restore, epoch }
      const base = Math.max(change.base, nextBase(restore, forced))
      if (base > BASE_MAX) return 'this cluster has used up its versions: restore into a new cluster'
      const epochOffset = Math.max(restore.epochOffset, change.tokenEpoch - epoch)
      const started = { ...restore, phase: 'writing', epoch, done: 0, base, epochOffset } as const
      return runningService(configuration) ?? { ...started, ...(change.dropped && { dropped: change.dropped }) }
    }
    case 'restoreProgress':
    case 'restoreFinish':
      if (phase === 'finished' && change.kind === 'restoreFinish') return restore
      if (phase !== 'writing') return RESTORE_ENDED
      if (forced.size > 0) return 'a forced recovery may have lost restored data: run the restore again'
      return change.kind === 'restoreFinish'
        ? { ...restore, phase: 'finished' }
        : { ...restore, done: Math.max(restore.done, change.done) }
    case 'restoreAbort': {
      if (phase === 'finished') return 'the restore has finished, so there is nothing to abort'
      if (phase !== 'writing') return aborted(restore)
      if (followsForce(restore, forced)) return { ...restore, epoch }
      const base = nextBase(restore, forced)
      if (base >= (ERAS - 1) * ERA_NUMBERS)
        return 'this cluster has used up its versions: replace it with a new cluster'
      return aborted({ ...restore, epoch, base })
    }
  }
}

const aborted = (restore: RestoreState): RestoreState =>
  holdsApplications(restore) && !awaitsBackup(restore)
    ? { ...restore, number: restore.number + 1, backup: NO_BACKUP, phase: 'checking', done: 0 }
    : { ...restore, phase: 'aborted' }

function afterCheck(
  { number, backup }: RestoreChange & { readonly kind: 'restoreCheck' },
  restore: RestoreState | undefined,
  configuration: Configuration
): RestoreState | string {
  const { epoch } = configuration
  if (isRestoring(restore)) {
    if (awaitsBackup(restore)) return restore.number === number ? { ...restore, backup, epoch } : RESTORE_ENDED
    return restore.number === number && restore.backup === backup
      ? restore
      : 'a restore of another backup, or with other options, is unfinished: finish it, or run coterie restore --abort'
  }
  const { number: last = 0, base = 0, epochOffset = 0, dropped } = restore ?? {}
  if (number !== last + 1) return RESTORE_ENDED
  const history = { base, epochOffset, ...(dropped && { dropped }) }
  return runningService(configuration) ?? { number, backup, phase: 'checking', epoch, done: 0, ...history }
}

/** Returns a refusal if a service is running. Its owners would keep their tokens, and ignore the restored states. */
function runningService({ members }: Configuration): string | undefined {
  const isServiceTag = (name: string): boolean => name.startsWith(`${RESERVED_TAGS}service.`)
  const host = members.find(({ metadata }) => Object.keys(metadata.tags).some(isServiceTag))
  return host && `a service is running on ${host.address}: start services after the restore`
}

/**
 * True if the restore must let an epoch pass before it starts a history. The first generation of a history is numbered
 * by its epoch, and a partition that was forced in epoch e reaches generation e + 1 while it regains its replicas. The
 * proposer repeats its change until it is in effect.
 */
const followsForce = ({ epoch }: RestoreState, forced: ForcedEras): boolean =>
  [...forced.values()].some(force => force.epoch >= epoch)

/** A log index above all that the current history has used while it was being restored. */
function nextBase({ base }: RestoreState, forced: ForcedEras): number {
  for (const { era } of forced.values()) base = Math.max(base, era * ERA_NUMBERS)
  return eraAbove(base)
}
