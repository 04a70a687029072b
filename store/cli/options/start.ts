/**
 * Converts the options of `coterie start` to `NodeOptions` and validates them. `coterie config` runs the same checks.
 */
import { isIP } from 'node:net'
import { isAddress, parseAddress, isLoopback } from '../../../membership/environment/index.ts'
import { resolveOptions } from '../../../membership/model/index.ts'
import { type NodeOptions, resolveNodeOptions } from '../../server/node/setup/options.ts'
import { type Arguments, DEFAULT_ADDRESS, type Setting, UsageError } from '../base/command.ts'
import { storageModuleOf } from '../base/storage.ts'

/** The options of a node, except the directory, which `coterie config` does not require. */
export type StartOptions = Omit<NodeOptions, 'directory'>

/** Reads tags from their command-line form `name=value`. @throws {UsageError} */
export function parseTags(tags: readonly string[]): Record<string, string> {
  return Object.fromEntries(
    tags.map(tag => {
      const equals = tag.indexOf('=')
      if (equals < 1) throw new UsageError(`--tag must be name=value, not '${tag}'`, 'for example: --tag rack=12')
      return [tag.slice(0, equals), tag.slice(equals + 1)]
    })
  )
}

/** Leaves out options that were not given, so that the node's own defaults apply. */
const present = <T extends object>(values: { [Name in keyof T]: T[Name] | undefined }): Partial<T> =>
  Object.fromEntries(Object.entries(values).filter(([, value]) => value !== undefined)) as Partial<T>

function standIn(given: Arguments): NonNullable<NodeOptions['standIn']> {
  const port = given.integer('stand-in-port')
  return port === undefined ? given.flag('stand-in') : { port }
}

function read(given: Arguments): StartOptions {
  return {
    listen: given.text('listen') ?? DEFAULT_ADDRESS,
    seeds: given.texts('seed'),
    found: given.flag('found'),
    ...(given.flag('dev') ? { dev: true } : {}),
    awaitRestore: given.flag('await-restore'),
    ...(given.flag('restored') ? { restored: true } : {}),
    tags: parseTags(given.texts('tag')),
    standIn: standIn(given),
    allowedOrigins: given.texts('allow-origin'),
    http: given.text('http') === 'off' ? false : given.text('http') === 'on' ? true : (given.text('http') ?? true),
    replication: present<NonNullable<NodeOptions['replication']>>({
      scrubIntervalMs: given.time('scrub-interval'),
      rereplicateAfterMs: given.time('rereplicate-after')
    }),
    membership: present<NonNullable<NodeOptions['membership']>>({
      preset: given.text('preset') as 'lan' | undefined,
      joinTimeoutMs: given.time('join-timeout')
    }),
    ...present<
      Pick<
        NodeOptions,
        | 'advertise'
        | 'clusterName'
        | 'confirmDate'
        | 'expect'
        | 'partitions'
        | 'replicas'
        | 'zone'
        | 'weight'
        | 'role'
        | 'durability'
        | 'whenSlow'
        | 'commandTimeoutMs'
        | 'slowRequestMs'
        | 'connectionsMax'
        | 'secretFile'
        | 'anonymous'
        | 'nodeCertificateName'
      >
    >({
      advertise: given.text('advertise'),
      clusterName: given.text('cluster'),
      confirmDate: given.text('confirm-date'),
      expect: given.integer('expect'),
      partitions: given.integer('partitions'),
      replicas: given.integer('replicas'),
      zone: given.text('zone'),
      weight: given.integer('weight'),
      role: given.text('role') as 'voter' | undefined,
      durability: given.text('durability') as 'sync' | undefined,
      whenSlow: given.text('when-slow') as 'yield' | undefined,
      commandTimeoutMs: given.time('command-timeout'),
      slowRequestMs: given.time('slow-request'),
      connectionsMax: given.integer('connections-max'),
      secretFile: given.text('secret-file'),
      anonymous: given.text('anonymous') as 'none' | undefined,
      nodeCertificateName: given.text('tls-node-name')
    })
  }
}

/**
 * Runs `check`. If it rejects a value from the environment or the file, adds that origin to the error message. The
 * offending setting is the one that causes the same error on its own.
 */
export function withOrigin<T>(given: Arguments, check: (args: Arguments) => T): T {
  try {
    return check(given)
  } catch (error) {
    if (!(error instanceof Error)) throw error
    const failsAlone = (setting: Setting): boolean => {
      try {
        check(given.only(setting))
        return false
      } catch (other) {
        return other instanceof Error && other.message === error.message
      }
    }
    const origin = given.settings.find(failsAlone)?.origin
    if (origin !== undefined) error.message += ` (set by ${origin})`
    throw error
  }
}

/**
 * Reads the options and validates every value, without inspecting this machine or the data directory.
 * @throws {UsageError}; {StoreError} STORE_INVALID_OPTIONS; {MembershipError} MEMBERSHIP_INVALID_OPTIONS
 */
export function startOptions(given: Arguments): StartOptions {
  return withOrigin(given, args => {
    const options = read(args)
    storageModuleOf(args.text('storage'))
    const { clusterName, membership, zone, tags } = resolveNodeOptions({ ...options, directory: '.' })
    resolveOptions({ ...membership, clusterName, found: true, metadata: { zone, tags } })
    return options
  })
}

/** @throws {UsageError} if `--directory` is missing */
export function directoryOf(given: Arguments): string {
  const directory = given.text('directory')
  if (directory !== undefined) return directory
  throw new UsageError(
    '--directory is required: the data directory of this node',
    'start a single-node cluster with coterie start --dev --directory data; see coterie start --help for larger clusters'
  )
}

/**
 * A repair empties the directory, so the node needs a seed to recover from, and `--found` would create a second
 * cluster.
 * @throws {UsageError}
 */
export function checkRepair(given: Arguments): void {
  if (given.flag('repair') && storageModuleOf(given.text('storage')) !== undefined) {
    throw new UsageError(
      '--repair works only with the built-in storage engines, because it has to know which files to move',
      'omit --repair; to replace damaged data, delete it and start the node with --seed'
    )
  }
  if (given.flag('repair') && (given.flag('found') || given.texts('seed').length === 0)) {
    throw new UsageError(
      '--repair requires --seed and cannot be combined with --found',
      'pass --seed with the address of a member, so that the node can recover its data from the cluster'
    )
  }
}

const hostOf = (address: string): string => (isAddress(address) ? parseAddress(address).host : '')

/** Warns about valid addresses that other machines cannot connect to. */
export function addressWarnings({ listen = DEFAULT_ADDRESS, advertise, seeds = [] }: StartOptions): string[] {
  if (advertise !== undefined && /^[0:.]+$/.test(hostOf(advertise))) {
    return [
      `other machines cannot connect to the advertised address ${advertise}: set --advertise to an address of this machine, or omit it`
    ]
  }
  const remote =
    typeof seeds === 'function' ? undefined : seeds.find(seed => isIP(hostOf(seed)) !== 0 && !isLoopback(hostOf(seed)))
  if (advertise !== undefined || remote === undefined || !isLoopback(hostOf(listen))) return []
  return [
    `this node listens on ${listen}, which other machines cannot reach, but has the seed ${remote}: set --listen to an address of this machine`
  ]
}
