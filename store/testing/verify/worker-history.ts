/**
 * What the worker processes of `coterie verify --churn` report, and the checks of that history.
 *
 * Pure.
 */

export const QUEUE = 'verify'
/** Each job increments the key with this prefix and its ID. */
export const EFFECTS = 'effects/'
/** The prefix of the ephemeral keys. */
export const PRESENT = 'present/'

/** Times are milliseconds by the machine's monotonic clock, which all processes share. */
export type WorkerEvent =
  | { readonly event: 'delivered'; readonly id: string; readonly attempt: number; readonly at: number }
  | { readonly event: 'granted'; readonly token: number; readonly at: number }
  /** A fenced write that has committed. All of them write the same key. */
  | { readonly event: 'wrote'; readonly token: number; readonly startedAt: number; readonly version: number }
  /** A write that failed with LOCK_LOST or JOB_LOST. */
  | { readonly event: 'refused' }
  /** The worker has written an ephemeral key, or has been told that it is lost. */
  | { readonly event: 'announced' | 'lost'; readonly key: string }

export interface AddedJob {
  readonly id: string
  readonly startedAt: number
  readonly delayMs: number
  readonly outcome: 'ok' | 'failed' | 'unknown'
}

export interface WorkerHistory {
  readonly jobs: readonly AddedJob[]
  readonly events: readonly WorkerEvent[]
  /** By job ID, how often its effect was applied. Read after the queue has drained. */
  readonly effects: ReadonlyMap<string, number>
  /** The ephemeral keys that were missing while their worker was alive. */
  readonly missing: readonly string[]
  /** The ephemeral keys that remained long after their worker was killed. */
  readonly remaining: readonly string[]
}

/** The slowest that the local clock may run, relative to the clock that measures delays. */
const CLOCK_RATE_MIN = 0.98

export const eventsOf = <Kind extends WorkerEvent['event']>(
  events: readonly WorkerEvent[],
  kind: Kind
): (WorkerEvent & { event: Kind })[] =>
  events.filter((each): each is WorkerEvent & { event: Kind } => each.event === kind)

/** Returns the first violation of each subject: jobs, delays, fenced writes and ephemeral keys. */
export function checkWorkers(history: WorkerHistory): string[] {
  return [checkEffects, checkDelays, checkFences, checkPresence].flatMap(check => check(history) ?? [])
}

function checkEffects({ jobs, effects }: WorkerHistory): string | undefined {
  for (const { id, outcome } of jobs) {
    const times = effects.get(id) ?? 0
    if (times > 1) return `the effect of job ${id} was applied ${times} times`
    if (outcome === 'ok' && times === 0) return `job ${id} was acknowledged, but its effect is missing`
    if (outcome === 'failed' && times > 0) return `job ${id} ran, although adding it had definitely failed`
  }
  return undefined
}

function checkDelays({ jobs, events }: WorkerHistory): string | undefined {
  const dueAt = new Map(jobs.map(({ id, startedAt, delayMs }) => [id, startedAt + delayMs * CLOCK_RATE_MIN]))
  for (const { id, at } of eventsOf(events, 'delivered')) {
    const due = dueAt.get(id)
    if (due === undefined) return `job ${id} was delivered, but never added`
    if (at < due) return `job ${id} was delivered ${Math.ceil(due - at)} ms before its delay had passed`
  }
  return undefined
}

/** A write came after a later grant if it follows a write of that holder, or if it started after the grant. */
function checkFences({ events }: WorkerHistory): string | undefined {
  const writes = eventsOf(events, 'wrote').sort((a, b) => a.version - b.version)
  for (const [index, { token }] of writes.entries()) {
    const previous = writes[index - 1]?.token ?? 0
    if (previous > token) return `a write fenced with token ${token} overwrote one with token ${previous}`
  }
  const timeline = [...eventsOf(events, 'granted'), ...writes.map(write => ({ ...write, at: write.startedAt }))].sort(
    (a, b) => a.at - b.at
  )
  let granted = 0
  for (const { event, token } of timeline) {
    if (event === 'granted') granted = Math.max(granted, token)
    else if (token < granted) return `a write fenced with token ${token} committed after token ${granted} was granted`
  }
  return undefined
}

function checkPresence({ events, missing, remaining }: WorkerHistory): string | undefined {
  const told = new Set(eventsOf(events, 'lost').map(({ key }) => key))
  const untold = missing.find(key => !told.has(key))
  if (untold !== undefined) return `the ephemeral key ${untold} vanished, and its live client was not told`
  return remaining.length === 0 ? undefined : `the ephemeral key ${remaining[0]} outlived its killed client`
}
