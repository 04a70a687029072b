/**
 * The catalog of declared indexes: the versions that exist, and the rules by which they come and go
 * (../../docs/internals/declared-indexes.md). catalog-record.ts has its stored form.
 *
 *     building -> ready -> retired -> rebuilding -> ready
 *
 * Any of these can be `dropped`. A version that has never been ready leaves no entry when it is rejected or replaced.
 *
 * Pure.
 */
import { createHash } from 'node:crypto'
import { DROPPED_MAX, type RestoreState } from '../cluster/restore-state.ts'
import type { DeclaredVersion } from './declaration.ts'

const MINUTE_MS = 60_000
const HOUR_MS = 60 * MINUTE_MS

export const CATALOG_LIMITS = Object.freeze({
  /** Maximum number of names with a live version. */
  namesMax: 32,
  /** Maximum number of live versions of one name. */
  versionsMax: 4,
  /** The number of removed versions that are remembered. A forgotten one counts as dropped. */
  removedMax: DROPPED_MAX,
  /** A node records the uses of versions at most this often. */
  useIntervalMs: MINUTE_MS,
  /** A version can be replaced by one that has no room after this much idle time. */
  replaceAfterMs: HOUR_MS,
  /** A version can be retired after this much idle time. */
  retireAfterMs: 24 * HOUR_MS,
  /** The most idle time that passes between two changes, so that an outage or a step of the clocks retires nothing. */
  stepMsMax: HOUR_MS
})

export const LIVE_STATES = Object.freeze(['building', 'rebuilding', 'ready'] as const)
export const REMOVED_STATES = Object.freeze(['retired', 'dropped'] as const)

/** A version that the nodes maintain. */
export interface LiveVersion extends DeclaredVersion {
  readonly state: (typeof LIVE_STATES)[number]
  /** The time from its last use to the last change of the catalog. */
  readonly idleMs: number
}

/** Tells a handle whether it may declare its version again. */
export interface RemovedVersion {
  readonly name: string
  readonly fingerprint: string
  /** Decides who may see this entry. */
  readonly prefix: string
  readonly state: (typeof REMOVED_STATES)[number]
  /** The time since its removal. */
  readonly idleMs: number
}

export type CatalogEntry = LiveVersion | RemovedVersion
export type VersionState = CatalogEntry['state'] | 'absent'

export interface Catalog {
  /** The nodes' wall clock at the last change. */
  readonly changedAt: number
  /** In the order of their declaration. Invariant: no two have the same fingerprint. */
  readonly entries: readonly CatalogEntry[]
}

export const EMPTY_CATALOG: Catalog = Object.freeze({ changedAt: 0, entries: Object.freeze([]) })

/** Every change is idempotent. */
export type CatalogChange =
  /** `revive` has an effect only on a retired version, so a handle cannot undo a drop. */
  | { readonly kind: 'declare' | 'revive'; readonly version: DeclaredVersion }
  /** The outcome of a build. `reject` has an effect only on a version that has never been ready. */
  | { readonly kind: 'finish' | 'reject'; readonly name: string; readonly fingerprint: string }
  | { readonly kind: 'drop'; readonly name: string; readonly fingerprint?: string | undefined }
  | { readonly kind: 'use'; readonly fingerprints: readonly string[] }
  /** Adds what a node's copy has, and the catalog has lost with the history of its partition. `seq` dates the copy. */
  | { readonly kind: 'merge'; readonly copy: Catalog; readonly seq: number }

export interface ChangeContext {
  /** The nodes' wall clock. */
  readonly nowMs: number
  /** True on a development node, where a new version need not wait for an old one to become idle. */
  readonly isDev: boolean
  /** The log index at which the latest restore started the partition anew, and the versions dropped before that. */
  readonly restore?: Pick<RestoreState, 'base' | 'dropped'> | undefined
}

type Entries = Catalog['entries']

const isLive = (entry: CatalogEntry): entry is LiveVersion => 'declaration' in entry

export const liveVersions = ({ entries }: Catalog): LiveVersion[] => entries.filter(isLive)

export const prefixOf = (entry: CatalogEntry): string => (isLive(entry) ? entry.declaration.prefix : entry.prefix)

export const stateOf = ({ entries }: Catalog, fingerprint: string): VersionState =>
  entries.find(entry => entry.fingerprint === fingerprint)?.state ?? 'absent'

/** The fingerprints that count as dropped: the catalog's, and those of `earlier` histories that it does not list. */
export function droppedIn(catalog: Catalog, earlier: readonly string[]): string[] {
  return [
    ...earlier.filter(fingerprint => stateOf(catalog, fingerprint) === 'absent'),
    ...catalog.entries.filter(({ state }) => state === 'dropped').map(({ fingerprint }) => fingerprint)
  ].slice(-DROPPED_MAX)
}

/** The version that a name stands for. A revived version keeps its age, so an old instance cannot switch a name back. */
export const newestReady = (versions: readonly LiveVersion[], name: string): LiveVersion | undefined =>
  versions.findLast(version => version.name === name && version.state === 'ready')

/** Identifies the live versions and their states. Undefined if there are none. */
export function digestOf(catalog: Catalog): string | undefined {
  const versions = liveVersions(catalog).map(({ fingerprint, state }) => `${fingerprint} ${state}`)
  if (versions.length === 0) return undefined
  return createHash('sha256').update(versions.join()).digest('hex').slice(0, 16)
}

/** Returns the catalog after a change, or the reason why the change is refused. */
export function catalogAfter(catalog: Catalog, change: CatalogChange, context: ChangeContext): Catalog | string {
  const elapsedMs = Math.min(Math.max(0, context.nowMs - catalog.changedAt), CATALOG_LIMITS.stepMsMax)
  const aged = catalog.entries.map(entry => ({ ...entry, idleMs: entry.idleMs + elapsedMs }))
  const changed = entriesAfter(aged, change, context)
  if (typeof changed === 'string') return changed
  return { changedAt: context.nowMs, entries: forgetOldest(retireUnused(changed)) }
}

function entriesAfter(entries: Entries, change: CatalogChange, { isDev, restore }: ChangeContext): Entries | string {
  switch (change.kind) {
    case 'declare':
    case 'revive': {
      const known = entries.find(({ fingerprint }) => fingerprint === change.version.fingerprint)
      if (known !== undefined && isLive(known)) return replace(entries, known, { ...known, idleMs: 0 })
      if (known?.state === 'retired')
        return admit(entries, { ...change.version, state: 'rebuilding', idleMs: 0 }, isDev)
      if (change.kind === 'revive') return entries
      return admit(replace(entries, known), { ...change.version, state: 'building', idleMs: 0 }, isDev)
    }
    case 'finish':
    case 'reject': {
      const known = entries.find(({ name, fingerprint }) => name === change.name && fingerprint === change.fingerprint)
      if (known === undefined || !isLive(known)) return entries
      if (change.kind === 'reject' && known.state === 'building') return replace(entries, known)
      return replace(entries, known, { ...known, state: 'ready', idleMs: 0 })
    }
    case 'drop': {
      const isMeant = ({ name, fingerprint }: CatalogEntry): boolean =>
        name === change.name && fingerprint === (change.fingerprint ?? fingerprint)
      return entries.map(entry => (isMeant(entry) ? removed(entry, 'dropped') : entry))
    }
    case 'use':
      return entries.map(entry =>
        isLive(entry) && change.fingerprints.includes(entry.fingerprint) ? { ...entry, idleMs: 0 } : entry
      )
    case 'merge': {
      // The node may have missed a drop, of which the restored catalog knows nothing.
      const dropped = new Set(restore !== undefined && change.seq < restore.base ? restore.dropped : [])
      return change.copy.entries.filter(({ fingerprint }) => !dropped.has(fingerprint)).reduce(mergeEntry, entries)
    }
  }
}

/** Without a `replacement`, the entry is left out. */
const replace = (entries: Entries, old: CatalogEntry | undefined, replacement?: CatalogEntry): Entries =>
  entries.flatMap(entry => (entry === old ? (replacement ?? []) : entry))

function removed(entry: CatalogEntry, state: RemovedVersion['state']): RemovedVersion {
  return { name: entry.name, fingerprint: entry.fingerprint, prefix: prefixOf(entry), state, idleMs: 0 }
}

/** A version that has never been ready has no handles, and its next declaration is a first one again. */
const retired = (version: LiveVersion): RemovedVersion | undefined =>
  version.state === 'building' ? undefined : removed(version, 'retired')

/** Adds a version, in the place of its removed entry if it has one. Returns the reason if there is no room. */
function admit(entries: Entries, version: LiveVersion, replacesAny: boolean): Entries | string {
  const { namesMax, versionsMax, replaceAfterMs } = CATALOG_LIMITS
  const live = entries.filter(isLive)
  const siblings = live.filter(({ name }) => name === version.name)
  if (siblings.length === 0 && new Set(live.map(({ name }) => name)).size >= namesMax)
    return `a cluster has at most ${namesMax} declared indexes: drop one before you create '${version.name}'`
  const known = entries.find(({ fingerprint }) => fingerprint === version.fingerprint)
  const added = known === undefined ? [...entries, version] : replace(entries, known, version)
  if (siblings.length < versionsMax) return added
  const idlest = mostIdle(siblings)
  if (replacesAny || idlest.idleMs >= replaceAfterMs) return replace(added, idlest, retired(idlest))
  return `the index '${version.name}' has ${versionsMax} versions, and all were used in the last hour: drop one by its fingerprint`
}

/** Of several equals, returns the first. */
const mostIdle = <Entry extends CatalogEntry>(entries: readonly Entry[]): Entry =>
  entries.reduce((idlest, entry) => (entry.idleMs > idlest.idleMs ? entry : idlest))

/** The catalog's own entry wins, because the copy may be older than a drop. */
function mergeEntry(entries: Entries, copied: CatalogEntry): Entries {
  const known = entries.find(({ fingerprint }) => fingerprint === copied.fingerprint)
  if (known?.state === 'building' && copied.state === 'ready')
    return replace(entries, known, { ...known, state: 'ready' })
  if (known !== undefined) return entries
  if (!isLive(copied)) return [...entries, copied]
  const admitted = admit(entries, copied, false)
  return typeof admitted === 'string' ? replace([...entries, copied], copied, retired(copied)) : admitted
}

/** Only a ready version supersedes another, so an abandoned build never takes away the version that works. */
function retireUnused(entries: Entries): Entries {
  const isSuperseded = (version: LiveVersion): boolean =>
    version.idleMs >= CATALOG_LIMITS.retireAfterMs &&
    entries.some(({ name, state, idleMs }) => name === version.name && state === 'ready' && idleMs < version.idleMs)
  return entries.flatMap(entry => (isLive(entry) && isSuperseded(entry) ? (retired(entry) ?? []) : entry))
}

function forgetOldest(entries: Entries): Entries {
  const removedEntries = entries.filter(entry => !isLive(entry))
  if (removedEntries.length <= CATALOG_LIMITS.removedMax) return entries
  return forgetOldest(replace(entries, mostIdle(removedEntries)))
}
