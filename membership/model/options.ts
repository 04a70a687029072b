/**
 * Membership options, their presets and their validation.
 *
 * The defaults follow Suresh et al. (ATC '18, sections 4 and 6): K = 10, H = 9, L = 3, one probe per second, and four
 * failures in a window of ten probes.
 *
 * Pure.
 */
import { isAddress } from '../environment/address.ts'
import type { Address } from '../environment/environment.ts'
import type { Checks, Optional } from '../base/validation.ts'
import { DAY_MS } from '../base/durations.ts'
import { optionChecks } from '../base/option-validation.ts'
import { unknownNameProblem } from '../base/option-names.ts'
import { seedsProblem, type Seeds } from '../environment/seeds.ts'
import {
  type ClusterId,
  hasTooManyTags,
  type Metadata,
  type Role,
  type Settings,
  type StoreId
} from './configuration.ts'

/**
 * Protocol tuning. Times are in milliseconds, from 1 ms to one day. The defaults shown are those of the `lan` preset.
 */
export interface MembershipTuning {
  /**
   * K: the number of monitoring rings, and so the maximum number of observers per member. From 3 to 32.
   * @default 10
   */
  readonly ringCount: number
  /**
   * H: how many of a member's K observers must report it before the change is stable. Scaled down in small clusters.
   * @default 9
   */
  readonly highWatermark: number
  /**
   * L: reports from fewer of the K observers than this are treated as noise.
   * @default 3
   */
  readonly lowWatermark: number
  /**
   * The interval between probes of one member. A longer interval saves traffic but detects silent failures later.
   * @default 1000
   */
  readonly probeIntervalMs: number
  /**
   * How long to wait for a probe response. Time during which this process is stalled does not count.
   * @default 500
   */
  readonly probeTimeoutMs: number
  /**
   * The number of recent probes that {@link windowedPing} considers.
   * @default 10
   */
  readonly probeWindow: number
  /**
   * The number of failed probes in the window at which {@link windowedPing} declares a member faulty.
   * @default 4
   */
  readonly probeFailures: number
  /**
   * How long connections must keep being refused, after an established connection closed, to prove a crash.
   * @default 500
   */
  readonly refusalSpanMs: number
  /**
   * The interval between connection attempts during `refusalSpanMs`. The last attempt is made when the span ends.
   * @default 250
   */
  readonly refusalProbeMs: number
  /**
   * The window in which alerts are batched. A proposal also waits for one quiet window, or for two if there are more
   * than `unicastMembersMax` voters. A longer window merges more changes into one view change.
   * @default 100
   */
  readonly batchWindowMs: number
  /**
   * The time in which a gossiping member updates five neighbours, one at a time. It stretches up to fourfold while
   * updates keep arriving. A longer window saves messages.
   * @default 50
   */
  readonly gossipWindowMs: number
  /**
   * The largest cluster in which alerts and votes are sent directly to every member, which needs the fewest messages
   * but one connection per pair. Larger clusters gossip. Must be the same on every member.
   * @default 11
   */
  readonly unicastMembersMax: number
  /**
   * How long a member's reports may stay between L and H before its remaining observers report it too.
   * @default 2000
   */
  readonly unstableTimeoutMs: number
  /**
   * The delay before an undecided alert is retransmitted. It doubles each time, up to eight times this value.
   * @default 1000
   */
  readonly alertRepeatMs: number
  /**
   * How long to wait for another vote of the fast round before starting recovery.
   * @default 1000
   */
  readonly recoveryTimeoutMs: number
  /**
   * The delay between successive recovery coordinators.
   * @default 100
   */
  readonly recoveryRankDelayMs: number
  /**
   * The delay before an unanswered join request is retried. It doubles up to `joinRetryMaxMs`, with jitter.
   * @default 50
   */
  readonly joinRetryMs: number
  /**
   * The maximum delay between join requests.
   * @default 1000
   */
  readonly joinRetryMaxMs: number
  /**
   * How long `start()` waits to become a member. In a bootstrap by vote, the default applies only once a cluster has
   * been discovered, so the process waits indefinitely for the others unless you set this option.
   * @default 60000
   */
  readonly joinTimeoutMs: number
  /**
   * How long a bootstrap by vote waits for silent seeds, which may already belong to the cluster. A process with `found`
   * logs its silent seeds after this time, and waits for them until `joinTimeoutMs`.
   * @default 3000
   */
  readonly foundingCheckMs: number
  /**
   * How long to wait for all `expect` processes before forming the cluster with fewer. A bootstrap by vote still needs
   * its quorum.
   * @default 30000
   */
  readonly expectDeadlineMs: number
  /**
   * How long a restarting cluster that has regained its majority waits for the remaining members, so that all return in
   * one view change. Members still missing after that count as unreachable.
   * @default 10000
   */
  readonly restartDeadlineMs: number
  /**
   * How long to wait for missed decisions before asking another member.
   * @default 300
   */
  readonly fetchTimeoutMs: number
  /**
   * How long a member goes without being probed before it asks whether it has been removed.
   * @default 5000
   */
  readonly quietTimeoutMs: number
  /**
   * How long the majority must be unreachable before the status becomes `isolated`.
   * @default 1000
   */
  readonly isolationTimeoutMs: number
  /**
   * The delay before a removed process rejoins. It doubles with each removal in the last `rejoinForgetMs`, up to
   * `rejoinDelayMaxMs`, with jitter.
   * @default 500
   */
  readonly rejoinDelayMs: number
  /**
   * The maximum delay before a removed process rejoins.
   * @default 30000
   */
  readonly rejoinDelayMaxMs: number
  /**
   * How long a removal counts towards the rejoin delay. A higher value keeps a flapping process out for longer.
   * @default 600000
   */
  readonly rejoinForgetMs: number
}

/** The default preset, for hosts on one network with round trips of a few milliseconds. */
export const LAN: Readonly<MembershipTuning> = Object.freeze({
  ringCount: 10,
  highWatermark: 9,
  lowWatermark: 3,
  probeIntervalMs: 1000,
  probeTimeoutMs: 500,
  probeWindow: 10,
  probeFailures: 4,
  refusalSpanMs: 500,
  refusalProbeMs: 250,
  batchWindowMs: 100,
  gossipWindowMs: 50,
  unicastMembersMax: 11,
  unstableTimeoutMs: 2000,
  alertRepeatMs: 1000,
  recoveryTimeoutMs: 1000,
  recoveryRankDelayMs: 100,
  joinRetryMs: 50,
  joinRetryMaxMs: 1000,
  joinTimeoutMs: 60_000,
  foundingCheckMs: 3000,
  expectDeadlineMs: 30_000,
  restartDeadlineMs: 10_000,
  fetchTimeoutMs: 300,
  quietTimeoutMs: 5000,
  isolationTimeoutMs: 1000,
  rejoinDelayMs: 500,
  rejoinDelayMaxMs: 30_000,
  rejoinForgetMs: 600_000
})

/** The preset for distant hosts, with round trips of up to a few hundred milliseconds and bursts of packet loss. */
export const WAN: Readonly<MembershipTuning> = Object.freeze({
  ...LAN,
  probeIntervalMs: 1000,
  probeTimeoutMs: 2000,
  refusalSpanMs: 2000,
  refusalProbeMs: 800,
  batchWindowMs: 400,
  gossipWindowMs: 100,
  unstableTimeoutMs: 6000,
  alertRepeatMs: 3000,
  recoveryTimeoutMs: 4000,
  recoveryRankDelayMs: 500,
  fetchTimeoutMs: 1500,
  foundingCheckMs: 5000,
  quietTimeoutMs: 15_000,
  isolationTimeoutMs: 4000
})

/** The preset for tests on one machine. Its short timeouts would cause false alarms anywhere else. */
export const TEST: Readonly<MembershipTuning> = Object.freeze({
  ...LAN,
  probeIntervalMs: 100,
  probeTimeoutMs: 200,
  refusalSpanMs: 100,
  refusalProbeMs: 50,
  batchWindowMs: 20,
  gossipWindowMs: 10,
  unstableTimeoutMs: 500,
  alertRepeatMs: 250,
  recoveryTimeoutMs: 300,
  recoveryRankDelayMs: 30,
  joinRetryMs: 20,
  joinRetryMaxMs: 250,
  joinTimeoutMs: 20_000,
  foundingCheckMs: 200,
  restartDeadlineMs: 2000,
  fetchTimeoutMs: 100,
  quietTimeoutMs: 1500,
  isolationTimeoutMs: 400,
  rejoinDelayMs: 100,
  rejoinDelayMaxMs: 2000,
  rejoinForgetMs: 60_000
})

/** The tuning presets, keyed by the values of the `preset` option. */
export const PRESETS = Object.freeze({ lan: LAN, wan: WAN, test: TEST })

/**
 * Options of a {@link Membership}: which cluster to join, this process's identity, and any {@link MembershipTuning}
 * values.
 */
export interface MembershipOptions extends Optional<MembershipTuning> {
  /** The name of the cluster, 1 to 128 characters. A process joins only a cluster with the same name. */
  readonly clusterName: string
  /**
   * Where to look for the cluster. A seed may be a member or another joining process. Each entry is `host:port`,
   * `dns:host:port` for all addresses of a name, or `file:path` for a file with one address per line. You can also pass
   * a function that returns such a list. Names, files and functions are re-read while joining or isolated.
   *
   * A process that already belongs to a cluster refuses to start if all of its seeds belong to other clusters.
   * @default []
   */
  readonly seeds?: Seeds | undefined
  /**
   * Member addresses remembered from an earlier run. They are contacted like seeds, but it is not an error if they now
   * belong to other clusters.
   * @default []
   */
  readonly peers?: readonly Address[] | undefined
  /**
   * Makes this process bootstrap a new cluster by itself. Set it on at most one process. To give all processes the same
   * options, use `expect` instead.
   * @default false
   */
  readonly found?: boolean | undefined
  /** The cluster that this process previously belonged to. It will join no other. */
  readonly clusterId?: ClusterId | undefined
  /**
   * Settings that are fixed when the cluster is bootstrapped. A joiner with a different value for any key is refused.
   * @default {}
   */
  readonly settings?: Settings | undefined
  /**
   * Additional settings that apply only if this process bootstraps the cluster. All processes in a bootstrap vote must
   * have the same values. They are not compared when joining.
   * @default {}
   */
  readonly foundingSettings?: Settings | undefined
  /**
   * The initial number of processes, including this one.
   *
   * Without `found`, that many processes with the same options bootstrap the cluster by vote, or join it if it already
   * exists. With `found`, this process waits for the others and admits them in one view change.
   */
  readonly expect?: number | undefined
  /**
   * The durable identity of this process's data. Keep it with the `storage` database.
   * @default the member ID
   */
  readonly storeId?: StoreId | undefined
  /**
   * A number that must increase each time a process starts with the same `storeId`.
   * @default 1
   */
  readonly incarnation?: number | undefined
  /**
   * The metadata to join with. Change it later with {@link Membership.update}.
   * @default { zone: '', weight: 1, tags: {} }
   */
  readonly metadata?: Optional<Metadata> | undefined
  /**
   * Whether a removed process rejoins under a new member ID.
   * @default true
   */
  readonly rejoin?: boolean | undefined
  /**
   * Whether this process votes on view changes. An agent is a full member in every other respect. A process with
   * `found` must be a voter.
   * @default 'voter'
   */
  readonly role?: Role | undefined
  /**
   * The tuning preset. Individual options override it.
   * @default 'lan'
   */
  readonly preset?: 'lan' | 'wan' | 'test' | undefined
}

/** The options with every default filled in. */
export interface ResolvedOptions extends MembershipTuning {
  readonly clusterName: string
  readonly seeds: Seeds
  readonly peers: readonly Address[]
  readonly found: boolean
  readonly clusterId: ClusterId | undefined
  readonly settings: Settings
  readonly foundingSettings: Settings
  readonly expect: number | undefined
  /** True if the user did not set `joinTimeoutMs`. A bootstrap vote then waits indefinitely. */
  readonly hasDefaultJoinTimeout: boolean
  readonly storeId: StoreId | undefined
  readonly incarnation: number
  readonly metadata: Metadata
  readonly rejoin: boolean
  readonly role: Role
}

const IDENTITY_KEYS: readonly string[] = [
  'clusterName',
  'seeds',
  'peers',
  'found',
  'clusterId',
  'settings',
  'foundingSettings',
  'expect',
  'storeId',
  'incarnation',
  'metadata',
  'rejoin',
  'role',
  'preset'
]

/** The ranges of the count options. All other tuning values range from 1 to DAY_MS. */
const COUNT_BOUNDS: Readonly<Record<string, readonly [number, number]>> = Object.freeze({
  ringCount: [3, 32],
  highWatermark: [1, 32],
  lowWatermark: [1, 32],
  probeWindow: [1, 1000],
  probeFailures: [1, 1000]
})

const { fail: refuse, record } = optionChecks as Checks

function check(condition: boolean, message: string): void {
  if (!condition) refuse(message)
}

function resolveTuning(options: MembershipOptions): MembershipTuning {
  const preset = PRESETS[options.preset ?? 'lan'] as MembershipTuning | undefined
  if (preset === undefined) return refuse(`preset must be one of ${Object.keys(PRESETS).join(', ')}`)
  const unknown = unknownNameProblem(options, [...IDENTITY_KEYS, ...Object.keys(preset)])
  if (unknown !== undefined) refuse(unknown)
  const tuning: Record<string, number> = { ...preset }
  for (const [name, value] of Object.entries(options)) {
    if (value === undefined || IDENTITY_KEYS.includes(name)) continue
    const bounds = COUNT_BOUNDS[name]
    const [low, high] = bounds ?? [1, DAY_MS]
    const fits =
      typeof value === 'number' && value >= low && value <= high && (bounds === undefined || Number.isInteger(value))
    check(fits, `${name} must be ${bounds === undefined ? 'a number' : 'an integer'} from ${low} to ${high}`)
    tuning[name] = value as number
  }
  const resolved = tuning as unknown as MembershipTuning
  check(resolved.lowWatermark <= resolved.highWatermark, 'lowWatermark must not exceed highWatermark')
  check(resolved.highWatermark <= resolved.ringCount, 'highWatermark must not exceed ringCount')
  check(resolved.probeFailures <= resolved.probeWindow, 'probeFailures must not exceed probeWindow')
  return resolved
}

/**
 * Fills in the defaults and checks all options.
 * @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS naming the first option that is unknown or out of its range.
 */
export function resolveOptions(options: MembershipOptions): ResolvedOptions {
  record(options, 'options')
  const {
    clusterName,
    seeds = [],
    peers = [],
    found = false,
    clusterId,
    settings = {},
    foundingSettings = {},
    expect,
    storeId,
    incarnation = 1,
    rejoin = true,
    role = 'voter'
  } = options
  check(
    typeof clusterName === 'string' && clusterName.length >= 1 && clusterName.length <= 128,
    'clusterName must have 1 to 128 characters'
  )
  const seedFault = seedsProblem(seeds, 1024)
  if (seedFault !== undefined) refuse(seedFault)
  check(Array.isArray(peers) && peers.length <= 1024, 'peers must be a list of addresses')
  for (const peer of peers) check(isAddress(peer), `peer ${String(peer)} is not host:port`)
  check(typeof found === 'boolean', 'found must be true or false')
  check(
    found || expect === 1 || typeof seeds === 'function' || seeds.length > 0 || peers.length > 0,
    'a process needs seeds (addresses of other processes) to join a cluster. To bootstrap a new cluster, set found: true on one process'
  )
  check(
    clusterId === undefined || (typeof clusterId === 'string' && clusterId.length >= 1 && clusterId.length <= 64),
    'clusterId must be a short string'
  )
  record(settings ?? {}, 'settings')
  record(foundingSettings ?? {}, 'foundingSettings')
  const entries = Object.entries({ ...foundingSettings, ...settings })
  check(entries.length <= 64, 'settings may hold at most 64 entries')
  for (const [name, value] of entries) {
    const scalar = (typeof value === 'string' && value.length <= 512) || Number.isFinite(value)
    check(name.length <= 128 && scalar, `settings.${name} must be a short string or a finite number`)
  }
  check(
    expect === undefined || (Number.isInteger(expect) && expect >= 1 && expect <= 100_000),
    'expect must be an integer from 1 to 100000'
  )
  check(
    storeId === undefined || (typeof storeId === 'string' && storeId.length >= 1 && storeId.length <= 64),
    'storeId must be a short string'
  )
  check(Number.isSafeInteger(incarnation) && incarnation >= 0, 'incarnation must be an integer of at least 0')
  check(typeof rejoin === 'boolean', 'rejoin must be true or false')
  check(['voter', 'agent'].includes(role), 'role must be voter or agent')
  check(!found || role === 'voter', 'an agent cannot bootstrap a cluster, because the cluster would have no voter')
  return {
    ...resolveTuning(options),
    clusterName,
    seeds,
    peers,
    found,
    clusterId,
    settings: { ...settings },
    foundingSettings: { ...foundingSettings },
    expect,
    hasDefaultJoinTimeout: options.joinTimeoutMs === undefined,
    storeId,
    incarnation,
    rejoin,
    role,
    metadata: { zone: '', weight: 1, tags: {}, ...checkMetadata(options.metadata ?? {}) }
  }
}

/**
 * Validates the given metadata fields and returns a copy of them.
 * @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS naming the first field that is unknown or out of range
 */
export function checkMetadata(metadata: Optional<Metadata>): Partial<Metadata> {
  record(metadata, 'metadata')
  const { zone, weight, tags, ...rest } = metadata
  const [unknown] = Object.keys(rest)
  check(unknown === undefined, `unknown metadata field ${unknown?.slice(0, 200)}: put custom values in tags`)
  check(
    zone === undefined || (typeof zone === 'string' && zone.length <= 128),
    'metadata.zone must be a string of at most 128 characters'
  )
  check(
    weight === undefined || (Number.isInteger(weight) && weight >= 0 && weight <= 1000),
    'metadata.weight must be an integer from 0 to 1000'
  )
  if (tags !== undefined) record(tags, 'metadata.tags')
  const entries = Object.entries(tags ?? {})
  check(!hasTooManyTags(entries.map(([name]) => name)), 'metadata.tags may hold at most 64 entries')
  for (const [name, value] of entries) {
    check(
      name.length <= 128 && typeof value === 'string' && value.length <= 512,
      `metadata.tags.${name.slice(0, 200)} must be a string of at most 512 characters`
    )
  }
  return {
    ...(zone === undefined ? {} : { zone }),
    ...(weight === undefined ? {} : { weight }),
    ...(tags === undefined ? {} : { tags: { ...tags } })
  }
}
