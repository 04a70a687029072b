/** The options of the `compare` benchmark, with their defaults and limits. Pure. */
import { UsageError } from '../../program.ts'
import { BATCH_RECORDS, LARGE_VALUE_BYTES } from '../large/records.ts'
import { PARTITIONS } from '../partition-count.ts'
import { type Inputs, KEYS, WORKLOAD_NAMES, type WorkloadName } from './workloads.ts'

/** Coterie's cluster. The other systems always have three servers that sync, and no secret. */
export interface Setup {
  readonly nodes: number
  readonly partitions: number
  readonly durability: 'sync' | 'os'
  /** The nodes have a secret, and the clients have a token. */
  readonly secret: boolean
}

export interface Settings extends Setup, Omit<Inputs, 'keys'> {
  readonly workloads: readonly WorkloadName[]
  /** The size of the bulk load. */
  readonly records: number
  readonly windows: number
  readonly windowMs: number
  /** The longest that a stage of the warm-up loads one system. */
  readonly warmUpLimitMs: number
}

export type SettingsOptions = { readonly [Name in keyof Settings]?: Settings[Name] | undefined }

const DEFAULTS: Settings = Object.freeze({
  nodes: 3,
  partitions: PARTITIONS,
  durability: 'sync',
  secret: false,
  concurrency: 64,
  clients: 1,
  keyBytes: 0,
  valueBytes: 100,
  batchKeys: 10,
  workloads: WORKLOAD_NAMES,
  records: 100_000,
  windows: 11,
  windowMs: 2000,
  warmUpLimitMs: 120_000
})

/** How the defaults of each mode differ. `counts` counts the work per operation instead of timing it. */
const MODES = Object.freeze({
  full: {},
  quick: { workloads: ['put', 'transfer', 'batch'], windows: 3, windowMs: 1000, warmUpLimitMs: 10_000 },
  counts: { workloads: ['put'], warmUpLimitMs: 10_000 }
} satisfies Record<string, SettingsOptions>)

export type Mode = keyof typeof MODES

/** @throws {UsageError} for a size that a workload or a peer cannot take */
export function settingsOf(mode: Mode, options: SettingsOptions): Settings {
  const given = Object.entries(options).filter(([, value]) => value !== undefined)
  const settings: Settings = { ...DEFAULTS, ...MODES[mode], ...Object.fromEntries(given) }
  requireAtMost('concurrency', settings.concurrency, KEYS)
  requireAtMost('clients', settings.clients, settings.concurrency, ', the concurrency')
  requireAtMost('value-bytes', settings.valueBytes, LARGE_VALUE_BYTES)
  requireAtMost('batch-keys', settings.batchKeys, BATCH_RECORDS)
  return settings
}

function requireAtMost(option: string, value: number, limit: number, meaning = ''): void {
  if (value > limit) throw new UsageError(`--${option} must be at most ${limit}${meaning}, not ${value}`)
}
